//! The stream of a group in the node's journal, and its snapshot files.

use std::{io, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::OwnedMutexGuard;
use trandb_database::task::run_blocking;
use trandb_storage::{
    DiskFull, Journal, Position, Reservation, SnapshotError, SnapshotWriter, StreamId,
};

use super::record::{Record, ReplicaHeader, SlotState, SnapshotHeader};
use crate::{
    codec::encode_record,
    group::{ReplicaId, StateMachine},
    ids::{Epoch, GroupId},
};

/// The stream of a group. It outlives the replicas, which use it one after another.
///
/// Changes of the slot need no sync. A crash undoes them only together with all later records, and a
/// replica promises nothing before it has synced a vote.
pub struct GroupStore {
    journal: Arc<Journal>,
    stream: StreamId,
    slot: Mutex<SlotState>,
    snapshot_lock: Arc<tokio::sync::Mutex<()>>,
}

/// The right to write the group's next snapshot file.
pub(crate) type SnapshotLock = OwnedMutexGuard<()>;

impl GroupStore {
    /// Continues the stream of `group`, whose records have led to `slot`.
    pub fn new(journal: Arc<Journal>, group: GroupId, slot: SlotState) -> Self {
        Self {
            journal,
            stream: StreamId(group.0.into()),
            slot: Mutex::new(slot),
            snapshot_lock: Arc::default(),
        }
    }

    pub(crate) fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    pub(crate) fn append<C: Serialize>(&self, record: &Record<C>) -> Position {
        self.append_encoded(&encode_record(record))
    }

    pub(super) fn append_encoded(&self, record: &[u8]) -> Position {
        self.journal.append(self.stream, record)
    }

    /// Reserves space for records of `bytes`, if a segment divided by `reserve_divisor` remains.
    pub(crate) async fn reserve(
        &self,
        bytes: usize,
        reserve_divisor: u64,
    ) -> Result<Reservation<'_>, DiskFull> {
        let left = self.journal.options().segment_bytes / reserve_divisor;
        let left = usize::try_from(left).unwrap_or(usize::MAX);
        match self.journal.try_reserve(bytes, left) {
            Some(space) => Ok(space),
            // Boxed because it is rare: its future would enlarge that of every request.
            None => Box::pin(self.journal.reserve(bytes, left)).await,
        }
    }

    /// Records that an empty replica replaces the previous one, which has stopped.
    pub fn create_replica(&self, epoch: Epoch, id: ReplicaId) {
        let mut slot = self.slot.lock();
        *slot = SlotState::holding(epoch, id);
        self.append(&Record::<()>::Slot(*slot));
    }

    /// Records that the slot is in `epoch` and has no replica. The previous one has stopped.
    pub fn delete_replica(&self, epoch: Epoch) {
        let mut slot = self.slot.lock();
        let latest = slot.latest.filter(|_| slot.epoch == epoch);
        *slot = SlotState {
            epoch,
            latest,
            is_occupied: false,
        };
        self.append(&Record::<()>::Slot(*slot));
    }

    /// Records that the replica continues as the sole voter of a new epoch, from its own state or the one in `chunk`.
    pub(crate) fn recover_replica(&self, epoch: Epoch, addr: String, chunk: Option<Vec<u8>>) {
        let mut slot = self.slot.lock();
        slot.epoch = epoch;
        self.append::<()>(&match chunk {
            Some(chunk) => Record::RecoverFrom {
                epoch,
                addr,
                protocol: None,
                chunk,
            },
            None => Record::Recover { epoch, addr },
        });
    }

    /// Writes the snapshot of a slot without a replica, which frees the space of a deleted one. Returns
    /// `false` if the slot has a replica.
    pub async fn write_empty_snapshot(&self) -> Result<bool, SnapshotError> {
        let lock = self.lock_snapshots().await;
        // Read first: a change of the slot in between is then replayed, which changes nothing.
        let position = self.journal.end();
        let slot = *self.slot.lock();
        if slot.is_occupied {
            return Ok(false);
        }
        let header = SnapshotHeader::<()> {
            slot,
            replica: None,
        };
        self.create_file(lock, position, encode_record(&header))
            .await?
            .finish()
            .await?;
        Ok(true)
    }

    pub(crate) async fn lock_snapshots(&self) -> SnapshotLock {
        Arc::clone(&self.snapshot_lock).lock_owned().await
    }

    pub(crate) fn try_lock_snapshots(&self) -> Option<SnapshotLock> {
        Arc::clone(&self.snapshot_lock).try_lock_owned().ok()
    }

    /// Begins a snapshot file that replaces the records before `position`.
    pub(crate) async fn begin_snapshot<C: Serialize>(
        &self,
        lock: SnapshotLock,
        (position, replica): (Position, ReplicaHeader<C>),
    ) -> Result<SnapshotFile, SnapshotError> {
        let header = SnapshotHeader {
            slot: *self.slot.lock(),
            replica: Some(replica),
        };
        self.create_file(lock, position, encode_record(&header))
            .await
    }

    /// Begins the snapshot file of a successor, which replaces the replica with all its records. That replica must
    /// write no more records.
    pub(crate) async fn begin_successor(
        &self,
        lock: SnapshotLock,
        (epoch, id): (Epoch, ReplicaId),
        successor: ReplicaHeader<()>,
    ) -> Result<SnapshotFile, SnapshotError> {
        let header = SnapshotHeader {
            slot: SlotState::holding(epoch, id),
            replica: Some(successor),
        };
        self.create_file(lock, self.journal.end(), encode_record(&header))
            .await
    }

    /// Notes that the file of a successor is finished.
    pub(crate) fn continue_with(&self, epoch: Epoch, id: ReplicaId) {
        *self.slot.lock() = SlotState::holding(epoch, id);
    }

    async fn create_file(
        &self,
        lock: SnapshotLock,
        position: Position,
        header: Bytes,
    ) -> Result<SnapshotFile, SnapshotError> {
        let (journal, stream) = (Arc::clone(&self.journal), self.stream);
        run_blocking(move || {
            let mut writer = journal.begin_snapshot(stream, position)?;
            writer.write_chunk(&header)?;
            Ok(SnapshotFile {
                writer,
                name: SnapshotName {
                    journal,
                    stream,
                    position,
                },
                lock,
            })
        })
        .await
    }
}

