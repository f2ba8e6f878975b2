//! The libFuzzer entry point of [`trandb_fuzz::mirror_state`].

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| trandb_fuzz::mirror_state(data));
