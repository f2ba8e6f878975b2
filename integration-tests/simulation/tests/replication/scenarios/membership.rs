//! Nodes that join, are removed, or are replaced under their name.

use std::time::Duration;

use trandb_simulation::Fault;

use super::{super::plan::Change, Outcome, Plan, SEEDS, run_without_violation};

/// Followers as faults count them: the leader is not one of them.
const FIRST_FOLLOWER: usize = 0;
const SECOND_FOLLOWER: usize = 1;

/// First the shards get all their replicas, then each new node gets its share.
#[test]
fn cluster_grows_to_five_nodes() {
    for seed in SEEDS {
        let plan = Plan {
            hosts: 5,
            founders: 1,
            newcomers_ms: 1_500,
            shards: 5,
            faults_end_ms: 9_000,
            ..Plan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        let counts = &outcome.counts;
        assert_eq!((counts.members, counts.unknown), (5, 0), "{counts:?}");
        for (host, last) in &outcome.last_written {
            let late = Duration::from_millis(8_500);
            assert!(*last > late, "host {host} writes until the end: {last:?}");
        }
    }
}

/// Other nodes take over its replicas. A new process on its host becomes a new member.
#[test]
fn removed_node_stops_and_may_rejoin() {
    for (seed, host) in (1..).zip(1..=4) {
        let plan = Plan {
            hosts: 4,
            founders: 4,
            shards: 4,
            removals: vec![(3_000, host, (host % 2 == 0).then_some(2_000))],
            faults_end_ms: 9_000,
            ..Plan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        let counts = &outcome.counts;
        assert_eq!((counts.removed, counts.unknown), (1, 0), "{counts:?}");
        let others = outcome.last_written.iter().filter(|(at, _)| **at != host);
        for (other, last) in others {
            let late = Duration::from_millis(8_500);
            assert!(*last > late, "host {other} goes on: {last:?}");
        }
    }
}

/// A retired replica has deleted acknowledged writes. A voter that missed the membership change may
/// still ask for its vote, and must not get it.
#[test]
fn retired_replica_rejects_votes_for_stale_logs() {
    for seed in SEEDS {
        let cut = |a, b| (2_000, Fault::Partition { a, b });
        let plan = Plan {
            hosts: 4,
            founders: 3,
            newcomers_ms: 2_200,
            // The third node hands one shard to the fourth; the second node reaches only the third.
            faults: vec![cut(1, 2), cut(2, 4), (7_000, Fault::Heal)],
            keys: 8,
            faults_end_ms: 9_000,
            ..Plan::fault_free(seed)
        };
        run_without_violation(&plan);
    }
}

/// With two members, the removal of one needs both votes.
#[test]
fn a_cluster_shrinks_to_one_node() {
    for seed in 1..6 {
        let plan = Plan {
            removals: vec![(3_000, 1, None), (6_000, 2, None)],
            // High latency lets nodes learn of the removal before the replicas have moved.
            faults: vec![(5_500, Fault::Latency { max_ms: 150 })],
            shards: 6,
            faults_end_ms: 12_000,
            ..Plan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        let counts = &outcome.counts;
        assert_eq!(counts.removed, 2, "{counts:?}");
        let late = Duration::from_secs(11);
        assert!(outcome.last_written[&3] > late, "{outcome:?}");
    }
}

/// The two remaining voters would have no majority, so the removed node must keep its votes until
/// the crashed one is replaced.
#[test]
fn removal_during_downtime_keeps_the_quorum() {
    for (seed, host, leaving) in [(1, 1, 2), (2, 2, 3), (3, 3, 1)] {
        let plan = Plan {
            changes: vec![Change::Restart {
                host,
                back_ms: 4_000,
                leaving: Some(leaving),
            }],
            clients: 1,
            faults_end_ms: 12_000,
            ..Plan::fault_free(seed)
        };
        let counts = run_without_violation(&plan).counts;
        assert_eq!((counts.crashes, counts.removed), (1, 1), "{counts:?}");
    }
}

/// The logs no longer have the entries that the new replica needs.
#[test]
fn late_replacement_receives_snapshots() {
    for seed in SEEDS {
        let fault = Fault::Crash {
            host: 2,
            back_ms: 3_000,
        };
        let plan = Plan {
            faults: vec![(3_000, fault)],
            log_compact_at_bytes: 4_000,
            pause_ms: 10,
            faults_end_ms: 9_000,
            ..Plan::fault_free(seed)
        };
        let counts = run_without_violation(&plan).counts;
        assert_eq!((counts.crashes, counts.members), (1, 4), "{counts:?}");
        assert!(counts.snapshots > 0, "{counts:?}");
    }
}

/// Three nodes hold the shard. One lags and returns just when the second one restarts without its
/// memory and the third one is isolated. Two more nodes hold no replica, but keep the quorum of the
/// members group, so that the restarted node can join. If it voted in the name of its predecessor, the
/// lagging replica would win the election, and acknowledged writes would be lost.
#[test]
fn new_node_refuses_messages_to_its_predecessor() {
    for seed in 1..4 {
        let plan = Plan {
            hosts: 5,
            founders: 5,
            shards: 1,
            dead_after_ms: 30_000,
            crashes_during_partitions: true,
            faults: vec![
                (
                    2_500,
                    Fault::IsolateFollower {
                        nth: FIRST_FOLLOWER,
                    },
                ),
                (
                    4_500,
                    Fault::CrashFollower {
                        nth: SECOND_FOLLOWER,
                        back_ms: 10,
                    },
                ),
                (4_500, Fault::HealFollowers),
                (4_500, Fault::IsolateLeader),
                (9_000, Fault::Heal),
            ],
            faults_end_ms: 11_000,
            ..Plan::fault_free(seed)
        };
        let counts = run_without_violation(&plan).counts;
        assert_eq!((counts.crashes, counts.members), (1, 6), "{counts:?}");
    }
}

/// The newer process must not disturb the older one.
#[test]
fn running_node_keeps_its_name() {
    for seed in SEEDS {
        let plan = Plan {
            duplicate_name: Some((3_000, 1)),
            faults_end_ms: 8_000,
            ..Plan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        assert_eq!(outcome.counts.members, 3, "{:?}", outcome.counts);
        for host in [1, 2, 3] {
            let last = outcome.last_written[&host];
            let late = Duration::from_millis(7_500);
            assert!(last > late, "host {host} writes until the end: {last:?}");
        }
    }
}

/// The isolated process has missed its replacement. After the partition it gets no vote, and
/// forwards its clients' requests to the leaders.
#[test]
fn superseded_member_has_no_vote() {
    for seed in SEEDS {
        let plan = Plan {
            faults: vec![(2_500, Fault::Isolate { host: 1 }), (7_000, Fault::Heal)],
            duplicate_name: Some((3_500, 1)),
            pause_ms: 10,
            log_compact_at_bytes: 4_000,
            faults_end_ms: 12_000,
            ..Plan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        assert_eq!(outcome.counts.members, 4, "{:?}", outcome.counts);
        let last = outcome.last_written[&4];
        let late = Duration::from_millis(11_500);
        assert!(last > late, "the new one writes until the end: {last:?}");
    }
}

/// Five nodes that all hold the only shard.
fn five_replicas(seed: u64, faults: Vec<(u64, Fault)>) -> Plan {
    Plan {
        hosts: 5,
        founders: 5,
        replicas: 5,
        shards: 1,
        clients: 1,
        faults,
        faults_end_ms: 9_000,
        ..Plan::fault_free(seed)
    }
}

/// A crashed learner must not block the membership change.
#[test]
fn crashed_learner_is_replaced() {
    for seed in SEEDS {
        let crash = |at_ms| {
            (
                at_ms,
                Fault::Crash {
                    host: 3,
                    back_ms: 100,
                },
            )
        };
        let plan = Plan {
            crashes_during_partitions: true,
            ..five_replicas(seed, [2_500, 2_700, 2_950, 3_250].map(crash).into())
        };
        let counts = run_without_violation(&plan).counts;
        assert_eq!(counts.crashes, 4, "{counts:?}");
    }
}

/// The successor of the leader has to complete a change whose configuration is joint.
#[test]
fn membership_change_survives_its_leader() {
    for fault in [Fault::CrashLeader { back_ms: 300 }, Fault::IsolateLeader] {
        for seed in SEEDS {
            let crash = Fault::CrashFollower {
                nth: FIRST_FOLLOWER,
                back_ms: 100,
            };
            let plan = Plan {
                joint_fault: Some(fault),
                ..five_replicas(seed, vec![(2_500, crash), (7_000, Fault::Heal)])
            };
            let counts = run_without_violation(&plan).counts;
            assert!(counts.joint_faults > 0, "{fault:?}: {counts:?}");
        }
    }
}

/// Host 1 is removed from four nodes, and its shards take about 20 seconds to arrive at the others.
fn slow_removal() -> Plan {
    Plan {
        hosts: 4,
        shards: 2,
        keys: 400,
        pause_ms: 10,
        key_bytes: 400,
        log_compact_at_bytes: 2_000,
        faults: vec![(8_000, Fault::Latency { max_ms: 150 })],
        faults_end_ms: 0,
        changes: vec![
            Change::Join { host: 4 },
            Change::Settle,
            Change::Pause { ms: 8_000 },
            Change::Leave { host: 1 },
            Change::Pause { ms: 12_000 },
        ],
        ..Plan::fault_free(1)
    }
}

fn run_with_snapshots(plan: &Plan) -> Outcome {
    let outcome = run_without_violation(plan);
    assert!(outcome.counts.snapshots > 1, "{:?}", outcome.counts);
    outcome
}

#[test]
fn ready_node_serves_a_shard_that_it_receives() {
    let mut refusing = run_with_snapshots(&slow_removal()).refusing;
    refusing.remove(&1);
    assert!(refusing.is_empty(), "members have refused: {refusing:?}");
}
