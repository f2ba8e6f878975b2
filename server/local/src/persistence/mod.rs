//! Shards that survive a restart: their commands in a journal, their state in snapshots.
//!
//! A command is applied in memory and appended to the journal, both under the lock of its shard, so
//! that the journal has the commands in the order in which they were applied. Under
//! [`Fsync::Always`] no client sees a state that a crash could still undo:
//!
//! - The reply to a read or a plain write waits until what it shows is durable.
//! - The commands of a transaction do not wait for each other's records: a crash leaves a prefix of
//!   the journal, which never holds a command without those that led to it. The coordinator waits
//!   once, before it answers its client (`Shards::wait_durable`).
//!
//! A restart changes no version, so the conditions of clients still hold. But under the other policies
//! a crash may undo writes whose versions clients know, and these must never name other values. So
//! each process begins far above the counters of the one before.

mod clock;
mod load;
mod record;
mod replay;
mod salvage;
mod snapshots;
mod sync_waiters;
mod tail;
#[cfg(test)]
mod tests;

use std::{cell::RefCell, fmt, sync::Arc};

use trandb_database::log_space::reserve_divisor;
use trandb_engine::{Command, HomeDecision, Reply, Shard, ShardId};
use trandb_storage::{DiskFull, Fsync, Journal, Position, Reservation, StreamId};

pub(crate) use self::tail::LogTail;
pub use self::{
    clock::{DurableClock, OFFSET as CLOCK_PROPERTY},
    replay::{
        OpenedShards, PARTITIONS_PROPERTY, open_directory, open_unconverted, stored_partitioning,
    },
    salvage::salvage,
    snapshots::SnapshotTask,
};
use self::{record::Record, sync_waiters::SyncWaiters};

/// The log of all shards of this process.
#[derive(Clone)]
pub struct ShardLog {
    journal: Arc<Journal>,
    waiters: Arc<SyncWaiters>,
    /// Whether replies wait until the disk has their records.
    replies_wait: bool,
    /// `None` unless the time of commands comes from [`OpenedShards::resume_clock`].
    clock: Option<DurableClock>,
}

impl fmt::Debug for ShardLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShardLog")
            .field("end", &self.end())
            .finish_non_exhaustive()
    }
}

/// The way to apply a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ApplyMode {
    /// [`Shard::apply`].
    Full,
    /// [`Shard::apply_without_outcome`].
    WithoutOutcome,
}

impl ApplyMode {
    pub(crate) fn apply(self, shard: &mut Shard, command: &Command) -> Reply {
        match self {
            Self::Full => shard.apply(command),
            Self::WithoutOutcome => shard.apply_without_outcome(command),
        }
    }
}

/// The memory that a thread keeps for encoding records, in bytes.
const BUFFER_BYTES_MAX: usize = 64 * 1024;

thread_local!(static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) });

/// Space for the record of the shard's log time, which may precede a command. In bytes.
const CLOCK_RECORD_BYTES: usize = 32;

/// Space for the stamp, the room for outcomes and the annotation that a command may get. In bytes.
const WRAPPER_BYTES: usize = 20;

impl ShardLog {
    /// Creates the log of shards in `journal`.
    fn new(journal: Arc<Journal>) -> Self {
        Self {
            waiters: SyncWaiters::new(Arc::clone(&journal)),
            replies_wait: journal.options().fsync == Fsync::Always,
            journal,
            clock: None,
        }
    }

    /// Returns the journal.
    pub fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    /// Returns the bytes that `command` needs in the log, and the bytes that it must leave free.
    fn space_for(&self, command: &Command) -> Result<(usize, usize), DiskFull> {
        let left = self.journal.options().segment_bytes / reserve_divisor(&self.journal, command)?;
        let record = Record::Command(command).encoded_len();
        Ok((
            CLOCK_RECORD_BYTES + WRAPPER_BYTES + record,
            usize::try_from(left).unwrap_or(usize::MAX),
        ))
    }

