//! Snapshots: a whole shard in chunks, from which a new replica starts.
//!
//! ```text
//! chunk      "trandb shard 2", items, checksum
//! items      head, skipped time, locks, prepared attempts, finalized attempts, backup, change log,
//!            lock queue, locked ranges, reserved ranges, views, sessions, members of sessions, splits,
//!            local sessions, patterns, claims, entries, outcomes, end: in this order, each kind sorted; a chunk
//!            has whole items, at least one
//! checksum   XXH3 (64 bits) of the items, 8 bytes, little-endian; its seed is the checksum of the
//!            previous chunk, 0 for the first one
//! ```
//!
//! The items are encoded with [postcard](https://postcard.jamesmunns.com/wire-format). Derived data
//! (sums of bytes, indexes by expiry) is recomputed and cannot contradict them.
//!
//! A snapshot shows the shard at the moment it began, although its chunks are produced one by one
//! while the shard continues to change. Entries and outcomes, possibly millions, are not copied:
//! the shard records their changes in an [undo log](crate::store::undo_log). All other items are copied at
//! the start. Neither side ever holds more than one chunk in memory.
//!
//! Equal shards have equal chunks (I8). Damaged, missing and reordered chunks are refused, and so
//! is any other data. The checksum detects accidents, not forgeries: a snapshot comes from another
//! replica, which is trusted as much as its log.

use std::{
    borrow::Cow, collections::BTreeMap, hash::Hasher as _, iter, num::NonZeroU16, sync::Arc, vec,
};

use serde::{Deserialize, Serialize};
use trandb_common::{Key, KeyRange, Partitioning, SessionId, TransactionId, Value};
use twox_hash::XxHash3_64;

use super::{Shard, backup::RunningBackup, claims::Claims, split::Splits, views::View};
use crate::{
    AttemptId, ChangeRecord, Limit, LockRequest, LockTable, LogTime, OutcomeNote, PartResults,
    Stamp, Ticket, VersionedValue,
    changes::change_log::ChangeLog,
    commands::split::MovedOutcome,
    contention::{lock_queue::ReservedRange, locks::Lock},
    store::{
        entry::{Entry, entry_bytes},
        key_map::KeyMapBuilder,
        large_entries::is_shared,
        recent_changes::RecentChanges,
        undo_log::SnapshotHandle,
    },
    transactions::{
        attempts::Prepared,
        outcomes::{Outcomes, Record},
    },
};

const MAGIC: &[u8] = b"trandb shard 2";
const CHECKSUM_BYTES: usize = 8;

/// The reason why a chunk was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSnapshot {
    /// The data does not begin like a chunk of this format version.
    #[error("not a snapshot of this format version")]
    UnknownFormat,
    /// The checksum does not match.
    #[error("checksum mismatch: a chunk is damaged, truncated or missing")]
    Damaged,
    /// The checksum matches, but the content is invalid.
    #[error("invalid {items}")]
    Malformed {
        /// The kind of item that is invalid.
        items: &'static str,
    },
}

/// The position of a snapshot in its shard. Dropping it cancels the snapshot.
#[derive(Debug)]
pub struct SnapshotCursor {
    handle: SnapshotHandle,
    /// The remaining items that precede the entries.
    head: vec::IntoIter<Item>,
    /// The last entry that was sent.
    last_key: Option<Key>,
    /// The last outcome that was sent.
    last_transaction: Option<TransactionId>,
    /// The checksum of the previous chunk.
    checksum: u64,
    is_finished: bool,
}

