//! Combines the parts of a range, of which each shard has one (I17).
//!
//! The version of a range is the sum of the 128-bit hashes of its keys with their versions. Versions are never
//! reused (I10), so equal sums mean equal contents. That needs no history of deleted keys, and the shards add up
//! their parts in any order. The hash resists accidents, not a client that may write the range anyway.
//!
//! A shard returns up to about twice its share of a page. The merged page ends at the first key after which any shard
//! has withheld keys.
//!
//! Most of these rows are spare if the values are large. So a reader without locks asks for *outlines*, which lack the
//! large values. It merges them by the sizes, and then fetches only the values of the page. Under locks the rows
//! come with their values, and the coordinator drops the spare ones while the votes arrive.

use std::{cmp::Ordering, collections::BTreeMap, num::NonZeroU16};

use serde::{Deserialize, Serialize};
use trandb_common::{
    Key, KeyRange, RangeVersion, Ttl, Version,
    limits::RANGE_KEYS_MAX,
    predicate::{Predicates, RangeRead, RangeTest},
};
use twox_hash::XxHash3_128;

use crate::{FailedPredicate, Limit, PartSize, VersionedValue, limits::ITEM_BYTES};

/// The figures of a range, in one shard or several.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RangeSum {
    /// The number of keys; for a page, of those that were returned.
    pub count: u64,
    /// The sum of the hashes of the range's entries, which serves as the range's version. It is computed only for a
    /// check that names a version, and only if the range has at most [`RANGE_KEYS_MAX`] keys.
    pub digest: u128,
    /// The size of the entries that a read returns, or of the keys that are deleted, in bytes.
    pub bytes: u64,
}

impl RangeSum {
    /// Adds the figures of another shard.
    pub(crate) fn add(&mut self, other: Self) {
        self.count += other.count;
        self.digest = self.digest.wrapping_add(other.digest);
        self.bytes += other.bytes;
    }
}

/// A key that the read of a range returns.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RangeRow {
    /// The key.
    pub key: Key,
    /// Its value and version.
    pub found: VersionedValue,
    /// The time that it has left.
    pub ttl: Option<Ttl>,
}

/// One shard's part of a range.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RangePart {
    /// The figures.
    pub sum: RangeSum,
    /// The entries of a read, in its order.
    pub rows: Vec<RangeRow>,
    /// Whether the shard has withheld further entries of a page.
    pub has_more: bool,
}

/// The sizes of the values that outlines lack, by key. Their rows have an empty value instead.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withheld(pub(crate) BTreeMap<Key, u64>);

impl Withheld {
    /// Adds the sizes of another shard.
    pub fn add(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Whether `row` lacks its value.
    pub fn lacks(&self, row: &RangeRow) -> bool {
        row.found.value.is_empty() && self.0.contains_key(&row.key)
    }

    /// The size of `row` with its value, in bytes.
    pub(crate) fn row_bytes(&self, row: &RangeRow) -> u64 {
        let value = self.0.get(&row.key).copied();
        row_bytes(row.key.as_bytes(), &[]) + value.unwrap_or(row.found.value.len() as u64)
    }
}

/// The result of reading a range.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Page {
    /// The entries, in the order of the read.
    pub rows: Vec<RangeRow>,
    /// Whether more keys may follow.
    pub has_more: bool,
    /// The range that has exactly these entries.
    pub covered: KeyRange,
    /// The version of that range.
    pub version: Option<RangeVersion>,
}

/// The results of the ranges of a committed transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct RangeResults {
    /// The result of each read.
    pub pages: Vec<Page>,
    /// The number of keys that each deleted range had.
    pub deleted: Vec<u64>,
}

pub(crate) fn entry_hash(key: &[u8], version: Version) -> u128 {
    let mut bytes = [0; 32];
    bytes[..16].copy_from_slice(&XxHash3_128::oneshot(key).to_le_bytes());
    bytes[16..24].copy_from_slice(&version.epoch.to_le_bytes());
    bytes[24..].copy_from_slice(&version.counter.to_le_bytes());
    XxHash3_128::oneshot(&bytes)
}

pub(crate) fn row_bytes(key: &[u8], value: &[u8]) -> u64 {
    ITEM_BYTES + (key.len() + value.len()) as u64
}

/// The most that one shard returns for a page.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PageShare {
    pub(crate) keys: usize,
    /// The number of groups. A group is a partition, or a key outside any partition. Only groups are spread evenly
    /// among the shards.
    pub(crate) groups: usize,
    pub(crate) bytes: u64,
}

impl PageShare {
    /// The share of a range that is read whole.
    pub(crate) fn whole() -> Self {
        Self {
            keys: Limit::RangeKeys.get(),
            groups: usize::MAX,
            bytes: u64::MAX,
        }
    }
}

