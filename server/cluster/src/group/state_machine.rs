//! The interface of a replicated state machine.

use std::fmt;

use serde::{Serialize, de::DeserializeOwned};
use trandb_database::protocol::ProtocolVersion;
use trandb_engine::{
    Command, InvalidSnapshot, Reply, ResolveScope, Shard, SnapshotCursor, SnapshotRestorer,
    TransactionOps,
};

use crate::ids::{Epoch, NodeId};

/// The changes of a state that do not come from commands. A replay repeats them.
pub trait StateLifecycle<S>: Sync {
    /// The state of an empty replica in `epoch`.
    fn empty(&self, epoch: Epoch) -> S;

    /// Changes the state at `survivor`, which restarts its group.
    fn begin_epoch(&self, state: &mut S, restart: Restart, survivor: NodeId);
}

/// The restart of a group from one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Restart {
    /// The group's new epoch.
    pub epoch: Epoch,
    /// The version to which the members group raises the protocol first. Only the records of release `7c92d88c` have one.
    pub protocol: Option<ProtocolVersion>,
}

impl Restart {
    /// A restart that leaves the version of the protocol as it is.
    pub fn in_epoch(epoch: Epoch) -> Self {
        let protocol = None;
        Self { epoch, protocol }
    }
}

/// A deterministic state machine: its state and the command alone determine the next state.
///
/// A replica that lacks purged entries gets a snapshot. The snapshot is produced in chunks while
/// the state keeps changing, so neither side ever holds a second copy of the state.
pub trait StateMachine: Sized + Send + Sync + 'static {
    /// A change of the state.
    type Command: Serialize + DeserializeOwned + fmt::Debug + Send + Sync + 'static;
    /// The result of a command.
    type Reply: Serialize + DeserializeOwned + Send + Sync + 'static;
    /// A snapshot that is being sent: the position of the next chunk. Dropping it cancels the
    /// snapshot.
    type Snapshot: Send + 'static;
    /// A snapshot that is being received: the state restored so far.
    type Restorer: Default + Send + 'static;
    /// The error for bytes that are not the next chunk of a snapshot.
    type InvalidSnapshot: std::error::Error + Send + 'static;

    /// Applies a committed command.
    fn apply(&mut self, command: &Self::Command) -> Self::Reply;

    /// The same for a command whose reply nobody awaits.
    fn apply_unobserved(&mut self, command: &Self::Command) {
        let _ = self.apply(command);
    }

    /// The approximate size of a command in memory and on the wire, in bytes.
    fn command_bytes(command: &Self::Command) -> usize;

    /// Whether a replica syncs the command before it acknowledges it, even under a lazy `--fsync`.
    fn needs_sync(_command: &Self::Command) -> bool {
        true
    }

    /// Whether a replica stores the commit of the command before it applies it. The commit of any other command is
    /// stored with the next entry, so after a restart the command may wait for a leader.
    fn needs_stored_commit(_command: &Self::Command) -> bool {
        false
    }

    /// Whether no client waits for the command, so that it may wait for others to share its round.
    fn may_linger(_command: &Self::Command) -> bool {
        false
    }

    /// Called on a restored state before it replaces `old`. Takes over what is not replicated, such
    /// as the subscribers to changes.
    fn inherit_local_state(&mut self, _old: &Self) {}

    /// Begins a snapshot of the current state, in constant time. Invalidates an earlier snapshot.
    fn begin_snapshot(&mut self) -> Self::Snapshot;

    /// Called when the latest snapshot was sent or cancelled. Frees what the state keeps for it.
    fn end_snapshot(&mut self) {}

    /// The number of bytes by which the log may exceed its usual limit while replicas still need
    /// its entries.
    ///
    /// The size of the state is a good value. A replica that lacks more than that catches up faster
    /// with a snapshot. It is also sufficient: a replica that restores the state faster than new
    /// commands arrive finishes before that many bytes are written.
    fn extra_log_bytes(&self) -> u64 {
        0
    }

    /// A fingerprint of the state, maintained incrementally: equal states have equal fingerprints.
    /// It is 0 for states that are not compared.
    fn fingerprint(&self) -> u64 {
        0
    }

    /// Returns the next chunk of a snapshot: about `bytes`, or a single longer item. Returns `None`
    /// after the last chunk and for an invalidated snapshot. Equal states have equal chunks.
    fn next_chunk(&mut self, snapshot: &mut Self::Snapshot, bytes: usize) -> Option<Vec<u8>>;

    /// Whether the chunks of a snapshot have ended before the last one. Most states never cancel a snapshot.
    fn is_cancelled(_ended: &Self::Snapshot) -> bool {
        false
    }

    /// Begins to restore the snapshot that is to replace this state.
    fn begin_restore(&self) -> Self::Restorer {
        Self::Restorer::default()
    }

    /// Lets `restorer` drop most of its content if the node lacks the memory for two states, and returns whether it has.
    /// Its result is then *hollow*: it only stands in while the whole state is restored from the disk.
    fn skim_if_short_of_memory(_restorer: &mut Self::Restorer) -> bool {
        false
    }

    /// Adds the next chunk of a snapshot and returns the state after the last one.
    ///
    /// # Errors
    ///
    /// The bytes are not the next chunk. The snapshot must start again.
    fn restore_chunk(
        restorer: &mut Self::Restorer,
        chunk: &[u8],
    ) -> Result<Option<Self>, Self::InvalidSnapshot>;

    /// Like [`restore_chunk`](Self::restore_chunk), for a snapshot that is to replace this state. The two states may
    /// share memory.
    ///
    /// # Errors
    ///
    /// The bytes are not the next chunk.
    fn restore_chunk_beside(
        &self,
        restorer: &mut Self::Restorer,
        chunk: &[u8],
    ) -> Result<Option<Self>, Self::InvalidSnapshot> {
        Self::restore_chunk(restorer, chunk)
    }

    /// Whether this state takes so much memory that it should be deleted before `restorer` goes on.
    fn leaves_no_room_for(&self, _restorer: &Self::Restorer) -> bool {
        false
    }
}

