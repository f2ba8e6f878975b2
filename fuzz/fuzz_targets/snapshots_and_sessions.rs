//! The libFuzzer entry point of [`trandb_fuzz::snapshots_and_sessions`].

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| trandb_fuzz::snapshots_and_sessions(data));
