//! Reads under a lease, while leaders change and clocks drift.

use std::time::Duration;

use trandb_simulation::{ClockRate, Fault};

use super::{Plan, SEEDS, run, run_without_violation};

/// The clients are many and slow, so that some of them are not blocked in a write when the next leader is elected.
#[test]
fn isolated_leader_loses_its_lease() {
    let isolate = |at_ms| [(at_ms, Fault::IsolateLeader), (at_ms + 2_000, Fault::Heal)];
    let plan = Plan {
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
        ..Plan::fault_free(1)
    };
    let counts = run_without_violation(&plan).counts;
    assert!(counts.refused > 0 && counts.read > 100, "{counts:?}");
}

/// The leader seems to have ended, but goes on to answer reads. Its clock is as slow as a lease allows.
#[test]
fn lease_ends_before_a_fast_election() {
    let hang_up = |at_ms| {
        [
            (
                at_ms - 300,
                Fault::DriftFollowers {
                    rate: ClockRate::BOUND,
                },
            ),
            (at_ms, Fault::ResetLeaderConnections),
            (at_ms, Fault::IsolateLeader),
            (at_ms + 500, Fault::Heal),
        ]
    };
    let plan = Plan {
        read_lease: true,
        shards: 1,
        clients: 30,
        pause_ms: 150,
        writes_in_ten: 2,
        keys: 1,
        faults: [3_000, 4_530, 6_060, 7_590]
            .into_iter()
            .flat_map(hang_up)
            .collect(),
        faults_end_ms: 8_200,
        ..Plan::fault_free(1)
    };
    let counts = run_without_violation(&plan).counts;
    // No ordinary election begins within half a second.
    assert!(counts.elections >= 6 && counts.read > 100, "{counts:?}");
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
    let plan = Plan {
        read_lease: true,
        shards: 1,
        clients: 8,
        keys: 1,
        faults: [3_000, 6_000, 9_000]
            .into_iter()
            .flat_map(transfer)
            .collect(),
        faults_end_ms: 10_000,
        ..Plan::fault_free(1)
    };
    let counts = run_without_violation(&plan).counts;
    assert!(counts.elections > 3 && counts.read > 100, "{counts:?}");
}

/// A leader with a slow clock is succeeded as early as Raft allows: a follower campaigns just after the other one's
/// promise has ended. The followers' clocks have the given `rate`.
///
/// openraft's voters promise the longest election timeout, and a lease relies on the shortest one. A fixed timeout
/// removes that slack, so that only the margin for drift remains. It is long, so that the margin exceeds an election.
fn earliest_successor(seed: u64, rate: ClockRate) -> Plan {
    const TIMEOUT_MS: u64 = 2_000;
    const HEARTBEAT_MS: u64 = 100;
    const CUT_MS: u64 = 3_000;
    let promise_ms = TIMEOUT_MS * 100 / u64::from(rate.0);
    // The candidate waits for its own promise, and then for an election timeout.
    let campaign_ms = CUT_MS + 2 * promise_ms;
    let isolation_ms = CUT_MS + (promise_ms - 1) / HEARTBEAT_MS * HEARTBEAT_MS;
    // Without writes the candidate's log stays complete.
    let quiet = CUT_MS - 300..campaign_ms - HEARTBEAT_MS;
    Plan {
        read_lease: true,
        election_timeout_ms: Some(TIMEOUT_MS),
        shards: 1,
        clients: 40,
        pause_ms: 400,
        quiet_ms: vec![quiet],
        keys: 1,
        dead_after_ms: 30_000,
        faults: vec![
            (CUT_MS - 500, Fault::DriftFollowers { rate }),
            (CUT_MS, Fault::PartitionFollower { nth: 0 }),
            (isolation_ms, Fault::IsolateLeader),
        ],
        faults_end_ms: campaign_ms + 600,
        ..Plan::fault_free(seed)
    }
}

#[test]
fn lease_holds_at_the_bound_of_drift() {
    for seed in SEEDS {
        let plan = earliest_successor(seed, ClockRate::BOUND);
        let outcome = run_without_violation(&plan);
        let late = Duration::from_millis(plan.faults_end_ms - 500);
        let writers = outcome.last_written.values().filter(|last| **last > late);
        assert!(writers.count() >= 2, "no successor: {outcome:?}");
    }
}

/// The leader's clock is a third slower than those of its followers.
#[test]
fn detects_a_stale_read_beyond_the_bound_of_drift() {
    for seed in SEEDS {
        let violation = run(&earliest_successor(seed, ClockRate(150))).violation;
        let violation = violation.expect("the lease outlasts the election");
        assert!(violation.contains("a stale "), "{violation}");
    }
}

/// The same faults with exact clocks: a failure at the bound is due to the drift.
#[test]
fn lease_holds_without_drift() {
    run_without_violation(&earliest_successor(1, ClockRate::EXACT));
}
