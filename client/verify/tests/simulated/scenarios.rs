//! Each check of a scenario finds its defect.

use std::time::Duration;

use tokio::time::sleep;
use trandb_verify::{
    Anomaly, CancellationToken, Control, Report, Suite, Verdict,
    WorkloadKind::{self, Audit, Expiry, Idempotency, Listings, Locks, Mirror},
};

use crate::{
    run_suite,
    store::{Behavior, Memory, State},
    suite_options, with_fault,
};

/// Returns the only anomaly, after checking its form.
#[track_caller]
fn anomaly(report: Report, kind: WorkloadKind) -> Anomaly {
    let Verdict::Anomalies(anomalies) = report.verdict else {
        panic!("{kind}: {:?}", report.verdict)
    };
    let [anomaly] = <[Anomaly; 1]>::try_from(anomalies).expect("one for the workload");
    assert_eq!(anomaly.workload_name(), kind.name());
    let (last, earlier) = anomaly.steps.split_last().expect("a step");
    assert!(last.is_offending && earlier.iter().all(|step| !step.is_offending));
    assert!(earlier.len() <= 6, "{:#?}", anomaly.steps);
    assert!(anomaly.picture.contains("<svg"));
    let mut calls = anomaly
        .history
        .lines()
        .filter(|line| line.contains("\"invoke\""));
    let call = calls.nth(last.id).expect("the step's call");
    assert!(
        call.contains(&format!("{:.6} s", last.called.as_secs_f64())),
        "{call}"
    );
    anomaly
}

async fn find(behavior: Behavior, kind: WorkloadKind) -> Anomaly {
    let store = Memory::new(behavior, 1);
    let options = suite_options(30, 50);
    anomaly(
        run_suite(&store, &options, &Suite::of([kind]), Control::default()).await,
        kind,
    )
}

/// Damages the store after 10 s of load, when only the final checks can notice it.
async fn find_at_end(kind: WorkloadKind, damage: impl FnOnce(&mut State) + Send) -> Anomaly {
    let store = Memory::new(Behavior::Correct, 1);
    let stop = CancellationToken::new();
    let fault = async {
        stop.cancel();
        sleep(Duration::from_millis(500)).await;
        damage(&mut store.state());
        Ok(())
    };
    let control = Control {
        stop: stop.clone(),
        ..with_fault(fault)
    };
    let report = run_suite(&store, &suite_options(30, 50), &Suite::of([kind]), control).await;
    anomaly(report, kind)
}

#[tokio::test(start_paused = true)]
async fn second_holders_are_found() {
    for behavior in [Behavior::RacingAcquisitions, Behavior::IgnoredChecks] {
        let found = find(behavior, Locks).await;
        assert_eq!(
            (found.name.as_str(), found.steps.len()),
            ("second-holder", 2)
        );
    }
}