/// A shard that is being restored from the chunks of a snapshot.
#[derive(Debug, Default)]
pub struct SnapshotRestorer {
    /// Present once the head has arrived.
    shard: Option<Shard>,
    locks: BTreeMap<Key, Lock>,
    range_locks: Vec<(AttemptId, Vec<KeyRange>)>,
    entries: KeyMapBuilder,
    /// The last entry that has arrived.
    last_key: Option<Key>,
    /// The checksum of the previous chunk.
    checksum: u64,
    is_skimming: bool,
    /// The size of the values so far that an older shard has too.
    shared_bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
enum Item {
    Head {
        epoch: u64,
        counter: u64,
        clock: LogTime,
        outcome_budget: u64,
    },
    Lock(Key, Lock),
    Prepared(Box<Prepared>),
    Finalized(AttemptId, LogTime),
    Entry(Key, Value, u64),
    Outcome(TransactionId, Box<Record>),
    End,
    Backup(RunningBackup),
    ExpiringEntry(Key, Value, u64, LogTime),
    OutcomeWithResult(TransactionId, Box<Record>, Box<VersionedValue>),
    ChangeLog {
        start: Stamp,
        expires: LogTime,
    },
    Change(ChangeRecord),
    LockRequest(Arc<LockRequest>, LogTime),
    SkippedMs(u64),
    /// The change log records deadlines.
    LogsDeadlines,
    RangeLocks(AttemptId, Vec<KeyRange>),
    ReservedRanges(Ticket, Vec<ReservedRange>),
    OutcomeWithResults(
        TransactionId,
        Box<Record>,
        Option<Box<VersionedValue>>,
        Arc<[PartResults]>,
    ),
    View(AttemptId, View),
    Session(SessionId, LogTime),
    SessionMember(u64, SessionId, Key),
    /// The change log is full after this record.
    LogsFully(Stamp),
    Splits(Box<Splits>),
    NotedOutcome(TransactionId, Box<MovedOutcome>, OutcomeNote),
    LocalSession(SessionId),
    Partitioning(Partitioning),
    Claims(Box<Claims>),
}

impl SnapshotCursor {
    /// Whether the last chunk was returned. The chunks of a cancelled snapshot end without it, and must not be kept.
    pub fn is_finished(&self) -> bool {
        self.is_finished
    }
}

impl Item {
    fn entry(entry: Entry<'_>) -> Self {
        let (key, value) = (entry.to_key(), entry.to_value());
        match entry.deadline {
            None => Self::Entry(key, value, entry.counter),
            Some(deadline) => Self::ExpiringEntry(key, value, entry.counter, deadline),
        }
    }

    fn outcome((transaction, record): (TransactionId, Cow<'_, Record>)) -> Self {
        let mut record = Box::new(record.into_owned());
        if let Some(note) = record.note() {
            return Self::NotedOutcome(transaction, Box::new((*record).into()), note);
        }
        match (record.result.take(), record.results.take()) {
            (None, None) => Self::Outcome(transaction, record),
            (Some(result), None) => Self::OutcomeWithResult(transaction, record, result),
            (result, Some(all)) => Self::OutcomeWithResults(transaction, record, result, all),
        }
    }
}

impl Shard {
    /// The encoded change logs in the [bounded snapshots](Self::begin_bounded_snapshot) of all shards together, in
    /// bytes. A data directory holds them up to twice, within the 100 MiB that it may take beside its data.
    pub const SNAPSHOT_CHANGE_BYTES_MAX: u64 = 8 * 1024 * 1024;

    /// Begins a snapshot of the current state, and cancels the previous one.
    /// [`next_chunk`](Self::next_chunk) returns its data.
    ///
    /// Takes time for locks, attempts, sessions and the change log, but not for entries and outcomes.
    pub fn begin_snapshot(&mut self) -> SnapshotCursor {
        self.begin_snapshot_with(u64::MAX)
    }

    /// Like [`begin_snapshot`](Self::begin_snapshot), for a snapshot that may end up on a disk. It holds only the
    /// latest records of the change log: an equal share of
    /// [`SNAPSHOT_CHANGE_BYTES_MAX`](Self::SNAPSHOT_CHANGE_BYTES_MAX) for each of `shard_count` shards.
    pub fn begin_bounded_snapshot(&mut self, shard_count: NonZeroU16) -> SnapshotCursor {
        self.begin_snapshot_with(Self::SNAPSHOT_CHANGE_BYTES_MAX / u64::from(shard_count.get()))
    }

    fn begin_snapshot_with(&mut self, change_bytes_max: u64) -> SnapshotCursor {
        let handle = SnapshotHandle::default();
        self.entries.begin_snapshot(&handle);
        self.outcomes.begin_snapshot(&handle);
        let first: Vec<Item> = self.head_items(change_bytes_max).collect();
        SnapshotCursor {
            handle,
            head: first.into_iter(),
            last_key: None,
            last_transaction: None,
            checksum: 0,
            is_finished: false,
        }
    }

    /// Cancels the snapshot and frees its memory. Without this call the memory is freed at the
    /// first change after the cursor was dropped.
    pub fn end_snapshot(&mut self) {
        self.entries.end_snapshot();
        self.outcomes.end_snapshot();
    }

