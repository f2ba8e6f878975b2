//! What the judge may accept in the run of a scenario.

use std::{ops::Range, time::Duration};

use trandb_engine::Limit;
use trandb_model::{
    generator::{Feature, Program},
    judge::Environment,
    spec::{SizeLimits, Tolerance},
};

use super::Clock;
use crate::{
    faults::{memory_pressure, outage, restarts::Restarts},
    scenario::{ClusterPlan, Operation, Scenario, Setup, SmallLimits},
};

/// The manual allows about a second for a leader without a majority. Slow links add to that.
const AGE_ERROR: Duration = Duration::from_millis(2_500);

/// The time in which the participants of a transaction apply it, under the faults that a server absorbs.
const FINALIZED_WITHIN: Duration = Duration::from_millis(200);

pub(super) fn of(
    scenario: &Scenario,
    program: &Program,
    is_cluster: bool,
    clock: Clock,
) -> Environment {
    let (plan, limits) = (scenario.cluster_plan.as_ref(), &scenario.limits);
    let has_operation = |is_of_kind| scenario.deployment().is_some_and(|it| it.has(is_of_kind));
    let is_calm = clock == Clock::Simulated
        && !is_cluster
        && scenario.shard_faults.is_empty()
        && scenario.lock_contention.is_empty()
        && scenario.restarts.is_none()
        && !may_overload(limits);
    let has_small_budgets =
        scenario.setup != Setup::unlimited(scenario.setup.shards, scenario.setup.epoch);
    let has_resharding = plan.is_some_and(ClusterPlan::has_resharding)
        || has_operation(|it| matches!(it, Operation::Reshard(..)));
    let has_large_results = program.has(Feature::LargeValues) || program.has(Feature::ManyKeys);
    // A node that is short of memory refuses to take entries into its logs.
    let calm = calm(scenario, clock).filter(|_| !(is_cluster && has_small_budgets));
    Environment {
        tolerance: tolerance(scenario, is_cluster, clock),
        is_cluster,
        has_partitions: !program.partitions.is_empty(),
        has_faults: !is_calm,
        calm: calm.clone().unwrap_or_default().into(),
        has_restarts: scenario.restarts.is_some() || is_cluster,
        has_resharding,
        // A snapshot that is older than a split has fewer shards, which may hold more than their shares of a page.
        has_short_pages: limits.get(Limit::PageBytes).is_some()
            || limits.get(Limit::PageSlackKeys).is_some()
            || (has_resharding && program.has(Feature::ManyKeys)),
        has_small_budgets,
        has_few_snapshots: limits.get(Limit::Snapshots).is_some(),
        has_large_results,
        retains_few_results: limits.get(Limit::RetainedResultBytes).is_some(),
        has_full_disks: has_operation(|it| matches!(it, Operation::FillDisk(..)))
            || plan.is_some_and(|it| it.weak_spots.is_some() && it.deployment.is_some())
            || scenario
                .restarts
                .as_ref()
                .is_some_and(Restarts::fill_the_disk),
        // The cluster time may jump when a dead node returns, or a server is converted.
        may_drop_changes: has_small_budgets
            || has_large_results
            || has_operation(|it| it.recovers() || matches!(it, Operation::LeapClock(..)))
            || scenario.deployment().is_some_and(|it| it.begins_alone),
        has_earlier_run: false,
        outage: scenario
            .shard_faults
            .outage
            .map_or(Duration::ZERO, |_| outage::LENGTH),
        age_error: plan
            .filter(|plan| !plan.holds_messages())
            .map(|_| AGE_ERROR),
        // A node of a cluster books memory for the copies of an overwrite. Beyond the ceiling, no record has room.
        memory_lag: (calm.is_some() && !is_cluster && !memory_pressure::has_waves(scenario))
            .then_some(FINALIZED_WITHIN),
        limits: SizeLimits {
            appended_value_bytes: limits.get(Limit::AppendedValueBytes),
            session_keys: limits.get(Limit::SessionKeys),
            range_keys: limits.get(Limit::RangeKeys),
            read_bytes: limits.get(Limit::ReadBytes),
            has_one_shard: !is_cluster && scenario.setup.shards == 1,
        },
    }
}

/// Whether the limits make a shard refuse calls for a while, as a fault does.
fn may_overload(limits: &SmallLimits) -> bool {
    limits.get(Limit::Attempts).is_some()
}

fn calm(scenario: &Scenario, clock: Clock) -> Option<Range<Duration>> {
    let is_absorbed = clock == Clock::Simulated
        && scenario.shard_faults.are_absorbed()
        && scenario.lock_contention.is_empty()
        && scenario.restarts.is_none()
        && !may_overload(&scenario.limits)
        // A request that finds no room in a lock queue may starve.
        && scenario.limits.get(Limit::LockQueueBytes).is_none();
    let plan = scenario.cluster_plan.as_ref();
    let calm = plan.map_or(Some(Duration::ZERO..Duration::MAX), ClusterPlan::calm);
    calm.filter(|_| is_absorbed)
}

fn tolerance(scenario: &Scenario, is_cluster: bool, clock: Clock) -> Tolerance {
    let has_drift = scenario
        .cluster_plan
        .as_ref()
        .is_some_and(ClusterPlan::has_drift);
    let (early_ms, late_ms) = match (clock, is_cluster) {
        (Clock::Simulated, false) => (3, 3),
        // A clock may be a quarter too fast, and the longest time to live that ends in a run is a minute.
        (Clock::Simulated, true) if has_drift => (15_000, 120_000),
        // The time of a cluster stands still while all its nodes are down.
        (Clock::Simulated, true) if scenario.deployment().is_some() => (500, 120_000),
        // Faults last for at most six seconds, in which no time may count. The last change of a leader costs two more.
        (Clock::Simulated, true) => (500, 8_000),
        // A busy machine may be late by any time.
        (Clock::Real, _) => (500, 600_000),
    };
    Tolerance {
        early: Duration::from_millis(early_ms),
        late: Duration::from_millis(late_ms),
    }
}
