//! Clusters that form, also under crashes and with duplicate names.

use trandb_simulation::Fault;

use super::{Plan, SEEDS, run_without_violation};

#[test]
fn bootstrapped_nodes_serve_all_clients() {
    for seed in SEEDS {
        let outcome = run_without_violation(&Plan::fault_free(seed));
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
        let plan = Plan {
            hosts: 1,
            founders: 1,
            ..Plan::fault_free(seed)
        };
        let counts = run_without_violation(&plan).counts;
        assert!(counts.written > 30, "{counts:?}");
        assert_eq!((counts.members, counts.refused), (1, 0), "{counts:?}");
    }
}

#[test]
fn five_nodes_bootstrap_a_cluster() {
    let plan = Plan {
        hosts: 5,
        founders: 5,
        replicas: 5,
        ..Plan::fault_free(1)
    };
    assert_eq!(run_without_violation(&plan).counts.members, 5);
}

/// With more nodes than replicas, each node still serves every key.
#[test]
fn five_nodes_hold_three_replicas_each() {
    for seed in SEEDS {
        let plan = Plan {
            hosts: 5,
            founders: 5,
            shards: 5,
            ..Plan::fault_free(seed)
        };
        let outcome = run_without_violation(&plan);
        assert_eq!(outcome.counts.members, 5);
        assert_eq!(outcome.last_written.len(), 5, "at every node");
    }
}

/// Both processes start before the cluster exists.
#[test]
fn duplicate_names_bootstrap_one_cluster() {
    for seed in 1..6 {
        let plan = Plan {
            duplicate_name: Some((seed * 10, 1)),
            faults_end_ms: 6_000,
            ..Plan::fault_free(seed)
        };
        run_without_violation(&plan);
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
        let plan = Plan {
            faults: (0..6).map(crash).collect(),
            crashes_founders: true,
            faults_end_ms: 4_000,
            ..Plan::fault_free(seed)
        };
        run_without_violation(&plan);
    }
}