    /// The next chunk of a snapshot, which exceeds `bytes` by at most one item. `None` after the
    /// last chunk, or if the snapshot was cancelled: see [`SnapshotCursor::is_finished`]. Frees the old values of the
    /// chunk's keys.
    pub fn next_chunk(&mut self, snapshot: &mut SnapshotCursor, bytes: usize) -> Option<Vec<u8>> {
        if snapshot.is_finished {
            return None;
        }
        let (key, transaction) = (snapshot.last_key.clone(), snapshot.last_transaction);
        let handle = &snapshot.handle;
        let entries = self.entries.iter_at_snapshot(handle, key.as_ref())?;
        let outcomes = self.outcomes.iter_at_snapshot(handle, transaction)?;
        let rest = entries.map(Item::entry).chain(outcomes.map(Item::outcome));
        let mut chunk = MAGIC.to_vec();
        for item in (snapshot.head.by_ref()).chain(rest).chain([Item::End]) {
            write(&item, &mut chunk);
            match item {
                Item::Entry(key, ..) | Item::ExpiringEntry(key, ..) => {
                    snapshot.last_key = Some(key);
                }
                Item::Outcome(transaction, _)
                | Item::NotedOutcome(transaction, ..)
                | Item::OutcomeWithResult(transaction, ..)
                | Item::OutcomeWithResults(transaction, ..) => {
                    snapshot.last_transaction = Some(transaction);
                }
                Item::End => snapshot.is_finished = true,
                _ => {}
            }
            if chunk.len() >= bytes {
                Limit::DiskChunkBytes.is_reached_by(chunk.len());
                break;
            }
        }
        if let Some(last) = &snapshot.last_key {
            self.entries.pass_in_snapshot(last);
        }
        snapshot.checksum = checksum(&chunk[MAGIC.len()..], snapshot.checksum);
        chunk.extend(snapshot.checksum.to_le_bytes());
        Some(chunk)
    }

    /// A hash of the state: equal for equal shards, and otherwise equal with a probability of
    /// 2^-64. Takes as long as a whole snapshot, but only the memory of one item.
    pub fn digest(&self) -> u64 {
        let mut hash = XxHash3_64::default();
        let mut bytes = Vec::new();
        let entries = self.entries.iter_from("", true).map(Item::entry);
        let outcomes = self.outcomes.records_after(None).map(Item::outcome);
        for item in self.head_items(u64::MAX).chain(entries).chain(outcomes) {
            bytes.clear();
            write(&item, &mut bytes);
            hash.write(&bytes);
        }
        hash.finish()
    }

    /// The items that precede the entries.
    fn head_items(&self, change_bytes_max: u64) -> impl Iterator<Item = Item> {
        let head = Item::Head {
            epoch: self.epoch,
            counter: self.counter,
            clock: self.clock,
            outcome_budget: self.outcomes.budget(),
        };
        let locks = self.locks.by_key().iter();
        let locks = locks.map(|(key, lock)| Item::Lock(key.clone(), lock.clone()));
        let prepared = self.attempts.all_prepared();
        let prepared = prepared.map(|prepared| Item::Prepared(Box::new(prepared.clone())));
        let finalized = self.attempts.finalized().iter();
        let finalized = finalized.map(|(attempt, expires)| Item::Finalized(*attempt, *expires));
        let changes = self.change_log.iter().flat_map(move |log| {
            let (start, records) = log.tail(change_bytes_max);
            iter::once(Item::ChangeLog {
                start,
                expires: log.expires,
            })
            .chain(log.has_deadlines.then_some(Item::LogsDeadlines))
            .chain(log.full_since.map(Item::LogsFully))
            .chain(records.cloned().map(Item::Change))
        });
        let queue = self.lock_queue.requests();
        let queue =
            queue.map(|(request, expires)| Item::LockRequest(Arc::clone(request), *expires));
        let range_locks = self.locks.ranges().iter();
        let range_locks = range_locks.map(|(attempt, all)| Item::RangeLocks(*attempt, all.clone()));
        let reserved = self.lock_queue.ranges().iter();
        let reserved = reserved.map(|(ticket, all)| Item::ReservedRanges(*ticket, all.clone()));
        let views = self
            .views
            .iter()
            .map(|(id, view)| Item::View(*id, view.clone()));
        let sessions = self.sessions.all().iter();
        let sessions = sessions.map(|(session, deadline)| Item::Session(*session, *deadline));
        let members = self.members.all().iter();
        let members = members
            .map(|(counter, (session, key))| Item::SessionMember(*counter, *session, key.clone()));
        iter::once(head)
            .chain(self.skipped_ms.map(Item::SkippedMs))
            .chain(locks)
            .chain(prepared)
            .chain(finalized)
            .chain(self.backup.map(Item::Backup))
            .chain(changes)
            .chain(queue)
            .chain(range_locks)
            .chain(reserved)
            .chain(views)
            .chain(sessions)
            .chain(members)
            .chain(
                (self.splits != Splits::default())
                    .then(|| Item::Splits(Box::new(self.splits.clone()))),
            )
            .chain(self.sessions.local().map(Item::LocalSession))
            .chain(
                (!self.partitioning.is_empty())
                    .then(|| Item::Partitioning(self.partitioning.clone())),
            )
            .chain(
                (self.claims != Claims::default())
                    .then(|| Item::Claims(Box::new(self.claims.clone()))),
            )
    }
}

impl SnapshotRestorer {
    /// The memory of the entries and outcomes so far, in bytes. [Shared](Self::add_beside) values take none.
    pub fn bytes(&self) -> u64 {
        let saved = self.entries.packing_savings() + self.shared_bytes;
        let bytes = |shard: &Shard| (shard.bytes + shard.outcomes.bytes()).saturating_sub(saved);
        self.shard.as_ref().map_or(0, bytes)
    }

