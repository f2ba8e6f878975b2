//! Reads under a lease, while leaders change and clocks drift.

use trandb_simulation::Fault;

use super::{NodesPlan, run_without_violation};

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
