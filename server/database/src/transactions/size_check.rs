//! The driver of a [`SizeCheck`]. A node of a cluster sends its queries only if its own replicas give cause.

use futures_util::{StreamExt as _, stream};
use trandb_common::limits::LOCK_WAIT_MAX;
use trandb_engine::{Input, PartSize, QueryReply, SizeCheck};

use super::services::Services;
use crate::{Shards, sync::Instant};

/// The shards that are asked at the same time.
const QUERIES_MAX: usize = 8;

impl<S: Shards> Services<S> {
    /// Returns the input that ends a transaction, if it is far too large. Returns `None` if a shard cannot tell.
    pub(super) async fn check_size(&self, check: &SizeCheck) -> Option<Input> {
        if self.seems_to_fit(check) {
            return None;
        }
        let (queries, deadline) = (check.queries(), Instant::now() + LOCK_WAIT_MAX);
        let ask = |index: usize| {
            self.shards
                .query(queries[index].0, &queries[index].1, deadline)
        };
        let mut replies = stream::iter(0..queries.len())
            .map(ask)
            .buffered(QUERIES_MAX);
        let mut sum = PartSize::default();
        while let Some(Ok(QueryReply::Measure(part))) = replies.next().await {
            sum.add(&part, 1);
            if let Some(refusal) = check.refusal(&sum) {
                return Some(refusal);
            }
        }
        None
    }

    /// Estimates from this process's replicas whether the transaction fits the limits. The other shards are assumed to
    /// be similar. Returns `false` if none of its shards has a replica here.
    fn seems_to_fit(&self, check: &SizeCheck) -> bool {
        let (mut sum, mut replicas) = (PartSize::default(), 0);
        for (shard, query) in check.queries() {
            if let Some(QueryReply::Measure(part)) = self.shards.peek(*shard, query) {
                sum.add(&part, 1);
                replicas += 1;
                if check.refusal(&sum).is_some() {
                    return false;
                }
            }
        }
        let mut of_all = PartSize::default();
        of_all.add(&sum, check.queries().len().div_ceil(replicas.max(1)) as u64);
        replicas > 0 && check.refusal(&of_all).is_none()
    }
}
