//! Finds a transaction that is far too large before any shard copies a row or takes a lock for it.
//!
//! A shard knows only its own part, and may return as much as a whole transaction may have. Without this check a
//! refusal could thus cost the largest transaction once for each shard.
//!
//! The shards measure at different moments. So the check refuses only beyond [`MARGIN`] times a limit, and leaves the
//! exact decision to the transaction itself.

use std::sync::Arc;

use trandb_common::{Key, limits::VALUE_BYTES_MAX, predicate::Predicates};

use super::range::whole_ranges;
use crate::{
    Input, Layout, Limit, LogTime, Mutation, PartSize, Query, ShardId, TransactionOps,
    ValidTransaction,
};

/// The multiple of a limit up to which the check refuses nothing.
const MARGIN: usize = 2;

/// The greatest amount that passes the check of a limit.
pub(crate) fn tolerated(limit: Limit) -> usize {
    MARGIN * limit.get()
}

/// The keys whose values are results.
fn returned_keys(operations: &TransactionOps) -> impl Iterator<Item = &Key> {
    let is_append = |write: &&Mutation| write.is_append();
    operations.reads.iter().chain(
        operations
            .writes
            .iter()
            .filter(is_append)
            .map(Mutation::key),
    )
}

/// The check of one transaction.
#[derive(Debug)]
pub struct SizeCheck {
    predicates: Arc<Predicates>,
    queries: Vec<(ShardId, Query)>,
}

impl SizeCheck {
    /// Returns `None` if `body` cannot cost much more than the largest transaction.
    pub fn new(body: &ValidTransaction, layout: Layout, now: LogTime) -> Option<Self> {
        let has_ranges = body
            .predicates()
            .is_some_and(|all| whole_ranges(all).next().is_some());
        let has_many_keys = returned_keys(body.operations()).count()
            > tolerated(Limit::ReadBytes) / VALUE_BYTES_MAX;
        if usize::from(layout.count().get()) <= MARGIN || !(has_ranges || has_many_keys) {
            return None;
        }
        let parts = body.parts(layout);
        if parts.len() <= MARGIN {
            return None;
        }
        let predicates = body.predicates().map(|all| {
            let mut ranges = Predicates::clone(all);
            ranges.conditions.clear();
            ranges
        });
        let predicates = Arc::new(predicates.unwrap_or_default());
        let query = |(shard, part): (_, Arc<TransactionOps>)| {
            let (keys, predicates) = (
                returned_keys(&part).cloned().collect(),
                Arc::clone(&predicates),
            );
            (
                shard,
                Query::Measure {
                    keys,
                    predicates,
                    now,
                },
            )
        };
        let queries = parts.into_iter().map(query).collect();
        Some(Self {
            predicates,
            queries,
        })
    }

    /// The queries for the size of each part.
    pub fn queries(&self) -> &[(ShardId, Query)] {
        &self.queries
    }

    /// Returns the input that ends the transaction, if some of its parts together have the size `sum`.
    pub fn refusal(&self, sum: &PartSize) -> Option<Input> {
        let mut ranges = whole_ranges(&self.predicates).zip(&sum.keys);
        match ranges.find(|(_, keys)| **keys > tolerated(Limit::RangeKeys) as u64) {
            Some((range, _)) => Some(Input::TooManyKeys(range.index)),
            None => (sum.bytes > tolerated(Limit::ReadBytes) as u64)
                .then_some(Input::TooMuchRead(sum.bytes)),
        }
    }
}
