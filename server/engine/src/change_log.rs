//! A shard's latest changes, from which watchers read and resume.
//!
//! The log is replicated state and part of snapshots, so a cursor is valid at every replica. It exists only
//! only for a lifetime that its readers extend: a database without watchers pays nothing for it.
//!
//! Stored and transferred snapshots hold only its latest records: the size of a data directory must follow the data,
//! not the rate of writes. So a log that comes from a snapshot may begin later than those of other replicas. It
//! ends like them, and no command's effect on entries or reply depends on its beginning.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use trandb_common::{Key, Value, Version};

use crate::{AttemptId, LogTime, ShardId, Stamp};

/// The usual size of a page, in bytes of memory.
pub(crate) const PAGE_BYTES: u64 = 128 * 1024;

/// Memory of a record beside its changes, in bytes.
const RECORD_BYTES: u64 = 160;
/// Memory of a change beside its key and value, in bytes.
const CHANGE_BYTES: u64 = 96;

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum KeyChange {
    /// The key has a new value.
    Put {
        /// The key.
        key: Key,
        /// The new version.
        version: Version,
        /// The size of the value, in bytes.
        size: u64,
        /// The value, unless it is too large for an event.
        value: Option<Value>,
    },
    /// The value was deleted.
    Delete(Key),
    /// The value has expired.
    Expire(Key),
}

impl KeyChange {
    /// The key.
    pub fn key(&self) -> &Key {
        let (Self::Put { key, .. } | Self::Delete(key) | Self::Expire(key)) = self;
        key
    }

    fn bytes(&self) -> u64 {
        let value = match self {
            Self::Put {
                value: Some(value), ..
            } => value.len(),
            _ => 0,
        };
        CHANGE_BYTES + (self.key().as_bytes().len() + value) as u64
    }
}

/// The step that a record stands for.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum RecordKind {
    /// A write or a transaction within this shard.
    Local,
    /// A participant's yes vote, with the changes that a commit will make.
    Voted(AttemptId),
    /// The home's commit, with the other participants.
    Committed(AttemptId, Vec<ShardId>),
    /// A participant's finalize of a commit, with the home. It has no changes.
    Finalized(AttemptId, ShardId),
    /// These keys have kept their values and got other deadlines. It has no changes.
    Deadlines(Vec<Key>),
}

/// A record of a change log.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ChangeRecord {
    pub(crate) stamp: Stamp,
    pub(crate) kind: RecordKind,
    pub(crate) changes: Vec<KeyChange>,
}

impl ChangeRecord {
    pub(crate) fn bytes(&self) -> u64 {
        let deadline = |key: &Key| CHANGE_BYTES + key.as_bytes().len() as u64;
        RECORD_BYTES
            + self.changes.iter().map(KeyChange::bytes).sum::<u64>()
            + self
                .keys_with_new_deadline()
                .iter()
                .map(deadline)
                .sum::<u64>()
    }

    /// The keys whose value or deadline changes.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        let values = self.changes.iter().map(KeyChange::key);
        values.chain(self.keys_with_new_deadline())
    }

    fn keys_with_new_deadline(&self) -> &[Key] {
        match &self.kind {
            RecordKind::Deadlines(keys) => keys,
            _ => &[],
        }
    }

    /// The records of other shards that precede this one: the votes of a commit, the commit of a finalize.
    pub fn links(&self) -> impl Iterator<Item = (ShardId, AttemptId)> {
        let linked = match &self.kind {
            RecordKind::Local | RecordKind::Voted(_) | RecordKind::Deadlines(_) => None,
            RecordKind::Committed(attempt, participants) => Some((*attempt, &participants[..])),
            RecordKind::Finalized(attempt, home) => Some((*attempt, std::slice::from_ref(home))),
        };
        linked
            .into_iter()
            .flat_map(|(attempt, shards)| shards.iter().map(move |shard| (*shard, attempt)))
    }

    /// The attempt by which other records link to this one.
    fn link_target(&self) -> Option<AttemptId> {
        match self.kind {
            RecordKind::Voted(attempt) | RecordKind::Committed(attempt, _) => Some(attempt),
            RecordKind::Local | RecordKind::Finalized(..) | RecordKind::Deadlines(_) => None,
        }
    }
}

/// Consecutive records of a change log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangePage {
    /// The records.
    pub records: Vec<Arc<ChangeRecord>>,
    /// The end of the whole log.
    pub end: Stamp,
}

/// The change log of one shard.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ChangeLog {
    /// The end of the lifetime.
    pub(crate) expires: LogTime,
    /// The stamp of the last dropped record, or of the log's creation.
    start: Stamp,
    /// Whether changes of deadlines are recorded, too.
    pub(crate) has_deadlines: bool,
    records: VecDeque<Arc<ChangeRecord>>,
    by_attempt: BTreeMap<AttemptId, Arc<ChangeRecord>>,
    bytes: u64,
}

impl ChangeLog {
    pub(crate) fn new(start: Stamp, expires: LogTime) -> Self {
        Self {
            expires,
            start,
            has_deadlines: false,
            records: VecDeque::new(),
            by_attempt: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// The memory of the records, which exceeds their encoded size.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn end(&self) -> Stamp {
        self.records.back().map_or(self.start, |last| last.stamp)
    }

    /// The latest records that take at most `bytes_max` when encoded, and the stamp before them.
    pub(crate) fn tail(&self, bytes_max: u64) -> (Stamp, impl Iterator<Item = &Arc<ChangeRecord>>) {
        let mut bytes = 0;
        let last_dropped = self.records.iter().rposition(|record| {
            let encoded = postcard::experimental::serialized_size(record);
            bytes += encoded.expect("counting never fails") as u64;
            bytes > bytes_max
        });
        match last_dropped {
            None => (self.start, self.records.range(..)),
            Some(last) => (self.records[last].stamp, self.records.range(last + 1..)),
        }
    }

    /// Appends a record, whose stamp must be later than the [end](Self::end).
    pub(crate) fn push(&mut self, record: Arc<ChangeRecord>) {
        self.bytes += record.bytes();
        if let Some(attempt) = record.link_target() {
            self.by_attempt.insert(attempt, Arc::clone(&record));
        }
        self.records.push_back(record);
    }

    /// Drops the records that more than `budget` bytes follow. So even a record above the budget stays
    /// long enough to be read.
    pub(crate) fn truncate(&mut self, budget: u64) {
        while let Some(oldest) = self
            .records
            .pop_front_if(|oldest| self.bytes > budget && self.bytes - oldest.bytes() > budget)
        {
            self.bytes -= oldest.bytes();
            self.start = oldest.stamp;
            if let Some(attempt) = oldest.link_target() {
                self.by_attempt.remove(&attempt);
            }
        }
    }

    /// The records after the one with `stamp`. Returns `None` if that record is unknown: it was dropped,
    /// undone by a crash, or belongs to another log.
    pub(crate) fn after(&self, stamp: Stamp) -> Option<impl Iterator<Item = &Arc<ChangeRecord>>> {
        let next = if stamp == self.start {
            0
        } else {
            self.records
                .binary_search_by_key(&stamp, |record| record.stamp)
                .ok()?
                + 1
        };
        Some(self.records.range(next..))
    }

    /// The vote or the commit of `attempt`.
    pub(crate) fn linked(&self, attempt: AttemptId) -> Option<&Arc<ChangeRecord>> {
        self.by_attempt.get(&attempt)
    }
}
