//! Nodes on disks that lose and tear unsynced writes.

use trandb_simulation::{Fault, env_number};
use trandb_storage::Fsync;

use super::{
    plan::{Change, DiskPlan, Plan, QuorumLoss},
    run::{Outcome, run},
    seeds::hold,
};

fn passing(plan: &Plan) -> Outcome {
    let outcome = run(plan);
    if let Some(violation) = &outcome.violation {
        panic!("{plan:#?}\n{violation}");
    }
    outcome
}

fn lazy() -> DiskPlan {
    DiskPlan {
        fsync: Fsync::EverySecond,
        ..DiskPlan::default()
    }
}

/// Any process may crash at any time, and all of them do twice.
#[test]
fn power_cuts_lose_no_write() {
    hold("power_cuts_lose_no_write", |seed| {
        let mut rng = fastrand::Rng::with_seed(!seed);
        let cuts_ms = vec![rng.u64(100..3_500), rng.u64(4_500..6_000)];
        Plan {
            disks: Some(DiskPlan {
                cuts_ms,
                ..DiskPlan::default()
            }),
            faults_end_ms: 7_000,
            crashes_during_partitions: true,
            quorum_losses: Vec::new(),
            removals: Vec::new(),
            ..Plan::from_seed(seed)
        }
    });
}

/// `TRANDB_SEEDS` operations are tried on each of two disks, evenly spread. 1,000 tries all.
#[test]
fn power_cut_at_any_operation_loses_no_write() {
    let plan = |cut_at_operation| Plan {
        disks: Some(DiskPlan {
            cut_at_operation,
            ..DiskPlan::default()
        }),
        shards: 1,
        clients: 1,
        key_bytes: 300,
        log_compact_at_bytes: 2_000,
        // Host 1 initiates the cluster. Host 3 falls behind and receives a snapshot.
        faults: vec![
            (1_500, Fault::Isolate { host: 3 }),
            (3_000, Fault::CompactLogs),
            (3_100, Fault::Heal),
        ],
        ..Plan::fault_free(1)
    };
    let uncut = passing(&plan(None));
    assert!(uncut.counts.snapshots > 0, "{:?}", uncut.counts);
    for host in [1, 3] {
        let operations = uncut.disk_operations[&host];
        let tries = env_number("TRANDB_SEEDS").unwrap_or(10).min(operations);
        for operation in (0..tries).map(|number| number * operations / tries) {
            assert!(passing(&plan(Some((host, operation)))).counts.crashes > 0);
        }
        println!("host {host}: cut at {tries} of {operations} operations");
    }
}

/// The leader and one follower commit writes. The follower loses them, and then reaches only the third node.
#[test]
fn shortened_log_elects_no_leader() {
    let (total, _) = hold("shortened_log_elects_no_leader", |seed| Plan {
        disks: Some(lazy()),
        shards: 1,
        crashes_during_partitions: true,
        faults: vec![
            (4_000, Fault::IsolateFollower { nth: 1 }),
            (4_600, Fault::IsolateLeader),
            (4_600, Fault::HealFollowers),
            (
                4_600,
                Fault::CrashFollower {
                    nth: 0,
                    back_ms: 100,
                },
            ),
        ],
        faults_end_ms: 9_000,
        ..Plan::fault_free(seed)
    });
    assert!(total.crashes > 0);
}

#[test]
fn lazy_cluster_recovers_from_power_cuts() {
    let outcome = passing(&Plan {
        disks: Some(DiskPlan {
            cuts_ms: vec![4_000, 11_000],
            ..lazy()
        }),
        pause_ms: 100,
        faults_end_ms: 17_000,
        ..Plan::fault_free(1)
    });
    assert_eq!((outcome.counts.crashes, outcome.counts.members), (6, 3));
    assert!(outcome.last_written[&1].as_secs() > 11);
}

#[test]
fn recovered_groups_survive_a_power_cut() {
    let outcome = passing(&Plan {
        disks: Some(DiskPlan {
            cuts_ms: vec![10_000],
            ..DiskPlan::default()
        }),
        quorum_losses: vec![QuorumLoss {
            at_ms: 3_000,
            survivor: 2,
            isolated: None,
        }],
        // So few writes leave the recovery in the log, and not in a snapshot.
        pause_ms: 1_000,
        faults_end_ms: 11_000,
        ..Plan::fault_free(1)
    });
    assert_eq!((outcome.counts.recovered, outcome.counts.members), (3, 5));
}

#[test]
fn damaged_node_joins_as_a_new_one() {
    for seed in [1, 2] {
        let outcome = passing(&Plan {
            disks: Some(DiskPlan {
                rot: true,
                ..DiskPlan::default()
            }),
            faults: vec![(3_500, Fault::CrashLeader { back_ms: 100 })],
            ..Plan::fault_free(seed)
        });
        assert_eq!((outcome.counts.damaged, outcome.counts.members), (1, 4));
    }
}

/// Three nodes, whose clients also take locks and repeat transactions.
fn timed_plan(seed: u64) -> Plan {
    Plan {
        disks: Some(DiskPlan::default()),
        clients: 1,
        keys: 10,
        pause_ms: 100,
        takes_locks: true,
        ..Plan::fault_free(seed)
    }
}

fn passing_with(seed: u64, change: Change) -> Outcome {
    let pause = Change::Pause { ms: 2_000 };
    passing(&Plan {
        changes: vec![pause, change, Change::Settle, pause],
        ..timed_plan(seed)
    })
}

#[test]
fn stalled_disk_is_bypassed() {
    for seed in 1..3 {
        passing_with(seed, Change::StallLeaderDisk);
    }
}

#[test]
fn full_disk_is_named_and_serves_reads() {
    assert!(passing_with(1, Change::FillDisk { host: 1 }).counts.refused > 0);
}

#[test]
fn nodes_swap_their_addresses() {
    let counts = passing_with(1, Change::Swap { a: 1, b: 2 }).counts;
    assert_eq!((counts.crashes, counts.members), (2, 3));
}

/// A majority is down for a while, and restarts apart from the other nodes. Its cluster time jumps when it meets them.
#[test]
fn locks_and_outcomes_last_in_real_time() {
    let back_ms = 7_000;
    let crashes = (1..=3).map(|host| (3_000, Fault::Crash { host, back_ms }));
    let cuts = (1..=3).flat_map(|a| [4, 5].map(|b| (4_000, Fault::Partition { a, b })));
    let outcome = passing(&Plan {
        hosts: 5,
        founders: 5,
        replicas: 5,
        crashes_during_partitions: true,
        faults: crashes.chain(cuts).chain([(14_000, Fault::Heal)]).collect(),
        faults_end_ms: 18_000,
        ..timed_plan(1)
    });
    let counts = outcome.counts;
    assert!(
        counts.crashes == 3 && counts.locks > 3 && counts.outcomes > 3,
        "{counts:?}"
    );
}
