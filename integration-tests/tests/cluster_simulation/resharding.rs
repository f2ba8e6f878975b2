//! Doublings of the shards under load, with a fault at each stage of a split.

use trandb_integration_tests::{
    campaign::search,
    programs,
    runner::simulated_cluster::{adapt_scenario, run_on_simulated_cluster},
    scenario::{ClusterPlan, CommitStage, Failpoint, FaultAction, Scenario},
    seed::{Seed, Seeds},
    workloads,
};
use trandb_simulation::Fault;

use crate::{
    scenarios::{assert_legal_at_each_stage, assert_legal_scenarios},
    seeds::{of_ranges, of_sessions, of_snapshots},
};

/// Three nodes whose shards double while the clients run.
fn doubling(failpoints: Vec<Failpoint>) -> ClusterPlan {
    ClusterPlan {
        faults: vec![
            (
                200,
                Fault::Reshard {
                    host: 1,
                    doublings: 1,
                },
            ),
            (3_000, Fault::Heal),
        ],
        failpoints,
        faults_end_ms: 4_000,
        ..ClusterPlan::fault_free(3)
    }
}

/// A split waits for the end of all snapshots.
fn without_snapshots(mut scenario: Scenario) -> Scenario {
    if let Some(program) = &mut scenario.program {
        program.features.remove(&programs::Feature::Snapshots);
    }
    scenario
}

/// Runs each workload with a doubling, until `action` has hit each stage.
fn assert_survives(test: &str, action: FaultAction) {
    assert_legal_at_each_stage(test, CommitStage::OF_SPLIT, action, |seed| {
        let mut rng = seed.rng("failpoint");
        let stage = *rng.choice(CommitStage::OF_SPLIT).expect("a stage");
        let failpoint = Failpoint {
            armed_ms: 0,
            stage,
            kind: None,
            action,
            delay_ms: rng.u64(100..1_500),
        };
        let scenario = match rng.u8(..6) {
            0..3 => without_snapshots(programs::scenario(seed)),
            _ => Scenario::for_workload(rng.choice(workloads::ALL).expect("a workload"), seed),
        };
        adapt_scenario(scenario, doubling(vec![failpoint]))
    });
}

#[test]
fn split_survives_a_crash_of_its_driver_at_each_stage() {
    assert_survives(
        "resharding::split_survives_a_crash_of_its_driver_at_each_stage",
        FaultAction::CrashCoordinator,
    );
}

#[test]
fn split_survives_a_crash_of_the_leader_at_each_stage() {
    assert_survives(
        "resharding::split_survives_a_crash_of_the_leader_at_each_stage",
        FaultAction::CrashLeader,
    );
}

/// The founder may die after the others have voted for it, and before it has sent them any entry.
#[test]
fn child_survives_the_loss_of_its_first_founder() {
    let failpoint = Failpoint {
        armed_ms: 0,
        stage: CommitStage::ChildFounded,
        kind: None,
        action: FaultAction::CrashCoordinator,
        delay_ms: 200,
    };
    let draw = |seed| {
        let mut scenario = Scenario::for_workload(workloads::by_name("registers"), seed);
        scenario.setup.shards = 1;
        adapt_scenario(scenario, doubling(vec![failpoint]))
    };
    let test = "resharding::child_survives_the_loss_of_its_first_founder";
    let seeds = Seeds::fixed(Seed(1), 30);
    let counts = search(test, &seeds, draw, run_on_simulated_cluster);
    let counts = counts.unwrap_or_else(|found| panic!("{found}"));
    assert!(
        counts.faults.contains_key("ChildFounded CrashCoordinator"),
        "{counts}"
    );
}

/// The driver comes back with the commands of its run, after another one has taken over.
#[test]
fn split_survives_late_commands_of_each_stage() {
    assert_survives(
        "resharding::split_survives_late_commands_of_each_stage",
        FaultAction::HoldCoordinatorMessages,
    );
}

/// One shard gets its patterns and splits, under all other faults.
#[test]
fn first_doubling_brings_partitions() {
    use programs::Feature::{FullWatches, Ids, Listings, Ranges, Sessions, Snapshots, Watches};
    let draw = |seed: Seed| {
        let mut plan = ClusterPlan::from_seed(seed);
        plan.add_resharding(seed);
        let features = [
            Ids,
            Ranges,
            Listings,
            Sessions,
            Watches,
            FullWatches,
            Snapshots,
        ];
        let mut scenario = programs::with_partitions(programs::scenario_with(seed, &features));
        if seed.rng("snapshots").bool() {
            scenario = without_snapshots(scenario);
        }
        scenario = adapt_scenario(scenario, plan);
        scenario.setup.shards = 1;
        scenario
    };
    let test = "resharding::first_doubling_brings_partitions";
    let counts = search(test, &Seeds::from_env(2), draw, run_on_simulated_cluster);
    counts.unwrap_or_else(|found| panic!("{found}"));
}

/// Doubles twice on five nodes, most of which hold no replica of a given shard and learn of its split late.
fn assert_legal_with_stale_nodes(test: &str, scenario: impl Fn(Seed) -> Scenario) {
    assert_legal_scenarios(test, &["Reshard"], |seed| {
        let slow = Fault::Slow {
            host: seed.rng("slow").usize(1..=5),
            latency_ms: 40,
        };
        let plan = ClusterPlan {
            faults: vec![
                (
                    0,
                    Fault::Reshard {
                        host: 1,
                        doublings: 2,
                    },
                ),
                (0, slow),
            ],
            faults_end_ms: 5_000,
            ..ClusterPlan::fault_free(5)
        };
        adapt_scenario(scenario(seed), plan)
    });
}

macro_rules! with_stale_nodes {
    ($($test:ident: $scenario:expr,)*) => {$(
        #[test]
        fn $test() {
            assert_legal_with_stale_nodes(concat!("resharding::", stringify!($test)), $scenario);
        }
    )*};
}

with_stale_nodes! {
    listings_miss_no_child: |seed| Scenario::for_workload(workloads::by_name("put-delete-list"), seed),
    transactions_stay_serializable: |seed| Scenario::for_workload(workloads::by_name("mixed"), seed),
    programs_notice_no_split: programs::scenario,
    ranges_have_no_phantoms: of_ranges,
    snapshots_keep_their_moment: of_snapshots,
    sessions_keep_their_keys: of_sessions,
    claims_pass_to_the_children: |seed| programs::scenario_with(seed, &[programs::Feature::Claims]),
    partitions_keep_their_snapshots: |seed| programs::with_partitions(of_snapshots(seed)),
    partitions_keep_their_sessions: |seed| programs::with_partitions(of_sessions(seed)),
}
