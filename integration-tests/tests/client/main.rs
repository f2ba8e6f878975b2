//! The Rust client and the command against the real server, in process and over HTTP.

mod command;
mod expiry;
mod failover;
mod model;
mod outages;
mod ranges;
mod recipes;
mod single_keys;
mod transactions;
mod watches;
