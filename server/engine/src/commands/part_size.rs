//! The reply of a shard to a [size check](crate::SizeCheck).

use serde::{Deserialize, Serialize};
use trandb_common::limits::DELETED_KEY_BYTES_MAX;

use crate::{Limit, limits::ITEM_BYTES};

/// The memory that a deleted key takes in the writes, the locks and the changes, beside its copies, in bytes.
const DELETED_KEY_BYTES: u64 = 400;
const COPIES_PER_DELETED_KEY: u64 = 5;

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

    /// For a size of deleted ranges alone: the index of a range to blame, if they are too large for one transaction.
    pub fn excess_deletion(&self) -> Option<usize> {
        let mut count = 0;
        let has_too_many = self.keys.iter().position(|keys| {
            count += keys;
            Limit::RangeKeys.is_exceeded_by(count)
        });
        let largest = (0..self.keys.len()).max_by_key(|index| self.keys[*index]);
        has_too_many.or(largest.filter(|_| self.key_bytes() > DELETED_KEY_BYTES_MAX as u64))
    }

    /// For a size of deleted ranges alone: the memory that their deletion takes, in bytes.
    pub fn deletion_work(&self) -> u64 {
        DELETED_KEY_BYTES * self.keys.iter().sum::<u64>()
            + COPIES_PER_DELETED_KEY * self.key_bytes()
    }

    fn key_bytes(&self) -> u64 {
        let rows = ITEM_BYTES * self.keys.iter().sum::<u64>();
        self.bytes.saturating_sub(rows)
    }
}
