//! The `trandb` binary against a small server that fails on request (`fake.rs`). The integration
//! tests of the workspace run it against the real server.

mod backup;
mod bank;
mod claims;
mod cluster;
mod doctor;
mod endpoints;
mod exit_codes;
mod export;
mod fake;
mod files;
mod import;
mod keys;
mod lock;
mod output;
mod recover;
mod reshard;
mod run;
mod shrink;
mod stale;
mod terminal;
mod txn;
mod usage;
