//! The shared state of a run.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use tokio_util::sync::CancellationToken;

use crate::{
    Anomaly, Node, Options, Phase, Workload, WorkloadKind,
    feeds::Feeds,
    findings::Findings,
    history::{Clock, Record},
    keyspace::Keyspace,
    lock,
    round::Round,
    statistics::Statistics,
};

/// The state that clients, watchers, audits and scenarios share. They all run in one task, so that the load
/// takes about one core at most.
pub(crate) struct Context<'a> {
    pub(crate) nodes: &'a [Node],
    /// The settings, with the workloads and the rate of the rounds.
    pub(crate) options: &'a Options,
    pub(crate) keyspace: &'a Keyspace,
    pub(crate) clock: Clock,
    pub(crate) feeds: Feeds,
    pub(crate) statistics: Mutex<Statistics>,
    pub(crate) findings: Mutex<Findings>,
    /// Whether the fault is running.
    pub(crate) is_disturbed: AtomicBool,
    /// Ends the load.
    pub(crate) stop: CancellationToken,
    /// Signals that both the load and the fault have ended.
    pub(crate) ended: CancellationToken,
    pub(crate) operations: Arc<AtomicU64>,
}

impl Context<'_> {
    /// Counts an operation, and adds it to its round.
    pub(crate) fn record(&self, round: &Round, workload: Workload, record: Record) {
        self.count(workload.into(), &record);
        round.record(workload, record);
    }

    pub(crate) fn count(&self, kind: WorkloadKind, record: &Record) {
        self.operations.fetch_add(1, Ordering::Relaxed);
        lock(&self.statistics).count(kind, record);
    }

    /// Keeps an anomaly, and ends the load.
    pub(crate) fn report(&self, round: u64, anomaly: Anomaly) {
        lock(&self.findings).add_anomaly(round, anomaly);
        self.stop.cancel();
    }

    pub(crate) fn is_disturbed(&self) -> bool {
        self.is_disturbed.load(Ordering::Relaxed)
    }

    pub(crate) fn begin(&self, phase: Phase) {
        lock(&self.statistics).begin(phase, self.clock.now().elapsed);
    }
}
