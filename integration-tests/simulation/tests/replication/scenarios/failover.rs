//! Requests while nodes crash, stop, are cut off, or transfer their leadership.

use std::time::Duration;

use trandb_simulation::Fault;

use super::{Plan, SEEDS, run_without_violation};

/// Other nodes take over its replicas, and it gets its share back later.
#[test]
fn dead_node_serves_again_after_partition() {
    for seed in 1..3 {
        let host = [1, 2, 3, 4].into_iter().cycle().nth(seed).expect("endless");
        let plan = Plan {
            hosts: 4,
            founders: 4,
            shards: 4,
            dead_after_ms: 2_000,
            faults: vec![(3_000, Fault::Isolate { host }), (11_000, Fault::Heal)],
            faults_end_ms: 18_000,
            ..Plan::fault_free(seed as u64)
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

/// First all followers can connect again at once. Then one of them cannot.
#[test]
fn closed_connections_depose_no_living_leader() {
    let elections = |faults| {
        let plan = Plan {
            shards: 1,
            pause_ms: 300,
            faults,
            faults_end_ms: 10_000,
            ..Plan::fault_free(1)
        };
        run_without_violation(&plan).counts.elections
    };
    let faults = vec![
        (6_000, Fault::ResetLeaderConnections),
        (6_790, Fault::ResetLeaderConnections),
        (8_000, Fault::ResetLeaderConnections),
        (8_000, Fault::PartitionFollower { nth: 0 }),
        (8_450, Fault::Heal),
    ];
    assert_eq!(elections(faults), elections(Vec::new()));
}

/// At the end no process of the beginning is left.
#[test]
fn rolling_crashes_do_not_stop_clients() {
    for seed in SEEDS {
        let crash = |host: usize| {
            let fault = Fault::Crash { host, back_ms: 100 };
            (host as u64 * 4_000, fault)
        };
        let plan = Plan {
            faults: (1..=3).map(crash).collect(),
            faults_end_ms: 17_000,
            ..Plan::fault_free(seed)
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

/// A node without a replica remembers the last leader. When that one crashes, it must search again.
#[test]
fn node_without_replica_finds_new_leader() {
    for seed in SEEDS {
        let crash = |n: u64| (n * 3_500, Fault::CrashLeader { back_ms: 100 });
        let plan = Plan {
            hosts: 4,
            founders: 4,
            shards: 1,
            faults: (1..4).map(crash).collect(),
            faults_end_ms: 14_000,
            ..Plan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        assert_eq!(outcome.counts.crashes, 3, "{:?}", outcome.counts);
        for (host, last) in &outcome.last_written {
            let late = Duration::from_millis(13_500);
            assert!(*last > late, "host {host} writes until the end: {last:?}");
        }
    }
}

/// Two nodes have no replica, so one of them still has none when the crashed leader has been replaced.
#[test]
fn node_without_replica_forgets_a_leader_that_stays_down() {
    for seed in SEEDS {
        let plan = Plan {
            hosts: 5,
            founders: 5,
            shards: 1,
            faults: vec![(3_500, Fault::CrashLeader { back_ms: 7_000 })],
            faults_end_ms: 10_000,
            ..Plan::fault_free(seed)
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
        let plan = Plan {
            shards: 3,
            writes_in_ten: 8,
            faults: (0..).zip(ways).flat_map(cut).collect(),
            faults_end_ms: 18_000,
            ..Plan::fault_free(seed)
        };
        let counts = run_without_violation(&plan).counts;
        assert!(counts.unknown > 5, "{counts:?}");
    }
}

/// No request may fail because of a transfer, or return stale data.
#[test]
fn leadership_transfers_do_not_stop_clients() {
    for seed in SEEDS {
        let plan = Plan {
            faults: (0..8)
                .map(|n| (2_500 + n * 500, Fault::TransferLeader))
                .collect(),
            faults_end_ms: 7_000,
            ..Plan::fault_free(seed)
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
        let plan = Plan {
            faults: vec![
                (3_000, Fault::IsolateLeader),
                (8_000, Fault::Heal),
                (10_000, Fault::Isolate { host: 1 }),
                (13_000, Fault::Heal),
            ],
            faults_end_ms: 15_000,
            ..Plan::fault_free(seed)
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
    let plan = Plan {
        hosts: 5,
        founders: 5,
        replicas: 5,
        shards: 3,
        clients: 4,
        pause_ms: 60,
        dead_after_ms: 30_000,
        faults: (1..=3).flat_map(cut_off).collect(),
        faults_end_ms: 16_000,
        ..Plan::fault_free(1)
    };
    let counts = run_without_violation(&plan).counts;
    assert!(counts.refused > 0 && counts.read > 100, "{counts:?}");
}

#[test]
fn stopping_node_hands_over_leadership() {
    for host in 1..=3 {
        let plan = Plan {
            stops: Some((3_000, host)),
            faults_end_ms: 7_000,
            ..Plan::fault_free(host as u64)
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

/// The responses to a leader's heartbeat are delayed until another leader has accepted writes. They may confirm reads
/// that began before the heartbeat, but no later ones.
#[test]
fn late_reader_waits_for_next_read_barrier() {
    for seed in SEEDS {
        let delayed = |n: u64| {
            let begins = 2_000 + n * 2_500;
            [
                (begins, Fault::HoldLeaderMessages),
                (begins + 850, Fault::Heal),
            ]
        };
        let plan = Plan {
            shards: 1,
            clients: 12,
            keys: 2,
            pause_ms: 250,
            writes_in_ten: 4,
            faults: (0..6).flat_map(delayed).collect(),
            faults_end_ms: 17_000,
            ..Plan::fault_free(seed)
        };
        let counts = run_without_violation(&plan).counts;
        assert!(counts.read > 150, "{counts:?}");
    }
}
