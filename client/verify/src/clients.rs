//! The clients that send the workloads' operations.

use std::time::Duration;

use fastrand::Rng;
use futures_util::future::{join, join_all};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep};

use crate::{
    Error, Workload,
    context::Context,
    history::{Actor, Record},
    lock,
    round::{OperationPermit, Rounds},
};

/// The pause after a failed operation.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The time after a failure until a client tries its own node again.
const RETURN_DELAY: Duration = Duration::from_secs(1);

/// A reader's timeout. It is short, so that a paused or isolated node keeps getting fresh reads.
const READER_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs all clients and readers until the load ends and their operations have returned.
pub(crate) async fn run(context: &Context<'_>, rounds: &Rounds<'_>) {
    if context.options.workloads.is_empty() {
        return;
    }
    let mut seeds = Rng::with_seed(context.options.seed);
    let clients = (0..context.options.clients).map(|n| client(context, rounds, n, seeds.fork()));
    let clients = join_all(clients);
    let readers = (0..context.nodes.len()).map(|node| reader(context, rounds, node, seeds.fork()));
    join(clients, join_all(readers)).await;
}

/// Sends random operations through its own node, and through the next ones while that fails.
async fn client(context: &Context<'_>, rounds: &Rounds<'_>, number: usize, mut rng: Rng) {
    let workloads = &context.options.workloads;
    let home = number % context.nodes.len();
    let mut node = home;
    let mut failed_at = Instant::now();
    let mut stalled_since = None;
    let mut pace = pace(context);
    while let Some(permit) = next_permit(context, rounds, &mut pace).await {
        if failed_at.elapsed() >= RETURN_DELAY {
            node = home;
        }
        let workload = workloads[rng.usize(..workloads.len())];
        let call = context.clock.now();
        let operation = workload
            .step(&context.nodes[node], &permit.round, &mut rng)
            .await;
        let ret = context.clock.now();

        let error = operation
            .result
            .as_ref()
            .err()
            .filter(|error| **error != Error::Conflict)
            .cloned();
        let record = Record {
            actor: Actor::Client(number),
            node: Some(node),
            call,
            ret,
            operation,
        };
        context.record(&permit.round, workload, record);
        drop(permit);

        let since = stalled_since.take().unwrap_or(call.elapsed);
        lock(&context.statistics).note_stall(since, ret.elapsed);
        if let Some(error) = error {
            lock(&context.statistics).note_error(node, &error);
            stalled_since = Some(since);
            failed_at = Instant::now();
            node = (node + 1) % context.nodes.len();
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Reads through one node, whatever its state. Clients leave a node that cannot write, and would
/// miss its stale reads. A failed read proves nothing, and is not recorded.
async fn reader(context: &Context<'_>, rounds: &Rounds<'_>, node: usize, mut rng: Rng) {
    let mut workloads = context.options.workloads.clone();
    workloads.retain(|workload| *workload != Workload::Watch);
    if workloads.is_empty() {
        return;
    }
    let impatient = context.nodes[node].within(READER_TIMEOUT);
    let mut pace = pace(context);
    while let Some(permit) = next_permit(context, rounds, &mut pace).await {
        let workload = workloads[rng.usize(..workloads.len())];
        let index = rng.usize(..workload.read_count(&permit.round));
        let call = context.clock.now();
        let operation = workload.read(&impatient, &permit.round, index).await;
        let ret = context.clock.now();
        if let Err(error) = &operation.result {
            lock(&context.statistics).note_reader_error(node, error);
            drop(permit);
            sleep(RETRY_DELAY).await;
        } else {
            let record = Record {
                actor: Actor::Reader(node),
                node: Some(node),
                call,
                ret,
                operation,
            };
            context.record(&permit.round, workload, record);
        }
    }
}

/// Returns the timer for one client's share of the rate.
fn pace(context: &Context<'_>) -> Interval {
    let senders = context.options.clients + context.nodes.len();
    let period = Duration::from_secs(senders as u64) / context.options.rate;
    let mut pace = interval(period.max(Duration::from_micros(1)));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    pace
}

/// Waits for the turn of the next operation. Returns `None` when the load ends.
async fn next_permit(
    context: &Context<'_>,
    rounds: &Rounds<'_>,
    pace: &mut Interval,
) -> Option<OperationPermit> {
    let turn = async {
        pace.tick().await;
        rounds.admit_operation().await
    };
    context.stop.run_until_cancelled(turn).await
}
