//! Random disasters: faults during a removal or a recovery, former members that return, a majority that
//! restarts apart from the rest, bad disks, and new addresses. Locks and outcomes are judged against real time.

use fastrand::Rng;
use trandb_cluster::protocol::READ_LEASES;
use trandb_simulation::Fault;
use trandb_storage::Fsync;

use super::{
    plan::{Change, Disaster, DiskPlan, Plan},
    run::{Outcome, run},
    seeds::hold,
    world::Counts,
};

const ALL: [Disaster; 9] = [
    Disaster::DeathsDuringRemoval,
    Disaster::PowerCutDuringRemoval,
    Disaster::MajorityRestartsApart,
    Disaster::ClockLeap,
    Disaster::StalledDisk,
    Disaster::FullDisk,
    Disaster::Move,
    Disaster::MoveWithRemovedNode,
    Disaster::Swap,
];

impl Plan {
    /// Draws a cluster of three to six nodes, and `count` disasters of the `kinds`.
    fn with_disasters(seed: u64, kinds: &[Disaster], count: usize) -> Self {
        let mut rng = Rng::with_seed(seed);
        let hosts = *rng.choice(&[3, 3, 4, 5, 6]).expect("not empty");
        let joins = (4..=hosts).map(|host| Change::Join { host });
        let mut changes: Vec<_> = joins.chain([Change::Pause { ms: 1_500 }]).collect();
        changes.extend((0..count).map(|_| Change::Disaster {
            disaster: *rng.choice(kinds).expect("not empty"),
            seed: rng.u64(..),
        }));
        let fsync = *rng
            .choice(&[Fsync::Always, Fsync::EverySecond])
            .expect("not empty");
        let max_ms = *rng.choice(&[10, 10, 50]).expect("not empty");
        Self {
            hosts,
            shards: rng.u16(1..=3),
            clients: 1,
            keys: 10,
            pause_ms: 100,
            log_compact_at_bytes: *rng.choice(&[2_000, 10_000_000]).expect("not empty"),
            faults: vec![(0, Fault::Latency { max_ms })],
            faults_end_ms: 0,
            changes,
            disks: Some(DiskPlan {
                fsync,
                ..DiskPlan::default()
            }),
            takes_locks: true,
            ..Self::fault_free(seed)
        }
    }
}

/// Runs many seeds, and checks that the events that `expected` names have occurred.
fn survive<const N: usize>(
    test: &str,
    (kinds, count): (&[Disaster], usize),
    expected: fn(&Counts) -> [(&'static str, usize); N],
) {
    let (total, all_must_occur) = hold(test, |seed| Plan::with_disasters(seed, kinds, count));
    for (what, count) in expected(&total) {
        assert!(count > 0 || !all_must_occur, "no event in any run: {what}");
    }
}

#[test]
fn deaths_during_a_removal_lose_no_write() {
    let test = "deaths_during_a_removal_lose_no_write";
    survive(test, (&[Disaster::DeathsDuringRemoval], 1), |total| {
        [("recovered", total.recovered), ("returned", total.returned)]
    });
}

#[test]
fn locks_and_outcomes_last_in_real_time() {
    let kinds = [Disaster::MajorityRestartsApart, Disaster::ClockLeap];
    let test = "locks_and_outcomes_last_in_real_time";
    survive(test, (&kinds, 1), |total| {
        [("locked", total.locks), ("retained", total.outcomes)]
    });
}

#[test]
fn bad_disks_are_named_and_bypassed() {
    let kinds = [Disaster::StalledDisk, Disaster::FullDisk];
    survive("bad_disks_are_named_and_bypassed", (&kinds, 1), |total| {
        [("written", total.written), ("refused", total.refused)]
    });
}

#[test]
fn new_addresses_lose_no_write() {
    let kinds = [Disaster::Move, Disaster::Move, Disaster::Swap];
    survive("new_addresses_lose_no_write", (&kinds, 2), |total| {
        [("written", total.written), ("crashed", total.crashes)]
    });
}

#[test]
fn new_addresses_keep_a_removed_node_out() {
    let test = "new_addresses_keep_a_removed_node_out";
    survive(test, (&[Disaster::MoveWithRemovedNode], 1), |total| {
        [("returned", total.returned), ("removed", total.removed)]
    });
}

/// Host 1 is removed from four nodes, and its shards take about 20 seconds to arrive at the others.
fn slow_removal() -> Plan {
    Plan {
        hosts: 4,
        shards: 2,
        keys: 400,
        pause_ms: 10,
        value_bytes: 800,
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

fn assert_passes(plan: &Plan) -> Outcome {
    let outcome = run(plan);
    assert_eq!(outcome.violation, None);
    assert!(outcome.counts.snapshots > 1, "{:?}", outcome.counts);
    outcome
}

#[test]
fn ready_node_serves_a_shard_that_it_receives() {
    let mut refusing = assert_passes(&slow_removal()).refusing;
    refusing.remove(&1);
    assert!(refusing.is_empty(), "members have refused: {refusing:?}");
}

/// A node of an earlier release would exit at the later version, and take its votes along.
#[test]
fn version_waits_for_a_removed_voter() {
    assert_passes(&Plan {
        first_host_offers: READ_LEASES,
        ..slow_removal()
    });
}

#[test]
#[ignore = "takes as long as the tests of single disasters together: for fresh seeds"]
fn disasters_in_a_row_break_no_promise() {
    let test = "disasters_in_a_row_break_no_promise --ignored";
    survive(test, (&ALL, 3), |total| [("written", total.written)]);
}
