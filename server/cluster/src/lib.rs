//! A cluster of TranDB nodes, which replicate the shards by Raft.
//!
//! [`node`] is the entry point: a process that joins or bootstraps a cluster and serves any key of
//! it. Each shard is a Raft [`group`]. One more group, the members group, replicates the
//! [`cluster_map`]: the members, and the placement of the shards. Nodes talk to each other through
//! [`transport`], which [`peer`] implements over TCP. [`replicated`] offers all this to the database as its shards.
//!
//! The tests of whole nodes are in the package `trandb-cluster-tests`.

pub mod bootstrap;
pub mod cluster_map;
mod codec;
pub mod group;
pub mod ids;
pub mod limits;
pub mod node;
pub mod node_health;
pub mod peer;
pub mod recovery;
pub mod replicated;
pub mod timeline;
pub mod transport;

pub use trandb_database::{clock, log_space, memory, protocol, task};
