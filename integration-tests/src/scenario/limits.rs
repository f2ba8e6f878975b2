//! The small limits of a scenario.

use std::{collections::BTreeMap, ops::RangeInclusive};

use fastrand::Rng;
use serde::{Deserialize, Serialize};
use trandb_engine::{Limit, Limits};

use crate::counts::Tally;

/// The limits that a scenario lowers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SmallLimits(pub BTreeMap<Limit, usize>);

/// The limits that only rare calls reach. A scenario that lowers any limit lowers these too.
const OF_RARE_CALLS: [Limit; 7] = [
    Limit::AppendedValueBytes,
    Limit::OrphanBatch,
    Limit::GateWaiters,
    Limit::CountPartEntries,
    Limit::FirstPresentKeys,
    Limit::SplitPageBytes,
    Limit::SessionEndings,
];

/// The limits that refuse or delay calls. They would hide other paths, so only a scenario under pressure lowers them.
const OF_PRESSURE: [Limit; 7] = [
    Limit::RangeKeys,
    Limit::ReadBytes,
    Limit::Attempts,
    Limit::Snapshots,
    Limit::SessionDeletionKeys,
    Limit::OwnReadAheadBytes,
    Limit::SmallReplyBytes,
];

/// The values at which the few keys of a program reach a limit.
fn small_values(limit: Limit) -> RangeInclusive<usize> {
    match limit {
        // Each integer fits.
        Limit::AppendedValueBytes => 20..=24,
        // So does each row.
        Limit::PageBytes => 150..=500,
        // So do the values of ten keys, and the smallest page.
        Limit::ReadBytes => 240..=300,
        Limit::Attempts => 10..=20,
        Limit::OutlinedValueBytes | Limit::OwnReadAheadBytes | Limit::SmallReplyBytes => 0..=5,
        // So do all failed checks of a transaction.
        Limit::RetainedResultBytes => 900..=1_000,
        Limit::DeliveryBytes | Limit::CatchUpBytes => 1..=400,
        Limit::ChangePageBytes | Limit::TopicBytes => 300..=2_000,
        Limit::SplitPageBytes => 100..=400,
        Limit::DiskChunkBytes | Limit::BatchBytes => 100..=1_000,
        Limit::AppendBytes | Limit::LockQueueBytes => 2_000..=6_000,
        Limit::SplitStepEntries | Limit::Proposals => 2..=8,
        Limit::CountPartEntries
        | Limit::FirstPresentKeys
        | Limit::GateWaiters
        | Limit::OrphanBatch
        | Limit::SessionEndings => 1..=1,
        Limit::SessionKeys
        | Limit::RangeKeys
        | Limit::Snapshots
        | Limit::SessionDeletionKeys
        | Limit::PageSlackKeys
        | Limit::RetimedKeys
        | Limit::DueKeys
        | Limit::FirstSweepKeys
        | Limit::ExpiredRecords
        | Limit::ResolveBatch
        | Limit::PendingForgets
        | Limit::RenewalsPage
        | Limit::RecentRecords
        | Limit::PublishedRecords
        | Limit::FilterTopics
        | Limit::FullEventChanges
        | Limit::ApplyBatch => 1..=3,
    }
}

impl SmallLimits {
    /// The limits that only a cluster reaches.
    pub const OF_CLUSTERS: &[Limit] = &[
        Limit::CountPartEntries,
        Limit::GateWaiters,
        Limit::PendingForgets,
        Limit::SplitStepEntries,
        Limit::SplitPageBytes,
        Limit::AppendBytes,
        Limit::ApplyBatch,
        Limit::Proposals,
        Limit::BatchBytes,
        Limit::SessionDeletionKeys,
        Limit::SmallReplyBytes,
    ];

    /// Lowers none of the limits, or a share of them. One that is always small would hide the others behind it.
    pub fn draw(rng: &mut Rng) -> Self {
        let quarters = rng.u8(..4);
        let lower = |limit: &Limit| {
            let value = rng.usize(small_values(*limit));
            let is_rare = quarters > 0 && OF_RARE_CALLS.contains(limit);
            (rng.u8(..4) < quarters || is_rare).then_some((*limit, value))
        };
        let ordinary = Limit::ALL.iter().filter(|it| !OF_PRESSURE.contains(it));
        Self(ordinary.filter_map(lower).collect())
    }

    /// Lowers two thirds of the limits that refuse or delay calls. The values of the scenario must be small.
    pub fn add_pressure(&mut self, rng: &mut Rng) {
        let mut lowered = Vec::from_iter(OF_PRESSURE.into_iter().filter(|_| rng.u8(..3) > 0));
        // A row must fit into a page, and a page into a read.
        lowered.push(Limit::AppendedValueBytes);
        for limit in lowered {
            self.0.insert(limit, rng.usize(small_values(limit)));
        }
        let smallest_page = *small_values(Limit::PageBytes).start();
        self.0.insert(Limit::PageBytes, smallest_page);
    }

    /// The value of a limit, if it is lowered.
    pub fn get(&self, limit: Limit) -> Option<usize> {
        self.0.get(&limit).copied()
    }

    /// The name of a limit in the coverage of a run.
    pub fn coverage_name(limit: Limit) -> String {
        format!("limit {limit:?}")
    }

    /// Runs a simulation under these limits, and covers those that it reaches.
    pub(crate) fn apply_to<R>(&self, tally: &Tally, run: impl FnOnce() -> R) -> R {
        let mut limits = Limits::DEFAULT;
        self.0
            .iter()
            .for_each(|(limit, value)| limits.set(*limit, *value));
        let (result, reached) = limits.apply_to(run);
        tally.cover(reached.into_iter().map(Self::coverage_name));
        result
    }
}