impl StateMachine for Shard {
    type Command = Command;
    type Reply = Reply;
    type Snapshot = SnapshotCursor;
    type Restorer = SnapshotRestorer;
    type InvalidSnapshot = InvalidSnapshot;

    fn apply(&mut self, command: &Command) -> Reply {
        Shard::apply(self, command)
    }

    /// Groups lose their unsynced entries independently. So the steps of two-phase commit are synced:
    /// otherwise a crash could keep a transaction in one shard and undo it in another.
    fn needs_sync(command: &Command) -> bool {
        command.spans_shards()
    }

    fn may_linger(command: &Command) -> bool {
        command.is_cleanup()
    }

    fn command_bytes(command: &Command) -> usize {
        /// Everything but keys and values.
        const COMMAND_BYTES: usize = 256;
        /// The overhead of each operation, participant or transaction.
        const ITEM_BYTES: usize = 64;
        let part = |part: &TransactionOps| part.bytes() + ITEM_BYTES * part.len();
        let rest = match command {
            Command::Put { key, value, .. } => key.as_bytes().len() + value.len(),
            Command::Delete { key, .. } => key.as_bytes().len(),
            Command::Prepare(prepare) => part(&prepare.part),
            Command::Commit(commit) => part(&commit.part) + ITEM_BYTES * commit.participants.len(),
            Command::Resolve(resolve) | Command::LegacyResolve(resolve) => match &resolve.scope {
                ResolveScope::Attempt { .. } => 0,
                ResolveScope::Transaction { checks, .. } => checks
                    .iter()
                    .map(|check| ITEM_BYTES + check.key.as_bytes().len())
                    .sum(),
            },
            Command::Write(write) | Command::WriteOnce(write, _) => {
                write.mutation.key().as_bytes().len()
                    + write.mutation.value().map_or(0, trandb_common::Value::len)
            }
            Command::Expire { keys, .. } => keys
                .iter()
                .map(|key| ITEM_BYTES + key.as_bytes().len())
                .sum(),
            Command::Enqueue { request, .. } => {
                let keys = request.keys.iter();
                keys.map(|(key, _)| ITEM_BYTES + key.as_bytes().len()).sum()
            }
            Command::Stamped(_, command)
            | Command::Steady(_, command)
            | Command::Annotated(_, command)
            | Command::Accounted(_, command) => {
                return Self::command_bytes(command);
            }
            Command::Extended(extension, command) => {
                let bytes = usize::try_from(extension.bytes()).unwrap_or(usize::MAX / 2);
                return bytes + Self::command_bytes(command);
            }
            Command::Noted(note, command) => {
                let bytes = usize::try_from(note.bytes()).unwrap_or(usize::MAX / 2);
                return bytes + Self::command_bytes(command);
            }
            Command::Batch(batch) => batch.bytes(),
            Command::Split(step) => usize::try_from(step.bytes()).unwrap_or(usize::MAX / 2),
            Command::View(view) => view.step.locked_prefix().map_or(0, str::len),
            Command::Finalize(_)
            | Command::Session(_)
            | Command::Dequeue { .. }
            | Command::Backup(_)
            | Command::LogChanges { .. }
            | Command::LogFullChanges { .. }
            | Command::LogChangesAndDeadlines { .. } => 0,
            Command::Forget(forget) => {
                ITEM_BYTES * (forget.finalized.len() + forget.acknowledged.len())
            }
        };
        COMMAND_BYTES + rest
    }

