//! The libFuzzer entry point of [`trandb_fuzz::key_operations`].

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| trandb_fuzz::key_operations(data));
