//! Acknowledgements that could not be delivered immediately.

use std::{
    collections::BTreeMap,
    mem,
    sync::{Mutex, MutexGuard, PoisonError},
};

use trandb_common::{TransactionId, limits::ACKNOWLEDGED_WAITING_MAX};
use trandb_engine::ShardId;

/// Acknowledged transactions, until the next round of the resolver informs their shards.
///
/// Losing an acknowledgement is harmless: the outcome then expires.
#[derive(Debug, Default)]
pub(super) struct PendingAcks {
    by_shard: Mutex<BTreeMap<ShardId, Vec<TransactionId>>>,
}

impl PendingAcks {
    fn by_shard(&self) -> MutexGuard<'_, BTreeMap<ShardId, Vec<TransactionId>>> {
        self.by_shard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds acknowledgements, up to [`ACKNOWLEDGED_WAITING_MAX`] per shard.
    pub(super) fn add(&self, shard: ShardId, transactions: &[TransactionId]) {
        let mut waiting = self.by_shard();
        let kept = waiting.entry(shard).or_default();
        let room = ACKNOWLEDGED_WAITING_MAX.saturating_sub(kept.len());
        kept.extend(transactions.iter().take(room));
    }

    /// Removes and returns the acknowledgements for `shard`.
    pub(super) fn take(&self, shard: ShardId) -> Vec<TransactionId> {
        self.by_shard()
            .get_mut(&shard)
            .map(mem::take)
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::{ACKNOWLEDGED_WAITING_MAX, PendingAcks, ShardId, TransactionId};

    #[test]
    fn acks_are_bounded_and_taken_once() {
        let acknowledged = PendingAcks::default();
        let ids: Vec<_> = (0..=ACKNOWLEDGED_WAITING_MAX as u128)
            .map(TransactionId)
            .collect();
        acknowledged.add(ShardId(0), &ids[..2]);
        acknowledged.add(ShardId(0), &ids[2..]);
        acknowledged.add(ShardId(1), &ids[..1]);
        assert_eq!(
            acknowledged.take(ShardId(0)),
            ids[..ACKNOWLEDGED_WAITING_MAX]
        );
        assert_eq!(acknowledged.take(ShardId(0)), []);
        assert_eq!(acknowledged.take(ShardId(1)), ids[..1]);
        assert_eq!(acknowledged.take(ShardId(2)), []);
    }
}
