//! The data structures in which a shard keeps its keys, and their earlier values.
//!
//! [`key_map`] is the entry point. They know nothing of commands or locks.

pub(super) mod block_map;
pub(super) mod deadlines;
pub(super) mod entry;
pub(super) mod generations;
pub(super) mod hash_index;
pub(super) mod key_map;
pub(super) mod large_entries;
pub(crate) mod prefix_search;
pub(super) mod recent_changes;
pub(super) mod session_tables;
pub(super) mod slab;
pub(super) mod slots;
pub(super) mod sorted_keys;
pub(super) mod undo_log;
