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
//! Ranges take the same two rounds, by [`Query::OutlineRanges`] and [`Query::ConfirmRanges`] to their shards. If the
//! first round has only outlined the pages, a third one fetches their large values. A value with the confirmed version is
//! the right one, whenever it is read (I10).
//!
//! Writers can make every try fail. The driver then runs a [`Coordinator`](crate::Coordinator), whose locks
//! guarantee progress. The tests are in `tests/transactions/optimistic_reads.rs`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use trandb_common::predicate::Predicates;

use super::range;
use crate::{
    Check, Extension, Layout, Limit, LogTime, Observation, Page, Query, RangeObservation,
    RangePart, ShardId, TransactionOps, TransactionOutcome, ValidTransaction, Withheld,
};

/// A transaction without writes, split among its shards.
#[derive(Debug, Clone)]
pub struct OptimisticRead {
    operations: Arc<TransactionOps>,
    parts: BTreeMap<ShardId, Arc<TransactionOps>>,
    /// The ranges, if there are any.
    extension: Option<Arc<Extension>>,
    shards_of_ranges: BTreeSet<ShardId>,
    layout: Layout,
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
            shards_of_ranges: body.shards_of_ranges(shards),
            layout: shards,
        })
    }

    /// Whether earlier observations can save the second round.
    pub fn gains_from_earlier(&self) -> bool {
        self.parts.len() > 1 && self.extension.is_none()
    }

    /// The queries of the first round for the ranges, one for each of their shards. Pages come as outlines.
    pub fn outline_ranges(&self, now: LogTime) -> Vec<(ShardId, Query)> {
        let Some(extension) = &self.extension else {
            return Vec::new();
        };
        let query = |shard| {
            let extension = Arc::clone(extension);
            (shard, Query::OutlineRanges { extension, now })
        };
        self.shards_of_ranges.iter().copied().map(query).collect()
    }

    /// The queries of the third round, for the values that `pages` lack.
    pub fn fetch_values(
        &self,
        pages: &[Page],
        withheld: &Withheld,
        now: LogTime,
    ) -> Vec<(ShardId, Query)> {
        let query = |(shard, part): (_, TransactionOps)| {
            let part = Arc::new(part);
            (shard, Query::Observe { part, now })
        };
        self.reads_of_values(pages, withheld)
            .into_iter()
            .map(query)
            .collect()
    }

    /// Puts the values of the third round into `pages`.
    ///
    /// # Errors
    ///
    /// A value of this shard has changed since its outline.
    pub fn fill_values(
        &self,
        pages: &mut [Page],
        withheld: &Withheld,
        observations: Vec<Observation>,
    ) -> Result<(), ShardId> {
        let parts = self
            .reads_of_values(pages, withheld)
            .into_values()
            .zip(observations);
        let found: BTreeMap<_, _> = parts
            .flat_map(|(part, observation)| part.reads.into_iter().zip(observation.reads))
            .collect();
        let rows = pages.iter_mut().flat_map(|page| &mut page.rows);
        for row in rows.filter(|row| withheld.lacks(row)) {
            let value = found.get(&row.key).cloned().flatten();
            let value = value.filter(|value| value.version == row.found.version);
            row.found = value.ok_or_else(|| self.layout.route(&row.key))?;
        }
        Ok(())
    }

    fn reads_of_values(
        &self,
        pages: &[Page],
        withheld: &Withheld,
    ) -> BTreeMap<ShardId, TransactionOps> {
        let rows = pages.iter().flat_map(|page| &page.rows);
        let keys: BTreeSet<_> = rows
            .filter(|row| withheld.lacks(row))
            .map(|row| &row.key)
            .collect();
        let mut parts = BTreeMap::<_, TransactionOps>::new();
        for key in keys {
            let part = parts.entry(self.layout.route(key)).or_default();
            part.reads.push(key.clone());
        }
        parts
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
        let query = |(observation, shard): (&RangeObservation, &ShardId)| {
            let (covered, since) = (observation.covered.clone(), observation.latest);
            (
                *shard,
                Query::ConfirmRanges {
                    covered,
                    since,
                    now,
                },
            )
        };
        observations
            .iter()
            .zip(&self.shards_of_ranges)
            .map(query)
            .collect()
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

    /// The outcome of the transaction, once all shards have confirmed their observations. Its pages lack the `withheld`
    /// values.
    pub fn outcome(
        &self,
        observations: Vec<Observation>,
        of_ranges: Vec<RangeObservation>,
        withheld: &Withheld,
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
        let lacks_rows = |part: &RangePart| part.rows.is_empty() && part.sum.count > 0;
        let has_exceeded_a_shard = of_ranges.iter().any(|observation| {
            let reads = observation.parts.iter().skip(predicates.range_checks.len());
            reads.take(predicates.range_reads.len()).any(lacks_rows)
        });
        let parts = of_ranges.into_iter().map(|observation| observation.parts);
        let ranges = range::merge(predicates, parts.collect(), withheld);
        bytes += if has_exceeded_a_shard {
            range::read_bytes(predicates, &sums)
        } else {
            let rows = ranges.pages.iter().flat_map(|page| &page.rows);
            rows.map(|row| withheld.row_bytes(row)).sum()
        };
        if Limit::ReadBytes.is_exceeded_by(bytes) {
            return TransactionOutcome::TooMuchRead { bytes };
        }
        let reads = self.operations.reads.iter();
        TransactionOutcome::Committed {
            versions: Vec::new(),
            reads: Some(reads.map(|key| found.remove(key).flatten()).collect()),
            ranges,
        }
    }
}
