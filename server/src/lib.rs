//! The TranDB server: keys and transactions over HTTP.
//!
//! A request passes through [`connection`], which reads it from a socket, [`http`], which parses
//! it, [`Database`], which finds the key's shard, and [`Shards`], which runs the command. Handlers
//! never hold a lock, least of all while they transfer bytes from or to a client.
//!
//! ```text
//! connection      sockets, TLS, timeouts, the connection limit, graceful shutdown
//!   http          parsing requests, building responses
//!     access          tokens, rules for browsers, the audit log
//!     telemetry       traces and the slow log
//!     testing         faults on request
//!     database        routing keys to shards, waiting for locked keys
//!       transactions      two-phase commit over several shards
//!       backup            one moment of all shards, as a stream
//!       watch             the committed changes, as streams
//!         shards              the interface of the shards
//!           local                 one process: a lock and a function call
//!             persistence           a log of the commands and snapshots on disk
//!           replicated            a cluster: one Raft group per shard
//! ```
//!
//! [`App`] is the whole service without sockets, which tests and simulations call directly.
//! [`TestServer`] is a server for the tests of other programs.

pub mod access;
pub mod backup;
pub mod cluster_admin;
mod commit_barrier;
pub mod config;
pub mod connection;
pub mod database;
pub mod http;
pub mod in_flight;
pub mod load;
pub mod local;
pub mod logging;
pub mod memory;
pub mod metrics;
pub mod monitoring;
pub mod persistence;
mod rate;
pub mod reload;
#[cfg(not(shuttle))]
pub mod replicated;
pub mod shards;
pub mod sync;
pub mod telemetry;
pub mod testing;
pub mod tls;
pub mod transactions;
pub mod watch;

pub use self::{
    cluster_admin::ClusterAdmin,
    config::Config,
    database::Database,
    http::{App, Body},
    local::LocalShards,
    shards::Shards,
    testing::TestServer,
};

/// Compiles the README's example.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
struct Readme;
