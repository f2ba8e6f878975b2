//! Room for the shards that move to this node.
//!
//! Placement ignores memory, and a replica cannot refuse what its leader sends. So a leader first asks the
//! node to reserve the shard's size. A node without that much memory declines, and the shard stays short
//! of a replica. Reserved memory counts as used, so that writes do not take it.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;
use trandb_engine::ShardId;

use crate::node::memory::LocalMemory;

/// Time after which a request is forgotten. A leader repeats it until the replica votes.
const REQUEST_LIFETIME: Duration = Duration::from_secs(5);

/// A node accepts shards beyond its memory limit, by up to this fraction of the limit.
///
/// Writes in flight let a full node exceed its limit a little, and a node with the same limit must be able to replace
/// it.
const TOLERANCE_DIVISOR: u64 = 16;

/// The latest request for each shard that leaders want to add to this node.
#[derive(Debug, Default)]
pub(crate) struct IncomingShards(Mutex<BTreeMap<ShardId, Request>>);

#[derive(Debug, Clone, Copy)]
struct Request {
    /// The size of the shard.
    bytes: u64,
    is_granted: bool,
    at: Instant,
}

impl IncomingShards {
    /// Reserves memory for a shard of `bytes`, and returns whether there was enough. A reservation that
    /// exists is always renewed. `held` returns the bytes that this node has of a shard already.
    pub(crate) fn reserve(
        &self,
        (shard, bytes): (ShardId, u64),
        memory: &LocalMemory,
        held: impl Fn(ShardId) -> u64,
    ) -> bool {
        let mut requests = self.0.lock();
        update_memory(&mut requests, memory, &held);
        let usage = memory.usage();
        let needed = usage.used + bytes.saturating_sub(held(shard));
        let before = requests.get(&shard).map(|request| request.is_granted);
        let is_granted = before == Some(true)
            || needed <= usage.limit.saturating_add(usage.limit / TOLERANCE_DIVISOR);
        if !is_granted && before.is_none() {
            tracing::debug!(%shard, needed, limit = usage.limit, "this node lacks the memory for a shard");
        }
        let request = Request {
            bytes,
            is_granted,
            at: Instant::now(),
        };
        requests.insert(shard, request);
        update_memory(&mut requests, memory, &held);
        is_granted
    }

    /// Releases the reservations of the data that has arrived, and those that were not renewed.
    pub(crate) fn release(&self, memory: &LocalMemory, held: impl Fn(ShardId) -> u64) {
        update_memory(&mut self.0.lock(), memory, held);
    }

    /// The shards that this node has declined lately.
    pub(crate) fn declined(&self) -> Vec<ShardId> {
        let requests = self.0.lock();
        let declined = requests.iter().filter(|(_, request)| !request.is_granted);
        declined.map(|(shard, _)| *shard).collect()
    }
}

fn update_memory(
    requests: &mut BTreeMap<ShardId, Request>,
    memory: &LocalMemory,
    held: impl Fn(ShardId) -> u64,
) {
    requests.retain(|_, request| request.at.elapsed() < REQUEST_LIFETIME);
    let granted = requests.iter().filter(|(_, request)| request.is_granted);
    let missing = granted.map(|(shard, request)| request.bytes.saturating_sub(held(*shard)));
    memory.set_reserved(missing.sum());
}

#[cfg(test)]
mod tests {
    use trandb_engine::MemoryUse;

    use super::*;

    fn store(memory: &LocalMemory, stored: u64) {
        let none = MemoryUse::default();
        memory.budget.record(none, MemoryUse { stored, ..none });
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_moves_share_the_free_memory() {
        let (incoming, memory) = (
            IncomingShards::default(),
            LocalMemory::new(std::sync::Arc::default(), 1_600),
        );
        store(&memory, 500);
        let reserve = |shard, bytes| incoming.reserve((ShardId(shard), bytes), &memory, |_| 0);
        assert!(reserve(0, 700));
        assert!(!reserve(1, 501));
        assert_eq!(incoming.declined(), [ShardId(1)]);
        assert_eq!((memory.usage().used, memory.stored()), (1_200, 500));
        assert!(reserve(1, 500), "within the tolerance");
        assert!(reserve(0, 800), "the shard has grown during its move");
        assert_eq!(incoming.declined(), []);

        store(&memory, 800);
        incoming.release(&memory, |shard| if shard.0 == 0 { 800 } else { 0 });
        assert_eq!(memory.usage().used, 1_800);
        tokio::time::sleep(REQUEST_LIFETIME).await;
        incoming.release(&memory, |_| 0);
        assert_eq!(memory.usage().used, 1_300);
    }
}