    /// Drops the entries and outcomes so far, and skips all further ones. The result is a *hollow* shard. It shows only
    /// that the snapshot is complete, and must be restored again from a copy of the chunks.
    pub fn skim(&mut self) {
        self.is_skimming = true;
        self.entries = KeyMapBuilder::default();
        if let Some(shard) = &mut self.shard {
            shard.bytes = 0;
            shard.outcomes = Outcomes::new(shard.outcomes.budget());
        }
    }

    /// Adds the next chunk. Returns the shard after the last one.
    ///
    /// # Errors
    ///
    /// The data is not the next chunk. The snapshot cannot be restored any more.
    pub fn add(&mut self, chunk: &[u8]) -> Result<Option<Shard>, InvalidSnapshot> {
        self.add_beside(chunk, None)
    }

    /// Like [`add`](Self::add). The new shard shares the unchanged large values of `old`.
    ///
    /// # Errors
    ///
    /// The data is not the next chunk.
    pub fn add_beside(
        &mut self,
        chunk: &[u8],
        old: Option<&Shard>,
    ) -> Result<Option<Shard>, InvalidSnapshot> {
        let rest = chunk
            .strip_prefix(MAGIC)
            .ok_or(InvalidSnapshot::UnknownFormat)?;
        let (mut items, expected) = rest
            .split_last_chunk::<CHECKSUM_BYTES>()
            .ok_or(InvalidSnapshot::Damaged)?;
        self.checksum = checksum(items, self.checksum);
        if self.checksum.to_le_bytes() != *expected {
            return Err(InvalidSnapshot::Damaged);
        }
        while !items.is_empty() {
            let (mut item, rest) =
                postcard::take_from_bytes(items).map_err(|_| malformed("bytes"))?;
            items = rest;
            if let Some(old) = old.filter(|_| !self.is_skimming) {
                self.share_value(&mut item, old);
            }
            if let Some(shard) = self.apply_item(item)? {
                let is_last = items.is_empty();
                return is_last
                    .then_some(Some(shard))
                    .ok_or(malformed("last bytes"));
            }
        }
        Ok(None)
    }

    /// Replaces the value of an entry by that of `old`, if they are equal.
    fn share_value(&mut self, item: &mut Item, old: &Shard) {
        if let Item::Entry(key, value, _) | Item::ExpiringEntry(key, value, ..) = item
            && is_shared(key.as_bytes().len(), value.len())
            && let Some(entry) = old.entries.get(key)
            && entry.value == value.as_bytes()
        {
            *value = entry.to_value();
            self.shared_bytes += value.len() as u64;
        }
    }