/// The store's time catches up with an outage some seconds after its end.
#[tokio::test(start_paused = true)]
async fn a_jump_of_time_after_an_outage_is_found() {
    for (seed, seconds) in (0..).zip([3, 10, 35, 35, 70, 700]) {
        let (store, outage) = (
            Memory::new(Behavior::Correct, seed),
            Duration::from_secs(seconds),
        );
        let fault = async {
            store.outage(outage).await;
            sleep(Duration::from_secs(2)).await;
            store.jump(outage);
            Ok(())
        };
        // The share of the locks in a whole suite at 200 operations per second.
        let options = trandb_verify::Options {
            seed,
            ..suite_options(9, 25)
        };
        let report = run_suite(&store, &options, &Suite::of([Locks]), with_fault(fault)).await;
        anomaly(report, Locks);
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_lock_is_contended_throughout() {
    let store = Memory::new(Behavior::Correct, 1);
    let fault = async {
        store.outage(Duration::from_mins(1)).await;
        store
            .state()
            .entries
            .retain(|key, _| !key.ends_with("600s"));
        Ok(())
    };
    let report = run_suite(
        &store,
        &suite_options(9, 25),
        &Suite::of([Locks]),
        with_fault(fault),
    )
    .await;
    let found = anomaly(report, Locks);
    assert_eq!(found.name, "second-holder");
    assert!(
        found.summary.starts_with("a lock of 600 s"),
        "{}",
        found.summary
    );
}

#[tokio::test(start_paused = true)]
async fn lost_locks_are_found() {
    assert_eq!(
        find(Behavior::RefusedRenewals, Locks).await.name,
        "lost-lock"
    );
    assert_eq!(
        find_at_end(Locks, |state| state.entries.clear()).await.name,
        "lost-lock"
    );
}

#[tokio::test(start_paused = true)]
async fn releases_by_former_holders_are_found() {
    assert_eq!(
        find(Behavior::UncheckedDeletes, Locks).await.name,
        "stale-release"
    );
}

#[tokio::test(start_paused = true)]
async fn early_expiry_is_found() {
    for behavior in [Behavior::EarlyExpiry, Behavior::KeptDeadlines] {
        assert_eq!(find(behavior, Expiry).await.name, "early-expiry");
    }
    find(Behavior::EarlyExpiry, Locks).await;
}

#[tokio::test(start_paused = true)]
async fn keys_that_never_expire_are_found() {
    assert_eq!(find(Behavior::NoExpiry, Expiry).await.name, "no-expiry");
}

#[tokio::test(start_paused = true)]
async fn returning_keys_are_found() {
    assert_eq!(
        find(Behavior::ReturningKeys, Expiry).await.name,
        "returned-key"
    );
}

#[tokio::test(start_paused = true)]
async fn wrong_listings_and_counts_are_found() {
    for behavior in [Behavior::ShortListings, Behavior::StaleListings] {
        assert_eq!(find(behavior, Listings).await.name, "wrong-listing");
    }
    assert_eq!(
        find(Behavior::ShortCounts, Listings).await.name,
        "wrong-count"
    );
}

#[tokio::test(start_paused = true)]
async fn missed_deletions_are_found() {
    // A listing may see the key first.
    let mut names = Vec::new();
    for seed in 0..8 {
        let store = Memory::new(Behavior::ShortDeletions, seed);
        let (options, suite) = (suite_options(30, 50), Suite::of([Listings]));
        let report = run_suite(&store, &options, &suite, Control::default()).await;
        names.push(anomaly(report, Listings).name);
        assert!(store.state().entries.is_empty());
    }
    assert!(
        names.iter().any(|name| name == "missed-deletion"),
        "{names:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn repeated_additions_are_found() {
    let late = find(Behavior::ForgottenIds, Idempotency).await;
    assert_eq!(late.name, "repeated-addition");
    let hidden = find(Behavior::HiddenRepetitions, Idempotency).await;
    assert_eq!(hidden.name, "repeated-addition");
}

#[tokio::test(start_paused = true)]
async fn lost_and_denied_additions_are_found() {
    let lost = find_at_end(Idempotency, |state| state.entries.clear()).await;
    assert_eq!(lost.name, "lost-addition");
    assert_eq!(
        find(Behavior::DeniedAdditions, Idempotency).await.name,
        "failed-addition"
    );
}

#[tokio::test(start_paused = true)]
async fn diverged_mirrors_are_found() {
    for behavior in [
        Behavior::SkippedEvents,
        Behavior::SkippedDeleteEvents,
        Behavior::SkippedExpiryEvents,
        Behavior::LossyResumption,
    ] {
        assert_eq!(find(behavior, Mirror).await.name, "diverged-mirror");
    }
    find_at_end(Mirror, |state| state.entries.clear()).await;
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_one_old_write_is_found() {
    for is_oldest in [true, false] {
        let lose = |state: &mut State| {
            let keys = state
                .entries
                .iter()
                .filter(|(key, _)| key.contains("/audit/"));
            let mut keys: Vec<_> = keys
                .map(|(key, entry)| (entry.version.parse::<u64>().ok(), key.clone()))
                .collect();
            keys.sort();
            let (_, key) = &keys[if is_oldest { 0 } else { keys.len() - 1 }];
            state.entries.remove(key);
        };
        let found = find_at_end(Audit, lose).await;
        assert_eq!((found.name.as_str(), found.steps.len()), ("lost-write", 2));
    }
}

#[tokio::test(start_paused = true)]
async fn keys_that_must_not_exist_are_found() {
    let revive = |state: &mut State| state.entries.extend(state.stale.pop_first());
    assert_eq!(find_at_end(Audit, revive).await.name, "lost-delete");
    assert_eq!(
        find(Behavior::GarbledValues, Audit).await.name,
        "garbage-read"
    );
    assert_eq!(find(Behavior::DeniedPuts, Audit).await.name, "failed-write");
}
