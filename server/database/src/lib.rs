//! The database of TranDB: keys, transactions, snapshots, sessions, watches and backups over any [`Shards`].
//!
//! It knows neither HTTP nor where the commands of a shard are ordered.
//!
//! ```text
//! Database            routing keys to shards, waiting for locked keys, expiry, listings, sessions, loading prefixes
//!   transactions        two-phase commit over several shards
//!   snapshots           one moment of a prefix, for any number of reads
//!   backup              a snapshot of all keys, as a stream
//!   watch               the committed changes, as streams
//!     Shards              the interface of the shards
//!       trandb-local        one process: a lock and a function call
//!       trandb-cluster      one Raft group per shard
//! ```
//!
//! [`clock`], [`task`], [`sync`], [`protocol`], [`log_space`], [`memory`] and [`ceiling`] also serve both kinds of
//! shards. The tests that need shards are in `trandb-local`.

pub mod backup;
pub mod ceiling;
pub mod clock;
pub mod cluster_admin;
mod commit_barrier;
mod database;
mod error;
mod first_keys;
pub mod hook;
pub mod log_space;
pub mod memory;
pub mod protocol;
mod read_counts;
pub mod regular_backups;
pub mod shards;
pub mod shared_by_key;
pub mod snapshots;
pub mod sync;
pub mod task;
pub mod traffic;
pub mod transactions;
pub mod usage;
pub mod watch;

pub use self::{
    cluster_admin::ClusterAdmin,
    database::{
        Database, Hold, PresentKeys, ReadSet, ShownTtl, Source, StaleRead, ValueWithTtl, Written,
    },
    error::Error,
    shards::Shards,
};
