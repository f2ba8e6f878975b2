//! One shard: a deterministic state machine for a part of the key space.
//!
//! | command | `Locked` by | condition fails | otherwise |
//! |---|---|---|---|
//! | `Put` | any lock on the key | nothing changes | new value, new version |
//! | `Delete` | any lock on the key | nothing changes | no value; the counter grows if there was one |
//! | read | an exclusive lock | | the value and its version, or none |
//! | list, count | never: the reader [confirms](crate::Query::ConfirmMark) its result, or waits for [prepared writes](crate::Query::PreparedWriters) | | |
//!
//! `participant` handles transactions that another shard decides, `home` those that this shard
//! decides. `predicates` evaluates conditions and ranges for both. `mutations` has the other
//! kinds of writes and expiry, `changes` the change log, `memory` the estimates
//! of memory, `time` log time and steady time. `views` and `sessions` serve the snapshots and sessions of clients.
//! `split`, `split_copy` and `split_guard` give half of the keys to another shard. `claims` keeps clients from
//! writing the keys of a mirror or a restore.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{Hash, Hasher},
};

use trandb_common::{Key, Partitioning, Value, Version, limits};

use crate::{
    Annotation, AttemptId, Batch, Command, Condition, Extension, KeyChange, LockTable, LogTime,
    Mutation, NodeRoom, OutcomeNote, ReadReply, Refusal, Reply, ShardId, Stamp, VersionedValue,
    changes::change_log::{ChangeLog, RecordKind},
    contention::lock_queue::LockQueue,
    store::{
        entry::{Entry, entry_bytes},
        key_map::KeyMap,
        recent_changes::RecentChanges,
        session_tables::{SessionDeadlines, SessionMembers},
    },
    transactions::{attempts::Attempts, outcomes::Outcomes},
};

mod backup;
mod changes;
mod claims;
mod fingerprint;
mod home;
mod memory;
mod mutations;
mod observations;
mod participant;
mod predicates;
mod queries;
mod sessions;
mod snapshot;
mod split;
mod split_copy;
mod split_guard;
mod stale;
mod time;
mod views;
mod visible;

use self::{
    backup::RunningBackup, claims::Claims, fingerprint::Fingerprint, home::RecordOutcome,
    split::Splits, split_copy::SplitCopy, views::Views,
};
pub use self::{
    memory::MemoryUse,
    snapshot::{InvalidSnapshot, SnapshotCursor, SnapshotRestorer},
};

/// The state of one shard.
///
/// Equality compares the contents, not the history.
#[derive(Debug, Clone)]
pub struct Shard {
    epoch: u64,
    counter: u64,
    clock: LogTime,
    /// Log time minus steady time; `None` before the first `Steady` command.
    skipped_ms: Option<u64>,
    entries: KeyMap,
    locks: LockTable,
    lock_queue: LockQueue,
    attempts: Attempts,
    outcomes: Outcomes,
    backup: Option<RunningBackup>,
    views: Views,
    sessions: SessionDeadlines,
    members: SessionMembers,
    claims: Claims,
    change_log: Option<ChangeLog>,
    splits: Splits,
    /// The partition patterns that determine which keys belong to the shard's share.
    partitioning: Partitioning,
    /// The notes of a split whose pages this replica reads. They are no part of the state.
    copy: Option<Box<SplitCopy>>,
    /// The stamp of the command that is being applied.
    command_stamp: Stamp,
    /// The note of that command.
    command_note: Option<OutcomeNote>,
    /// Whether that command has [`Annotation::BoundedDeletion`].
    bounds_deletion: bool,
    /// Whether nobody reads its reply.
    is_unobserved: bool,
    /// An upper bound of the counters of all removed values, and of those that `retimed` has dropped. Replicas may have
    /// different bounds.
    newest_removed: u64,
    /// The latest keys whose deadline changed without a new value, each paired with the shard's counter at that time.
    /// They are not replicated state.
    retimed: VecDeque<(u64, Key)>,
    recent: RecentChanges,
    /// The memory of the entries if none were packed, in bytes.
    bytes: u64,
    /// The fingerprint of the entries; `None` if it is not maintained.
    fingerprint: Option<Fingerprint>,
}

