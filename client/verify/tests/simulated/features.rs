//! Each check of ranges, conditions, snapshots, sessions and repetitions finds its defect.

use trandb_checker::{
    decode,
    history::{Events, Operations},
    serializability::{self, check_ranges},
};
use trandb_verify::{
    Anomaly, Control, Options, SetupError, Suite, Verdict,
    WorkloadKind::{self, Conditions, Ranges, Repetitions, Sessions, Snapshots},
};

use crate::{
    assert_passed, run_suite,
    store::{Behavior, Memory},
    suite_options,
};

/// Asserts that each run finds the defect, and some run under this name. Another check may see the
/// defect first.
async fn assert_found(kind: WorkloadKind, defects: &[(Behavior, &str)]) {
    for &(behavior, name) in defects {
        let mut names = Vec::new();
        for seed in 0..4 {
            let found = find(behavior, kind, seed).await;
            assert!(found.steps.last().is_some_and(|step| step.is_offending));
            names.push(found.name);
        }
        assert!(names.iter().any(|it| it == name), "{behavior:?}: {names:?}");
    }
}

async fn find(behavior: Behavior, kind: WorkloadKind, seed: u64) -> Anomaly {
    let (store, suite) = (Memory::new(behavior, seed), Suite::of([kind]));
    let options = Options {
        seed,
        ..suite_options(30, 100)
    };
    let report = run_suite(&store, &options, &suite, Control::default()).await;
    match report.verdict {
        Verdict::Anomalies(mut anomalies) => anomalies.remove(0),
        verdict => panic!("{behavior:?}: {verdict:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn phantoms_are_found_and_named() {
    for behavior in [
        Behavior::Phantoms,
        Behavior::ShortRanges,
        Behavior::ShortDeletions,
    ] {
        for seed in 0..4 {
            let found = find(behavior, Ranges, seed).await;
            assert_eq!(found.name, "phantom", "{behavior:?}, {seed}: {found:#?}");
            assert_eq!(found.kind.model(), Some("range-register"));

            let events = Events::new(found.history.as_bytes(), None).expect("a format");
            let saved = decode::transactions(&decode::RangeRegister, Operations::new(events));
            let options = serializability::Options::default();
            let verdict = check_ranges(&saved.expect("valid"), &options).expect("usable");
            assert!(verdict.is_illegal());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn overbooked_days_are_found() {
    assert_found(Ranges, &[(Behavior::RacingConditions, "overbooked")]).await;
}

#[tokio::test(start_paused = true)]
async fn wrong_conditions_are_found() {
    let defects = [
        (Behavior::RacingConditions, "overdraft"),
        (Behavior::ExclusiveBounds, "wrong-condition"),
        (Behavior::FalseConflicts, "false-conflict"),
        (Behavior::HalfTransactions, "wrong-balance"),
    ];
    assert_found(Conditions, &defects).await;
}

#[tokio::test(start_paused = true)]
async fn wrong_snapshots_are_found() {
    let defects = [
        (Behavior::LiveSnapshots, "torn-snapshot"),
        (Behavior::LateSnapshots, "late-snapshot"),
        (Behavior::StaleSnapshots, "stale-snapshot"),
        (Behavior::ShiftedCursors(1), "skipped-event"),
        (Behavior::ShiftedCursors(-1), "repeated-event"),
    ];
    assert_found(Snapshots, &defects).await;
}

#[tokio::test(start_paused = true)]
async fn wrong_sessions_are_found() {
    let defects = [
        (Behavior::SplitEnds, "partial-end"),
        (Behavior::ShortEnds, "outlived-session"),
        (Behavior::LazyCloses, "outlived-session"),
        (Behavior::EarlyExpiry, "early-end"),
        (Behavior::NoExpiry, "no-end"),
        (Behavior::ZombieSessions, "use-after-end"),
        (Behavior::ConstantTokens, "falling-token"),
    ];
    assert_found(Sessions, &defects).await;
}

#[tokio::test(start_paused = true)]
async fn changed_results_are_found() {
    let defects = [
        (Behavior::ForgottenIds, "changed-results"),
        (Behavior::SilentOmissions, "changed-results"),
        (Behavior::RetestedConditions, "changed-outcome"),
    ];
    assert_found(Repetitions, &defects).await;
}

#[tokio::test(start_paused = true)]
async fn lost_snapshots_and_omitted_results_are_no_anomaly() {
    let store = Memory::new(Behavior::SmallBudgets, 1);
    let (options, suite) = (suite_options(20, 100), Suite::of([Snapshots, Repetitions]));
    assert_passed(&run_suite(&store, &options, &suite, Control::default()).await);
}

#[tokio::test(start_paused = true)]
async fn workloads_of_a_later_version_are_skipped_or_refused() {
    let (store, options) = (Memory::new(Behavior::OldVersion, 1), suite_options(1, 200));
    let report = run_suite(&store, &options, &Suite::all(), Control::default()).await;
    assert_passed(&report);
    let skipped = report.skipped.iter().map(|one| one.kind);
    assert_eq!(skipped.collect::<Vec<_>>(), [Snapshots, Sessions]);
    assert_eq!(report.operations.len(), WorkloadKind::ALL.len() - 2);

    let (nodes, named) = (store.nodes(), Suite::of([Sessions]));
    let result = trandb_verify::run_suite(&nodes, &options, &named, Control::default()).await;
    assert!(matches!(result, Err(SetupError::Options(_))));
    assert!(store.state().entries.is_empty());
}
