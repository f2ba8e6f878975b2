//! Doublings of the shards on disks, among crashes, power cuts and changes of the members.

use fastrand::Rng;
use trandb_simulation::Fault;

use super::{
    plan::{DiskPlan, Plan},
    seeds::hold,
};

/// Asks for the same doubling every second, since a node may be down or without a leader.
fn with_resharding(mut plan: Plan, rng: &mut Rng) -> Plan {
    let doublings = if plan.shards <= 2 {
        rng.usize(1..=2)
    } else {
        1
    };
    for second in 1..5 {
        let host = rng.usize(1..=plan.founders);
        plan.faults
            .push((second * 1_000, Fault::Reshard { host, doublings }));
    }
    plan.faults.sort_by_key(|(at, _)| *at);
    plan.keys = plan.keys.max(10);
    plan
}

#[test]
fn power_cuts_during_splits_lose_no_write() {
    let (total, all_must_occur) = hold("power_cuts_during_splits_lose_no_write", |seed| {
        let rng = &mut Rng::with_seed(!seed);
        let cuts_ms = vec![rng.u64(1_200..3_500), rng.u64(4_500..6_000)];
        let plan = Plan {
            disks: Some(DiskPlan {
                cuts_ms,
                ..DiskPlan::default()
            }),
            faults_end_ms: 7_000,
            crashes_during_partitions: true,
            quorum_losses: Vec::new(),
            removals: Vec::new(),
            ..Plan::from_seed(seed)
        };
        with_resharding(plan, rng)
    });
    assert!(total.splits > 0 || !all_must_occur);
}

#[test]
fn membership_changes_during_splits_lose_no_write() {
    let (total, all_must_occur) = hold("membership_changes_during_splits_lose_no_write", |seed| {
        let plan = Plan::with_replica_changes(seed);
        with_resharding(
            Plan {
                shards: plan.shards.min(3),
                ..plan
            },
            &mut Rng::with_seed(seed ^ 1),
        )
    });
    assert!(total.splits > 0 || !all_must_occur);
}

/// Other nodes join, the shards double, and all hosts lose their power twice.
#[test]
fn converted_server_grows_without_a_loss() {
    let (total, all_must_occur) = hold("converted_server_grows_without_a_loss", |seed| {
        let rng = &mut Rng::with_seed(!seed);
        let cuts_ms = vec![rng.u64(100..3_500), rng.u64(4_500..6_000)];
        let plan = Plan {
            disks: Some(DiskPlan {
                cuts_ms,
                is_converted: true,
                ..DiskPlan::default()
            }),
            founders: 1,
            // Many keys keep the values of the single server.
            keys: 200,
            faults_end_ms: 7_000,
            crashes_during_partitions: true,
            quorum_losses: Vec::new(),
            removals: Vec::new(),
            ..Plan::from_seed(seed)
        };
        with_resharding(plan, rng)
    });
    assert!(total.splits > 0 || !all_must_occur);
}