/// Takes items until each shard that they need was needed `limit` times. An unavailable shard thus
/// cannot starve the items of other shards.
fn take_per_shard<T>(
    all: impl Iterator<Item = T>,
    limit: usize,
    needs: impl Fn(&T) -> &[ShardId],
) -> Vec<T> {
    let mut needed = BTreeMap::<ShardId, usize>::new();
    let has_room = |one: &T| {
        let mut has_room = false;
        for shard in needs(one) {
            let times = needed.entry(*shard).or_default();
            has_room |= *times < limit;
            *times += 1;
        }
        has_room
    };
    all.filter(has_room).collect()
}

/// Subtracts an old value from a shard's memory and fingerprint.
fn uncount(bytes: &mut u64, fingerprint: &mut Option<Fingerprint>, key: &Key, old: &[u8]) {
    *bytes -= entry_bytes(key, old.len());
    if let Some(fingerprint) = fingerprint {
        fingerprint.remove(key.as_bytes(), old);
    }
}

impl Shard {
    /// Creates an empty shard. No shard of these keys may have used `epoch` before.
    pub fn new(epoch: u64) -> Self {
        Self::with_outcome_budget(epoch, limits::OUTCOME_BYTES_MAX)
    }

    /// Creates an empty shard with another budget for outcomes than
    /// [`OUTCOME_BYTES_MAX`](limits::OUTCOME_BYTES_MAX), in bytes. All replicas must have the same
    /// budget. It applies only to commands that are not [accounted](Command::Accounted).
    pub fn with_outcome_budget(epoch: u64, budget: u64) -> Self {
        Self {
            epoch,
            counter: 0,
            clock: LogTime::default(),
            skipped_ms: None,
            entries: KeyMap::new(epoch),
            locks: LockTable::default(),
            lock_queue: LockQueue::default(),
            attempts: Attempts::default(),
            outcomes: Outcomes::new(budget),
            backup: None,
            views: Views::new(),
            sessions: SessionDeadlines::default(),
            members: SessionMembers::default(),
            claims: Claims::default(),
            change_log: None,
            splits: Splits::default(),
            partitioning: Partitioning::NONE,
            copy: None,
            command_stamp: Stamp::default(),
            command_note: None,
            bounds_deletion: false,
            is_unobserved: false,
            newest_removed: 0,
            retimed: VecDeque::new(),
            recent: RecentChanges::default(),
            bytes: 0,
            fingerprint: None,
        }
    }

    /// Starts a new epoch after a possible loss of data, so that no earlier version is ever reused.
    /// The versions of all keys change, and conditions on earlier versions fail. No shard of these
    /// keys may have used `epoch` before.
    pub fn begin_epoch(&mut self, epoch: u64) {
        self.epoch = epoch;
        self.remove_all_views();
        self.end_run();
        self.change_log = None;
    }

    /// Raises the counter of versions to at least `counter`. Versions that a crash has undone are
    /// thus never used again (I10), and those of all present values stay.
    pub fn skip_versions(&mut self, counter: u64) {
        self.counter = self.counter.max(counter);
    }

    /// Changes the budget for outcomes, in bytes. All replicas must change it at the same place of
    /// their logs.
    pub fn set_outcome_budget(&mut self, budget: u64) {
        self.outcomes.set_budget(budget);
    }

    /// Enables the [fingerprint](Self::fingerprint). Takes time proportional to the number of
    /// entries.
    #[must_use]
    pub fn with_fingerprint(mut self) -> Self {
        let mut fingerprint = Fingerprint::default();
        for entry in self.entries.iter_from("", true) {
            fingerprint.add(entry.key, entry.value);
        }
        self.fingerprint = Some(fingerprint);
        self
    }

