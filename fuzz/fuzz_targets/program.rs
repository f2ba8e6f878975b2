//! The libFuzzer entry point of [`trandb_fuzz::program`].

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| trandb_fuzz::program(data));
