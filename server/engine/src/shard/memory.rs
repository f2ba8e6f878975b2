//! Estimates of a shard's memory, and of the memory that a command adds.

use trandb_common::{Key, limits};

use super::Shard;
use crate::{
    Command, Extension, Mutation, SessionStep, TransactionOps, Update,
    store::{
        entry::{
            DEADLINE_BYTES, ENTRY_BYTES_MAX, entry_bytes, stored_bytes, written_bytes,
            written_value_bytes,
        },
        session_tables::{SESSION_BYTES, member_bytes},
    },
    transactions::{
        attempts::{FINALIZED_BYTES, predicate_lock_bytes, prepared_bytes},
        outcomes::record_bytes,
    },
};

impl Shard {
    /// The estimated memory of the entries, the prepared attempts with their locks, the lock queue, the
    /// sessions and the outcomes, in bytes. A pure function of the state. During a [snapshot](Self::begin_snapshot)
    /// it includes the old versions of everything that has changed since. The change log and the
    /// before-images of views have their own budgets and are not included.
    pub fn bytes(&self) -> u64 {
        self.bytes - self.packing_savings()
            + self.entries.expiring_count() as u64 * DEADLINE_BYTES
            + self.attempts.bytes()
            + self.lock_queue.bytes()
            + self.outcomes.bytes()
            + self.sessions.bytes()
            + self.members.bytes()
            + self.snapshot_bytes()
    }

    /// The memory that packing small entries saves, in bytes. Nodes of releases before version 10 of the protocol
    /// count it as used.
    pub fn packing_savings(&self) -> u64 {
        self.entries.packing_savings()
    }

    /// The share of [`bytes`](Self::bytes) that is held only for a running snapshot or backup.
    pub fn snapshot_bytes(&self) -> u64 {
        self.entries.undo_bytes() + self.outcomes.undo_bytes()
    }

    /// The most that one plain write can add to [`bytes`](Self::bytes).
    pub const GROWTH_MAX: u64 = ENTRY_BYTES_MAX;

    /// An upper bound of [`growth`](Self::growth) for any shard. Needs no lookup. During a snapshot the
    /// before-image of a packed entry may add its [savings](Self::packing_savings).
    pub fn growth_max(command: &Command) -> u64 {
        match command {
            Command::Put { key, value, .. } => entry_bytes(key, value.len()),
            Command::Write(write) if write.mutation.sets_value() => written_bytes(&write.mutation),
            Command::Stamped(_, command) | Command::Steady(_, command) => Self::growth_max(command),
            Command::Extended(extension, command) => match &**command {
                Command::Prepare(_) => {
                    Self::growth_max(command)
                        + predicate_lock_bytes(&extension.predicates)
                        + joined_bytes(extension)
                }
                _ => Self::growth_max(command) + joined_bytes(extension),
            },
            Command::Session(session) => match session.step {
                SessionStep::Open(_) => SESSION_BYTES + FINALIZED_BYTES,
                _ => 0,
            },
            Command::Batch(batch) => batch.growth_max,
            Command::Split(step) => step.bytes(),
            Command::Prepare(prepare) => prepared_bytes(&prepare.part),
            Command::Commit(commit) if writes_values(&commit.part) => {
                record_bytes(commit.participants.len())
                    + puts(&commit.part.writes).map(written_bytes).sum::<u64>()
            }
            Command::Delete { .. }
            | Command::Commit(_)
            | Command::Resolve(_)
            | Command::Finalize(_)
            | Command::Forget(_)
            | Command::Backup(_)
            | Command::View(_)
            | Command::LegacyResolve(_)
            | Command::Enqueue { .. }
            | Command::Dequeue { .. }
            | Command::Write(_)
            | Command::Expire { .. }
            | Command::LogChanges { .. }
            | Command::LogFullChanges { .. }
            | Command::LogChangesAndDeadlines { .. } => 0,
        }
    }

