//! Each defect is found by the workloads that can see it.

use std::time::Duration;

use trandb_verify::{
    Anomaly, Control, Options, Report, Verdict,
    Workload::{self, Counters, Registers, Transactions, Watch},
};

use crate::{
    options, run,
    store::{Behavior, Memory},
    with_fault,
};

fn first_anomaly(report: Report, workload: Workload) -> Anomaly {
    match report.verdict {
        Verdict::Anomalies(mut anomalies) => anomalies.remove(0),
        verdict => panic!("{workload}: {verdict:?}"),
    }
}

async fn find(behavior: Behavior, workload: Workload) -> Anomaly {
    let store = Memory::new(behavior, 1);
    let report = run(&store, &options(&[workload]), Control::default()).await;
    first_anomaly(report, workload)
}

#[tokio::test(start_paused = true)]
async fn stale_reads_are_found() {
    let anomaly = find(Behavior::StaleReads, Registers).await;
    assert_eq!(anomaly.name, "not-linearizable");
    assert!(anomaly.steps.len() <= 4, "{:#?}", anomaly.steps);
    let offending = anomaly
        .steps
        .iter()
        .find(|step| step.is_offending)
        .expect("a step");
    assert!(offending.text.starts_with("read"), "{offending:?}");
    assert!(anomaly.picture.contains("<svg"));

    find(Behavior::StaleReads, Transactions).await;
    let steps = find(Behavior::StaleReads, Counters).await.steps;
    assert!(
        steps[0].text.starts_with("add") && steps[1].is_offending,
        "{steps:#?}"
    );
}

#[tokio::test(start_paused = true)]
async fn ignored_checks_are_found() {
    for workload in [Registers, Transactions, Counters] {
        find(Behavior::IgnoredChecks, workload).await;
    }
}

#[tokio::test(start_paused = true)]
async fn write_skew_is_found() {
    let anomaly = find(Behavior::WriteSkew, Transactions).await;
    assert!(anomaly.name.starts_with('G'), "{}", anomaly.name);
}

#[tokio::test(start_paused = true)]
async fn applied_failures_are_found() {
    for workload in Workload::ALL {
        find(Behavior::AppliedFailures, workload).await;
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_additions_are_found() {
    assert_eq!(
        find(Behavior::RepeatedWrites, Counters).await.name,
        "counter-out-of-range"
    );
}

#[tokio::test(start_paused = true)]
async fn garbled_values_are_found() {
    for workload in [Registers, Transactions, Counters] {
        find(Behavior::GarbledValues, workload).await;
    }
}

#[tokio::test(start_paused = true)]
async fn defects_of_watches_are_found() {
    find(Behavior::SkippedEvents, Watch).await;
    find(Behavior::RepeatedEvents, Watch).await;
    assert_eq!(find(Behavior::SplitEvents, Watch).await.name, "split-event");
}

#[tokio::test(start_paused = true)]
async fn final_reads_find_lost_writes() {
    for workload in [Registers, Transactions, Counters] {
        let store = Memory::new(Behavior::Correct, 1);
        let stop = trandb_verify::CancellationToken::new();
        // The clients end before the loss, so only the final reads can see it.
        let fault = async {
            stop.cancel();
            tokio::time::sleep(Duration::from_millis(500)).await;
            store.state().entries.clear();
            Ok(())
        };
        let control = Control {
            stop: stop.clone(),
            ..with_fault(fault)
        };
        let options = Options {
            rate: 200,
            ..options(&[workload])
        };
        let anomaly = first_anomaly(run(&store, &options, control).await, workload);
        assert!(
            anomaly.steps.iter().any(|step| step.actor == "final check"),
            "{:#?}",
            anomaly.steps
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_anomaly_ends_the_run() {
    let store = Memory::new(Behavior::StaleReads, 1);
    let options = Options {
        duration: Duration::from_secs(20),
        ..options(&[Registers])
    };
    let report = run(&store, &options, Control::default()).await;
    assert!(
        report.phases[0].duration < Duration::from_secs(3),
        "{:?}",
        report.phases
    );
    assert!(store.state().entries.is_empty());
}

#[tokio::test(start_paused = true)]
async fn ignored_deletes_are_found() {
    let anomaly = find(Behavior::IgnoredRegisterDeletes, Registers).await;
    assert_eq!(anomaly.name, "not-linearizable");
}
