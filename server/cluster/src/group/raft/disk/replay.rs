//! Rebuilds a replica from its snapshot file and the later records.
//!
//! Committed entries are applied and purged on the way, so a replay takes no more memory than the
//! running replica. A snapshot that came from the leader is ahead of its position in the journal.
//! Entries that it contains are skipped.

use openraft::LogIdOptionExt as _;
use trandb_storage::{OpenError, SnapshotReader};

use super::record::{Record, SlotState, SnapshotHeader};
use crate::{
    codec::{InvalidRecord, decode_record},
    group::{
        LogPosition, Restart, Settings, StateLifecycle, StateMachine,
        raft::{
            state::{
                entry_format::{Entry, load_entry},
                replica_state::ReplicaState,
            },
            types::{LogId, log_id, position},
        },
    },
    ids::{Epoch, GroupId},
};

/// The reason why a replica cannot be rebuilt.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// A file is unreadable.
    #[error(transparent)]
    Disk(#[from] OpenError),
    /// A file is intact, but its content is not understood.
    #[error(transparent)]
    Record(#[from] InvalidRecord),
}

/// The slot of a group, as far as its stream is replayed.
pub struct Replay<S: StateMachine> {
    group: GroupId,
    settings: Settings,
    /// The slot.
    pub slot: SlotState,
    /// Its replica.
    pub replica: Option<ReplicaState<S>>,
    /// In this epoch, the entries after this position are left out.
    pub last_wanted: Option<(Epoch, LogPosition)>,
}

impl<S: StateMachine> Replay<S> {
    /// Begins with an empty stream.
    pub fn new(group: GroupId, settings: &Settings) -> Self {
        Self {
            group,
            settings: settings.clone(),
            slot: SlotState::UNUSED,
            replica: None,
            last_wanted: None,
        }
    }

    /// Loads the stream's snapshot. Blocks for the disk.
    pub fn load_snapshot(&mut self, mut file: SnapshotReader) -> Result<(), ReplayError> {
        let mut next_chunk =
            || Ok::<_, ReplayError>(file.next_chunk()?.ok_or(InvalidRecord::Malformed)?);
        let header: SnapshotHeader<S::Command> = decode_record(&next_chunk()?)?;
        self.slot = header.slot;
        let (Some(id), Some(stored)) = (header.slot.latest, header.replica) else {
            return Ok(());
        };
        let mut restorer = S::Restorer::default();
        let state = loop {
            let restored = S::restore_chunk(&mut restorer, &next_chunk()?);
            if let Some(state) = restored.map_err(|_| InvalidRecord::Newer)? {
                break state;
            }
        };
        let replica = ReplicaState::new(self.group, self.slot.epoch, id, state, &self.settings);
        replica.continue_from(&stored.applied.load()?, stored.vote.map(Into::into));
        replica.log.set_abstains(stored.abstains);
        self.append(&replica, stored.entries, None)?;
        self.replica = Some(replica);
        Ok(())
    }

    /// Applies the stream's next record.
    pub fn apply(
        &mut self,
        record: &[u8],
        lifecycle: &impl StateLifecycle<S>,
    ) -> Result<(), InvalidRecord> {
        match (decode_record(record)?, &self.replica) {
            (Record::Slot(slot), _) => {
                self.slot = slot;
                self.replica = slot.latest.filter(|_| slot.is_occupied).map(|id| {
                    let state = lifecycle.empty(slot.epoch);
                    ReplicaState::new(self.group, slot.epoch, id, state, &self.settings)
                });
            }
            (_, None) => return Err(InvalidRecord::Malformed),
            (Record::Vote(vote), Some(replica)) => replica.log.replay_vote(vote.into()),
            (Record::Append { committed, entries }, Some(replica)) => {
                self.append(replica, entries, committed.map(log_id))?;
            }
            (Record::Truncate(index), Some(replica)) => replica.log.truncate_from(index),
            (Record::Abstain(abstains), Some(replica)) => replica.log.set_abstains(abstains),
            (Record::Recover { epoch, addr }, _) => {
                self.recover(Restart::in_epoch(epoch), addr, None, lifecycle);
            }
            (
                Record::RecoverAtVersion {
                    epoch,
                    addr,
                    protocol,
                },
                _,
            ) => {
                let protocol = Some(protocol);
                self.recover(Restart { epoch, protocol }, addr, None, lifecycle);
            }
            (
                Record::RecoverFrom {
                    epoch,
                    addr,
                    protocol,
                    chunk,
                },
                _,
            ) => {
                let state = S::restore_chunk(&mut S::Restorer::default(), &chunk);
                let state = state.ok().flatten().ok_or(InvalidRecord::Newer)?;
                self.recover(Restart { epoch, protocol }, addr, Some(state), lifecycle);
            }
        }
        Ok(())
    }

    fn recover(
        &mut self,
        restart: Restart,
        addr: String,
        newer: Option<S>,
        lifecycle: &impl StateLifecycle<S>,
    ) {
        self.slot.epoch = restart.epoch;
        let stopped = self.replica.take();
        self.replica = stopped.map(|it| it.take_over(restart, addr, newer, lifecycle));
    }

    fn append(
        &self,
        replica: &ReplicaState<S>,
        entries: Vec<Entry<S::Command>>,
        committed: Option<LogId>,
    ) -> Result<(), InvalidRecord> {
        let ReplicaState { log, machine, .. } = replica;
        let unapplied = machine.last_applied().next_index();
        for entry in entries {
            let entry = load_entry::<S>(entry)?;
            let is_unwanted =
                |(epoch, last)| epoch == replica.epoch() && position(&entry.log_id) > last;
            if entry.log_id.index() >= unapplied && !self.last_wanted.is_some_and(is_unwanted) {
                log.replay_entry(entry)
                    .map_err(|_| InvalidRecord::Malformed)?;
            }
        }
        let entries = log.entries(unapplied, committed.next_index());
        machine.replay(&entries);
        if let Some(applied) = entries.last()
            && log.bytes() >= log.compact_at_bytes()
            && let Some(last) = log.plan_purge(
                log.retained_bytes(self.settings.log_retain_bytes),
                applied.log_id.index(),
                0,
            )
            && let Some(last) = log.entries(last, last + 1).first()
        {
            log.purge_through(last.log_id);
        }
        Ok(())
    }
}
