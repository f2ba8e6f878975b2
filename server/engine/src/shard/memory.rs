//! Estimates of a shard's memory, and of the memory that a command adds.

use trandb_common::{Key, Value, limits};

use super::Shard;
use crate::{
    Command, Extension, Mutation, SessionStep, TransactionOps,
    store::{
        entry::{
            DEADLINE_BYTES, ENTRY_BYTES_MAX, entry_bytes, stored_bytes, written_bytes,
            written_value_bytes,
        },
        session_tables::{SESSION_BYTES, member_bytes},
    },
    transactions::{
        attempts::{FINALIZED_BYTES, predicate_lock_bytes, prepared_bytes},
        outcomes::{PACKED_RECORD_BYTES, record_bytes},
        transaction::{creates_lock, is_short_lived},
    },
};

/// The memory of a view with the longest prefix, in bytes.
const VIEW_BYTES_MAX: u64 = 2_560;

/// The most that a lock adds, in bytes.
const LOCK_BYTES_MAX: u64 = 4 * 1024;

/// The memory of one shard or several, by its purpose, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemoryUse {
    /// All that counts against the memory limit: see [`Shard::bytes`].
    pub stored: u64,
    /// The part of `stored` that the outcomes of transactions with a client's id take, without a split's copies.
    pub outcomes: u64,
    /// The part of `stored` that aborts by id take.
    pub aborts: u64,
    /// The part of `stored` that the records of other transactions take, until their attempts expire.
    pub short_lived: u64,
    /// The part of `stored` that the records of finalized attempts take, until they expire.
    pub finalized: u64,
    /// The before-images of views.
    pub old_values: u64,
    /// The views themselves.
    pub views: u64,
    /// The change log.
    pub change_log: u64,
    /// The part of `change_log` by which large records exceed its budget.
    pub large_changes: u64,
}

