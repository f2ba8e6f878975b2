//! Random scenarios of every workload on simulated clusters.

use std::time::Duration;

use trandb_cluster::protocol::{ProtocolVersion, SUPPORTED};
use trandb_integration_tests::{
    campaign::{is_single_run, search_with_shrink_time},
    counts::Counts,
    faults::weak_spots::{WEAK_CALL_HIT, WEAK_DISK_HIT},
    programs::{self, Feature, NEW_LEADER_CHALLENGED, PROMOTED, RESTORED},
    runner::simulated_cluster::{STALE_READ_COMPARED, adapt_scenario, run_on_simulated_cluster},
    scenario::{ClusterPlan, CommitStage, Scenario, SmallLimits},
    seed::{Seed, Seeds},
    workloads,
};

/// Default number of runs per test.
const SEEDS: u64 = 2;

/// Default number of deployments.
const DEPLOYMENT_SEEDS: u64 = 28;

/// Default number of races.
const RACE_SEEDS: u64 = 40;

/// Time limit for shrinking a failing run.
pub(crate) const SHRINK_TIME: Duration = Duration::from_mins(2);

/// Number of runs from which every fault must have occurred.
const SEEDS_TO_SEE_ALL: u64 = 50;

#[test]
fn any_workload() {
    let draw = |seed| adapt_scenario(Scenario::draw(seed), ClusterPlan::from_seed(seed));
    run_workloads("seeds::any_workload", SEEDS, draw);
}

/// Planted bugs need many seeds of this workload.
#[test]
fn bank() {
    run_workloads("seeds::bank", SEEDS, |seed| draw_scenario("bank", seed));
}

/// Any features, with wall clocks that differ by hours.
#[test]
fn programs() {
    run_programs("seeds::programs", programs::scenario, None, &[]);
}

#[test]
fn races() {
    let seeds = Seeds::from_env(RACE_SEEDS);
    let (test, draw) = ("seeds::races", programs::race_on_cluster);
    let counts = search_with_shrink_time(SHRINK_TIME, test, &seeds, draw, run_on_simulated_cluster);
    counts.unwrap_or_else(|found| panic!("{found}"));
}

/// Programs on disks, beside an operator.
#[test]
fn deployments() {
    let seeds = Seeds::from_env(DEPLOYMENT_SEEDS);
    let (test, draw) = ("seeds::deployments", programs::deployment);
    let counts = search_with_shrink_time(SHRINK_TIME, test, &seeds, draw, run_on_simulated_cluster);
    let counts = counts.unwrap_or_else(|found| panic!("{found}"));
    // Other seeds may miss a rare operation.
    if seeds.is_default() && !is_single_run(&seeds) {
        assert_reaches_everything(&counts);
    }
}

/// Fails if the deployments lack an operation, a situation, or a limit that a single server cannot reach.
fn assert_reaches_everything(counts: &Counts) {
    let operations = "Kill Stop Start Return Rebuild Remove Recover Reshard SetReplicas SetLeaderZone Upgrade Move \
                      CutPower StallDisk FillDisk StepClock LeapClock Convert Rehearse";
    let situations = [
        RESTORED,
        PROMOTED,
        STALE_READ_COMPARED,
        NEW_LEADER_CHALLENGED,
        WEAK_CALL_HIT,
        WEAK_DISK_HIT,
        "dead node returned",
        "old node rejoined",
        "recovery interrupted",
        "running old nodes yielded",
        "both sides recovered",
        "old node recovered",
        "old minority started first",
        "survivor met the old cluster",
        "copy recovered",
        "node added to a copy",
    ];
    let operations = operations
        .split(' ')
        .map(|name| format!("operation {name}"));
    let mut missing: Vec<_> = operations.chain(situations.map(str::to_owned)).collect();
    missing.retain(|name| !counts.faults.contains_key(name));
    let limits = SmallLimits::OF_CLUSTERS
        .iter()
        .copied()
        .map(SmallLimits::coverage_name);
    missing.extend(limits.filter(|name| !counts.coverage.contains(name)));
    assert!(missing.is_empty(), "never occurred: {missing:#?}");
}

/// The other tests draw several shards. Here a doubling is the first one.
#[test]
fn one_shard() {
    let draw = |seed: Seed| {
        let scenario = if seed.0.is_multiple_of(2) {
            Scenario::draw(seed)
        } else {
            programs::scenario(seed)
        };
        let mut scenario = adapt_scenario(scenario, ClusterPlan::from_seed(seed));
        scenario.setup.shards = 1;
        scenario
    };
    let seeds = Seeds::from_env(SEEDS);
    let counts = search_with_shrink_time(
        SHRINK_TIME,
        "seeds::one_shard",
        &seeds,
        draw,
        run_on_simulated_cluster,
    );
    counts.unwrap_or_else(|found| panic!("{found}"));
}

