//! Runs a transaction that writes nothing, without locks and without log entries.
//!
//! 1. [`Query::Observe`] gets the versions and values of each shard's keys.
//! 2. After all replies, [`Query::Confirm`] asks each shard whether its keys have changed since.
//!
//! If all shards confirm, the observations held at every moment between the two rounds (I13):
//!
//! - A key with the same version has kept its value (I10).
//! - A key without a value may have been written and removed in between. So its shard also checks that it
//!   has removed no value that is newer than the observation.
//! - A committed write is either applied or holds an exclusive lock (I3). Both rounds refuse such a lock.
//! - A key that is due never counts as absent: both rounds refuse it until a command has removed it (I11).
//!   A value that was seen expired thus never returns, whatever happens to the clocks.
//!
//! The first round itself confirms *earlier* observations: those of the previous try, or those of a replica that
//! may be out of date. If it repeats all of them, they held when it began, and there is no second round. If it
//! repeats all but one, the moment is that of the one, and only the others need a confirmation.
//!
//! Ranges take the same two rounds, by [`Query::ObserveRanges`] and [`Query::ConfirmRanges`] to all shards.
//!
//! Writers can make every try fail. The driver then runs a [`Coordinator`](crate::Coordinator), whose locks
//! guarantee progress. The tests are in `tests/transactions/optimistic_reads.rs`.

use std::{collections::BTreeMap, sync::Arc};

use trandb_common::{limits::TRANSACTION_BYTES_MAX, predicate::Predicates};

use super::range;
use crate::{
    Check, Extension, Layout, LogTime, Observation, Query, RangeObservation, ShardId,
    TransactionOps, TransactionOutcome, ValidTransaction,
};

/// A transaction without writes, split among its shards.
#[derive(Debug, Clone)]
pub struct OptimisticRead {
    operations: Arc<TransactionOps>,
    parts: BTreeMap<ShardId, Arc<TransactionOps>>,
    /// The ranges, if there are any.
    extension: Option<Arc<Extension>>,
}

impl OptimisticRead {
    /// Returns `None` if `body` has writes, or conditions on values.
    pub fn new(body: &ValidTransaction, shards: impl Into<Layout>) -> Option<Self> {
        let shards = shards.into();
        let has_conditions = |all: &Arc<Predicates>| !all.conditions.is_empty();
        if body.has_writes() || body.predicates().is_some_and(has_conditions) {
            return None;
        }
        let mut parts = body.parts(shards);
        parts.retain(|_, part| !part.is_empty());
        Some(Self {
            operations: Arc::clone(body.operations()),
            parts,
            extension: body.extension(ShardId(0), shards).map(Arc::new),
        })
    }

    /// Whether earlier observations can save the second round.
    pub fn gains_from_earlier(&self) -> bool {
        self.parts.len() > 1 && self.extension.is_none()
    }

    /// The queries of the first round for the ranges, one for each shard.
    pub fn observe_ranges(&self, now: LogTime) -> Vec<(ShardId, Query)> {
        let Some(extension) = &self.extension else {
            return Vec::new();
        };
        let query = |shard| {
            let extension = Arc::clone(extension);
            (ShardId(shard), Query::ObserveRanges { extension, now })
        };
        (0..extension.shards.get()).map(query).collect()
    }

    /// The queries of the second round for the ranges.
    pub fn confirm_ranges(
        &self,
        observations: &[RangeObservation],
        now: LogTime,
    ) -> Vec<(ShardId, Query)> {
        if observations.len() == 1 && self.parts.is_empty() {
            return Vec::new();
        }
        let query = |(observation, shard): (&RangeObservation, u16)| {
            let (covered, since) = (observation.covered.clone(), observation.latest);
            (
                ShardId(shard),
                Query::ConfirmRanges {
                    covered,
                    since,
                    now,
                },
            )
        };
        observations.iter().zip(0..).map(query).collect()
    }

    /// The queries of the first round. The other methods take their observations in this order.
    pub fn observe(&self, now: LogTime) -> Vec<(ShardId, Query)> {
        let query = |(shard, part): (&ShardId, &Arc<TransactionOps>)| {
            let part = Arc::clone(part);
            (*shard, Query::Observe { part, now })
        };
        self.parts.iter().map(query).collect()
    }

    /// The queries of the second round. `earlier` has the earlier observations, or is empty.
    pub fn confirm(
        &self,
        earlier: &[Observation],
        observations: &[Observation],
        now: LogTime,
    ) -> Vec<(ShardId, Query)> {
        let is_new = |index: &usize| {
            let earlier = earlier.get(*index);
            !earlier.is_some_and(|earlier| observations[*index].repeats(earlier))
        };
        let mut new = (0..observations.len()).filter(is_new);
        let only_new = match (new.next(), new.next()) {
            _ if self.extension.is_some() => None,
            (None, _) => return Vec::new(),
            (first, None) => first,
            _ => None,
        };
        let query =
            |((shard, part), observation): ((&ShardId, &Arc<TransactionOps>), &Observation)| {
                let keys = part.looked_at().cloned().zip(&observation.versions);
                let checks = keys.map(|(key, &version)| Check { key, version }).collect();
                let since = observation.latest;
                (*shard, Query::Confirm { checks, since, now })
            };
        let all = self.parts.iter().zip(observations).enumerate();
        all.filter_map(|(index, part)| (Some(index) != only_new).then_some(part))
            .map(query)
            .collect()
    }

    /// The outcome of the transaction, once all shards have confirmed their observations.
    pub fn outcome(
        &self,
        observations: Vec<Observation>,
        of_ranges: Vec<RangeObservation>,
    ) -> TransactionOutcome {
        let (mut failed, mut found, mut bytes) = (Vec::new(), BTreeMap::new(), 0);
        for (part, observation) in self.parts.values().zip(observations) {
            failed.extend(observation.failed_checks(part));
            found.extend(part.reads.iter().zip(observation.reads));
            bytes += observation.read_bytes;
        }
        let no_ranges = Predicates::default();
        let predicates = self.extension.as_ref();
        let predicates = predicates.map_or(&no_ranges, |extension| &extension.predicates);
        let mut sums = Vec::new();
        for observation in &of_ranges {
            range::add_parts(&mut sums, &observation.parts);
        }
        let unmet = range::failed_checks(predicates, &sums);
        if !(failed.is_empty() && unmet.is_empty()) {
            return TransactionOutcome::Conflict { failed, unmet };
        }
        if let Some(range) = range::oversized(predicates, &sums) {
            return TransactionOutcome::TooManyKeys { range };
        }
        bytes += range::read_bytes(predicates, &sums);
        let parts = of_ranges.into_iter().map(|observation| observation.parts);
        if bytes > TRANSACTION_BYTES_MAX as u64 {
            return TransactionOutcome::TooMuchRead { bytes };
        }
        let reads = self.operations.reads.iter();
        TransactionOutcome::Committed {
            versions: Vec::new(),
            reads: Some(reads.map(|key| found.remove(key).flatten()).collect()),
            ranges: range::merge(predicates, parts.collect()),
        }
    }
}