/// The share of one of `shards` in a page of `limit` keys.
pub(crate) fn share_of_page(limit: usize, shards: NonZeroU16) -> PageShare {
    let page_bytes = Limit::PageBytes.get() as u64;
    let bytes = 2 * page_bytes / u64::from(shards.get());
    PageShare {
        keys: limit,
        groups: 2 * limit / usize::from(shards.get()) + Limit::PageSlackKeys.get(),
        bytes: bytes.min(page_bytes),
    }
}

/// Like [`share_of_page`], with fewer groups for a large page: the mean plus four standard deviations.
///
/// Only a query may use it. The reply to a command is replicated state, and must be the same in every release.
pub(crate) fn share_of_view_page(limit: usize, shards: NonZeroU16) -> PageShare {
    let (share, mean) = (
        share_of_page(limit, shards),
        limit / usize::from(shards.get()),
    );
    PageShare {
        groups: share
            .groups
            .min(mean + 4 * mean.isqrt() + Limit::PageSlackKeys.get()),
        ..share
    }
}

/// Adds the parts of one shard to the `sums` of all ranges.
pub(crate) fn add_parts(sums: &mut Vec<RangeSum>, parts: &[RangePart]) {
    sums.resize(sums.len().max(parts.len()), RangeSum::default());
    for (sum, part) in sums.iter_mut().zip(parts) {
        sum.add(part.sum);
    }
}

/// The checks of ranges that fail with these sums of all shards.
pub(crate) fn failed_checks(predicates: &Predicates, sums: &[RangeSum]) -> Vec<FailedPredicate> {
    let checks = predicates.range_checks.iter().zip(sums);
    let failures = checks.filter_map(|(check, sum)| {
        let has_digest =
            needs_digest(check.test) && (1..=RANGE_KEYS_MAX as u64).contains(&sum.count);
        let actual = has_digest.then(|| sum.digest.into());
        (!check.test.holds(sum.count, actual)).then_some(FailedPredicate::Range {
            at: check.at,
            count: sum.count,
            actual,
        })
    });
    failures.collect()
}

pub(crate) fn needs_digest(test: RangeTest) -> bool {
    matches!(test, RangeTest::Version(Some(_)))
}

/// A range that is deleted, or read without a limit.
pub(crate) struct WholeRange<'a> {
    /// The index among all [ranges](Predicates::ranges).
    pub(crate) index: usize,
    pub(crate) range: &'a KeyRange,
    pub(crate) is_read: bool,
}

pub(crate) fn whole_ranges(predicates: &Predicates) -> impl Iterator<Item = WholeRange<'_>> {
    let reads = predicates
        .range_reads
        .iter()
        .map(|read| read.limit.is_none().then_some((&read.range, true)));
    let deletes = predicates
        .range_deletes
        .iter()
        .map(|delete| Some((&delete.range, false)));
    let indexed = (predicates.range_checks.len()..).zip(reads.chain(deletes));
    indexed.filter_map(|(index, whole)| {
        whole.map(|(range, is_read)| WholeRange {
            index,
            range,
            is_read,
        })
    })
}

/// The index of a range that is read or deleted whole, and has more than [`RANGE_KEYS_MAX`] keys.
pub(crate) fn oversized(predicates: &Predicates, sums: &[RangeSum]) -> Option<usize> {
    let is_oversized = |sum: &RangeSum| Limit::RangeKeys.is_exceeded_by(sum.count);
    let mut whole = whole_ranges(predicates).map(|range| range.index);
    whole.find(|index| sums.get(*index).is_some_and(is_oversized))
}

/// The index of the range with which the deletions exceed [their common bound](PartSize::excess_deletion).
pub(crate) fn excess_deletion(predicates: &Predicates, sums: &[RangeSum]) -> Option<usize> {
    let others = predicates.range_checks.len() + predicates.range_reads.len();
    let size = PartSize {
        bytes: deleted_bytes(predicates, sums),
        keys: sums.iter().skip(others).map(|sum| sum.count).collect(),
    };
    Some(others + size.excess_deletion()?)
}

/// The size of the rows in the `parts` of one shard, in bytes.
pub(crate) fn rows_bytes(predicates: &Predicates, parts: &[RangePart]) -> u64 {
    let reads = parts.iter().skip(predicates.range_checks.len());
    let reads = reads.take(predicates.range_reads.len());
    reads.map(|part| part.sum.bytes).sum()
}

/// An upper bound of the size of all pages that result from these sums, in bytes.
pub(crate) fn read_bytes(predicates: &Predicates, sums: &[RangeSum]) -> u64 {
    let sums = sums.iter().skip(predicates.range_checks.len());
    let bytes = |(read, sum): (&RangeRead, &RangeSum)| match read.limit {
        Some(_) => sum.bytes.min(Limit::PageBytes.get() as u64),
        None => sum.bytes,
    };
    predicates.range_reads.iter().zip(sums).map(bytes).sum()
}