/// The cluster holds the version of the previous release.
#[test]
fn programs_during_an_upgrade() {
    let scenario = |seed| {
        programs::scenario_with(
            seed,
            &[
                Feature::Expiry,
                Feature::Updates,
                Feature::Listings,
                Feature::Watches,
                Feature::Claims,
            ],
        )
    };
    run_programs(
        "seeds::programs_during_an_upgrade",
        scenario,
        Some(SUPPORTED.oldest),
        &[],
    );
}

#[test]
fn ranges() {
    run_programs("seeds::ranges", of_ranges, None, &[]);
}

#[test]
fn snapshots() {
    run_programs(
        "seeds::snapshots",
        of_snapshots,
        None,
        CommitStage::OF_LOCK_ROUND,
    );
}

#[test]
fn sessions() {
    run_programs(
        "seeds::sessions",
        of_sessions,
        None,
        CommitStage::OF_SESSION_END,
    );
}

/// Conditions, ranges and repeats of transactions.
pub(crate) fn of_ranges(seed: Seed) -> Scenario {
    programs::scenario_with(
        seed,
        &[
            Feature::Ranges,
            Feature::Conditions,
            Feature::Ids,
            Feature::Expiry,
        ],
    )
}

pub(crate) fn of_snapshots(seed: Seed) -> Scenario {
    programs::scenario_with(
        seed,
        &[
            Feature::Snapshots,
            Feature::Watches,
            Feature::Listings,
            Feature::Expiry,
        ],
    )
}

pub(crate) fn of_sessions(seed: Seed) -> Scenario {
    programs::scenario_with(
        seed,
        &[
            Feature::Sessions,
            Feature::Ranges,
            Feature::Updates,
            Feature::Ids,
        ],
    )
}

/// Runs programs. Every other failpoint moves to one of `stages`, if there are any.
fn run_programs(
    test: &str,
    scenario: fn(Seed) -> Scenario,
    held_protocol: Option<ProtocolVersion>,
    stages: &[CommitStage],
) {
    let draw = |seed: Seed| {
        let mut plan = ClusterPlan {
            held_protocol,
            ..ClusterPlan::from_seed(seed)
        };
        let mut rng = seed.rng("stages");
        for failpoint in plan.failpoints.iter_mut().step_by(2) {
            failpoint.stage = *rng.choice(stages).unwrap_or(&failpoint.stage);
        }
        let mut scenario = adapt_scenario(scenario(seed), plan);
        if held_protocol.is_none() {
            scenario = programs::with_weak_spots(programs::with_limits_and_copies(scenario));
            scenario = programs::with_weak_machines(scenario);
        }
        if held_protocol.is_none() && seed.rng("budgets").u8(..4) == 0 {
            return programs::with_small_budgets(scenario);
        }
        scenario
    };
    let counts = search_with_shrink_time(
        SHRINK_TIME,
        test,
        &Seeds::from_env(SEEDS),
        draw,
        run_on_simulated_cluster,
    );
    counts.unwrap_or_else(|found| panic!("{found}"));
}

/// Draws a scenario with the faults of its cluster.
pub(crate) fn draw_scenario(workload: &str, seed: Seed) -> Scenario {
    adapt_scenario(
        Scenario::for_workload(workloads::by_name(workload), seed),
        ClusterPlan::from_seed(seed),
    )
}

fn run_workloads(test: &str, seeds: u64, draw: impl Fn(Seed) -> Scenario) {
    let counts = search_with_shrink_time(
        SHRINK_TIME,
        test,
        &Seeds::from_env(seeds),
        draw,
        run_on_simulated_cluster,
    );
    let counts = counts.unwrap_or_else(|found| panic!("{found}"));
    if counts.runs >= SEEDS_TO_SEE_ALL {
        assert_all_faults_occurred(&counts);
    }
}

/// Fails if a fault never occurred, which would be an error of the harness.
fn assert_all_faults_occurred(counts: &Counts) {
    for name in [
        "election",
        "node crashed",
        "node stopped",
        "node removed",
        "snapshot sent",
        "Partition",
        "OneWay",
        "HoldMessages",
        "HoldHostMessages",
        "Isolate",
        "IsolateLeader",
        "DeafenLeader",
        "ResetLeaderConnections",
        "Latency",
        "Slow",
        "Loss",
        "TransferLeader",
        "CompactLogs",
        "SetReplicas",
        "Reshard",
    ] {
        assert!(counts.faults.contains_key(name), "no {name}:\n{counts}");
    }
}
