//! Runs without an anomaly: verdicts, bounds, phases and cleanup.

use std::time::Duration;

use tokio::time::sleep;
use trandb_verify::{
    Control, Node, Options, Phase, SetupError, Suite, Workload, WorkloadKind, Write,
};

use crate::{
    assert_passed, assert_undecided, options, run, run_suite,
    store::{Behavior, Memory, TIMEOUT},
    suite_options, with_fault,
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

#[tokio::test(start_paused = true)]
async fn operations_that_overlap_the_fault_count_for_it() {
    let store = Memory::new(Behavior::Correct, 1);
    // Requests that hang at the end of the fault time out after it.
    let fault = async {
        store.behave(Behavior::Paused, TIMEOUT * 5 / 2).await;
        Ok(())
    };
    let report = run(&store, &options(&[Workload::Counters]), with_fault(fault)).await;
    for phase in &report.phases {
        let is_fault = phase.phase == Phase::During;
        assert_eq!(
            phase.counts.ok < phase.counts.total(),
            is_fault,
            "{phase:?}"
        );
        assert_eq!(phase.longest_stall >= TIMEOUT, is_fault, "{phase:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_final_write_for_watches_outlasts_an_outage() {
    let store = Memory::new(Behavior::Correct, 1);
    let fault = async {
        let store = store.clone();
        tokio::spawn(async move { store.behave(Behavior::Down, Duration::from_secs(3)).await });
        Ok(())
    };
    assert_passed(&run(&store, &options(&[Workload::Watch]), with_fault(fault)).await);
}

/// Returns the store after a run of one workload that has passed.
async fn store_after(kind: WorkloadKind, seconds: u64) -> Memory {
    let (store, suite) = (Memory::new(Behavior::Correct, 1), Suite::of([kind]));
    let options = suite_options(seconds, 100);
    assert_passed(&run_suite(&store, &options, &suite, Control::default()).await);
    store
}

#[tokio::test(start_paused = true)]
async fn abandoned_locks_are_left_to_expire() {
    let store = store_after(WorkloadKind::Locks, 6).await;
    let state = store.state();
    assert!(state.expired.keys().any(|key| key.contains("/locks/")));
}

#[tokio::test(start_paused = true)]
async fn mirrors_get_commits_that_both_put_and_delete() {
    let store = store_after(WorkloadKind::Mirror, 2).await;
    let is_put = |write: &Write| write.value.is_some();
    let is_mixed = |commit: &Vec<Write>| commit.iter().any(is_put) && !commit.iter().all(is_put);
    assert!(store.state().log.iter().any(is_mixed));
}