impl Shard {
    /// The shard's memory by its purpose.
    #[expect(
        clippy::inline_always,
        reason = "each command compares two of these, field by field"
    )]
    #[inline(always)]
    pub fn memory_use(&self) -> MemoryUse {
        let (records, change_log) = (self.outcomes.sizes(), self.change_log_bytes());
        MemoryUse {
            stored: self.bytes(),
            outcomes: records.noted + records.unnoted - self.copied_outcome_bytes(),
            aborts: records.aborts,
            short_lived: records.short_lived,
            finalized: self.attempts.finalized_bytes(),
            old_values: self.view_bytes(),
            views: self.views.len() as u64 * VIEW_BYTES_MAX,
            change_log,
            large_changes: change_log.saturating_sub(self.change_log_budget()),
        }
    }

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

    /// The memory that packing small entries saves, in bytes.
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
            Command::WriteOnce(write, _) if write.mutation.sets_value() => {
                written_bytes(&write.mutation) + PACKED_RECORD_BYTES
            }
            Command::Stamped(_, command)
            | Command::Steady(_, command)
            | Command::Accounted(_, command)
            | Command::Annotated(_, command)
            | Command::Noted(_, command) => Self::growth_max(command),
            Command::Extended(extension, command) => match &**command {
                Command::Prepare(_) => {
                    Self::growth_max(command)
                        + predicate_lock_bytes(&extension.predicates)
                        + joined_bytes(extension)
                }
                _ => Self::growth_max(command) + joined_bytes(extension),
            },
            Command::Session(session) => match session.step {
                SessionStep::Open(_) | SessionStep::OpenLocal(_) => SESSION_BYTES + FINALIZED_BYTES,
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
            | Command::WriteOnce(..)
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
            Command::Write(write) | Command::WriteOnce(write, _) => write.mutation.sets_value(),
            Command::Prepare(prepare) => writes_values(&prepare.part),
            Command::Commit(commit) => writes_values(&commit.part),
            Command::Batch(batch) => batch.writes_values,
            Command::Split(step) => step.bytes() > 0,
            _ => false,
        }
    }

    /// Whether `command` may exceed the memory limit: it opens a session, takes a small lock, or writes under a claim.
    pub fn may_exceed_limit(command: &Command) -> bool {
        let predicates = command.extension().map(|it| &*it.predicates);
        let is_lock = match command.unstamped() {
            Command::Session(_) => true,
            Command::Write(write) => {
                write.condition.if_none_match.is_some() && is_short_lived(&write.mutation)
            }
            Command::Prepare(prepare) => creates_lock(&prepare.part, predicates),
            Command::Commit(commit) => creates_lock(&commit.part, predicates),
            _ => false,
        };
        (is_lock && Self::growth_max(command) <= LOCK_BYTES_MAX)
            || predicates.is_some_and(|it| it.claim().is_some())
    }

    /// The keys to which `command` appends.
    pub fn appended_keys(command: &Command) -> impl Iterator<Item = &Key> {
        Self::appends(command).map(Mutation::key)
    }

    fn appends(command: &Command) -> impl Iterator<Item = &Mutation> {
        let writes = match command.unstamped() {
            Command::Write(write) => std::slice::from_ref(&write.mutation),
            Command::Prepare(prepare) => &prepare.part.writes,
            Command::Commit(commit) => &commit.part.writes,
            _ => &[],
        };
        writes.iter().filter(|it| it.is_append())
    }

    /// The size of the values that the appends of `command` build, in bytes.
    pub fn copied_bytes(&self, command: &Command) -> u64 {
        let bytes = |append: &Mutation| {
            let old = self.entries.get(append.key());
            old.map_or(0, |it| it.value.len()) + append.value().map_or(0, Value::len)
        };
        Self::appends(command).map(bytes).sum::<usize>() as u64
    }

    /// An upper bound of the bytes by which applying `command` increases [`bytes`](Self::bytes).
    ///
    /// 0 for commands that free memory, and for those that must work even without free memory
    /// although they may take a little: changes of an expiry, transactions whose values do not grow, repeated commits
    /// of a decided transaction, decisions, finalizes and waiting requests. Their memory is limited by the
    /// [room for outcomes](crate::NodeRoom),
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
            Command::WriteOnce(write, _) if self.write_growth(&write.mutation) == 0 => 0,
            Command::Prepare(prepare) if self.attempts.prepared(prepare.attempt).is_some() => 0,
            Command::Prepare(prepare) if self.part_growth(command, &prepare.part) == 0 => {
                let bytes = Self::growth_max(command);
                // One deletion may exceed the reserve: a session ends by one transaction, however many keys it has.
                let needed = if only_deletes(&prepare.part) {
                    0
                } else {
                    bytes
                };
                let has_room =
                    self.attempts.prepared_bytes() + needed <= limits::PREPARED_RESERVE_BYTES;
                if has_room { 0 } else { bytes }
            }
            Command::Commit(commit) if self.outcomes.is_decided(commit.transaction) => 0,
            Command::Commit(commit) => match self.part_growth(command, &commit.part) {
                0 => 0,
                entries => entries + record_bytes(commit.participants.len()),
            },
            _ => Self::growth_max(command),
        }
    }

    /// The growth of the entries and the sessions by the writes of `part`, which belongs to `command`.
    fn part_growth(&self, command: &Command, part: &TransactionOps) -> u64 {
        let is_member = |key: &Key| {
            let entry = self.entries.get(key);
            entry.is_some_and(|entry| self.members.session_of(entry.counter).is_some())
        };
        let joins = command.extension().into_iter();
        let joined: u64 = joins
            .flat_map(|extension| extension.predicates.joins())
            .filter(|(key, _)| !is_member(key))
            .map(|(key, _)| member_bytes(key))
            .sum();
        let writes = puts(&part.writes).map(|write| self.write_growth(write));
        joined + writes.sum::<u64>()
    }

    fn write_growth(&self, write: &Mutation) -> u64 {
        if write.is_append() {
            return written_bytes(write);
        }
        let entry = stored_bytes(write.key(), written_value_bytes(write));
        let had_deadline = || {
            let old = self.entries.get(write.key());
            old.is_some_and(|old| old.deadline.is_some())
        };
        let is_new_deadline = write.ttl().is_some() && !had_deadline();
        let deadline = if is_new_deadline { DEADLINE_BYTES } else { 0 };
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

fn only_deletes(part: &TransactionOps) -> bool {
    let is_delete = |write: &Mutation| matches!(write, Mutation::Delete { .. });
    part.reads.is_empty() && !part.writes.is_empty() && part.writes.iter().all(is_delete)
}
