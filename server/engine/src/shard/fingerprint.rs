//! A hash of a shard's entries that is cheap to update with every write.

use std::collections::BTreeMap;

use twox_hash::XxHash3_64;

/// The minimum size of a large value: in bytes, and as a multiple of its key's size. Both must be reached, so that a
/// copy of the key adds a few per cent at most.
const LARGE_VALUE_BYTES: usize = 8 * 1024;
const LARGE_VALUE_PER_KEY_BYTE: usize = 32;

/// The sum of the hashes of all entries. It does not depend on the order of writes. Different
/// entries collide with a probability of 2^-64.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Fingerprint {
    sum: u64,
    /// The hashes of the entries with large values, by key. One small command may delete gigabytes, and must not read them.
    large: BTreeMap<Box<[u8]>, u64>,
}

impl Fingerprint {
    /// Adds an entry. The key's previous entry must be removed first.
    pub(super) fn add(&mut self, key: &[u8], value: &[u8]) {
        let hash = hash(key, value);
        if is_large(key, value) {
            self.large.insert(key.into(), hash);
        }
        self.sum = self.sum.wrapping_add(hash);
    }

    pub(super) fn remove(&mut self, key: &[u8], value: &[u8]) {
        let kept = is_large(key, value)
            .then(|| self.large.remove(key))
            .flatten();
        self.sum = self
            .sum
            .wrapping_sub(kept.unwrap_or_else(|| hash(key, value)));
    }

    /// The fingerprint combined with the next version.
    pub(super) fn with_versions(&self, epoch: u64, counter: u64) -> u64 {
        XxHash3_64::oneshot_with_seed(self.sum ^ epoch, &counter.to_le_bytes())
    }
}

fn is_large(key: &[u8], value: &[u8]) -> bool {
    value.len() >= LARGE_VALUE_BYTES.max(LARGE_VALUE_PER_KEY_BYTE * key.len())
}

fn hash(key: &[u8], value: &[u8]) -> u64 {
    let seed = XxHash3_64::oneshot(key);
    XxHash3_64::oneshot_with_seed(seed, value)
}

#[cfg(test)]
mod tests {
    use trandb_common::{Key, Value};

    use super::*;
    use crate::{LogTime, Shard};

    #[test]
    fn large_value_is_read_only_when_it_is_written() {
        let (mut shard, key) = (
            Shard::new(1).with_fingerprint(),
            Key::new("k").expect("legal"),
        );
        let [old, new] =
            [1, 2].map(|byte| Value::try_from(vec![byte; 4 * LARGE_VALUE_BYTES]).expect("legal"));
        shard.set(&key, &old, 1, None);
        let of_old = shard.fingerprint.clone();
        shard.set(&key, &new, 2, None);
        assert_eq!(
            shard.fingerprint,
            shard.clone().with_fingerprint().fingerprint
        );

        // With the hash of another value, each further read would show.
        shard.fingerprint.clone_from(&of_old);
        shard.set(&key, &new, 2, Some(LogTime(9)));
        assert_eq!(shard.fingerprint, of_old);
        shard.unset(&key, 3);
        assert_eq!(shard.fingerprint, Some(Fingerprint::default()));
    }
}
