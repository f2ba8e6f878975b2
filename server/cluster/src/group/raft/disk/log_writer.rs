//! Writes the records of a replica's log, and reports them once they are durable.

use std::{collections::vec_deque, io, sync::Arc};

use bytes::Bytes;
use tokio::sync::mpsc;
use trandb_storage::{Fsync, Journal, Position};

use super::{record::Record, store::GroupStore, write_times::WriteTimes};
use crate::{
    codec::encode_record,
    group::{
        StateMachine,
        raft::{
            state::entry_format::store_entry,
            types::{EntryOf, LogId, position},
        },
    },
};

/// The moment at which a record is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Durability {
    /// After its sync, under every policy.
    Synced,
    /// As `--fsync` says.
    ByPolicy,
}

/// Writes the records of a replica's log.
pub(crate) struct LogWriter {
    pub(crate) store: Arc<GroupStore>,
    pub(crate) times: WriteTimes,
    /// Encodes a [`Record::Append`] with the commit and the entries.
    pub(in crate::group::raft) encode_append:
        fn(Option<LogId>, vec_deque::Iter<'_, EntryOf>) -> Bytes,
    /// Bounded by the size of the log: each report stands for at least one entry, or for the one pending vote.
    pending: mpsc::UnboundedSender<PendingReport>,
}

struct PendingReport {
    position: Position,
    durability: Durability,
    report: Box<dyn FnOnce(io::Result<()>) + Send>,
}

impl LogWriter {
    /// Creates a writer with its task, which ends when the writer is dropped.
    pub(crate) fn spawn<S: StateMachine>(store: Arc<GroupStore>) -> Self {
        let (pending, queue) = mpsc::unbounded_channel();
        tokio::spawn(report_in_order(Arc::clone(store.journal()), queue));
        Self {
            store,
            times: WriteTimes::default(),
            encode_append: |committed, entries| {
                encode_record(&Record::Append {
                    committed: committed.as_ref().map(position),
                    entries: entries.map(store_entry::<S>).collect(),
                })
            },
            pending,
        }
    }

    /// Appends an encoded record. Calls `report` when it is durable, after the reports of all earlier records.
    pub(crate) fn write(
        &self,
        record: &[u8],
        durability: Durability,
        report: impl FnOnce(io::Result<()>) + Send + 'static,
    ) {
        let position = self.store.append_encoded(record);
        // Fails only while the runtime shuts down.
        let _ = self.pending.send(PendingReport {
            position,
            durability,
            report: Box::new(report),
        });
    }
}

async fn report_in_order(journal: Arc<Journal>, mut queue: mpsc::UnboundedReceiver<PendingReport>) {
    let is_lazy = journal.options().fsync != Fsync::Always;
    while let Some(pending) = queue.recv().await {
        let durable = if is_lazy && pending.durability == Durability::Synced {
            journal.sync_to(pending.position).await
        } else {
            journal.wait_durable(pending.position).await
        };
        (pending.report)(durable.map_err(io::Error::other));
    }
}
