//! The libFuzzer entry point of [`trandb_fuzz::changes_file`].

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| trandb_fuzz::changes_file(data));
