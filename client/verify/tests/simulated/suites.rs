//! Whole suites against a correct store: no false alarm, the rate, the bounds, and the choice of
//! workloads.

use std::time::Duration;

use async_trait::async_trait;
use fastrand::Rng;
use trandb_verify::{
    Check, Control, Entry, Error, Node, Options, SetupError, Skipped, Store, Suite, Workload,
    WorkloadKind, Write,
};

use crate::{
    assert_passed, options, run, run_suite,
    store::{Behavior, Memory, TIMEOUT},
    suite_options, with_fault,
};

#[tokio::test(start_paused = true)]
async fn a_correct_store_passes_at_the_rate() {
    let store = Memory::new(Behavior::Correct, 1);
    let report = run_suite(
        &store,
        &suite_options(20, 200),
        &Suite::all(),
        Control::default(),
    )
    .await;
    assert_passed(&report);
    let total = report.counts().total();
    assert!((3400..4400).contains(&total), "{:?}", report.operations);
    assert_eq!(report.operations.len(), WorkloadKind::ALL.len());
    assert!(
        report.operations.values().all(|counts| counts.ok > 140),
        "{:?}",
        report.operations
    );
    assert_eq!(
        report
            .operations
            .values()
            .map(|counts| counts.total())
            .sum::<u64>(),
        total
    );
    assert!(report.is_cleaned_up && store.state().entries.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_run_of_a_second_passes() {
    for seed in 0..8 {
        let store = Memory::new(Behavior::Correct, seed);
        let options = Options {
            seed,
            ..suite_options(1, 200)
        };
        assert_passed(&run_suite(&store, &options, &Suite::all(), Control::default()).await);
    }
}

#[tokio::test(start_paused = true)]
async fn idle_workloads_get_trials_after_the_load() {
    use WorkloadKind::{Expiry, Idempotency, Listings, Locks};
    let store = Memory::new(Behavior::Full, 1);
    let (options, suite) = (
        suite_options(1, 200),
        Suite::of([Locks, Expiry, Listings, Idempotency]),
    );
    let full = store.behave(Behavior::Full, Duration::from_millis(1100));
    let (report, ()) =
        tokio::join!(biased; run_suite(&store, &options, &suite, Control::default()), full);
    assert_passed(&report);
}

/// Some nodes are down or paused throughout, and the others suffer one fault after another.
#[tokio::test(start_paused = true)]
async fn faults_cause_no_alarm() {
    let seeds = std::env::var("TRANDB_SEEDS").map_or(12, |count| count.parse().expect("a number"));
    for seed in 0..seeds {
        let (store, mut rng) = (Memory::new(Behavior::Correct, seed), Rng::with_seed(seed));
        let mut nodes = store.nodes();
        for behavior in [Behavior::Down, Behavior::Down, Behavior::Paused] {
            nodes.push(Node::new("absent", Memory::new(behavior, seed), TIMEOUT));
        }
        rng.shuffle(&mut nodes);
        let fault = async {
            for _ in 0..2 {
                store
                    .behave(Behavior::Unreliable, Duration::from_secs(8))
                    .await;
                let time = Duration::from_secs(rng.u64(1..=60));
                match rng.u8(..4) {
                    0 => store.outage(time).await,
                    1 => store.behave(Behavior::Paused, time).await,
                    2 => store.behave(Behavior::Full, time / 2).await,
                    _ => store.behave(Behavior::ExpiringCursors, time / 8).await,
                }
            }
            Ok(())
        };
        let options = Options {
            seed,
            ..suite_options(9, 100)
        };
        let report =
            trandb_verify::run_suite(&nodes, &options, &Suite::all(), with_fault(fault)).await;
        let report = report.expect("the run starts");
        println!("seed {seed}");
        assert_passed(&report);
        assert!(report.is_cleaned_up && report.counts().unknown > 50);
    }
}

/// The run does not know of these faults, and must not take their delays for lateness.
#[tokio::test(start_paused = true)]
async fn unannounced_faults_cause_no_alarm() {
    for seed in 0..4 {
        let store = Memory::new(Behavior::Unreliable, seed);
        let faults = async {
            store
                .behave(Behavior::Unreliable, Duration::from_secs(5))
                .await;
            store.outage(Duration::from_mins(1)).await;
            store
                .behave(Behavior::SilentWatches, Duration::from_secs(15))
                .await;
            store.state().behavior = Behavior::Unreliable;
        };
        let options = Options {
            seed,
            ..suite_options(100, 60)
        };
        let suite = Suite::of(WorkloadKind::ALL[4..].iter().copied());
        let (report, ()) =
            tokio::join!(biased; run_suite(&store, &options, &suite, Control::default()), faults);
        assert_passed(&report);
    }
}

#[tokio::test(start_paused = true)]
async fn keys_are_bounded_in_a_long_run() {
    let store = Memory::new(Behavior::Correct, 1);
    let suite = Suite::of([WorkloadKind::Audit]);
    let report = run_suite(
        &store,
        &suite_options(3600, 2000),
        &suite,
        Control::default(),
    )
    .await;
    assert_passed(&report);
    assert!((500..1500).contains(&store.state().peak_keys));

    let store = Memory::new(Behavior::Correct, 1);
    let suite = Suite::of(WorkloadKind::ALL[4..].iter().copied()).without("audit");
    let report = run_suite(&store, &suite_options(30, 200), &suite, Control::default()).await;
    assert_passed(&report);
    assert!(store.state().peak_keys < 200);
}

#[tokio::test(start_paused = true)]
async fn run_has_only_its_workloads() {
    let store = Memory::new(Behavior::Correct, 1);
    let options = options(&[Workload::Watch, Workload::Counters]);
    // The future can be spawned.
    let task = tokio::spawn(async move { run(&store, &options, Control::default()).await });
    let report = task.await.expect("no panic");
    assert!(report.operations.keys().eq(&["counters", "watch"]));
}

/// A store with only the required methods.
struct Plain(Memory);

#[async_trait]
impl Store for Plain {
    async fn read(&self, keys: &[String]) -> Result<Vec<Option<Entry>>, Error> {
        self.0.read(keys).await
    }

    async fn commit(&self, checks: &[Check], writes: &[Write]) -> Result<(), Error> {
        self.0.commit(checks, writes).await
    }

    async fn list(&self, prefix: &str, limit: usize) -> Result<Vec<String>, Error> {
        self.0.list(prefix, limit).await
    }
}

#[tokio::test(start_paused = true)]
async fn unsupported_workloads_are_left_out_or_refused() {
    let nodes = [Node::new(
        "a",
        Plain(Memory::new(Behavior::Correct, 1)),
        TIMEOUT,
    )];
    let options = suite_options(2, 200);
    let run =
        async |suite| trandb_verify::run_suite(&nodes, &options, &suite, Control::default()).await;

    let report = run(Suite::all().without("counters"))
        .await
        .expect("the run starts");
    assert_passed(&report);
    assert!(
        report
            .operations
            .keys()
            .eq(&["audit", "listings", "registers", "transactions"])
    );
    assert_eq!(report.skipped.len(), WorkloadKind::ALL.len() - 5);
    for Skipped { kind, reason, .. } in report.skipped {
        let result = run(Suite::of([kind])).await;
        assert!(
            matches!(result, Err(SetupError::Options(refusal)) if refusal.starts_with(reason)),
            "{kind}"
        );
    }
}