/// The size of the rows of `parts` that are within the limit of `read`, in bytes; `None` if it has no limit.
pub(crate) fn first_rows_bytes<'a>(
    read: &RangeRead,
    parts: impl Iterator<Item = &'a RangePart>,
) -> Option<u64> {
    let limit = read.limit?;
    let mut rows: Vec<_> = parts.flat_map(|part| &part.rows).collect();
    rows.sort_by(|one, other| order(read, one, other));
    let bytes = |row: &&RangeRow| row_bytes(row.key.as_bytes(), row.found.value.as_bytes());
    Some(rows.iter().take(limit).map(bytes).sum())
}

/// Drops the rows of `parts` that cannot be in the page of `read`, whatever the other shards return. The row that exceeds
/// the size of a page stays, so that [`Page::merge`] ends the page as it would with all rows.
pub(crate) fn drop_spare_rows(read: &RangeRead, parts: Vec<&mut RangePart>) {
    let Some(limit) = read.limit else {
        return;
    };
    let mut rows: Vec<_> = parts.iter().flat_map(|part| &part.rows).collect();
    rows.sort_by(|one, other| order(read, one, other));
    let mut bytes = 0;
    let last = rows.into_iter().zip(1_usize..).find_map(|(row, number)| {
        bytes += row_bytes(row.key.as_bytes(), row.found.value.as_bytes());
        (limit == number || Limit::PageBytes.is_exceeded_by(bytes)).then(|| row.clone())
    });
    let Some(last) = last else {
        return;
    };
    for part in parts {
        let is_kept = |row: &RangeRow| order(read, row, &last).is_le();
        let kept = part.rows.partition_point(is_kept);
        // A shortened part lacks no key of the page, so its last row must not end the page.
        part.has_more &= kept == part.rows.len();
        part.rows.truncate(kept);
    }
}

fn order(read: &RangeRead, one: &RangeRow, other: &RangeRow) -> Ordering {
    let order = one.key.cmp(&other.key);
    if read.reverse { order.reverse() } else { order }
}

/// The size of the keys that are deleted with these sums, in bytes.
pub(crate) fn deleted_bytes(predicates: &Predicates, sums: &[RangeSum]) -> u64 {
    let others = predicates.range_checks.len() + predicates.range_reads.len();
    sums.iter().skip(others).map(|sum| sum.bytes).sum()
}

/// Combines the parts of all shards.
pub(crate) fn merge(
    predicates: &Predicates,
    shards: Vec<Vec<RangePart>>,
    withheld: &Withheld,
) -> RangeResults {
    let checks = predicates.range_checks.len();
    let mut shards: Vec<_> = shards
        .into_iter()
        .map(|parts| parts.into_iter().skip(checks))
        .collect();
    let mut next_range = || -> Vec<_> { shards.iter_mut().filter_map(Iterator::next).collect() };
    let pages = predicates.range_reads.iter();
    let pages = pages
        .map(|read| Page::merge(read, next_range(), withheld))
        .collect();
    let count = |_| next_range().iter().map(|part| part.sum.count).sum();
    let deleted = predicates.range_deletes.iter().map(count).collect();
    RangeResults { pages, deleted }
}

impl Page {
    /// Combines the parts or the outlines that all shards have returned for `read`.
    pub fn merge(read: &RangeRead, parts: Vec<RangePart>, withheld: &Withheld) -> Self {
        // Each row, and whether its shard has withheld keys after it.
        let mut all = Vec::new();
        for part in parts {
            let last_of_more = part.has_more.then_some(part.rows.len());
            let rows = part.rows.into_iter().zip(1..);
            all.extend(rows.map(|(row, number)| (row, Some(number) == last_of_more)));
        }
        all.sort_by(|(one, _), (other, _)| order(read, one, other));
        let (mut rows, mut bytes, mut has_more) = (Vec::with_capacity(all.len()), 0, false);
        for (row, precedes_withheld) in all {
            bytes += withheld.row_bytes(&row);
            if read.limit.is_some() && Limit::PageBytes.is_exceeded_by(bytes) {
                has_more = true;
                break;
            }
            rows.push(row);
            has_more = precedes_withheld || Some(rows.len()) == read.limit;
            if has_more {
                break;
            }
        }
        let covered = match rows.last() {
            Some(last) if has_more => read.range.up_to(&last.key, read.reverse),
            _ => read.range.clone(),
        };
        let hashes = rows
            .iter()
            .map(|row| entry_hash(row.key.as_bytes(), row.found.version));
        Self {
            version: hashes.reduce(u128::wrapping_add).map(RangeVersion::from),
            rows,
            has_more,
            covered,
        }
    }
}
