//! The end of each round: final checks, the verdict, and the deletion of its keys.

use std::{panic::resume_unwind, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream};
use tokio::{sync::mpsc, task::spawn_blocking, time::sleep};
use tokio_util::sync::CancellationToken;
use trandb_checker::Verdict as Judgement;

use crate::{
    Anomaly, Error, Node, Workload,
    context::Context,
    history::{Actor, History, Operation, Record},
    keyspace, lock,
    round::Round,
    workloads::{self, watch},
};

/// The time between a round's last write and its final reads. A failover loses the latest writes,
/// which must therefore be read after it, also at the end of a round.
const SETTLE_DELAY: Duration = Duration::from_secs(1);

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The timeout of a first attempt, and its growth with each further one.
const TIMEOUT_STEP: Duration = Duration::from_secs(1);

/// Failed attempts of a round's last watched write that its history has. An attempt with an unknown
/// outcome must be among them.
const MARKER_ATTEMPTS_MAX: u32 = 100;

/// Audits each closed round. Requests are retried until `give_up`.
pub(crate) async fn run(
    context: &Context<'_>,
    mut closed: mpsc::Receiver<Arc<Round>>,
    give_up: &CancellationToken,
) {
    let rounds = stream::poll_fn(|task| closed.poll_recv(task));
    let audits = rounds.for_each_concurrent(None, |round| {
        let auditor = Auditor {
            context,
            round,
            attempts: 0,
        };
        auditor.audit(give_up)
    });
    audits.await;
}

struct Auditor<'a> {
    context: &'a Context<'a>,
    round: Arc<Round>,
    /// Failed requests so far. They select the node and the timeout of the next one.
    attempts: u32,
}

impl Auditor<'_> {
    async fn audit(mut self, give_up: &CancellationToken) {
        let Context { options, ended, .. } = self.context;
        self.round.drained().await;
        ended.run_until_cancelled(sleep(SETTLE_DELAY)).await;

        if give_up.run_until_cancelled(self.read_all()).await.is_none() {
            self.undecided(
                "the store did not respond to the final reads, so lost writes may be unnoticed",
            );
        }
        for &workload in &options.workloads {
            if workload == Workload::Watch {
                self.collect_watches(give_up).await;
            } else {
                let history = History::new(self.round.take_records(workload));
                self.judge(workload, history, None).await;
            }
        }
        give_up.run_until_cancelled(self.delete_keys()).await;
    }

    /// Reads all keys of the round, which shows writes that were lost after their last read.
    async fn read_all(&mut self) {
        for &workload in &self.context.options.workloads {
            for index in 0..workload.read_count(&self.round) {
                loop {
                    let round = Arc::clone(&self.round);
                    let record = self
                        .send(async |node| workload.read(node, &round, index).await)
                        .await;
                    if record.operation.result.is_ok() {
                        self.round.record(workload, record);
                        break;
                    }
                    self.back_off().await;
                }
            }
        }
    }

    /// Writes a marker after all other watched writes, and judges the watchers once they have it.
    /// A change that is still missing then was skipped, not delayed.
    async fn collect_watches(&mut self, give_up: &CancellationToken) {
        let (feeds, number) = (&self.context.feeds, self.round.number);
        if let Some(marker) = self.write_marker(give_up).await {
            let delivered = feeds.delivered(number, &marker);
            if give_up.run_until_cancelled(delivered).await.is_none() {
                self.undecided("a watch has stopped delivering changes");
            }
        } else {
            self.undecided("the store did not accept the final write for the watches");
        }
        let feeds = feeds.close_round(number);
        let mut records = self.round.take_records(Workload::Watch);
        records.extend(watch::deliveries(
            &feeds,
            self.round.start,
            self.context.clock.now(),
        ));
        let history = History::new(records);
        let events: usize = feeds.values().map(|feed| feed.events.len()).sum();
        lock(&self.context.findings).watch_events += events as u64;
        let split = watch::find_split_event(&feeds, &history);
        self.judge(Workload::Watch, history, split).await;
    }

    /// Returns the value of the marker that was acknowledged.
    async fn write_marker(&mut self, give_up: &CancellationToken) -> Option<String> {
        let round = Arc::clone(&self.round);
        let (mut failed, mut unknown) = (0, 0);
        while unknown < MARKER_ATTEMPTS_MAX && !give_up.is_cancelled() {
            let value = round.unique_value();
            // Never cancelled: a watcher may deliver a write that the history would then lack.
            let record = self
                .send(async |node| watch::write_all(node, &round, value).await)
                .await;
            match record.operation.result {
                Ok(_) => {
                    round.record(Workload::Watch, record);
                    return Some(value.to_string());
                }
                Err(Error::Unknown(_)) => {
                    unknown += 1;
                    round.record(Workload::Watch, record);
                    // The attempts must outlast a long outage.
                    give_up
                        .run_until_cancelled(sleep(RETRY_DELAY * (unknown - 1)))
                        .await;
                }
                Err(_) if failed < MARKER_ATTEMPTS_MAX => {
                    failed += 1;
                    round.record(Workload::Watch, record);
                }
                Err(_) => {}
            }
            self.back_off().await;
        }
        None
    }

    /// Checks a history. `found` is an anomaly that the checker has no model for.
    async fn judge(
        &self,
        workload: Workload,
        history: History,
        found: Option<trandb_checker::Evidence>,
    ) {
        let check = spawn_blocking(move || (workload.check(&history), history));
        let (judgement, history) = check
            .await
            .unwrap_or_else(|error| resume_unwind(error.into_panic()));
        let evidence = match judgement {
            Ok(Judgement::Ok) => found,
            Ok(Judgement::Illegal(evidence)) => {
                evidence.into_iter().min_by_key(|it| it.operations.len())
            }
            Ok(Judgement::Unknown(reason)) | Err(reason) => {
                self.undecided(&format!(
                    "the checker has no verdict on the workload {workload}: {reason}"
                ));
                found
            }
        };
        let (context, kind) = (self.context, workload.into());
        if workloads::is_exercised(&history) {
            lock(&context.findings).exercised.insert(kind);
        }
        if let Some(evidence) = evidence {
            let prefix = self.round.key(workload, "");
            let anomaly = Anomaly::new(kind, prefix, &evidence, &history, context.nodes);
            context.report(self.round.number, anomaly);
        }
    }

    async fn delete_keys(&mut self) {
        let workloads = self.context.options.workloads.iter();
        let keys: Vec<_> = workloads
            .flat_map(|workload| workload.keys(&self.round))
            .collect();
        while keyspace::delete(&self.node().1, &keys).await.is_err() {
            self.back_off().await;
        }
    }

    async fn send(&self, request: impl AsyncFnOnce(&Node) -> Operation) -> Record {
        let (index, node) = self.node();
        let call = self.context.clock.now();
        let operation = request(&node).await;
        let ret = self.context.clock.now();
        Record {
            actor: Actor::Auditor,
            node: Some(index),
            call,
            ret,
            operation,
        }
    }

    /// Returns the node for the next request, and its index. Rounds begin at different nodes.
    fn node(&self) -> (usize, Node) {
        let nodes = self.context.nodes;
        let turn = (self.round.number + u64::from(self.attempts)) % nodes.len() as u64;
        let index = usize::try_from(turn).unwrap_or_default();
        (
            index,
            nodes[index].within(TIMEOUT_STEP * (self.attempts + 1)),
        )
    }

    async fn back_off(&mut self) {
        self.attempts += 1;
        sleep(RETRY_DELAY).await;
    }

    fn undecided(&self, reason: &str) {
        lock(&self.context.findings).add_undecided(reason);
    }
}
