//! A shard's part of the conditions and ranges of a transaction.
//!
//! A participant locks each range as shared, which keeps out inserts too (I17). The keys that a deletion finds
//! become ordinary writes of the attempt, under exclusive locks. A key that is due is removed before the range is
//! evaluated, so all replicas and all later readers agree that it is gone (I11).

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU16,
};

use trandb_common::{
    Key, KeyRange, Version,
    limits::{RANGE_KEYS_MAX, TRANSACTION_BYTES_MAX},
    mutation::parse_integer,
    predicate::{Predicates, RangeCheck, ValueTest},
};

use super::Shard;
use crate::{
    AttemptId, Command, Extension, FailedPredicate, Limit, LogTime, Mutation, PartSize,
    RangeObservation, Refusal, Reply, ReplyExtension, TransactionOps, Unsettled, Withheld,
    store::{entry::Entry, generations::in_order},
    transactions::{
        range::{self, PageShare, RangePart, RangeSum, entry_hash, row_bytes},
        size_check,
    },
};

/// The longest value that each condition parses anew, in bytes.
const SHORT_NUMBER_BYTES: usize = 64;

impl Shard {
    pub(super) fn entries_in(
        &self,
        range: &KeyRange,
    ) -> impl DoubleEndedIterator<Item = Entry<'_>> {
        self.visible_range(None, |key| range.locate(key))
    }

    pub(super) fn count_in(&self, range: &KeyRange) -> usize {
        self.count_for(None, |key| range.locate(key))
    }

    /// The number of entries in a range that `reader` [may see](Self::visible_to).
    pub(super) fn count_for(
        &self,
        reader: Option<AttemptId>,
        locate: impl Fn(&[u8]) -> Ordering,
    ) -> usize {
        if self.visible_share(reader).is_none() {
            return self.entries.count(locate);
        }
        self.visible_range(reader, &locate).count()
    }

    /// The entries that are due at the steady time `now`, without leftovers.
    pub(super) fn due_entries(&self, now: LogTime) -> impl Iterator<Item = Entry<'_>> {
        self.entries.due(now).filter(self.visible_to(None))
    }

    /// The first keys of the ranges that are due at the steady time `now`, in byte order.
    pub(super) fn due_in<'a>(
        &self,
        ranges: &(impl Iterator<Item = &'a KeyRange> + Clone),
        now: LogTime,
    ) -> Vec<Key> {
        let due = ranges.clone().flat_map(|range| self.search_due(range, now));
        let due: BTreeMap<_, _> = due.map(|entry| (entry.key, entry)).collect();
        let first = Limit::DueKeys.take(due.into_values());
        first.map(Entry::to_key).collect()
    }

    /// Returns due entries of `range`, among them the first [`Limit::DueKeys`] in byte order.
    ///
    /// A large range may have few due keys, and the shard may have very many outside the range. So the search scans the
    /// due entries and the range alternately, and uses the scan that ends first.
    fn search_due<'a>(&'a self, range: &'a KeyRange, now: LogTime) -> Vec<Entry<'a>> {
        let (mut by_deadline, mut by_key) = (Vec::new(), Vec::new());
        let mut in_range = None;
        for due in self.due_entries(now) {
            by_deadline.extend(range.locate(due.key).is_eq().then_some(due));
            let next = in_range
                .get_or_insert_with(|| self.entries_in(range))
                .next();
            match next.filter(|_| !Limit::DueKeys.is_reached_by(by_key.len())) {
                Some(entry) => by_key.extend(entry.is_due(now).then_some(entry)),
                None => return by_key,
            }
        }
        by_deadline
    }

    /// Removes the due keys of the conditions and ranges. Returns an attempt whose lock has kept one of them, or
    /// `attempt` itself if there are too many for one command.
    pub(super) fn expire_for(
        &mut self,
        attempt: AttemptId,
        predicates: &Predicates,
    ) -> Option<AttemptId> {
        let due = self.due_in(&predicates.ranges(), self.steady_time());
        let holder = self.expire(predicates.keys().chain(&due));
        holder.or(Limit::DueKeys.is_reached_by(due.len()).then_some(attempt))
    }

    /// The attempt whose locks keep `attempt` from evaluating `predicates`, or from deleting their keys.
    pub(super) fn predicate_blocker(
        &self,
        attempt: AttemptId,
        predicates: &Predicates,
    ) -> Option<AttemptId> {
        let deletion_blocker = |range: &KeyRange| {
            let is_free = self.locks.is_empty() && self.backup_lock().is_none();
            let keys =
                self.entries_in(range)
                    .take(if is_free { 0 } else { Limit::RangeKeys.get() });
            keys.map(Entry::to_key)
                .find_map(|key| self.write_blocker(&key))
        };
        let mut deleted = predicates.range_deletes.iter();
        (self.locks.conflict(attempt, predicates.keys(), []))
            .or_else(|| self.session_blocker(predicates))
            .or_else(|| self.claims.blocker(predicates))
            .or_else(|| {
                predicates
                    .ranges()
                    .find_map(|range| self.locks.writer_in(range))
            })
            .or_else(|| deleted.find_map(|delete| deletion_blocker(&delete.range)))
    }

    pub(super) fn failed_conditions(
        &self,
        predicates: &Predicates,
        part: &TransactionOps,
    ) -> Vec<FailedPredicate> {
        let mut has_room = self.room_in_sessions(predicates, part);
        // A thousand conditions may name one key, and its parse may have to read 4 MiB.
        let mut long_numbers = BTreeMap::new();
        let failures = predicates.conditions.iter().filter_map(|condition| {
            let entry = self.entries.get(&condition.key);
            let holds = match &condition.test {
                ValueTest::SessionAlive(session) => self.is_alive(*session),
                ValueTest::JoinsSession(session) => has_room(&condition.key, *session),
                ValueTest::Between(least, most)
                    if let Some(entry) = entry.filter(|it| it.value.len() > SHORT_NUMBER_BYTES) =>
                {
                    let number = long_numbers
                        .entry(&condition.key)
                        .or_insert_with(|| parse_integer(entry.value));
                    number.is_some_and(|number| (*least..=*most).contains(&number))
                }
                test => test.holds(entry.map(|entry| entry.value)),
            };
            (!holds).then(|| FailedPredicate::Condition {
                at: condition.at,
                actual: entry.map(|entry| self.version(entry.counter)),
            })
        });
        failures.collect()
    }

    /// Returns a lower bound of the size of this shard's part of a transaction. It copies nothing.
    pub(super) fn measure(&self, keys: &[Key], predicates: &Predicates, now: LogTime) -> PartSize {
        let now = self.to_steady_time(now.max(self.clock));
        let is_alive = |entry: &Entry<'_>| !entry.is_due(now);
        let values = keys
            .iter()
            .filter_map(|key| self.entries.get(key))
            .filter(is_alive);
        let mut size = PartSize {
            bytes: values.map(|entry| entry.value.len() as u64).sum(),
            keys: Vec::new(),
        };
        for whole in range::whole_ranges(predicates) {
            let count = size.keys.push_mut(0);
            for entry in self
                .entries_in(whole.range)
                .take(size_check::tolerated(Limit::RangeKeys))
                .filter(is_alive)
            {
                *count += 1;
                size.bytes += row_bytes(entry.key, if whole.is_read { entry.value } else { &[] });
            }
        }
        size
    }

    /// The memory that `command` takes for the keys of the ranges that it deletes, in bytes.
    pub fn deletion_work(&self, command: &Command) -> u64 {
        let is_attempt = matches!(
            command.unstamped(),
            Command::Prepare(_) | Command::Commit(_)
        );
        let Some(extension) = command.extension().filter(|_| is_attempt) else {
            return 0;
        };
        let mut deletes = Predicates::default();
        deletes
            .range_deletes
            .clone_from(&extension.predicates.range_deletes);
        self.measure(&[], &deletes, self.clock).deletion_work()
    }

    /// This shard's part of each range, whose keys must be neither due nor locked by a writer.
    pub(super) fn range_parts(&self, extension: &Extension, now: LogTime) -> Vec<RangePart> {
        self.parts_or_outlines(extension, now, None)
    }

    /// Like [`range_parts`](Self::range_parts). With `withheld` the pages are outlines.
    fn parts_or_outlines(
        &self,
        extension: &Extension,
        now: LogTime,
        mut withheld: Option<&mut Withheld>,
    ) -> Vec<RangePart> {
        let predicates = &extension.predicates;
        let without_rows = |sum| RangePart {
            sum,
            ..RangePart::default()
        };
        let checks = predicates.range_checks.iter();
        let checks = checks.map(|check| without_rows(self.sum_for_check(check)));
        let limit = if self.is_unobserved {
            Limit::RetainedResultBytes
        } else {
            Limit::ReadBytes
        };
        let mut room = limit.get() as u64;
        let reads = predicates.range_reads.iter().map(|read| {
            let entries = in_order(self.entries_in(&read.range), read.reverse);
            let shards = self.spread_of(&read.range, extension.shards);
            let share = read.limit.map(|limit| range::share_of_page(limit, shards));
            let part = self.take_part(entries, share, now, room, withheld.as_deref_mut());
            room = room.saturating_sub(part.sum.bytes);
            part
        });
        let deletes = predicates.range_deletes.iter().map(|delete| {
            let entries = self.entries_in(&delete.range).take(Limit::RangeKeys.get());
            without_rows(RangeSum {
                count: self.count_in(&delete.range) as u64,
                bytes: entries.map(|entry| row_bytes(entry.key, &[])).sum(),
                ..RangeSum::default()
            })
        });
        checks.chain(reads).chain(deletes).collect()
    }

    fn partition_of<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        if self.partitioning.is_empty() {
            return None;
        }
        self.partitioning
            .partition_of(str::from_utf8(key).ok()?)
            .map(str::as_bytes)
    }

    /// The number of shards among which the keys of `range` are spread, in a database of `shards`.
    pub(super) fn spread_of(&self, range: &KeyRange, shards: NonZeroU16) -> NonZeroU16 {
        self.partitioning
            .partition_of(&range.prefix)
            .map_or(shards, |_| NonZeroU16::MIN)
    }

    /// The checks of ranges that fail in a `Commit`, whatever becomes of its other keys. There are none while a
    /// checked range is about to change.
    pub(super) fn stale_ranges(&self, extension: &Extension) -> Vec<FailedPredicate> {
        let checks = extension.predicates.range_checks.iter();
        let ranges = checks.clone().map(|check| &check.range);
        if self
            .check_ranges_settled(&ranges, self.steady_time())
            .is_err()
        {
            return Vec::new();
        }
        let mut sums: Vec<_> = checks.map(|check| self.sum_for_check(check)).collect();
        for (sum, others) in sums.iter_mut().zip(&extension.sums) {
            sum.add(*others);
        }
        range::failed_checks(&extension.predicates, &sums)
    }

    fn sum_for_check(&self, check: &RangeCheck) -> RangeSum {
        let count = self.count_in(&check.range);
        let mut sum = RangeSum {
            count: count as u64,
            ..RangeSum::default()
        };
        if range::needs_digest(check.test) && count <= RANGE_KEYS_MAX {
            let hash = |entry: Entry<'_>| entry_hash(entry.key, self.version(entry.counter));
            let hashes = self.entries_in(&check.range).map(hash);
            sum.digest = hashes.fold(0, u128::wrapping_add);
        }
        sum
    }

    /// Takes this shard's `share` of a page from `entries`, in keys and bytes, or all of them. A part that exceeds a
    /// limit of transactions, or `room` bytes, has only its figures. With `withheld` a page is an outline.
    pub(super) fn take_part<'a>(
        &self,
        entries: impl Iterator<Item = Entry<'a>>,
        share: Option<PageShare>,
        now: LogTime,
        room: u64,
        withheld: Option<&mut Withheld>,
    ) -> RangePart {
        let mut withheld = withheld.filter(|_| share.is_some());
        let (mut part, mut taken, mut whole_bytes) = (RangePart::default(), Vec::new(), 0);
        let most = share.unwrap_or_else(PageShare::whole);
        let (mut groups, mut partition) = (0, None);
        for entry in entries {
            if partition.is_none_or(|partition| !entry.key.starts_with(partition)) {
                groups += 1;
                partition = self.partition_of(entry.key);
            }
            let is_withheld =
                withheld.is_some() && Limit::OutlinedValueBytes.is_exceeded_by(entry.value.len());
            let shown = if is_withheld { &[] } else { entry.value };
            let bytes = part.sum.bytes + row_bytes(entry.key, shown);
            whole_bytes += row_bytes(entry.key, entry.value);
            let is_full = bytes > most.bytes
                || (share.is_some() && Limit::PageBytes.is_exceeded_by(whole_bytes));
            part.has_more =
                taken.len() == most.keys || groups > most.groups || (is_full && !taken.is_empty());
            if part.has_more {
                break;
            }
            part.sum.bytes = bytes;
            taken.push((entry, is_withheld));
        }
        if groups > most.groups {
            Limit::PageSlackKeys.note_reached();
        }
        let is_oversized = part.has_more && share.is_none();
        part.sum.count = taken.len() as u64 + u64::from(is_oversized);
        if !is_oversized && part.sum.bytes <= room {
            let row = |(entry, is_withheld)| {
                let mut row = self.row(entry, now);
                if is_withheld && let Some(Withheld(sizes)) = &mut withheld {
                    let value = std::mem::take(&mut row.found.value);
                    sizes.insert(row.key.clone(), value.len() as u64);
                }
                row
            };
            part.rows = taken.into_iter().map(row).collect();
        }
        part
    }

    /// Checks the limits on the ranges with these `sums`, beside `bytes` of other results. The deleted keys join the
    /// writes of `part`, and must fit into a message between nodes with them.
    pub(super) fn check_range_limits(
        &self,
        predicates: &Predicates,
        part: &TransactionOps,
        sums: &[RangeSum],
        bytes: u64,
    ) -> Result<(), Reply> {
        let written = part.bytes() as u64 + range::deleted_bytes(predicates, sums);
        let read = bytes + range::read_bytes(predicates, sums);
        let bytes = written.max(read);
        let refusal = Reply::Refused(Refusal::TooMuchRead { bytes });
        let excess = || range::excess_deletion(predicates, sums).filter(|_| self.bounds_deletion);
        match range::oversized(predicates, sums).or_else(excess) {
            Some(index) => Err(refusal.with(ReplyExtension::TooManyKeys(index))),
            None if written > TRANSACTION_BYTES_MAX as u64
                || Limit::ReadBytes.is_exceeded_by(read) =>
            {
                Err(refusal)
            }
            None => Ok(()),
        }
    }

    /// The part with the writes that take effect, if `predicates` add or remove any.
    pub(super) fn effective_part(
        &self,
        part: &TransactionOps,
        predicates: &Predicates,
    ) -> Option<TransactionOps> {
        let Some(session) = predicates.only_keys_of() else {
            return self.with_range_deletes(part, predicates);
        };
        let is_member = |write: &Mutation| self.session_of_key(write.key()) == Some(session);
        let mut limited = part.clone();
        limited.writes.retain(is_member);
        Some(limited)
    }

    /// The writes of `part`, followed by a delete for each other key in a deleted range.
    fn with_range_deletes(
        &self,
        part: &TransactionOps,
        predicates: &Predicates,
    ) -> Option<TransactionOps> {
        let deleted = predicates.range_deletes.iter();
        let deleted = deleted.flat_map(|delete| self.entries_in(&delete.range));
        let changed: BTreeSet<_> = part.changed().map(Key::as_bytes).collect();
        let mut keys: Vec<_> = deleted.map(|entry| entry.key).collect();
        keys.first()?;
        keys.sort_unstable();
        keys.dedup();
        keys.retain(|key| !changed.contains(key));
        let mut extended = part.clone();
        extended.writes.reserve_exact(keys.len());
        let keys = keys.into_iter().map(Entry::key_of);
        extended
            .writes
            .extend(keys.map(|key| Mutation::Delete { key }));
        Some(extended)
    }

    /// The first round of an optimistic read, for its ranges. With `withheld` the pages are outlines.
    pub(super) fn observe_ranges(
        &self,
        extension: &Extension,
        now: LogTime,
        withheld: Option<&mut Withheld>,
    ) -> Result<RangeObservation, Unsettled> {
        let predicates = &extension.predicates;
        let now = self.to_steady_time(now.max(self.clock));
        let parts = self.parts_or_outlines(extension, now, withheld);
        let mut covered: Vec<_> = predicates.ranges().cloned().collect();
        let pages = covered.iter_mut().zip(&parts);
        let pages = pages.skip(predicates.range_checks.len());
        for (read, (range, part)) in predicates.range_reads.iter().zip(pages) {
            if let Some(last) = part.rows.last().filter(|_| part.has_more) {
                *range = range.up_to(&last.key, read.reverse);
            }
        }
        self.check_ranges_settled(&covered.iter(), now)?;
        let with_count = |range: KeyRange| (self.count_in(&range) as u64, range);
        Ok(RangeObservation {
            parts,
            covered: covered.into_iter().map(with_count).collect(),
            latest: self.version(self.counter),
        })
    }

    /// Checks that the ranges have had their keys ever since the shard's latest version was `since`.
    ///
    /// If the recent changes cannot tell, a write shows in a newer version, and a delete in the count. A key that came and went shows in
    /// `newest_removed`. A change of a deadline keeps the version, and shows in `retimed`.
    pub(super) fn confirm_ranges(
        &self,
        covered: &[(u64, KeyRange)],
        since: Version,
        now: LogTime,
    ) -> Result<(), Unsettled> {
        let now = self.to_steady_time(now.max(self.clock));
        self.check_ranges_settled(&covered.iter().map(|(_, range)| range), now)?;
        let is_unchanged = |(count, range): &(u64, KeyRange)| {
            let mut entries = self.entries_in(range);
            self.count_in(range) as u64 == *count
                && *count <= RANGE_KEYS_MAX as u64
                && entries.all(|entry| entry.counter <= since.counter)
                && !self
                    .retimed
                    .iter()
                    .any(|(counter, key)| *counter > since.counter && range.contains(key))
        };
        let is_covered = |key: &[u8]| covered.iter().any(|(_, range)| range.locate(key).is_eq());
        let is_unchanged = self.has_spared(since, is_covered)
            || (since.epoch == self.epoch
                && self.newest_removed <= since.counter
                && covered.iter().all(is_unchanged));
        is_unchanged.then_some(()).ok_or(Unsettled::Changed)
    }

    /// Checks that no key of the ranges is about to change, by a prepared write or by its expiry.
    fn check_ranges_settled<'a>(
        &self,
        ranges: &(impl Iterator<Item = &'a KeyRange> + Clone),
        now: LogTime,
    ) -> Result<(), Unsettled> {
        if ranges
            .clone()
            .any(|range| self.locks.writer_in(range).is_some())
        {
            return Err(Unsettled::Locked);
        }
        let due = self.due_in(ranges, now);
        due.is_empty().then_some(()).ok_or(Unsettled::Due(due))
    }
}
