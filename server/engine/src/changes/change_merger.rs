//! Merges the change logs of all shards into one stream (I12).
//!
//! A transaction takes its place at the home's commit, together with the changes of its votes. Three rules
//! order the records:
//!
//! 1. The records of a shard keep their order.
//! 2. A commit follows its votes, and a finalize follows its commit. The keys are locked from vote to finalize,
//!    so rules 1 and 2 give a serial order, whatever the clocks do. Both follow real time and form no cycle.
//!    The first record of a child follows the decision of its split in the same way.
//! 3. Otherwise the earliest stamp comes first.
//!
//! The driver reads all logs in *rounds*. A record is released in the round after the one that revealed it:
//! every write that ended before the record's began is then known too. So the order also agrees with real time
//! if the stamps do.
//!
//! The watch of a partition reads [one log alone](Query::OwnChanges). Its merge has no other log.

use std::collections::{BTreeMap, VecDeque};

use super::change_log::RecordKind;
use crate::{
    AttemptId, ChangePage, ChangeRecord, KeyChange, Layout, Limit, Prefixes, Query, ShardId, Stamp,
};

/// A position in the merged stream: the last record of each shard that lies before it.
///
/// A cursor from before a split lacks the child. It lies at the beginning of that log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor {
    /// The position in each log.
    pub stamps: Vec<Stamp>,
    /// The shard of the only stamp, if the stream is [one log alone](Query::OwnChanges). A split may continue that stream
    /// in a child, so a position in a higher shard is a later one.
    pub only: Option<ShardId>,
}

impl Cursor {
    /// Creates a position in the logs of all shards.
    pub fn new(stamps: Vec<Stamp>) -> Self {
        Self { stamps, only: None }
    }

    /// Creates a position in the log of `shard` alone.
    pub fn in_shard(shard: ShardId, stamp: Stamp) -> Self {
        Self {
            stamps: vec![stamp],
            only: Some(shard),
        }
    }

    /// The position in the log of `shard`.
    pub fn at(&self, shard: ShardId) -> Stamp {
        self.stamps
            .get(self.index_of(shard))
            .copied()
            .unwrap_or_default()
    }

    /// Sets the position in the log of `shard`.
    pub fn set(&mut self, shard: ShardId, stamp: Stamp) {
        let index = self.index_of(shard);
        self.extend(index + 1);
        self.stamps[index] = stamp;
    }

    fn index_of(&self, shard: ShardId) -> usize {
        self.only.map_or(shard.0.into(), |_| 0)
    }

    /// Whether all records before `other` are before this position too.
    pub fn covers(&self, other: &Self) -> bool {
        if self.only != other.only {
            return self.only > other.only;
        }
        let own = self
            .stamps
            .iter()
            .copied()
            .chain(std::iter::repeat(Stamp::default()));
        own.zip(&other.stamps).all(|(own, other)| own >= *other)
    }

    /// Moves behind all records that are before `other`. The union of two positions is a position again.
    pub fn join(&mut self, other: &Self) {
        if self.only == other.only {
            self.extend(other.stamps.len());
            for (own, other) in self.stamps.iter_mut().zip(&other.stamps) {
                *own = (*own).max(*other);
            }
        } else if !self.covers(other) {
            self.clone_from(other);
        }
    }

    fn extend(&mut self, shards: usize) {
        if self.stamps.len() < shards {
            self.stamps.resize(shards, Stamp::default());
        }
    }
}

/// A change log no longer has the records after a cursor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CursorExpired;

/// The records that the pages of a round [link](ChangeRecord::links) to.
pub type LinkedRecords = BTreeMap<(ShardId, AttemptId), ChangeRecord>;

/// A record with the records that it links to.
#[derive(Debug)]
pub struct MergedRecord {
    record: ChangeRecord,
    linked: Vec<(ShardId, ChangeRecord)>,
}

impl MergedRecord {
    /// The changes that take effect at this record: all of one transaction, or none.
    #[inline]
    pub fn changes(&self) -> impl Iterator<Item = &KeyChange> {
        let (own, votes): (&[_], &[_]) = match self.record.kind() {
            RecordKind::Local | RecordKind::Committed(..) => (self.record.changes(), &self.linked),
            RecordKind::Voted(_) | RecordKind::Finalized(..) | RecordKind::Deadlines(_) => {
                (&[], &[])
            }
        };
        own.iter()
            .chain(votes.iter().flat_map(|(_, vote)| vote.changes()))
    }

    /// See [`ChangeRecord::voted_changes`].
    pub fn voted_changes(&self) -> &[KeyChange] {
        self.record.voted_changes()
    }

    /// The record's position in the log of its shard, which is also its time.
    pub fn stamp(&self) -> Stamp {
        self.record.stamp
    }

    fn bytes(&self) -> u64 {
        let linked = self.linked.iter().map(|(_, record)| record.bytes());
        self.record.bytes() + linked.sum::<u64>()
    }
}

/// The fetched, unreleased records of one shard.
#[derive(Debug)]
struct Queue {
    records: VecDeque<MergedRecord>,
    /// The last record that was fetched.
    fetched: Stamp,
    /// The end of the log in the latest round.
    end: Stamp,
    /// The end of the log in the round before.
    previous_end: Stamp,
}

