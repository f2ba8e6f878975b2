//! The shared state of a run.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicU64, Ordering},
};

use tokio_util::sync::CancellationToken;

use crate::{
    Node, Options, Phase, Workload,
    feeds::Feeds,
    history::{Clock, Record},
    keyspace::Keyspace,
    lock,
    round::Round,
    statistics::Statistics,
};

/// The state that clients, watchers and audits share. They all run in one task, so that the load
/// takes about one core at most.
pub(crate) struct Context<'a> {
    pub(crate) nodes: &'a [Node],
    pub(crate) options: &'a Options,
    pub(crate) keyspace: &'a Keyspace,
    pub(crate) clock: Clock,
    pub(crate) feeds: Feeds,
    pub(crate) statistics: Mutex<Statistics>,
    /// Ends the load.
    pub(crate) stop: CancellationToken,
    /// Signals that both the load and the fault have ended.
    pub(crate) ended: CancellationToken,
    pub(crate) operations: Arc<AtomicU64>,
}

impl Context<'_> {
    /// Counts an operation, and adds it to its round.
    pub(crate) fn record(&self, round: &Round, workload: Workload, record: Record) {
        self.operations.fetch_add(1, Ordering::Relaxed);
        lock(&self.statistics).count(&record);
        round.record(workload, record);
    }

    pub(crate) fn begin(&self, phase: Phase) {
        lock(&self.statistics).begin(phase, self.clock.now().elapsed);
    }
}