    fn begin_snapshot(&mut self) -> SnapshotCursor {
        Shard::begin_snapshot(self)
    }

    fn end_snapshot(&mut self) {
        Shard::end_snapshot(self);
    }

    fn extra_log_bytes(&self) -> u64 {
        self.bytes()
    }

    fn next_chunk(&mut self, snapshot: &mut SnapshotCursor, bytes: usize) -> Option<Vec<u8>> {
        Shard::next_chunk(self, snapshot, bytes)
    }

    fn restore_chunk(
        restorer: &mut SnapshotRestorer,
        chunk: &[u8],
    ) -> Result<Option<Self>, InvalidSnapshot> {
        restorer.add(chunk)
    }
}

#[cfg(test)]
mod tests {
    use trandb_common::{
        Key, TransactionId, Value, Version,
        limits::{KEY_BYTES_MAX, TRANSACTION_OPERATIONS_MAX},
    };
    use trandb_engine::{
        AttemptId, Check, Commit, Condition, Digest, Forget, LogTime, Mutation, PartVersions,
        ShardId,
    };

    use super::*;

    fn assert_covers_encoded_size(command: &Command) {
        let sent = postcard::to_vec(command).expect("bytes").len();
        let bytes = Shard::command_bytes(command);
        assert!(bytes >= sent, "{bytes} for {sent} of {command:.100?}");
    }

    fn key(index: usize) -> Key {
        let text = format!("{index:0KEY_BYTES_MAX$}");
        Key::new(&text).expect("legal")
    }

    const VERSION: Version = Version {
        epoch: u64::MAX,
        counter: u64::MAX,
    };

    /// The limits of the log and of messages rely on this.
    #[test]
    fn command_bytes_cover_the_encoded_size() {
        let value = Value::try_from(vec![7; 100_000]).expect("legal");
        assert_covers_encoded_size(&Command::Put {
            key: key(0),
            value: value.clone(),
            condition: Condition::version(VERSION),
        });
        assert_covers_encoded_size(&Command::Delete {
            key: key(0),
            condition: Condition::absent(),
        });
        let some = || 0..TRANSACTION_OPERATIONS_MAX / 3;
        let check = |index| Check {
            key: key(index),
            version: Some(VERSION),
        };
        let write = |index| Mutation::Put {
            key: key(index),
            value: Value::default(),
        };
        let versions = |shard| PartVersions {
            shard: ShardId(shard),
            first_version: VERSION,
        };
        assert_covers_encoded_size(&Command::Commit(Box::new(Commit {
            transaction: TransactionId(u128::MAX),
            retain_outcome: true,
            digest: Digest([255; 32]),
            attempt: AttemptId(u128::MAX),
            home: ShardId(u16::MAX),
            expires: LogTime(u64::MAX),
            now: LogTime(u64::MAX),
            part: TransactionOps {
                checks: some().map(check).collect(),
                reads: some().map(key).collect(),
                writes: some().map(write).collect(),
            }
            .into(),
            participants: (0..100).map(versions).collect(),
            read_bytes: u64::MAX,
        })));
        assert_covers_encoded_size(&Command::Forget(Forget {
            finalized: Vec::new(),
            acknowledged: vec![TransactionId(u128::MAX); 1_000],
            now: LogTime(u64::MAX),
        }));
    }
}
