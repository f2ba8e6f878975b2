//! The additions to the commands and replies of a transaction for conditions, ranges and retained results.
//!
//! They wrap the plain ones, as [`Command::Extended`](crate::Command::Extended) and
//! [`Reply::Detailed`](crate::Reply::Detailed). So the encoding of stored commands stays, and other transactions
//! pay nothing.

use std::{num::NonZeroU16, sync::Arc};

use serde::{Deserialize, Serialize};
use trandb_common::predicate::Predicates;

use crate::{
    FailedPredicate, Failure, ShardId, TransactionId, VersionedValue,
    limits::ITEM_BYTES,
    transactions::range::{RangePart, RangeSum, row_bytes},
};

/// The addition to a `Prepare`, a `Commit`, an `Enqueue` or a `Resolve`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Extension {
    /// All ranges of the transaction, and the conditions on the keys of this shard.
    pub predicates: Arc<Predicates>,
    /// The number of shards that the sender knows of. The keys of a page are spread among them, unless they lie in
    /// one partition.
    pub shards: NonZeroU16,
    /// In a `Commit`: the sum of the other participants for each [range](Predicates::ranges).
    pub sums: Vec<RangeSum>,
    /// In a `Commit`: the results of the other participants, if the home is to retain all results.
    pub results: Option<Vec<PartResults>>,
}

impl Extension {
    pub(crate) fn new(predicates: Arc<Predicates>, shards: NonZeroU16) -> Self {
        Self {
            predicates,
            shards,
            sums: Vec::new(),
            results: None,
        }
    }

    /// An upper bound of the encoded size, in bytes.
    pub fn bytes(&self) -> u64 {
        let results = self.results.as_deref().map_or(0, results_bytes);
        self.predicates.bytes() as u64 + 2 * ITEM_BYTES * self.predicates.len() as u64 + results
    }
}

/// The results of one shard's part of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PartResults {
    /// The shard.
    pub shard: ShardId,
    /// The results of its reads, then those of its updates.
    pub reads: Vec<Option<VersionedValue>>,
    /// Its part of each [range](Predicates::ranges).
    pub ranges: Vec<RangePart>,
}

/// The memory of results, in bytes.
pub(crate) fn results_bytes(results: &[PartResults]) -> u64 {
    let read_bytes = |found: &Option<VersionedValue>| {
        ITEM_BYTES + found.as_ref().map_or(0, |found| found.value.len() as u64)
    };
    let range_bytes = |range: &RangePart| {
        let rows = range.rows.iter();
        let rows = rows.map(|row| row_bytes(row.key.as_bytes(), row.found.value.as_bytes()));
        ITEM_BYTES + rows.sum::<u64>()
    };
    let part_bytes = |part: &PartResults| {
        let ranges = part.ranges.iter().map(range_bytes);
        ITEM_BYTES + part.reads.iter().map(read_bytes).chain(ranges).sum::<u64>()
    };
    results.iter().map(part_bytes).sum()
}

/// The addition to a reply.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ReplyExtension {
    /// The shard's part of each [range](Predicates::ranges), with a yes vote or the first reply to a commit.
    Ranges(Vec<RangePart>),
    /// The conditions and checks of ranges that have failed, with a no vote or an abort.
    Failed(Vec<FailedPredicate>),
    /// The results of all shards, with the decision about a transaction that was committed earlier.
    Retained(Arc<[PartResults]>),
    /// The [range](Predicates::ranges) with this index has too many keys, with a refusal.
    TooManyKeys(usize),
    /// The recorded failure, with the decision about a transaction that was aborted earlier.
    Failure(Failure),
    /// The acknowledged transactions of a `Forget` that this shard has no record of.
    Unknown(Vec<TransactionId>),
}
