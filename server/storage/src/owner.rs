//! The two kinds of servers that can own a data directory. Neither can read the records of the other.
//!
//! A directory that is being converted belongs to both, so neither opens it.

use crate::DataDir;

impl DataDir {
    /// The property that only a single server sets: its number of shards.
    pub const SINGLE_SERVER_PROPERTY: &str = "shards";

    /// The property that only a node of a cluster sets: whether all its log entries are synced.
    pub const NODE_PROPERTY: &str = "entries";

    /// Whether a node of a cluster has used the directory.
    pub fn belongs_to_node(&self) -> bool {
        self.property(Self::NODE_PROPERTY).is_some()
    }
}