    /// A hash of the entries and the next version: equal for equal shards. `None` unless
    /// [enabled](Self::with_fingerprint).
    pub fn fingerprint(&self) -> Option<u64> {
        let fingerprint = self.fingerprint.as_ref()?;
        Some(fingerprint.with_versions(self.epoch, self.counter))
    }

    /// Whether no key is locked.
    pub fn is_unlocked(&self) -> bool {
        self.locks.is_empty()
    }

    /// The number of keys with a value.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether no key has a value.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The counter of the latest version.
    pub fn counter(&self) -> u64 {
        self.counter
    }

    /// The lowest counter of the versions that applying `command` may write. A `Finalize` writes
    /// the versions of its vote, which can be older than the values of other keys. A change of an expiry
    /// rewrites an entry of any age.
    pub fn first_written_counter(&self, command: &Command) -> u64 {
        let next = self.counter + 1;
        let (writes, first) = match command.unstamped() {
            Command::Write(write) | Command::WriteOnce(write, _) => {
                (std::slice::from_ref(&write.mutation), next)
            }
            Command::Commit(commit) => (&commit.part.writes[..], next),
            Command::Finalize(finalize) => match self.attempts.prepared(finalize.attempt) {
                Some(prepared) => (&prepared.writes[..], prepared.first_version.counter),
                None => return next,
            },
            Command::Batch(_) => return 0,
            _ => return next,
        };
        let keeps_version = |write| matches!(write, &Mutation::SetTtl { .. });
        if writes.iter().any(keeps_version) {
            0
        } else {
            first
        }
    }

    fn version(&self, counter: u64) -> Version {
        Version {
            epoch: self.epoch,
            counter,
        }
    }

    fn current_version(&self, key: &Key) -> Option<Version> {
        self.entries
            .get(key)
            .map(|entry| self.version(entry.counter))
    }

    /// Reads the value and version of a key.
    pub fn read(&self, key: &Key) -> ReadReply {
        if let Some(holder) = self.locks.exclusive_holder(key) {
            return ReadReply::Locked(holder);
        }
        match self.entries.get(key) {
            Some(
                entry @ Entry {
                    deadline: Some(deadline),
                    ..
                },
            ) => ReadReply::Expiring(self.versioned(entry), self.to_log_time(deadline)),
            entry => ReadReply::Done(entry.map(|entry| self.versioned(entry))),
        }
    }

    fn find(&self, key: &Key) -> Option<VersionedValue> {
        self.entries.get(key).map(|entry| self.versioned(entry))
    }

    fn versioned(&self, entry: Entry<'_>) -> VersionedValue {
        VersionedValue {
            value: entry.to_value(),
            version: self.version(entry.counter),
        }
    }

    /// Applies a command. The result depends only on the state and the command.
    pub fn apply(&mut self, command: &Command) -> Reply {
        if self.splits.share.is_some() || self.splits.outgoing.is_some() {
            return self.apply_guarded(command);
        }
        self.apply_admitted(command)
    }

