//! The way of a read or a write to the leader of its shard, and from there into the log.
//!
//! [`router`] is the entry point at the node that the client has asked, and [`local_replicas`] at the leader.

pub(super) mod admission;
pub(super) mod forward_window;
pub(super) mod gate_queue;
pub(super) mod gatekeeper;
pub(super) mod leader_client;
pub(super) mod local_replicas;
mod long_counts;
pub(super) mod read_index;
pub(super) mod request_batcher;
pub(super) mod router;
mod time_jumps;