    /// Reserves space for `command`, or returns `None` if that has to wait or fails.
    pub(crate) fn try_reserve(&self, command: &Command) -> Option<Reservation<'_>> {
        let (bytes, left) = self.space_for(command).ok()?;
        self.journal.try_reserve(bytes, left)
    }

    /// Reserves space for `command`.
    pub(crate) async fn reserve(&self, command: &Command) -> Result<Reservation<'_>, DiskFull> {
        let (bytes, left) = self.space_for(command)?;
        self.journal.reserve(bytes, left).await
    }

    /// Applies `command` to the shard `id` and appends it to the journal, where the caller has reserved
    /// space.
    pub(crate) fn apply(
        &self,
        id: ShardId,
        shard: &mut Shard,
        tail: &mut LogTail,
        command: &Command,
        mode: ApplyMode,
    ) -> Reply {
        BUFFER.with_borrow_mut(|buffer| {
            match mode {
                ApplyMode::Full => Record::Command(command),
                ApplyMode::WithoutOutcome => Record::WithoutOutcome(command),
            }
            .encode(buffer);
            let before = Before::of(shard);
            let first_written = shard.first_written_counter(command);
            let reply = mode.apply(shard, command);
            match before.change(shard, command.unstamped(), mode, &reply) {
                Change::None => {}
                Change::Clock => tail.unlogged_clock = Some(shard.clock()),
                Change::State => {
                    let stream = StreamId(id.0.into());
                    self.append_clock(stream, tail);
                    let end = self.journal.append(stream, buffer);
                    tail.advance(end, before.counter, first_written, self.journal.durable());
                }
            }
            if buffer.capacity() > BUFFER_BYTES_MAX {
                *buffer = Vec::new();
            }
            reply
        })
    }

    /// Appends the shard's log time if no record has it yet. A replay of the next command then
    /// removes the same expired outcomes.
    fn append_clock(&self, stream: StreamId, tail: &mut LogTail) {
        let Some(now) = tail.unlogged_clock.take() else {
            return;
        };
        let tick = Command::forget_acknowledged(Vec::new(), now);
        let mut record = Vec::with_capacity(CLOCK_RECORD_BYTES);
        Record::Command(&tick).encode(&mut record);
        self.journal.append(stream, &record);
    }

    /// Returns the position after the last record.
    pub(crate) fn end(&self) -> Position {
        self.journal.end()
    }

    /// Returns whether a reply that needs `position` may leave at once.
    pub(crate) fn is_durable(&self, position: Position) -> bool {
        self.journal.is_durable(position)
    }

    /// Returns whether replies wait until the disk has their records.
    pub(crate) fn replies_wait(&self) -> bool {
        self.replies_wait
    }

    /// Returns the clock if a restart would now shift the times in the log.
    pub(crate) fn stepped_clock(&self) -> Option<&DurableClock> {
        self.clock.as_ref().filter(|clock| clock.has_stepped())
    }

    /// Returns whether a command can be applied and answered without waiting for the disk.
    pub(crate) fn accepts_at_once(&self, command: &Command) -> bool {
        if self.replies_wait {
            command.key().is_none()
        } else {
            // Only false if the disk is far behind.
            self.is_durable(self.end())
        }
    }

    /// Waits until a reply that needs `position` may leave. Returns `false` if the journal has failed.
    pub(crate) async fn wait_durable(&self, position: Position) -> bool {
        self.waiters.wait(position).await.is_ok()
    }
}

/// The state of a shard before a command, as far as it tells what the command has changed.
struct Before {
    counter: u64,
    bytes: (u64, u64),
}

/// The effect of a command.
enum Change {
    None,
    /// Log time alone.
    Clock,
    State,
}

impl Before {
    fn of(shard: &Shard) -> Self {
        Self {
            counter: shard.counter(),
            bytes: (shard.bytes(), shard.snapshot_bytes()),
        }
    }

    /// Returns what `command` has changed. Reads and refused writes thus cost no disk access.
    fn change(&self, shard: &Shard, command: &Command, mode: ApplyMode, reply: &Reply) -> Change {
        if shard.counter() != self.counter {
            return Change::State;
        }
        if matches!(command, Command::Put { .. } | Command::Delete { .. }) {
            return Change::None;
        }
        // These commands add nothing. If they removed nothing either, no size has changed. All others are logged: a
        // view or a backup takes its lock even if it replies `Busy`.
        let only_removes = match (command, reply) {
            (Command::Prepare(_) | Command::Commit(_), Reply::Busy { .. })
            | (Command::Write(_) | Command::Expire { .. }, _)
            | (Command::WriteOnce(..), Reply::Locked(_) | Reply::Refused(_))
            | (Command::Prepare(_), Reply::VoteNo { .. } | Reply::Refused(_)) => true,
            (Command::Forget(forget), _) => {
                forget.finalized.is_empty() && forget.acknowledged.is_empty()
            }
            (Command::Commit(commit), _) => {
                mode == ApplyMode::WithoutOutcome
                    && !commit.retain_outcome
                    && commit.participants.is_empty()
                    && (commit.part.writes.is_empty() || has_failed_checks(reply))
            }
            _ => false,
        };
        if only_removes && self.bytes == (shard.bytes(), shard.snapshot_bytes()) {
            Change::Clock
        } else {
            Change::State
        }
    }
}

/// Returns whether this `Commit` has failed its checks. A reply that repeats an earlier abort does not count.
fn has_failed_checks(reply: &Reply) -> bool {
    match reply {
        Reply::Decided(decision) => {
            matches!(&**decision, HomeDecision::Aborted { failed } if !failed.is_empty())
        }
        _ => false,
    }
}
