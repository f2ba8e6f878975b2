//! Runs against the faults of the test double.

use std::time::Duration;

use trandb_server::TestServer;
use trandb_verify::WorkloadKind::{self, Counters, Registers, Transactions};

use super::{
    driver::Client,
    proof::{IMPATIENT, Judged, PATIENT, Proof, seed},
    store::OPS,
    tally::{Goal, Outcome, Response, Tally, reach},
};

/// The settings of a run.
struct Plan {
    name: &'static str,
    workloads: &'static [WorkloadKind],
    rates: &'static str,
    /// The timeout of each driver.
    timeouts: &'static [Duration],
    flags: &'static [&'static str],
    /// The operations that must succeed under the faults.
    ops: &'static [&'static str],
    successes_of_op: u64,
}

const ALL_WORKLOADS: Plan = Plan {
    name: "double",
    workloads: WorkloadKind::ALL,
    rates: "unknown=6%,cut=6%,503=1%,timeout=1%,delay=5%:100ms",
    timeouts: &[PATIENT, IMPATIENT],
    flags: &[],
    ops: OPS,
    successes_of_op: 3,
};

/// The rival of `conflict` gives a key a new version and keeps its value. These workloads judge values alone.
const CONFLICTS: Plan = Plan {
    name: "conflicts",
    workloads: &[Registers, Transactions, Counters],
    rates: "conflict=15%,unknown=15%,cut=5%",
    timeouts: &[PATIENT],
    flags: &[],
    ops: &["add", "commit"],
    successes_of_op: 70,
};

/// A fifth of the writes happen without a response, and are sent again. The chance that none of 70 does is below one
/// in a million.
const BROKEN_RETRY: Plan = Plan {
    name: "broken-retry",
    workloads: &[Transactions, Counters],
    rates: "unknown=30%",
    flags: &["--break-retry"],
    ..CONFLICTS
};

/// The most operations in a second.
const RATE: u32 = 330;

/// The successes of each workload under the faults.
const SUCCESSES: u64 = 30;

/// The injections of each kind of fault.
const FAULTS: u64 = 10;

/// The percentage of a patient driver's writes that may stay unknown. Without retries it would be above ten.
const UNKNOWN_PERCENT_MAX: u64 = 4;

pub(crate) async fn assert_passes(client: Client) {
    for plan in [ALL_WORKLOADS, CONFLICTS] {
        let (judged, tally) = run(client, &plan).await;
        judged.assert_passed();
        // The checkers accept any history whose outcomes are all unknown.
        let is_write = |one: &Response| {
            let has_id = ["commit", "add", "add_once", "put_expiring", "transact"];
            plan.timeouts[one.driver] == PATIENT && has_id.contains(&one.op)
        };
        let writes = tally.count(is_write);
        let unknown = tally.count(|one| is_write(one) && one.outcome == Outcome::Unknown);
        assert!(
            100 * unknown <= UNKNOWN_PERCENT_MAX * writes,
            "{client} has left {unknown} of {writes} outcomes unknown"
        );
    }
}

pub(crate) async fn assert_broken_retry_is_found(client: Client) {
    let (judged, _) = run(client, &BROKEN_RETRY).await;
    let found: Vec<_> = judged.anomalies().iter().map(|one| one.kind).collect();
    assert_eq!(found, BROKEN_RETRY.workloads, "workloads with an anomaly");
}

async fn run(client: Client, plan: &Plan) -> (Judged, Tally) {
    let server = TestServer::start();
    let endpoints = vec![server.url()];
    let proof = Proof::start(client, plan.name, endpoints, plan.timeouts, plan.flags).await;
    let tally = proof.tally();
    let faults = async {
        server.set_faults(&format!("{},seed={}", plan.rates, seed()));
        let reached = reach(goals(plan, &tally, &server)).await;
        server.set_faults("none");
        reached
    };
    let judged = proof.run(plan.workloads, RATE, faults).await;
    let injected = server.injected().into_iter();
    let injected = injected.map(|(name, count)| format!("{count} {name}"));
    judged.print(&injected.collect::<Vec<_>>().join(", "));
    (judged, tally)
}

fn goals<'a>(plan: &Plan, tally: &'a Tally, server: &'a TestServer) -> Vec<Goal<'a>> {
    let mut goals = tally.successes_of_each(plan.workloads, SUCCESSES);
    goals.extend(tally.successes_of_ops(plan.ops, plan.successes_of_op));
    let rates = plan.rates.split(',');
    for (fault, _) in rates.filter_map(|rate| rate.split_once('=')) {
        let injected = move || server.injected().get(fault).copied().unwrap_or(0);
        goals.push(Goal::new(format!("faults {fault}"), FAULTS, injected));
    }
    goals
}
