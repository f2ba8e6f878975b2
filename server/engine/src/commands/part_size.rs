//! The reply of a shard to a [size check](crate::SizeCheck).

use serde::{Deserialize, Serialize};

/// The size of the part that one shard or several have of a transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartSize {
    /// The values and rows that it returns, and the keys that its ranges delete, in bytes.
    pub bytes: u64,
    /// The number of keys in each range that is deleted, or read without a limit.
    pub keys: Vec<u64>,
}

impl PartSize {
    /// Adds the part of another shard, `times` times.
    pub fn add(&mut self, other: &Self, times: u64) {
        self.bytes += times * other.bytes;
        self.keys.resize(other.keys.len(), 0);
        for (sum, keys) in self.keys.iter_mut().zip(&other.keys) {
            *sum += times * keys;
        }
    }
}
