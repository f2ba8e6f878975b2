//! Large deletions of ranges over several shards take turns in a cluster.
//!
//! A participant locks each key of a deleted range, and a lock takes more memory than a small entry. Admission sees only
//! the bounds of the range. So many such deletions at once would fill the memory, and all time out.

use std::sync::Arc;

use tokio::sync::{Semaphore, SemaphorePermit};
use trandb_common::predicate::Predicates;
use trandb_engine::{LogTime, Query, QueryReply, ValidTransaction};

use crate::Shards;

/// The memory for the locks of the deletions that a node coordinates, in bytes. A larger deletion runs alone.
const BYTES_UNDER_WAY_MAX: u32 = 2 * 1024 * 1024;

/// The memory up to which a deletion never waits for others, in bytes.
const SMALL_DELETION_BYTES: u64 = 16 * 1024;

/// The assumed memory of a deletion on a node that has none of its shards, in bytes.
const UNSEEN_DELETION_BYTES: u64 = BYTES_UNDER_WAY_MAX as u64 / 4;

/// A deleted key takes this many bytes, beside its copies in the lock table and the writes.
const DELETED_KEY_BYTES: u64 = 160;
const KEY_COPIES: u64 = 3;

/// One permit for each byte.
#[derive(Debug)]
pub(super) struct DeletionTurns(Semaphore);

impl Default for DeletionTurns {
    fn default() -> Self {
        Self(Semaphore::new(BYTES_UNDER_WAY_MAX as usize))
    }
}

impl DeletionTurns {
    /// Waits until a deletion of `bytes` fits beside the others.
    pub(super) async fn acquire(&self, bytes: u64) -> SemaphorePermit<'_> {
        let permits = u32::try_from(bytes)
            .unwrap_or(u32::MAX)
            .min(BYTES_UNDER_WAY_MAX);
        self.0
            .acquire_many(permits)
            .await
            .expect("it is never closed")
    }
}

/// Estimates the memory of the deletions of `body` from this node's replicas. Returns `None` if they need no turn.
pub(super) fn large_deletion_bytes(
    shards: &impl Shards,
    body: &ValidTransaction,
    now: LogTime,
) -> Option<u64> {
    let deletes = &body.predicates()?.range_deletes;
    if deletes.is_empty() || !shards.is_replicated() || body.parts(shards.layout()).len() == 1 {
        return None;
    }
    let mut predicates = Predicates::default();
    predicates.range_deletes.clone_from(deletes);
    let query = Query::Measure {
        keys: Vec::new(),
        predicates: Arc::new(predicates),
        now,
    };
    let (all, mut seen, mut bytes) = (body.shards_of_ranges(shards.layout()), 0, 0);
    for shard in &all {
        if let Some(QueryReply::Measure(part)) = shards.peek(*shard, &query) {
            seen += 1;
            bytes += DELETED_KEY_BYTES * part.keys.iter().sum::<u64>() + KEY_COPIES * part.bytes;
        }
    }
    let estimate = (bytes * all.len() as u64)
        .checked_div(seen)
        .unwrap_or(UNSEEN_DELETION_BYTES);
    (estimate > SMALL_DELETION_BYTES).then_some(estimate)
}
