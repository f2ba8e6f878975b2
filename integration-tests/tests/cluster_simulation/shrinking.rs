//! Shrinking of cluster plans.

use trandb_integration_tests::{
    runner::simulated_cluster::adapt_scenario,
    scenario::{ClusterPlan, CommitStage, Failpoint, FaultAction, Scenario, shrink},
    seed::Seed,
    workloads,
};
use trandb_simulation::Fault;

/// The scenario is not run. It counts as failing while it contains one fault, one failpoint and a
/// step.
#[test]
fn shrinking_removes_unneeded_faults() {
    let fault = |n: u64| (n, Fault::CrashLeader { back_ms: n });
    let failpoint = |n: u64| Failpoint {
        armed_ms: n,
        stage: CommitStage::Prepared,
        kind: None,
        action: FaultAction::CrashCoordinatorIsolateLeader,
        delay_ms: n,
    };
    let plan = ClusterPlan {
        faults: (0..20).map(fault).collect(),
        failpoints: (0..7).map(failpoint).collect(),
        clock_offsets_ms: vec![1, 2, 3],
        ..ClusterPlan::fault_free(3)
    };
    let scenario = adapt_scenario(
        Scenario::for_workload(workloads::by_name("bank"), Seed(1)),
        plan,
    );
    let fails = |scenario: &Scenario| {
        let plan = scenario.cluster_plan.as_ref().expect("a plan");
        plan.faults.contains(&fault(13))
            && plan.failpoints.contains(&failpoint(2))
            && scenario.schedule.steps().count() > 0
    };
    let smallest = shrink(&scenario, fails);
    let plan = smallest.cluster_plan.clone().expect("a plan");
    assert_eq!(plan.faults, [fault(13)]);
    assert_eq!(plan.failpoints, [failpoint(2)]);
    assert_eq!(plan.clock_offsets_ms, [0; 3]);
    assert_eq!(smallest.schedule.steps().count(), 1);
    let stored = serde_json::to_string(&smallest).expect("a value");
    let again: Scenario = serde_json::from_str(&stored).expect("the same value");
    assert_eq!(again, smallest, "the scenario survives serialization");
}