    fn apply_admitted(&mut self, command: &Command) -> Reply {
        match command {
            Command::Put {
                key,
                value,
                condition,
            } => self.put(key, value, condition),
            Command::Delete { key, condition } => self.delete(key, condition),
            Command::Prepare(prepare) => {
                self.advance_clock(prepare.now);
                self.prepare(prepare, None)
            }
            Command::Commit(commit) => {
                self.advance_clock(commit.now);
                self.commit(commit, None, RecordOutcome::Yes)
            }
            Command::Resolve(resolve) => {
                self.advance_clock(resolve.now);
                self.resolve(resolve)
            }
            Command::LegacyResolve(resolve) => {
                self.advance_clock(resolve.now);
                self.legacy_resolve(resolve)
            }
            Command::Enqueue {
                request,
                expires,
                now,
            } => {
                self.lock_queue.insert(request, *expires);
                self.advance_clock(*now);
                Reply::Ack
            }
            Command::Dequeue { ticket, now } => {
                self.advance_clock(*now);
                self.lock_queue.remove(*ticket);
                Reply::Finalized
            }
            Command::Finalize(finalize) => {
                self.advance_clock(finalize.now);
                self.finalize(finalize)
            }
            Command::Forget(forget) => {
                let reply = self.forget(forget);
                self.advance_clock(forget.now);
                if let Some(room) = self.outcomes.room {
                    self.remove_backlog();
                    if !room.large_changes {
                        self.drop_large_changes();
                    }
                }
                reply
            }
            Command::Backup(backup) => {
                self.advance_clock(backup.now);
                self.backup(backup)
            }
            Command::Write(write) => {
                self.advance_clock(write.now);
                self.write(write)
            }
            Command::WriteOnce(write, identity) => {
                self.advance_clock(write.now);
                self.write_once(write, identity)
            }
            Command::Expire { keys, now } => {
                self.advance_clock(*now);
                self.expire(keys).map_or(Reply::Ack, Reply::Locked)
            }
            Command::LogChanges { expires, now } => {
                self.advance_clock(*now);
                self.keep_change_log(*expires)
            }
            Command::LogChangesAndDeadlines { expires, now } => {
                self.advance_clock(*now);
                self.keep_change_log_with_deadlines(*expires)
            }
            Command::LogFullChanges { expires, now } => {
                self.advance_clock(*now);
                self.keep_full_change_log(*expires)
            }
            Command::Stamped(stamp, command) => self.apply_stamped(*stamp, command, Self::apply),
            Command::Steady(steady, command) => {
                self.advance_steady_time(*steady);
                self.apply(command)
            }
            Command::Batch(batch) => self.apply_batch(batch),
            Command::Extended(extension, command) => self.apply_extended(extension, command),
            Command::View(view) => {
                self.advance_clock(view.now);
                self.view_step(view)
            }
            Command::Session(session) => {
                self.advance_clock(session.now);
                self.session_step(*session)
            }
            Command::Split(step) => self.split_step(step),
            Command::Accounted(room, command) => self.apply_accounted(*room, command, Self::apply),
            Command::Annotated(all, command) => self.apply_annotated(all, command, Self::apply),
            Command::Noted(note, command) => self.apply_noted(note, command),
        }
    }

    fn apply_noted(&mut self, note: &OutcomeNote, command: &Command) -> Reply {
        self.command_note = Some(note.clone());
        let reply = self.apply(command);
        self.command_note = None;
        reply
    }

    fn apply_annotated(
        &mut self,
        annotations: &[Annotation],
        command: &Command,
        apply: impl FnOnce(&mut Self, &Command) -> Reply,
    ) -> Reply {
        for annotation in annotations {
            match *annotation {
                Annotation::Room(room) => self.outcomes.room = Some(room),
                Annotation::Stamp(stamp) => self.command_stamp = stamp,
                Annotation::Steady(time) => self.advance_steady_time(time),
                Annotation::BoundedDeletion => self.bounds_deletion = true,
            }
        }
        let reply = apply(self, command);
        (self.outcomes.room, self.command_stamp) = (None, Stamp::default());
        self.bounds_deletion = false;
        reply
    }

    /// Runs `apply` for a command whose reply nobody reads, as at a follower or in a replay. The reply then lacks the rows
    /// of large ranges. The new state is the same.
    pub fn unobserved<R>(&mut self, apply: impl FnOnce(&mut Self) -> R) -> R {
        self.is_unobserved = true;
        let reply = apply(self);
        self.is_unobserved = false;
        reply
    }

