//! Replicas that lag behind the log, or receive a snapshot while it grows.

use trandb_simulation::Fault;

use super::{super::plan::BandwidthLimit, Plan, SEEDS, run_without_violation};

/// A new replica needs a snapshot. During its transfer the clients write much more than `log_compact_at_bytes`.
fn snapshot_during_writes(seed: u64) -> Plan {
    Plan {
        shards: 1,
        keys: 100,
        key_bytes: 500,
        writes_in_ten: 9,
        faults: vec![(
            8_000,
            Fault::CrashFollower {
                nth: 0,
                back_ms: 100,
            },
        )],
        log_compact_at_bytes: 10_000,
        faults_end_ms: 16_000,
        ..Plan::fault_free(seed)
    }
}

/// Counts only the new replica's snapshots. The log is so short that a change of leaders can cost a follower one too.
fn assert_one_snapshot_suffices(plan: &Plan) {
    let outcome = run_without_violation(plan);
    let counts = &outcome.counts;
    assert_eq!(
        (counts.members, outcome.snapshots_of_latest),
        (4, 1),
        "{counts:?}"
    );
}

/// The log keeps the entries that must follow the snapshot.
#[test]
fn one_snapshot_suffices_during_writes() {
    for seed in SEEDS {
        assert_one_snapshot_suffices(&snapshot_during_writes(seed));
    }
}

/// The log may exceed `log_pinned_bytes_max` by an allowance that grows with the shard. Without it the entries after a
/// large snapshot would be purged during its transfer, and every snapshot would arrive too late.
#[test]
fn large_snapshot_installs_during_writes() {
    for seed in SEEDS {
        let plan = Plan {
            pause_ms: 50,
            log_pinned_bytes_max: Some(15_000),
            ..snapshot_during_writes(seed)
        };
        assert_one_snapshot_suffices(&plan);
    }
}

/// Two of five replicas respond, but receive the log more slowly than it grows.
#[test]
fn slow_minority_does_not_block_writes() {
    for seed in SEEDS {
        let plan = Plan {
            hosts: 5,
            founders: 5,
            replicas: 5,
            shards: 1,
            clients: 10,
            pause_ms: 10,
            key_bytes: 200,
            writes_in_ten: 10,
            dead_after_ms: 30_000,
            log_pinned_bytes_max: Some(60_000),
            bandwidth_limit: Some(BandwidthLimit {
                bytes_per_second: 50_000,
                first_host: 4,
            }),
            faults_end_ms: 5_000,
            ..Plan::fault_free(seed)
        };
        let counts = run_without_violation(&plan).counts;
        assert!(counts.overloaded == 0 && counts.snapshots > 1, "{counts:?}");
    }
}
