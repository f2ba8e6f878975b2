//! Situations that random plans rarely produce.

use std::time::Duration;

use trandb_simulation::Fault;

use super::{
    plan::{Change, NodesPlan, QuorumLoss},
    run::{Outcome, run},
};

/// The seeds of each scenario.
const SEEDS: std::ops::Range<u64> = 1..3;

/// Followers as faults count them: the leader is not one of them.
const FIRST_FOLLOWER: usize = 0;
const SECOND_FOLLOWER: usize = 1;

/// Runs `plan`, and fails if it violates an invariant.
fn run_without_violation(plan: &NodesPlan) -> Outcome {
    let outcome = run(plan);
    if let Some(violation) = &outcome.violation {
        panic!(
            "{plan:#?}\n{violation}\n\nThis test always uses the same seeds; this one is {}.",
            plan.seed
        );
    }
    outcome
}

#[test]
fn bootstrapped_nodes_serve_all_clients() {
    for seed in SEEDS {
        let outcome = run_without_violation(&NodesPlan::fault_free(seed));
        let counts = &outcome.counts;
        assert_eq!(counts.members, 3, "{counts:?}");
        assert!(counts.written > 100 && counts.read > 80, "{counts:?}");
        assert!(counts.listed > 10, "{counts:?}");
        assert_eq!((counts.refused, counts.unknown), (0, 0), "{counts:?}");
        assert_eq!(outcome.last_written.len(), 3, "at every node");
    }
}

#[test]
fn single_node_bootstraps_a_cluster() {
    for seed in SEEDS {
        let plan = NodesPlan {
            hosts: 1,
            founders: 1,
            ..NodesPlan::fault_free(seed)
        };
        let counts = run_without_violation(&plan).counts;
        assert!(counts.written > 30, "{counts:?}");
        assert_eq!((counts.members, counts.refused), (1, 0), "{counts:?}");
    }
}

#[test]
fn five_nodes_bootstrap_a_cluster() {
    let plan = NodesPlan {
        hosts: 5,
        founders: 5,
        replicas: 5,
        ..NodesPlan::fault_free(1)
    };
    assert_eq!(run_without_violation(&plan).counts.members, 5);
}

