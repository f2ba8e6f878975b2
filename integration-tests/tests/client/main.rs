//! The Rust client against the real server, in process and over HTTP.

mod expiry;
mod failover;
mod single_keys;
mod transactions;
mod watches;