    /// Applies `command` by `apply`, as if it were [accounted](Command::Accounted).
    pub fn apply_accounted(
        &mut self,
        room: NodeRoom,
        command: &Command,
        apply: impl FnOnce(&mut Self, &Command) -> Reply,
    ) -> Reply {
        self.outcomes.room = Some(room);
        let reply = apply(self, command);
        self.outcomes.room = None;
        reply
    }

    fn apply_extended(&mut self, extension: &Extension, command: &Command) -> Reply {
        match command {
            Command::Prepare(prepare) => {
                self.advance_clock(prepare.now);
                self.prepare(prepare, Some(extension))
            }
            Command::Commit(commit) => {
                self.advance_clock(commit.now);
                self.commit(commit, Some(extension), RecordOutcome::Yes)
            }
            Command::Enqueue { request, .. } => {
                let reply = self.apply(command);
                self.lock_queue
                    .reserve_ranges(request.ticket, &extension.predicates);
                reply
            }
            _ => self.apply_admitted(command),
        }
    }

    fn apply_batch(&mut self, batch: &Batch) -> Reply {
        let commands: Vec<_> = batch.commands().collect();
        for key in commands.iter().filter_map(Command::key) {
            self.prefetch(key);
        }
        Reply::Batch(commands.iter().map(|command| self.apply(command)).collect())
    }

    /// Applies a command that does not cross a network, so that it is never repeated and its reply
    /// is never lost. A single server's journal holds such a command as `WithoutOutcome`.
    ///
    /// A transaction within this shard then leaves no record unless its outcome must be retained.
    /// The record would be most of the transaction's cost.
    pub fn apply_without_outcome(&mut self, command: &Command) -> Reply {
        match command {
            Command::Commit(commit) if !commit.retain_outcome && commit.participants.is_empty() => {
                self.advance_clock(commit.now);
                self.commit(commit, None, RecordOutcome::No)
            }
            Command::Extended(extension, inner) => match &**inner {
                Command::Commit(commit)
                    if !commit.retain_outcome && commit.participants.is_empty() =>
                {
                    self.advance_clock(commit.now);
                    self.commit(commit, Some(extension), RecordOutcome::No)
                }
                _ => self.apply(command),
            },
            Command::Stamped(stamp, command) => {
                self.apply_stamped(*stamp, command, Self::apply_without_outcome)
            }
            Command::Accounted(room, command) => {
                self.apply_accounted(*room, command, Self::apply_without_outcome)
            }
            Command::Annotated(annotations, command) => {
                self.apply_annotated(annotations, command, Self::apply_without_outcome)
            }
            _ => self.apply(command),
        }
    }

    fn put(&mut self, key: &Key, value: &Value, condition: &Condition) -> Reply {
        if let Err(failed) = self.check_write(key, condition) {
            return failed;
        }
        self.counter += 1;
        self.set(key, value, self.counter, None);
        self.log_put(key, value, None);
        Reply::Written(self.version(self.counter))
    }

    fn delete(&mut self, key: &Key, condition: &Condition) -> Reply {
        if let Err(failed) = self.check_write(key, condition) {
            return failed;
        }
        if self.unset(key, self.counter + 1) {
            self.log_changes(RecordKind::Local, |_| vec![KeyChange::Delete(key.clone())]);
        }
        Reply::Deleted
    }

    fn set(&mut self, key: &Key, value: &Value, counter: u64, deadline: Option<LogTime>) {
        if !self.members.is_empty() {
            self.before_change_of_member(key, Some(counter));
        }
        if let Some(copy) = &mut self.copy {
            copy.note_key(key);
        }
        self.recent.record(key.as_bytes(), self.counter);
        let mut is_new_value = true;
        self.entries.insert(key, value, counter, deadline, |old| {
            // A change of the deadline passes the stored value itself.
            is_new_value = !std::ptr::eq(old, value.as_bytes());
            if is_new_value {
                uncount(&mut self.bytes, &mut self.fingerprint, key, old);
            }
        });
        if is_new_value {
            self.bytes += entry_bytes(key, value.len());
            if let Some(fingerprint) = &mut self.fingerprint {
                fingerprint.add(key.as_bytes(), value.as_bytes());
            }
        }
    }