/// With more nodes than replicas, each node still serves every key.
#[test]
fn five_nodes_hold_three_replicas_each() {
    for seed in SEEDS {
        let plan = NodesPlan {
            hosts: 5,
            founders: 5,
            shards: 5,
            ..NodesPlan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        assert_eq!(outcome.counts.members, 5);
        assert_eq!(outcome.last_written.len(), 5, "at every node");
    }
}

/// First the shards get all their replicas, then each new node gets its share.
#[test]
fn cluster_grows_to_five_nodes() {
    for seed in SEEDS {
        let plan = NodesPlan {
            hosts: 5,
            founders: 1,
            newcomers_ms: 1_500,
            shards: 5,
            faults_end_ms: 9_000,
            ..NodesPlan::fault_free(seed)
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
        let plan = NodesPlan {
            hosts: 4,
            founders: 4,
            shards: 4,
            removals: vec![(3_000, host, (host % 2 == 0).then_some(2_000))],
            faults_end_ms: 9_000,
            ..NodesPlan::fault_free(seed)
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
        let plan = NodesPlan {
            hosts: 4,
            founders: 3,
            newcomers_ms: 2_200,
            // The third node hands one shard to the fourth; the second node reaches only the third.
            faults: vec![cut(1, 2), cut(2, 4), (7_000, Fault::Heal)],
            keys: 8,
            faults_end_ms: 9_000,
            ..NodesPlan::fault_free(seed)
        };
        run_without_violation(&plan);
    }
}

/// Other nodes take over its replicas, and it gets its share back later.
#[test]
fn dead_node_serves_again_after_partition() {
    for seed in 1..3 {
        let host = [1, 2, 3, 4].into_iter().cycle().nth(seed).expect("endless");
        let plan = NodesPlan {
            hosts: 4,
            founders: 4,
            shards: 4,
            dead_after_ms: 2_000,
            faults: vec![(3_000, Fault::Isolate { host }), (11_000, Fault::Heal)],
            faults_end_ms: 18_000,
            ..NodesPlan::fault_free(seed as u64)
        };
        let outcome = run_without_violation(&plan);
        let counts = &outcome.counts;
        assert!(counts.presumed_dead && counts.members == 4, "{counts:?}");
        for (host, last) in &outcome.last_written {
            let late = Duration::from_millis(17_500);
            assert!(*last > late, "host {host} writes until the end: {last:?}");
        }
    }
}

/// The cluster loses its quorum again after the first recovery, with another survivor.
#[test]
fn cluster_recovers_from_one_survivor() {
    let hosts = || (1..=3).flat_map(|first| [1, 2, 3].map(|second| (first, second)));
    for (seed, (first, second)) in (1..).zip(hosts()) {
        let plan = NodesPlan {
            quorum_losses: [(3_000, first), (12_000, second)]
                .map(|(at_ms, left)| QuorumLoss {
                    at_ms,
                    survivor: left,
                    isolated: None,
                })
                .to_vec(),
            faults_end_ms: 18_000,
            ..NodesPlan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        let counts = &outcome.counts;
        assert_eq!((counts.recovered, counts.members), (6, 7), "{counts:?}");
        assert_eq!(outcome.last_written.len(), 3, "at every node");
        for (host, last) in &outcome.last_written {
            let late = Duration::from_millis(17_500);
            assert!(*last > late, "host {host} writes until the end: {last:?}");
        }
    }
}

/// A node joins between the recoveries of the members group and of the shards. It is a member then,
/// but does not respond yet.
#[test]
fn joining_node_does_not_abort_recovery() {
    let plan = NodesPlan {
        hosts: 5,
        founders: 5,
        replicas: 5,
        shards: 1,
        clients: 1,
        pause_ms: 35,
        value_bytes: 64,
        log_compact_at_bytes: 10_000_000,
        faults: vec![
            (24, Fault::HoldLeaderMessages),
            (1_129, Fault::Heal),
            (1_274, Fault::Latency { max_ms: 8 }),
            (3_490, Fault::Loss { per_mille: 15 }),
            (4_439, Fault::Latency { max_ms: 40 }),
            (4_642, Fault::Heal),
            (5_479, Fault::HoldLeaderMessages),
            (6_678, Fault::Loss { per_mille: 16 }),
            (7_264, Fault::Heal),
        ],
        removals: vec![(6_439, 4, Some(1_821))],
        quorum_losses: vec![QuorumLoss {
            at_ms: 9_746,
            survivor: 5,
            isolated: None,
        }],
        faults_end_ms: 25_566,
        ..NodesPlan::fault_free(903_782_872_200)
    };
    let outcome = run_without_violation(&plan);
    assert!(outcome.counts.recovered > 0, "{:?}", outcome.counts);
}

/// The isolated node joins the new epoch, and no data of the old one comes back.
#[test]
fn isolated_node_joins_the_recovered_cluster() {
    let hosts = [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)];
    for (seed, (left, cut_off)) in (1..).zip(hosts) {
        let plan = NodesPlan {
            quorum_losses: vec![QuorumLoss {
                at_ms: 3_000,
                survivor: left,
                isolated: Some(cut_off),
            }],
            faults_end_ms: 14_000,
            ..NodesPlan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        let counts = &outcome.counts;
        assert_eq!((counts.recovered, counts.members), (3, 4), "{counts:?}");
        for (host, last) in &outcome.last_written {
            let late = Duration::from_millis(13_500);
            assert!(*last > late, "host {host} writes until the end: {last:?}");
        }
    }
}

/// With two members, the removal of one needs both votes.
#[test]
fn a_cluster_shrinks_to_one_node() {
    for seed in 1..6 {
        let plan = NodesPlan {
            removals: vec![(3_000, 1, None), (6_000, 2, None)],
            // High latency lets nodes learn of the removal before the replicas have moved.
            faults: vec![(5_500, Fault::Latency { max_ms: 150 })],
            shards: 6,
            faults_end_ms: 12_000,
            ..NodesPlan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        let counts = &outcome.counts;
        assert_eq!(counts.removed, 2, "{counts:?}");
        let late = Duration::from_secs(11);
        assert!(outcome.last_written[&3] > late, "{outcome:?}");
    }
}

/// Before protocol 7 the map has no departing nodes. A removed node must find out by itself that its vote is needed.
#[test]
fn removed_node_of_protocol_6_stays_until_its_votes_have_moved() {
    for seed in 1..6 {
        let plan = NodesPlan {
            first_host_offers: trandb_cluster::protocol::READ_LEASES,
            removals: vec![(3_000, 2, None), (6_000, 3, None)],
            faults: vec![(5_500, Fault::Latency { max_ms: 150 })],
            shards: 6,
            faults_end_ms: 12_000,
            ..NodesPlan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        assert_eq!(outcome.counts.removed, 2, "{:?}", outcome.counts);
        assert!(
            outcome.last_written[&1] > Duration::from_secs(11),
            "{outcome:?}"
        );
    }
}

/// The two remaining voters would have no majority, so the removed node must keep its votes until
/// the crashed one is replaced.
#[test]
fn removal_during_downtime_keeps_the_quorum() {
    for (seed, host, leaving) in [(1, 1, 2), (2, 2, 3), (3, 3, 1)] {
        let plan = NodesPlan {
            changes: vec![Change::Restart {
                host,
                back_ms: 4_000,
                leaving: Some(leaving),
            }],
            clients: 1,
            faults_end_ms: 12_000,
            ..NodesPlan::fault_free(seed)
        };
        let counts = run_without_violation(&plan).counts;
        assert_eq!((counts.crashes, counts.removed), (1, 1), "{counts:?}");
    }
}

/// A removed node gets no more changes of the map. In these runs all members that it knows restart
/// or leave before it has ended.
#[test]
fn removed_node_with_outdated_map_exits() {
    for seed in [
        557_534_841_532,
        403_418_221_458,
        931_276_225_476,
        435_955_214_677,
        418_664_398_539,
    ] {
        run_without_violation(&NodesPlan::with_membership_changes(seed));
    }
}

#[test]
fn node_runs_repeat_exactly_per_seed() {
    for seed in [1_001, 1_002] {
        let plan = NodesPlan::from_seed(seed);
        assert_eq!(run(&plan), run(&plan), "seed {seed}");
    }
}

/// At the end no process of the beginning is left.
#[test]
fn rolling_crashes_do_not_stop_clients() {
    for seed in SEEDS {
        let crash = |host: usize| {
            let fault = Fault::Crash { host, back_ms: 100 };
            (host as u64 * 4_000, fault)
        };
        let plan = NodesPlan {
            faults: (1..=3).map(crash).collect(),
            faults_end_ms: 17_000,
            ..NodesPlan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        let counts = &outcome.counts;
        assert_eq!((counts.crashes, counts.members), (3, 6), "{counts:?}");
        for (host, last) in &outcome.last_written {
            let late = Duration::from_millis(16_500);
            assert!(*last > late, "host {host} writes until the end: {last:?}");
        }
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
        let plan = NodesPlan {
            faults: vec![(3_000, fault)],
            log_compact_at_bytes: 4_000,
            pause_ms: 10,
            faults_end_ms: 9_000,
            ..NodesPlan::fault_free(seed)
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
        let plan = NodesPlan {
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
            ..NodesPlan::fault_free(seed)
        };
        let counts = run_without_violation(&plan).counts;
        assert_eq!((counts.crashes, counts.members), (1, 6), "{counts:?}");
    }
}

/// A node without a replica remembers the last leader. When that one crashes, it must search again.
#[test]
fn node_without_replica_finds_new_leader() {
    for seed in SEEDS {
        let crash = |n: u64| (n * 3_500, Fault::CrashLeader { back_ms: 100 });
        let plan = NodesPlan {
            hosts: 4,
            founders: 4,
            shards: 1,
            faults: (1..4).map(crash).collect(),
            faults_end_ms: 14_000,
            ..NodesPlan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        assert_eq!(outcome.counts.crashes, 3, "{:?}", outcome.counts);
        for (host, last) in &outcome.last_written {
            let late = Duration::from_millis(13_500);
            assert!(*last > late, "host {host} writes until the end: {last:?}");
        }
    }
}

/// Two nodes have no replica, so one of them still has none when the crashed leader has been replaced. Without
/// health reports only its failed requests tell it to search again.
#[test]
fn node_without_replica_forgets_a_leader_that_stays_down() {
    for seed in SEEDS {
        let plan = NodesPlan {
            hosts: 5,
            founders: 5,
            shards: 1,
            faults: vec![(3_500, Fault::CrashLeader { back_ms: 7_000 })],
            first_host_offers: trandb_cluster::protocol::READ_LEASES,
            faults_end_ms: 10_000,
            ..NodesPlan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        assert_eq!(outcome.counts.crashes, 1, "{:?}", outcome.counts);
        let late = Duration::from_millis(9_500);
        let writers = outcome.last_written.values().filter(|last| **last > late);
        assert!(writers.count() >= 4, "{:?}", outcome.last_written);
    }
}

/// One direction of a link fails, so that responses get lost. A forwarded write may have been
/// applied: it must neither be reported as refused nor be sent again.
#[test]
fn unanswered_writes_have_unknown_outcome() {
    for seed in SEEDS {
        let ways = [(1, 2), (2, 3), (3, 1), (2, 1), (3, 2), (1, 3)];
        let cut = |(n, (from, to)): (u64, (usize, usize))| {
            let begins = 2_000 + n * 2_500;
            let heals = (begins + 2_200, Fault::Heal);
            [(begins, Fault::OneWay { from, to }), heals]
        };
        let plan = NodesPlan {
            shards: 3,
            faults: (0..).zip(ways).flat_map(cut).collect(),
            faults_end_ms: 18_000,
            ..NodesPlan::fault_free(seed)
        };
        let counts = run_without_violation(&plan).counts;
        assert!(counts.unknown > 5, "{counts:?}");
    }
}

/// No request may fail because of a transfer, or return stale data.
#[test]
fn leadership_transfers_do_not_stop_clients() {
    for seed in SEEDS {
        let plan = NodesPlan {
            faults: (0..8)
                .map(|n| (2_500 + n * 500, Fault::TransferLeader))
                .collect(),
            faults_end_ms: 7_000,
            ..NodesPlan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        assert!(outcome.counts.elections > 8, "{:?}", outcome.counts);
        for (host, last) in &outcome.last_written {
            let late = Duration::from_millis(6_500);
            assert!(*last > late, "host {host} writes until the end: {last:?}");
        }
    }
}

/// The isolated node serves no stale reads and accepts no writes. Afterwards it recovers.
#[test]
fn isolated_node_refuses_requests() {
    for seed in SEEDS {
        let plan = NodesPlan {
            faults: vec![
                (3_000, Fault::IsolateLeader),
                (8_000, Fault::Heal),
                (10_000, Fault::Isolate { host: 1 }),
                (13_000, Fault::Heal),
            ],
            faults_end_ms: 15_000,
            ..NodesPlan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        let counts = &outcome.counts;
        assert!(counts.refused > 0, "{counts:?}");
        assert_eq!(counts.members, 3, "{counts:?}");
        for (host, last) in &outcome.last_written {
            let late = Duration::from_millis(14_500);
            assert!(*last > late, "host {host} writes again: {last:?}");
        }
    }
}

/// Among five replicas, a leader and the follower that forwards a read are no majority.
#[test]
fn minority_serves_no_stale_reads() {
    let cut_off = |first: usize| {
        let at_ms = 4_000 * first as u64;
        let pair = [first, first % 5 + 1];
        let others = (1..=5).filter(move |host| !pair.contains(host));
        let cuts = others.flat_map(move |b| pair.map(|a| (at_ms, Fault::Partition { a, b })));
        cuts.chain([(at_ms + 3_000, Fault::Heal)])
    };
    let plan = NodesPlan {
        hosts: 5,
        founders: 5,
        replicas: 5,
        shards: 3,
        clients: 4,
        pause_ms: 60,
        dead_after_ms: 30_000,
        faults: (1..=3).flat_map(cut_off).collect(),
        faults_end_ms: 16_000,
        ..NodesPlan::fault_free(1)
    };
    let counts = run_without_violation(&plan).counts;
    assert!(counts.refused > 0 && counts.read > 100, "{counts:?}");
}

/// The clients are many and slow, so that some of them are not blocked in a write when the next leader is elected.
#[test]
fn isolated_leader_loses_its_lease() {
    let isolate = |at_ms| [(at_ms, Fault::IsolateLeader), (at_ms + 2_000, Fault::Heal)];
    let plan = NodesPlan {
        read_lease: true,
        shards: 1,
        clients: 60,
        pause_ms: 600,
        keys: 1,
        dead_after_ms: 30_000,
        faults: [3_000, 7_000, 11_000]
            .into_iter()
            .flat_map(isolate)
            .collect(),
        faults_end_ms: 14_000,
        ..NodesPlan::fault_free(1)
    };
    let counts = run_without_violation(&plan).counts;
    assert!(counts.refused > 0 && counts.read > 100, "{counts:?}");
}

/// The old leader does not hear of its successor, which is elected long before the lease would end.
#[test]
fn leadership_transfer_ends_the_lease() {
    let transfer = |at_ms| {
        [
            (at_ms, Fault::DeafenLeader),
            (at_ms, Fault::TransferLeader),
            (at_ms + 500, Fault::Heal),
        ]
    };
    let plan = NodesPlan {
        read_lease: true,
        shards: 1,
        clients: 8,
        keys: 1,
        faults: [3_000, 6_000, 9_000]
            .into_iter()
            .flat_map(transfer)
            .collect(),
        faults_end_ms: 10_000,
        ..NodesPlan::fault_free(1)
    };
    let counts = run_without_violation(&plan).counts;
    assert!(counts.elections > 3 && counts.read > 100, "{counts:?}");
}

/// The older process must neither disturb the newer one nor serve stale reads.
#[test]
fn later_node_takes_over_duplicate_name() {
    for seed in SEEDS {
        let plan = NodesPlan {
            duplicate_name: Some((3_000, 1)),
            faults_end_ms: 8_000,
            ..NodesPlan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        assert_eq!(outcome.counts.members, 4, "{:?}", outcome.counts);
        for host in [2, 3, 4] {
            let last = outcome.last_written[&host];
            let late = Duration::from_millis(7_500);
            assert!(last > late, "host {host} writes until the end: {last:?}");
        }
    }
}

/// Both processes start before the cluster exists.
#[test]
fn duplicate_names_bootstrap_one_cluster() {
    for seed in 1..6 {
        let plan = NodesPlan {
            duplicate_name: Some((seed * 10, 1)),
            faults_end_ms: 6_000,
            ..NodesPlan::fault_free(seed)
        };
        run_without_violation(&plan);
    }
}

/// The isolated process has missed its replacement. After the partition it gets no vote, and
/// forwards its clients' requests to the leaders.
#[test]
fn superseded_member_has_no_vote() {
    for seed in SEEDS {
        let plan = NodesPlan {
            faults: vec![(2_500, Fault::Isolate { host: 1 }), (7_000, Fault::Heal)],
            duplicate_name: Some((3_500, 1)),
            pause_ms: 10,
            log_compact_at_bytes: 4_000,
            faults_end_ms: 12_000,
            ..NodesPlan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        assert_eq!(outcome.counts.members, 4, "{:?}", outcome.counts);
        let last = outcome.last_written[&4];
        let late = Duration::from_millis(11_500);
        assert!(last > late, "the new one writes until the end: {last:?}");
    }
}

#[test]
fn stopping_node_hands_over_leadership() {
    for host in 1..=3 {
        let plan = NodesPlan {
            stops: Some((3_000, host)),
            faults_end_ms: 7_000,
            ..NodesPlan::fault_free(host as u64)
        };
        let outcome = run_without_violation(&plan);
        let counts = &outcome.counts;
        assert_eq!(counts.members, 4, "{counts:?}");
        let others = outcome.last_written.iter().filter(|(at, _)| **at != host);
        for (other, last) in others {
            let late = Duration::from_millis(6_500);
            assert!(*last > late, "host {other} goes on: {last:?}");
        }
    }
}

/// Processes crash repeatedly during the bootstrap.
#[test]
fn crashes_during_bootstrap_give_one_cluster() {
    for seed in 1..9 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let crash = |n: u64| {
            let fault = Fault::Crash {
                host: rng.usize(1..=3),
                back_ms: rng.u64(1..200),
            };
            (20 + n * 150 + rng.u64(..150), fault)
        };
        let plan = NodesPlan {
            faults: (0..6).map(crash).collect(),
            crashes_founders: true,
            faults_end_ms: 4_000,
            ..NodesPlan::fault_free(seed)
        };
        run_without_violation(&plan);
    }
}
