//! Recovery after every group has lost its quorum.

use std::time::Duration;

use trandb_simulation::Fault;

use super::{super::plan::QuorumLoss, Plan, run_without_violation};

/// The cluster loses its quorum again after the first recovery, with another survivor.
#[test]
fn cluster_recovers_from_one_survivor() {
    let hosts = || (1..=3).flat_map(|first| [1, 2, 3].map(|second| (first, second)));
    for (seed, (first, second)) in (1..).zip(hosts()) {
        let plan = Plan {
            quorum_losses: [(3_000, first), (12_000, second)]
                .map(|(at_ms, left)| QuorumLoss {
                    at_ms,
                    survivor: left,
                    isolated: None,
                })
                .to_vec(),
            faults_end_ms: 18_000,
            ..Plan::fault_free(seed)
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
    let plan = Plan {
        hosts: 5,
        founders: 5,
        replicas: 5,
        shards: 1,
        clients: 1,
        pause_ms: 35,
        key_bytes: 32,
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
        ..Plan::fault_free(903_782_872_200)
    };
    let outcome = run_without_violation(&plan);
    assert!(outcome.counts.recovered > 0, "{:?}", outcome.counts);
}

/// The isolated node joins the new epoch, and no data of the old one comes back.
#[test]
fn isolated_node_joins_the_recovered_cluster() {
    let hosts = [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)];
    for (seed, (left, cut_off)) in (1..).zip(hosts) {
        let plan = Plan {
            quorum_losses: vec![QuorumLoss {
                at_ms: 3_000,
                survivor: left,
                isolated: Some(cut_off),
            }],
            faults_end_ms: 14_000,
            ..Plan::fault_free(seed)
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