/// A snapshot file that is being written. Dropped unfinished, it is deleted.
pub(crate) struct SnapshotFile {
    writer: SnapshotWriter,
    name: SnapshotName,
    lock: SnapshotLock,
}

/// Names a snapshot file.
#[derive(Clone)]
pub(crate) struct SnapshotName {
    journal: Arc<Journal>,
    stream: StreamId,
    position: Position,
}

impl SnapshotName {
    /// Restores the state in the finished file, whose lock the caller holds. Blocks for the disk.
    pub(crate) fn restore<S: StateMachine>(&self, mut restorer: S::Restorer) -> io::Result<S> {
        let reader = self.journal.read_snapshot(self.stream, self.position);
        let mut reader = reader.map_err(io::Error::other)?;
        let mut next_chunk = || reader.next_chunk().map_err(io::Error::other);
        let _header = next_chunk()?;
        while let Some(chunk) = next_chunk()? {
            let restored = S::restore_chunk(&mut restorer, &chunk);
            if let Some(state) = restored.map_err(|error| io::Error::other(error.to_string()))? {
                return Ok(state);
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

impl SnapshotFile {
    pub(crate) fn name(&self) -> SnapshotName {
        self.name.clone()
    }

    /// See [`SnapshotWriter::mark_as_received`].
    pub(crate) fn mark_as_received(&mut self) {
        self.writer.mark_as_received();
    }

    /// Writes a chunk of the state. Blocks for the disk.
    pub(crate) fn write_chunk(&mut self, chunk: &[u8]) -> Result<(), SnapshotError> {
        self.writer.write_chunk(chunk)
    }

    /// See [`SnapshotWriter::seal`]. Blocks for the disk.
    pub(crate) fn seal(&mut self) -> Result<(), SnapshotError> {
        self.writer.depend_on(self.name.journal.end());
        self.writer.seal()
    }

    /// Makes the file durable, after all records so far. A received state is ahead of the file's position,
    /// and is valid only with the vote and the truncation that precede its installation.
    pub(crate) async fn finish(self) -> Result<SnapshotLock, SnapshotError> {
        let Self {
            mut writer,
            name,
            lock,
        } = self;
        writer.depend_on(name.journal.end());
        run_blocking(move || writer.finish().map(|()| lock)).await
    }

    /// Like [`finish`](Self::finish), for a replica that cannot go on without the file. A failure ends the process,
    /// whose restart finds the old state or the new one.
    pub(crate) async fn finish_or_fail_journal(self) -> io::Result<SnapshotLock> {
        let journal = Arc::clone(&self.name.journal);
        self.finish().await.map_err(|error| {
            let message = error.to_string();
            journal.fail(error);
            io::Error::other(message)
        })
    }
}
