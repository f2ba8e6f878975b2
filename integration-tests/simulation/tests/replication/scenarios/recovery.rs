//! Recovery after every group has lost its quorum.

use std::time::Duration;

use super::{
    super::plan::{DiskPlan, QuorumLoss},
    Plan, run_without_violation,
};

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

/// The isolated node yields to the successor and joins it empty, from memory or from a disk. No old data comes back.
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
            disks: (left < cut_off).then(DiskPlan::default),
            faults_end_ms: 14_000,
            ..Plan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        let counts = &outcome.counts;
        assert_eq!(
            (counts.recovered, counts.yielded, counts.members),
            (3, 1, 5),
            "{counts:?}"
        );
        for (host, last) in &outcome.last_written {
            let late = Duration::from_millis(13_500);
            assert!(*last > late, "host {host} writes until the end: {last:?}");
        }
    }
}
