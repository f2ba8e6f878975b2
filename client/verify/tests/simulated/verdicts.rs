//! The ways to a verdict: a run passes only with evidence for each workload, and nothing hides an
//! anomaly.

use std::time::Duration;

use trandb_verify::{Anomaly, Control, Report, Suite, Verdict, WorkloadKind};

use crate::{
    assert_undecided, run_suite,
    store::{Behavior, Memory},
    suite_options, with_fault,
};

async fn run_with(behavior: Behavior, suite: &Suite) -> Report {
    let store = Memory::new(behavior, 1);
    run_suite(&store, &suite_options(2, 200), suite, Control::default()).await
}

/// Runs a correct store that has `behavior` from its fault on. The fault ends with `result`.
async fn run_until(behavior: Behavior, suite: &Suite, result: Result<(), String>) -> Report {
    let store = Memory::new(Behavior::Correct, 1);
    let fault = async {
        store.state().behavior = behavior;
        tokio::time::sleep(Duration::from_secs(2)).await;
        result
    };
    run_suite(&store, &suite_options(6, 200), suite, with_fault(fault)).await
}

#[track_caller]
fn names(report: &Report) -> Vec<&'static str> {
    match &report.verdict {
        Verdict::Anomalies(found) => found.iter().map(Anomaly::workload_name).collect(),
        verdict => panic!("{verdict:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn one_idle_workload_makes_the_run_undecided() {
    for kind in WorkloadKind::ALL {
        let report = run_with(Behavior::Refusing(kind.name()), &Suite::all()).await;
        match kind {
            WorkloadKind::Watch => assert_undecided(&report, "did not accept the final write"),
            _ => assert_undecided(&report, &format!("{kind} had no successful write")),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_final_write_alone_does_not_exercise_watches() {
    let suite = Suite::of([WorkloadKind::Watch]);
    let report = run_with(Behavior::RefusingSmallWrites, &suite).await;
    assert_undecided(&report, "watch had no successful write");
}

#[tokio::test(start_paused = true)]
async fn unfinished_final_checks_make_the_run_undecided() {
    use WorkloadKind::{Audit, Expiry, Idempotency, Locks, Mirror};
    for kind in [Locks, Expiry, Idempotency, Mirror, Audit] {
        let report = run_until(Behavior::Down, &Suite::of([kind]), Ok(())).await;
        assert_undecided(&report, &format!("{kind} could not finish"));
    }
    let report = run_until(Behavior::SilentWatches, &Suite::of([Mirror]), Ok(())).await;
    assert_undecided(&report, "mirror could not finish");
}

#[tokio::test(start_paused = true)]
async fn a_fault_that_never_began_makes_the_run_undecided() {
    let store = Memory::new(Behavior::Correct, 1);
    let control = with_fault(async { Ok(()) });
    let stop = control.stop.clone();
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(2)).await;
        stop.cancel();
    });
    let report = run_suite(&store, &suite_options(30, 200), &Suite::all(), control).await;
    assert_undecided(&report, "before its fault began");
}

#[tokio::test(start_paused = true)]
async fn a_failed_fault_is_the_first_reason() {
    let report = run_until(
        Behavior::Down,
        &Suite::all(),
        Err("no such container".to_owned()),
    )
    .await;
    assert_undecided(&report, "no such container");
}

#[tokio::test(start_paused = true)]
async fn an_anomaly_outranks_a_failed_fault() {
    let result = Err("no such container".to_owned());
    let report = run_until(
        Behavior::UncheckedDeletes,
        &Suite::of([WorkloadKind::Locks]),
        result,
    )
    .await;
    assert_eq!(names(&report), ["locks"]);
}

#[tokio::test(start_paused = true)]
async fn an_anomaly_outranks_missing_final_reads() {
    let store = Memory::new(Behavior::Correct, 1);
    let fault = async {
        store
            .behave(Behavior::GarbledValues, Duration::from_secs(1))
            .await;
        store.state().behavior = Behavior::Down;
        Ok(())
    };
    let suite = Suite::of([WorkloadKind::Registers]);
    let report = run_suite(&store, &suite_options(3, 200), &suite, with_fault(fault)).await;
    assert_eq!(names(&report), ["registers"]);
}

#[tokio::test(start_paused = true)]
async fn each_affected_workload_has_one_anomaly() {
    use WorkloadKind::{Counters, Expiry, Locks, Registers, Transactions};
    let store = Memory::new(Behavior::Correct, 1);
    let fault = async {
        store.state().entries.clear();
        store.state().behavior = Behavior::GarbledValues;
        tokio::time::sleep(Duration::from_secs(1)).await;
        Ok(())
    };
    let suite = Suite::of([Expiry, Locks, Counters, Transactions, Registers]);
    let report = run_suite(&store, &suite_options(3, 1000), &suite, with_fault(fault)).await;
    assert_eq!(
        names(&report),
        ["registers", "transactions", "counters", "locks", "expiry"]
    );
}

#[tokio::test(start_paused = true)]
async fn an_anomaly_of_a_scenario_ends_the_run() {
    let store = Memory::new(Behavior::ShortCounts, 1);
    let report = run_suite(
        &store,
        &suite_options(600, 400),
        &Suite::all(),
        Control::default(),
    )
    .await;
    assert_eq!(names(&report), ["listings"]);
    assert!(report.phases[0].duration < Duration::from_mins(1));
    assert!(store.state().entries.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_earliest_round_has_the_anomaly() {
    let store = Memory::new(Behavior::GarbledValues, 1);
    let suite = Suite::of([WorkloadKind::Counters]);
    let report = run_suite(&store, &suite_options(10, 4000), &suite, Control::default()).await;
    assert!(report.counts().total() > 1000);
    let Verdict::Anomalies(found) = &report.verdict else {
        panic!("{:?}", report.verdict)
    };
    assert!(
        found[0].prefix.ends_with("/counters/0/"),
        "{}",
        found[0].prefix
    );
}