    /// Removes the value of a key, and returns whether there was one. The shard's counter then becomes `counter`.
    fn unset(&mut self, key: &Key, counter: u64) -> bool {
        if !self.members.is_empty() {
            self.before_change_of_member(key, None);
        }
        if let Some(copy) = &mut self.copy {
            copy.note_key(key);
        }
        self.entries.remove(key, |old| {
            self.counter = counter;
            self.recent.record(key.as_bytes(), counter);
            self.newest_removed = self.newest_removed.max(old.counter);
            uncount(&mut self.bytes, &mut self.fingerprint, key, old.value);
        })
    }

    /// The attempt that blocks plain writes and the expiry of `key`.
    fn write_blocker(&self, key: &Key) -> Option<AttemptId> {
        self.locks
            .holder(key)
            .or_else(|| self.backup_lock())
            .or_else(|| self.freezer_of(key))
    }

    /// Checks whether a plain write of the key is allowed.
    fn check_write(&self, key: &Key, condition: &Condition) -> Result<(), Reply> {
        if let Some(holder) = self.write_blocker(key) {
            return Err(Reply::Locked(holder));
        }
        if let Some(refusal) = self.claims.key_refusal(key) {
            return Err(Reply::Refused(Refusal::Claim(refusal)));
        }
        // Most writes have no condition and need no lookup.
        if condition.if_match.is_none() && condition.if_none_match.is_none() {
            return Ok(());
        }
        let current = self.current_version(key);
        if condition.holds(current) {
            Ok(())
        } else {
            Err(Reply::ConditionFailed(current))
        }
    }

    /// Loads the entry of `key` into the processor's cache. The misses of consecutive calls overlap, and
    /// those of consecutive commands do not.
    pub fn prefetch(&self, key: &Key) {
        self.entries.prefetch(key);
    }

    /// Stops maintaining the order of the keys, which is most of the cost of adding and removing them. No result
    /// changes: the next reader of the order sorts all keys, as [`restore_order`](Self::restore_order) does.
    pub fn suspend_order(&mut self) {
        self.entries.suspend_order();
    }

    /// Sorts all keys if their order is [suspended](Self::suspend_order).
    pub fn restore_order(&self) {
        self.entries.order();
    }

    /// Locks keys for `attempt`, all or none, without a transaction: for tests of lock waits.
    ///
    /// # Errors
    ///
    /// See [`LockTable::acquire`].
    pub fn lock(
        &mut self,
        attempt: AttemptId,
        shared: &[Key],
        exclusive: &[Key],
    ) -> Result<(), AttemptId> {
        self.locks.acquire(attempt, shared, exclusive)
    }

    /// Releases all keys that `attempt` holds.
    pub fn unlock(&mut self, attempt: AttemptId) {
        self.locks.release(attempt);
    }

    /// The replicated state beside the entries.
    fn state(&self) -> impl PartialEq + Hash {
        let counts = (self.epoch, self.counter, self.clock, self.skipped_ms);
        let transactions = (
            &self.locks,
            &self.lock_queue,
            &self.attempts,
            &self.outcomes,
        );
        let readers = (&self.backup, &self.views, &self.change_log);
        let owners = (&self.sessions, &self.members, &self.claims);
        let share = (&self.splits, &self.partitioning);
        (counts, transactions, readers, owners, share)
    }
}

impl PartialEq for Shard {
    fn eq(&self, other: &Self) -> bool {
        let entries = self.entries.iter_from("", true);
        self.state() == other.state() && entries.eq(other.entries.iter_from("", true))
    }
}

impl Eq for Shard {}

impl Hash for Shard {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.state().hash(state);
        for entry in self.entries.iter_from("", true) {
            entry.hash(state);
        }
    }
}

#[cfg(test)]
mod tests;