impl Queue {
    fn after(stamp: Stamp) -> Self {
        Self {
            records: VecDeque::new(),
            fetched: stamp,
            end: stamp,
            previous_end: stamp,
        }
    }
}

/// The state of a merge.
#[derive(Debug)]
pub struct ChangeMerger {
    cursor: Cursor,
    queues: Vec<Queue>,
}

impl ChangeMerger {
    /// Creates a merge of the records after `cursor`.
    pub fn new(cursor: Cursor) -> Self {
        Self {
            queues: cursor.stamps.iter().copied().map(Queue::after).collect(),
            cursor,
        }
    }

    /// Adds the logs of the shards that splits have created.
    pub fn follow(&mut self, layout: Layout) {
        self.cursor.extend(layout.count().get().into());
        self.queues
            .resize_with(self.cursor.stamps.len(), || Queue::after(Stamp::default()));
    }

    /// The position after the last released record.
    pub fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    /// Whether all records of the latest round are released.
    pub fn has_caught_up(&self) -> bool {
        self.queues
            .iter()
            .map(|queue| &queue.end)
            .eq(&self.cursor.stamps)
    }

    /// Whether the latest round has reached the ends of all logs.
    pub fn has_fetched_all(&self) -> bool {
        self.queues.iter().all(|queue| queue.fetched == queue.end)
    }

    /// The query of the next round for `shard`. It refills the shard's queue to the size of a page.
    ///
    /// With `prefixes` the merge may lack the changes of other keys, until it is [rewound](Self::rewind).
    pub fn next_query(&self, shard: ShardId, prefixes: Option<&Prefixes>) -> Query {
        let queue = &self.queues[self.cursor.index_of(shard)];
        let queued = queue.records.iter().map(MergedRecord::bytes);
        let page_bytes = Limit::ChangePageBytes.get() as u64;
        let (after, bytes) = (queue.fetched, page_bytes.saturating_sub(queued.sum()));
        match prefixes.cloned() {
            prefixes if self.cursor.only.is_some() => Query::OwnChanges {
                after,
                bytes,
                prefixes,
            },
            None => Query::Changes { after, bytes },
            Some(prefixes) => Query::ChangesUnder {
                after,
                bytes,
                prefixes,
            },
        }
    }

    /// The memory of the unreleased records, in bytes.
    pub fn bytes(&self) -> u64 {
        let records = self.queues.iter().flat_map(|queue| &queue.records);
        records.map(MergedRecord::bytes).sum()
    }

    /// Drops the unreleased records, so that the next round reads them again.
    pub fn rewind(&mut self) {
        *self = Self::new(self.cursor.clone());
    }

    /// Adds a round: a page of each shard, and the linked records that their logs have.
    ///
    /// # Errors
    ///
    /// A vote is missing. A missing commit is no error: it lies before the cursor.
    pub fn add_round(
        &mut self,
        pages: Vec<ChangePage>,
        found: &LinkedRecords,
    ) -> Result<(), CursorExpired> {
        for (queue, page) in self.queues.iter_mut().zip(pages) {
            queue.previous_end = std::mem::replace(&mut queue.end, page.end);
            if self.cursor.only.is_some() {
                // No other log can have an earlier write, so the records need no second round.
                queue.previous_end = page.end;
            }
            for record in page.records {
                let mut linked = Vec::new();
                if record.has_links() {
                    let known = |link: (ShardId, _)| Some((link.0, found.get(&link)?.clone()));
                    linked.extend(record.links().filter_map(known));
                }
                if matches!(record.kind(), RecordKind::Committed(_, voters) if linked.len() < voters.len())
                {
                    return Err(CursorExpired);
                }
                queue.fetched = record.stamp;
                queue.records.push_back(MergedRecord { record, linked });
            }
        }
        Ok(())
    }

    /// Releases the next record with its shard. Returns `None` if that takes another round.
    pub fn release(&mut self) -> Option<(ShardId, MergedRecord)> {
        let mut earliest: Option<(Stamp, u16)> = None;
        for (queue, shard) in self.queues.iter().zip(0..) {
            let Some(MergedRecord { record, linked }) = queue.records.front() else {
                if queue.fetched < queue.end {
                    return None;
                }
                continue;
            };
            if earliest.is_some_and(|(stamp, _)| stamp <= record.stamp) {
                continue;
            }
            let is_new = record.stamp > queue.previous_end;
            let follows_links = linked
                .iter()
                .all(|(shard, linked)| self.cursor.at(*shard) >= linked.stamp);
            if is_new || follows_links {
                earliest = Some((record.stamp, shard));
            }
        }
        let (stamp, shard) = earliest?;
        let queue = &mut self.queues[usize::from(shard)];
        let record = queue
            .records
            .pop_front_if(|_| stamp <= queue.previous_end)?;
        self.cursor.stamps[usize::from(shard)] = stamp;
        Some((self.cursor.only.unwrap_or(ShardId(shard)), record))
    }
}
