//! Runs without an anomaly: verdicts, bounds, phases and cleanup.

use std::time::Duration;

use tokio::time::sleep;
use trandb_verify::{Control, Node, Options, Phase, SetupError, Workload};

use crate::{
    assert_passed, assert_undecided, options, run,
    store::{Behavior, Memory, TIMEOUT},
    with_fault,
};

#[tokio::test(start_paused = true)]
async fn a_correct_store_passes_within_bounds() {
    let store = Memory::new(Behavior::Correct, 1);
    let options = Options {
        duration: Duration::from_secs(10),
        rate: 1000,
        ..options(&Workload::ALL)
    };
    let report = run(&store, &options, Control::default()).await;
    assert_passed(&report);
    assert!(
        (9_000..=10_020).contains(&report.counts().ok),
        "{:?}",
        report.counts()
    );
    assert!(report.nodes.iter().all(|node| node.counts.ok > 2000));
    assert!(report.watch_events > 3000);
    // Ten rounds have 290 keys.
    assert!(store.state().peak_keys < 100);
    assert!(report.is_cleaned_up && store.state().entries.is_empty());
}

#[tokio::test(start_paused = true)]
async fn unknown_outcomes_cause_no_alarm() {
    for seed in 0..8 {
        let store = Memory::new(Behavior::Correct, seed);
        let fault = async {
            store.state().behavior = Behavior::Unreliable;
            sleep(Duration::from_secs(8)).await;
            Ok(())
        };
        let options = Options {
            seed,
            ..options(&Workload::ALL)
        };
        let report = run(&store, &options, with_fault(fault)).await;
        assert_passed(&report);
        assert!(report.counts().unknown > 100, "{:?}", report.counts());
    }
}

#[tokio::test(start_paused = true)]
async fn expired_cursors_cause_no_alarm() {
    let store = Memory::new(Behavior::ExpiringCursors, 1);
    let report = run(&store, &options(&[Workload::Watch]), Control::default()).await;
    assert_passed(&report);
    assert!(report.watch_restarts > 0);
}

#[tokio::test(start_paused = true)]
async fn an_outage_shows_in_its_phase() {
    let store = Memory::new(Behavior::Correct, 1);
    let outage = Duration::from_secs(20);
    let fault = async {
        store.state().behavior = Behavior::Down;
        sleep(outage).await;
        store.state().behavior = Behavior::Correct;
        Ok(())
    };
    let report = run(&store, &options(&Workload::ALL), with_fault(fault)).await;
    assert_passed(&report);
    let [before, during, after] = &report.phases[..] else {
        panic!("{:?}", report.phases)
    };
    assert_eq!((during.phase, during.duration), (Phase::During, outage));
    assert!(
        during.longest_stall >= outage && during.counts.unknown > 0,
        "{during:?}"
    );
    for calm in [before, after] {
        assert_eq!(calm.duration, Duration::from_millis(500));
        assert!(
            calm.longest_stall < TIMEOUT && calm.counts.ok > 0,
            "{calm:?}"
        );
        assert_eq!(calm.counts.ok, calm.counts.total());
    }
}

#[tokio::test(start_paused = true)]
async fn a_lasting_outage_is_undecided() {
    let store = Memory::new(Behavior::Correct, 1);
    let fault = async {
        store.state().behavior = Behavior::Down;
        Ok(())
    };
    let report = run(&store, &options(&[Workload::Registers]), with_fault(fault)).await;
    assert_undecided(&report, "final reads");
    assert!(!report.is_cleaned_up);
}

#[tokio::test(start_paused = true)]
async fn a_run_without_writes_is_undecided() {
    let store = Memory::new(Behavior::Full, 1);
    let report = run(&store, &options(&[Workload::Counters]), Control::default()).await;
    assert_undecided(&report, "no successful write");
}

#[tokio::test(start_paused = true)]
async fn a_silent_watch_is_undecided() {
    let store = Memory::new(Behavior::SilentWatches, 1);
    let report = run(&store, &options(&[Workload::Watch]), Control::default()).await;
    assert_undecided(&report, "stopped delivering");
}

#[tokio::test(start_paused = true)]
async fn a_failed_fault_is_undecided() {
    let store = Memory::new(Behavior::Correct, 1);
    let control = with_fault(async { Err("no such container".to_owned()) });
    let report = run(&store, &options(&[Workload::Counters]), control).await;
    assert_undecided(&report, "no such container");
}

#[tokio::test(start_paused = true)]
async fn foreign_keys_prevent_all_writes() {
    for key in ["verify/mine", "verify/run-1/k", "verify/run-weekdays/k"] {
        let store = Memory::new(Behavior::Correct, 1);
        store.insert(key);
        let result =
            trandb_verify::run(&store.nodes(), &options(&Workload::ALL), Control::default()).await;
        assert!(
            matches!(result, Err(SetupError::ForeignKey { .. })),
            "{key}"
        );
        assert_eq!(store.state().peak_keys, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn keys_of_other_runs_stay() {
    let store = Memory::new(Behavior::Correct, 1);
    let keys = ["verify", "verify/run-0000abcd/probe"];
    for key in keys {
        store.insert(key);
    }
    let report = run(&store, &options(&[Workload::Counters]), Control::default()).await;
    assert_passed(&report);
    assert_eq!(report.other_run.as_deref(), Some("verify/run-0000abcd/"));
    assert!(store.state().entries.keys().eq(keys));
}

#[tokio::test(start_paused = true)]
async fn unrelated_servers_are_refused() {
    let stores = [1, 2].map(|seed| Memory::new(Behavior::Correct, seed));
    let nodes = stores
        .clone()
        .map(|store| Node::new("node", store, TIMEOUT));
    let result = trandb_verify::run(&nodes, &options(&Workload::ALL), Control::default()).await;
    assert!(matches!(result, Err(SetupError::SeparateNodes { .. })));
    assert!(stores[0].state().entries.is_empty());
}
