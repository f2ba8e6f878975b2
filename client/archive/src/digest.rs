//! A summary of a set of entries that does not depend on their order.

use std::fmt;

use serde::{Deserialize, Serialize};
use trandb_common::Key;
use twox_hash::XxHash3_64;

/// The number of entries, and the sum of their hashes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    pub(crate) count: u64,
    sum: u64,
}

/// The hash of a key with some bytes that belong to it.
pub(crate) fn hash(key: &Key, bytes: &[u8]) -> u64 {
    XxHash3_64::oneshot_with_seed(XxHash3_64::oneshot(key.as_bytes()), bytes)
}

impl Digest {
    pub(crate) fn add(&mut self, hash: u64) {
        self.count += 1;
        self.sum = self.sum.wrapping_add(hash);
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with the digest {:016x}", keys(self.count), self.sum)
    }
}

/// A text such as `1 key` or `2 keys`.
pub(crate) fn keys(count: u64) -> String {
    format!("{count} key{}", if count == 1 { "" } else { "s" })
}