    /// Applies an item. Refuses duplicates, and versions that the shard has not assigned yet: they
    /// would be assigned again to other values.
    fn apply_item(&mut self, item: Item) -> Result<Option<Shard>, InvalidSnapshot> {
        let Some(shard) = &mut self.shard else {
            self.shard = Some(shard_from_head(&item)?);
            return Ok(None);
        };
        let deadline = match item {
            Item::ExpiringEntry(.., deadline) => Some(deadline),
            _ => None,
        };
        match item {
            Item::Head { .. } => return Err(malformed("heads")),
            Item::Entry(..) | Item::ExpiringEntry(..) | Item::Outcome(..) if self.is_skimming => {}
            Item::Lock(key, lock) => {
                self.locks.insert(key, lock);
            }
            Item::Prepared(prepared) => {
                if shard.attempts.prepared(prepared.in_doubt.attempt).is_some() {
                    return Err(malformed("prepared attempts"));
                }
                shard.attempts.insert_prepared(*prepared);
            }
            Item::Finalized(attempt, expires) => {
                if shard.attempts.is_finalized(attempt) {
                    return Err(malformed("finalized attempts"));
                }
                shard.attempts.insert_finalized(attempt, expires);
            }
            Item::Entry(key, value, counter) | Item::ExpiringEntry(key, value, counter, _) => {
                let ascends = self.last_key.as_ref().is_none_or(|last| *last < key);
                if !ascends || counter > shard.counter {
                    return Err(malformed("entries"));
                }
                shard.bytes += entry_bytes(&key, value.len());
                self.entries.push(&key, &value, counter, deadline);
                self.last_key = Some(key);
            }
            Item::Outcome(transaction, record) => {
                if shard.outcomes.contains(transaction) {
                    return Err(malformed("outcomes"));
                }
                shard.outcomes.insert(transaction, *record);
            }
            Item::OutcomeWithResult(transaction, mut record, result) => {
                record.result = Some(result);
                return self.apply_item(Item::Outcome(transaction, record));
            }
            Item::OutcomeWithResults(transaction, mut record, result, results) => {
                (record.result, record.results) = (result, Some(results));
                return self.apply_item(Item::Outcome(transaction, record));
            }
            Item::NotedOutcome(transaction, outcome, note) => {
                let record = outcome.into_record(Some(note));
                return self.apply_item(Item::Outcome(transaction, Box::new(record)));
            }
            Item::RangeLocks(attempt, ranges) => self.range_locks.push((attempt, ranges)),
            Item::ReservedRanges(ticket, ranges) => shard.lock_queue.insert_ranges(ticket, ranges),
            Item::ChangeLog { start, expires } => {
                shard.change_log = Some(ChangeLog::new(start, expires));
            }
            Item::Change(record) => {
                let log = shard
                    .change_log
                    .as_mut()
                    .filter(|log| log.end() < record.stamp);
                log.ok_or(malformed("changes"))?.push(record);
            }
            Item::LockRequest(request, expires) => shard.lock_queue.insert(&request, expires),
            Item::SkippedMs(skipped) if skipped > shard.clock.0 => return Err(malformed("times")),
            Item::SkippedMs(skipped) => shard.skipped_ms = Some(skipped),
            Item::LogsDeadlines => {
                let log = shard.change_log.as_mut().ok_or(malformed("changes"))?;
                log.has_deadlines = true;
            }
            Item::LogsFully(since) => {
                let log = shard.change_log.as_mut().ok_or(malformed("changes"))?;
                log.full_since = Some(since);
            }
            Item::Backup(running) => shard.backup = Some(running),
            Item::Splits(splits) => shard.splits = *splits,
            Item::Partitioning(partitioning) => shard.partitioning = partitioning,
            Item::Claims(claims) => shard.claims = *claims,
            Item::LocalSession(session) => shard.sessions.set_local(session, true),
            Item::View(id, view) => drop(shard.views.insert(id, view)),
            Item::Session(session, deadline) => shard.sessions.set(session, deadline),
            Item::SessionMember(counter, session, key) => {
                shard.members.insert(counter, session, key);
            }
            Item::End => {
                let locks = std::mem::take(&mut self.locks);
                shard.locks = LockTable::from_locks(locks).ok_or(malformed("locks"))?;
                for (attempt, ranges) in self.range_locks.drain(..) {
                    shard.locks.acquire_ranges(attempt, ranges);
                }
                shard.entries = std::mem::take(&mut self.entries).build(shard.epoch);
                return Ok(self.shard.take());
            }
        }
        Ok(None)
    }
}

/// Creates a shard from the first item.
fn shard_from_head(item: &Item) -> Result<Shard, InvalidSnapshot> {
    let Item::Head {
        epoch,
        counter,
        clock,
        outcome_budget,
    } = *item
    else {
        return Err(malformed("first bytes"));
    };
    let mut shard = Shard::with_outcome_budget(epoch, outcome_budget);
    shard.counter = counter;
    shard.newest_removed = counter;
    shard.recent = RecentChanges::after(counter);
    shard.clock = clock;
    Ok(shard)
}

fn malformed(items: &'static str) -> InvalidSnapshot {
    InvalidSnapshot::Malformed { items }
}

fn checksum(items: &[u8], before: u64) -> u64 {
    XxHash3_64::oneshot_with_seed(before, items)
}

fn write(item: &Item, to: &mut Vec<u8>) {
    postcard::serialize_with_flavor(item, to).expect("writing to memory cannot fail");
}
