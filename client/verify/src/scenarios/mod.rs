//! Scenarios: the workloads that outlive rounds, or depend on real time.
//!
//! A scenario is a few tasks. Each task owns its keys and waits for its responses, so it knows the
//! legal results of its next request, and judges each response at once.
//! Only `ranges` records a short history, and leaves its judgement to the checker.

mod audit_set;
mod conditions;
mod ephemeral_keys;
mod expiry;
mod idempotency;
mod listings;
mod locks;
mod mirror;
mod ranges;
mod repetitions;
mod requester;
mod requests;
mod router;
mod snapshots;

use std::{collections::BTreeSet, time::Duration};

use fastrand::Rng;
use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use tokio_util::sync::CancellationToken;

use self::{requester::Requester, router::Router};
use crate::{Anomaly, WorkloadKind, context::Context, history::Record, lock};

/// The result of a check. The first anomaly ends its task.
type Checked<T = ()> = Result<T, Box<Anomaly>>;

/// A task of a scenario, from its requester and its number.
type Task = for<'a> fn(Requester<'a>, usize) -> BoxFuture<'a, Checked>;

/// The tolerance for a store that rounds times.
const ROUNDING: Duration = Duration::from_millis(100);

/// A store's clock may run faster than the client's clock by one part in this many.
const DRIFT_PARTS: u32 = 1000;

/// Runs the scenarios among `kinds` until their final checks have ended, or until `give_up`. One
/// share of the rate is an operation in each `period`.
pub(crate) async fn run(
    context: &Context<'_>,
    kinds: &[WorkloadKind],
    period: Duration,
    give_up: &CancellationToken,
) {
    let router = Router::new(context.nodes.len());
    let mut seeds = Rng::with_seed(!context.options.seed);
    let mut running = FuturesUnordered::new();
    for kind in kinds.iter().copied().collect::<BTreeSet<_>>() {
        let Some((count, task)) = tasks(kind) else {
            continue;
        };
        let period = period * u32::try_from(count).unwrap_or(u32::MAX) / kind.shares();
        for number in 0..count {
            let requester = Requester::new(context, &router, kind, number, period, seeds.fork());
            running.push(supervise(context, kind, task(requester, number), give_up));
        }
    }
    while running.next().await.is_some() {}
}

/// Returns the number of tasks and their code, or `None` for a workload that runs in rounds.
fn tasks(kind: WorkloadKind) -> Option<(usize, Task)> {
    use WorkloadKind as Kind;
    Some(match kind {
        Kind::Registers | Kind::Transactions | Kind::Counters | Kind::Watch => return None,
        Kind::Locks => (locks::TASKS, |s, n| locks::run(s, n).boxed()),
        Kind::Expiry => (expiry::TASKS, |s, n| expiry::run(s, n).boxed()),
        Kind::Listings => (listings::TASKS, |s, n| listings::run(s, n).boxed()),
        Kind::Idempotency => (idempotency::TASKS, |s, n| idempotency::run(s, n).boxed()),
        Kind::Mirror => (1, |s, _| mirror::run(s).boxed()),
        Kind::Audit => (audit_set::TASKS, |s, n| audit_set::run(s, n).boxed()),
        Kind::Ranges => (1, |s, _| ranges::run(s).boxed()),
        Kind::Conditions => (1, |s, _| conditions::run(s).boxed()),
        Kind::Snapshots => (1, |s, _| snapshots::run(s).boxed()),
        Kind::Sessions => (ephemeral_keys::TASKS, |s, n| {
            ephemeral_keys::run(s, n).boxed()
        }),
        Kind::Repetitions => (1, |s, _| repetitions::run(s).boxed()),
    })
}

async fn supervise(
    context: &Context<'_>,
    kind: WorkloadKind,
    task: BoxFuture<'_, Checked>,
    give_up: &CancellationToken,
) {
    match give_up.run_until_cancelled(task).await {
        Some(Ok(())) => {}
        Some(Err(anomaly)) => context.report(0, *anomaly),
        None => lock(&context.findings).add_undecided(&format!(
            "the workload {kind} could not finish its final checks"
        )),
    }
}

/// Whether `later` returned before a key with `ttl` from `write` could expire. The time counts
/// from the call of the write, since the store cannot have begun to count earlier.
fn is_within_ttl(write: &Record, ttl: Duration, later: &Record) -> bool {
    later.ret.elapsed + ROUNDING + ttl / DRIFT_PARTS < write.call.elapsed + ttl
}

/// Returns the seconds from the call of `earlier` to the return of `later`.
fn seconds_between(earlier: &Record, later: &Record) -> f64 {
    let time = later.ret.elapsed.saturating_sub(earlier.call.elapsed);
    time.as_secs_f64()
}
