//! Random plans. `TRANDB_SEEDS` sets their number, `TRANDB_SEED` repeats one and prints its plan.

use trandb_simulation::{Fault, FaultKind, draw_faults, for_each_seed};

use super::{
    plan::{Plan, QuorumLoss},
    run::run,
    throughput::Throughput,
    world::Counts,
};

/// The default number of seeds.
const SEEDS: u64 = 10;

/// The command that repeats a run of a test.
fn command(test: &str, seed: u64) -> String {
    format!("TRANDB_SEED={seed} just cluster-sim 1 {test}")
}

impl Plan {
    /// Draws the cluster, the load and some kinds of faults. A tenth of the seeds has none.
    pub(crate) fn from_seed(seed: u64) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let (hosts, founders) = *rng
            .choice(&[(3, 3), (3, 3), (4, 3), (5, 3), (5, 5), (3, 1)])
            .expect("some");
        let mut plan = Self {
            hosts,
            founders,
            newcomers_ms: rng.u64(500..2_500),
            replicas: *rng.choice(&[3, 3, 5]).expect("some"),
            shards: rng.u16(1..4),
            clients: rng.u64(1..3),
            keys: rng.usize(1..8),
            pause_ms: rng.u64(30..100),
            key_bytes: rng.usize(1..200),
            log_compact_at_bytes: *rng.choice(&[5_000, 20_000, 10_000_000]).expect("some"),
            faults_end_ms: rng.u64(4_000..7_000),
            crashes_founders: rng.bool(),
            ..Self::fault_free(seed)
        };
        if rng.u8(..10) > 0 {
            // Early faults also disturb the bootstrap.
            let begin_ms = rng.u64(20..1_000);
            let more = [Fault::LOSS, Fault::TRANSFER_LEADER, Fault::COMPACT_LOGS];
            let kinds: Vec<FaultKind> = [Fault::KINDS, &more].concat();
            plan.faults = draw_faults(&mut rng, plan.hosts, (begin_ms, plan.faults_end_ms), &kinds);
        }
        if plan.hosts > 3 && rng.bool() {
            let removal = |rng: &mut fastrand::Rng| {
                let back_ms = rng.bool().then(|| rng.u64(100..3_000));
                (
                    rng.u64(2_000..plan.faults_end_ms),
                    rng.usize(1..=plan.hosts),
                    back_ms,
                )
            };
            plan.removals = vec![removal(&mut rng)];
        }
        // A single survivor can recover the cluster only if it holds every shard.
        let all_hold_all = plan.hosts == plan.founders && usize::from(plan.replicas) >= plan.hosts;
        if all_hold_all && rng.u8(..3) == 0 {
            plan.faults.push((plan.faults_end_ms, Fault::Heal));
            let left = rng.usize(1..=plan.hosts);
            plan.quorum_losses = vec![QuorumLoss {
                at_ms: plan.faults_end_ms + rng.u64(1_500..3_000),
                survivor: left,
                isolated: rng.bool().then_some(1 + left % plan.hosts),
            }];
            plan.faults_end_ms += rng.u64(10_000..13_000);
        } else if plan.removals.is_empty() {
            let faults = [Fault::CrashLeader { back_ms: 300 }, Fault::IsolateLeader];
            plan.joint_fault = faults.get(rng.usize(..4)).copied();
        }
        plan.log_pinned_bytes_max = rng.bool().then_some(30_000);
        plan
    }
}

/// Runs many seeds, half of them with clock drift, and panics at the first violation. Returns the events of all
/// runs, and whether the seeds were enough for every event to occur.
pub(super) fn hold(test: &str, plan_of: impl Fn(u64) -> Plan) -> (Counts, bool) {
    let mut total = Counts::default();
    let mut throughput = Throughput::start();
    let command = |seed| command(test, seed);
    let all_must_occur = for_each_seed(SEEDS, command, |seed, alone| {
        let plan = plan_of(seed).with_drift();
        if alone {
            println!("{plan:#?}");
        }
        let outcome = run(&plan);
        println!("  trace {:016x}, {:?}", outcome.trace, outcome.counts);
        throughput.add(&outcome);
        total.add(&outcome.counts);
        match outcome.violation {
            Some(violation) => Err(format!("{plan:#?}\n{violation}")),
            None => Ok(()),
        }
    });
    println!("total: {total:?}\n{throughput}");
    (total, all_must_occur)
}

#[test]
fn random_faults_keep_node_invariants() {
    let (total, all_must_occur) = hold("random_faults_keep_node_invariants", Plan::from_seed);
    // A test harness without faults and writes would find nothing.
    if all_must_occur {
        for (what, count) in total.labelled() {
            assert!(count > 0, "no event in any run: {what}");
        }
    }
}

#[test]
fn membership_changes_lose_no_write() {
    let test = "membership_changes_lose_no_write";
    let (total, all_must_occur) = hold(test, Plan::with_membership_changes);
    if all_must_occur {
        for (what, count) in [
            ("written", total.written),
            ("crashed", total.crashes),
            ("removed", total.removed),
            ("sent as a snapshot", total.snapshots),
        ] {
            assert!(count > 0, "no event in any run: {what}");
        }
    }
}