    /// Whether `command` may store a value.
    pub fn writes_values(command: &Command) -> bool {
        match command.unstamped() {
            Command::Put { .. } => true,
            Command::Write(write) => write.mutation.sets_value(),
            Command::Prepare(prepare) => writes_values(&prepare.part),
            Command::Commit(commit) => writes_values(&commit.part),
            Command::Batch(batch) => batch.writes_values,
            Command::Split(step) => step.bytes() > 0,
            _ => false,
        }
    }

    /// An upper bound of the bytes by which applying `command` increases [`bytes`](Self::bytes).
    ///
    /// 0 for commands that free memory, and for those that must work even without free memory
    /// although they may take a little: changes of an expiry, transactions that write no value, commits whose values
    /// do not grow, repeated commits of a decided transaction, decisions, finalizes and waiting requests. Their memory is limited by the budget for
    /// outcomes, [`OUTCOME_RESERVE_BYTES`](limits::OUTCOME_RESERVE_BYTES),
    /// [`PREPARED_RESERVE_BYTES`](limits::PREPARED_RESERVE_BYTES),
    /// [`LOCK_QUEUE_BYTES_MAX`](limits::LOCK_QUEUE_BYTES_MAX) and
    /// [`ATTEMPTS_MAX`](limits::ATTEMPTS_MAX). Retained results count against the budget for outcomes too. The
    /// deletion of a range takes memory for the locks of the keys that it is about to free.
    pub fn growth(&self, command: &Command) -> u64 {
        match command.unstamped() {
            Command::Put { key, value, .. } => self.growth_to(key, stored_bytes(key, value.len())),
            Command::Write(write) if write.mutation.sets_value() => {
                self.write_growth(&write.mutation)
            }
            Command::Prepare(prepare) if self.attempts.prepared(prepare.attempt).is_some() => 0,
            Command::Prepare(prepare) if !writes_values(&prepare.part) => {
                let bytes = Self::growth_max(command);
                let has_room = self.attempts.bytes() + bytes <= limits::PREPARED_RESERVE_BYTES;
                if has_room { 0 } else { bytes }
            }
            Command::Commit(commit) if self.outcomes.is_decided(commit.transaction) => 0,
            Command::Commit(commit) if writes_values(&commit.part) => {
                let writes = puts(&commit.part.writes);
                let joined = command.extension().map_or(0, joined_bytes);
                match joined + writes.map(|write| self.write_growth(write)).sum::<u64>() {
                    0 => 0,
                    entries => entries + record_bytes(commit.participants.len()),
                }
            }
            _ => Self::growth_max(command),
        }
    }

    fn write_growth(&self, write: &Mutation) -> u64 {
        if matches!(
            write,
            Mutation::Update {
                update: Update::Append(_),
                ..
            }
        ) {
            return written_bytes(write);
        }
        let entry = stored_bytes(write.key(), written_value_bytes(write));
        let deadline = write.ttl().map_or(0, |_| DEADLINE_BYTES);
        self.growth_to(write.key(), entry + deadline)
    }

    /// The growth when `key` gets an entry of `bytes`. An undo log may keep the old entry.
    fn growth_to(&self, key: &Key, bytes: u64) -> u64 {
        let Some(old) = self.entries.get(key) else {
            return bytes;
        };
        let kept = if self.entries.would_record(key) {
            entry_bytes(key, old.value.len())
        } else {
            0
        };
        (bytes + kept).saturating_sub(stored_bytes(key, old.value.len()))
    }
}

/// The memory of the memberships that a transaction adds to sessions.
fn joined_bytes(extension: &Extension) -> u64 {
    extension
        .predicates
        .joins()
        .map(|(key, _)| member_bytes(key))
        .sum()
}

fn puts(writes: &[Mutation]) -> impl Iterator<Item = &Mutation> {
    writes.iter().filter(|write| write.sets_value())
}

fn writes_values(part: &TransactionOps) -> bool {
    puts(&part.writes).next().is_some()
}
