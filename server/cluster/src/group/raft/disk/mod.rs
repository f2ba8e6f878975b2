//! Replicas on disk.
//!
//! Raft reads its log and its state from memory. The disk is only read at a start. Each group has one
//! stream in the node's journal, so one sync serves all groups.
//!
//! | module | job |
//! |---|---|
//! | [`record`] | the stored format |
//! | [`store`] | the stream of a group, and its snapshot files |
//! | [`log_writer`] | reports records to Raft once they are durable, in order |
//! | [`replay`] | rebuilds a replica from its snapshot and the later records |
//! | [`first_replica`] | stores a state from elsewhere as a group's only replica |
//!
//! # Lazy syncs
//!
//! Under `--fsync everysec` and `never` a replica acknowledges most entries before they are synced. A
//! crash can thus shorten its log, which Raft forbids: its vote could elect a leader that lacks
//! committed entries. After such a crash the replica *abstains*. It follows a leader, but neither
//! votes nor campaigns until it has caught up. Votes, memberships and commands that
//! [need it](crate::group::StateMachine::needs_sync) are synced under every policy.

pub(super) mod first_replica;
pub(super) mod log_writer;
pub(super) mod record;
pub(super) mod replay;
pub(super) mod store;
mod write_times;
