//! A run from its first check to its report.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    Node, Options, Phase, Report, SetupError, Suite, WorkloadKind, audit, clients,
    context::Context, feeds::Feeds, history::Clock, keyspace::Keyspace, lock, round::Rounds,
    scenarios, statistics::Statistics, watchers,
};

/// The caller's means to disturb, end and observe a run.
#[derive(Default)]
pub struct Control<'a> {
    /// A fault, such as a rolling restart. It starts after a third of the duration, and is never
    /// cancelled. The clients go on for at least another third after it. Its error makes the run
    /// undecided.
    pub fault: Option<BoxFuture<'a, Result<(), String>>>,
    /// Ends the load early. The history so far is judged, and the keys are removed.
    pub stop: CancellationToken,
    /// The number of operations so far.
    pub operations: Arc<AtomicU64>,
}

/// Like [`run_suite`], with the workloads of [`Options::workloads`].
pub async fn run(
    nodes: &[Node],
    options: &Options,
    control: Control<'_>,
) -> Result<Report, SetupError> {
    let suite = Suite::of(options.workloads.iter().copied().map(WorkloadKind::from));
    run_suite(nodes, options, &suite, control).await
}

/// Runs the workloads of `suite` through `nodes`, which must be nodes of one store. Any of them may
/// be down. The first anomaly ends the run.
pub async fn run_suite(
    nodes: &[Node],
    options: &Options,
    suite: &Suite,
    control: Control<'_>,
) -> Result<Report, SetupError> {
    let mut kinds = suite.workloads(nodes)?;
    validate(options, &kinds)?;
    let id = fastrand::Rng::with_seed(options.seed).u32(..);
    let keyspace = Keyspace::new(&options.prefix, id);
    let (writer, other_run) = keyspace.inspect(nodes).await?;
    let report = async {
        keyspace.probe(writer, nodes).await?;
        let skipped = suite.skipped(nodes, writer, &keyspace.prefix).await?;
        kinds.retain(|&kind| skipped.iter().all(|one| one.kind != kind));
        validate(options, &kinds)?;
        let report = load_and_audit(nodes, options, &kinds, &keyspace, control).await?;
        Ok(Report { skipped, ..report })
    };
    let report: Result<_, SetupError> = report.await;
    let is_cleaned_up = timeout(options.patience, keyspace.remove(nodes)).await == Ok(true);
    Ok(Report {
        other_run,
        is_cleaned_up,
        ..report?
    })
}

fn validate(options: &Options, kinds: &[WorkloadKind]) -> Result<(), SetupError> {
    let problem = if options.prefix.is_empty() {
        "the prefix must not be empty"
    } else if options.clients == 0 || options.rate == 0 || kinds.is_empty() {
        "a run needs at least one client, one workload and one operation per second"
    } else {
        return Ok(());
    };
    Err(SetupError::Options(problem))
}

/// Divides the rate among the workloads. Returns the settings of the rounds, and the time for one
/// operation of one share.
fn divide_rate(options: &Options, kinds: &[WorkloadKind]) -> (Options, Duration) {
    let shares = |kind: &WorkloadKind| u64::from(kind.shares());
    let total: u64 = kinds.iter().map(shares).sum();
    let in_rounds = kinds.iter().filter(|kind| kind.in_rounds().is_some());
    let rate = u64::from(options.rate) * in_rounds.map(shares).sum::<u64>() / total;
    let rounds = Options {
        workloads: kinds.iter().filter_map(|kind| kind.in_rounds()).collect(),
        rate: rate.max(1).try_into().unwrap_or(options.rate),
        ..options.clone()
    };
    let period = Duration::from_secs(total) / options.rate;
    (rounds, period.max(Duration::from_micros(100)))
}

async fn load_and_audit(
    nodes: &[Node],
    options: &Options,
    kinds: &[WorkloadKind],
    keyspace: &Keyspace,
    control: Control<'_>,
) -> Result<Report, SetupError> {
    let (options, period) = divide_rate(options, kinds);
    let options = &options;
    let feeds = Feeds::default();
    let watchers = watchers::begin(nodes, options, keyspace, &feeds).await?;
    let context = Context {
        nodes,
        options,
        keyspace,
        clock: Clock::start(),
        feeds,
        statistics: Mutex::new(Statistics::new(nodes, kinds)),
        findings: Mutex::default(),
        is_disturbed: AtomicBool::new(false),
        stop: control.stop.child_token(),
        ended: CancellationToken::new(),
        operations: control.operations,
    };
    // Few keys make clients collide. Too few would make the checker's search explode.
    let width = (options.clients / 2).max(4);
    let (rounds, closed) = Rounds::new(keyspace, &context.clock, &context.feeds, width);
    let (give_up, audited) = (CancellationToken::new(), CancellationToken::new());
    let load = async {
        let clients = clients::run(&context, &rounds);
        let (fault, ()) = tokio::join!(biased; schedule(&context, control.fault), clients);
        rounds.finish();
        context.ended.cancel();
        audited.run_until_cancelled(sleep(options.patience)).await;
        give_up.cancel();
        fault
    };
    let audit = async {
        let scenarios = scenarios::run(&context, kinds, period, &give_up);
        tokio::join!(biased; audit::run(&context, closed, &give_up), scenarios);
        audited.cancel();
    };
    let watch = audited.run_until_cancelled(watchers::follow(&context, watchers));
    let (fault, (), _) = tokio::join!(biased; load, audit, watch);

    let findings = std::mem::take(&mut *lock(&context.findings));
    let operations = lock(&context.statistics).workloads.clone();
    let watch_restarts = context.feeds.restarts();
    let (phases, nodes) = lock(&context.statistics).reports();
    Ok(Report {
        watch_events: findings.watch_events,
        verdict: findings.verdict(kinds, fault),
        prefix: keyspace.prefix.clone(),
        phases,
        nodes,
        operations,
        skipped: Vec::new(),
        watch_restarts,
        other_run: None,
        is_cleaned_up: false,
    })
}

/// Runs the fault at its time, and ends the load. Returns the fault's result.
async fn schedule(
    context: &Context<'_>,
    fault: Option<BoxFuture<'_, Result<(), String>>>,
) -> Result<(), String> {
    let duration = context.options.duration;
    let wait = |time| context.stop.run_until_cancelled(sleep(time));
    let mut result = Ok(());
    let mut rest = duration;
    if let Some(fault) = fault {
        if wait(duration / 3).await.is_some() {
            context.begin(Phase::During);
            context.is_disturbed.store(true, Ordering::Relaxed);
            result = fault.await;
            context.is_disturbed.store(false, Ordering::Relaxed);
            if !context.stop.is_cancelled() {
                context.begin(Phase::After);
            }
        } else {
            result = Err("the run ended before its fault began".to_owned());
        }
        rest = duration
            .saturating_sub(context.clock.now().elapsed)
            .max(duration / 3);
    }
    wait(rest).await;
    context.stop.cancel();
    lock(&context.statistics).end_phase(context.clock.now().elapsed);
    result
}
