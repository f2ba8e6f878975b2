//! The Rust client and the command against the real server, in process and over HTTP.

mod archives;
mod cases;
mod command;
mod copies;
mod databases;
mod elections;
mod expiry;
mod failover;
mod full_database;
mod guards;
mod jobs;
mod mistakes;
mod model;
mod moments;
mod network;
mod outages;
mod ranges;
mod recipes;
mod sequential;
mod sessions;
mod single_keys;
mod snapshots;
mod transactions;
mod waiters;
mod watches;
