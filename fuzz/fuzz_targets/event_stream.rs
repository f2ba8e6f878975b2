//! The libFuzzer entry point of [`trandb_fuzz::event_stream`].

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| trandb_fuzz::event_stream(data));
