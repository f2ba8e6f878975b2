//! The limits on what one transaction reads and deletes.

use super::{Entry, Now, Store};
use crate::api::{Key, Range, Read, Transaction, Write};

/// The size that a row has beside its key and value, in bytes.
const ROW_BYTES: usize = 64;

/// No row is larger in a run that can reach the limit of bytes.
const ROW_BYTES_MAX: usize = 2 * ROW_BYTES;

fn row_bytes((key, entry): (&Key, &Entry)) -> usize {
    ROW_BYTES + key.len() + entry.value.len()
}

/// The ranges that a transaction reads without a limit.
fn whole_reads(transaction: &Transaction) -> impl Iterator<Item = Range> {
    transaction.reads.iter().filter_map(|read| match read {
        Read::Page(page) if page.limit.is_none() => Some(page.covered(None)),
        _ => None,
    })
}

/// The numbers of keys that are limited: that of each whole read, and that of all deleted ranges together.
fn limited_counts(transaction: &Transaction, count: impl Fn(&Range) -> usize) -> Vec<usize> {
    let deleted = transaction.writes.iter().map(|write| match write {
        Write::DeleteRange(range) => count(range),
        _ => 0,
    });
    let reads = whole_reads(transaction).map(|range| count(&range));
    reads.chain([deleted.sum()]).collect()
}

impl Store {
    /// Whether the transaction certainly exceeds a limit.
    pub(super) fn is_too_large(&self, transaction: &Transaction, now: Now) -> bool {
        let rows = |range| Vec::from_iter(self.range(&range).filter(|(_, it)| !it.may_be_due(now)));
        let keys = || limited_counts(transaction, |range| rows(range.clone()).len()).into_iter();
        let bytes = || whole_reads(transaction).flat_map(rows).map(row_bytes);
        let limits = self.limits;
        (limits.range_keys).is_some_and(|most| keys().any(|count| count > most))
            || (limits.read_bytes).is_some_and(|most| bytes().sum::<usize>() > most)
    }

    /// Whether the server may find the transaction too large, if it also sees `restless` keys of other moments. Each
    /// shard may fill a page by itself, so a page counts with all keys of its range.
    pub(crate) fn may_be_too_large(&self, transaction: &Transaction, restless: usize) -> bool {
        let keys = limited_counts(transaction, |range| self.range(range).count() + restless);
        let of_range = |range: &Range| {
            self.range(range).map(row_bytes).sum::<usize>() + restless * ROW_BYTES_MAX
        };
        let reads = transaction.reads.iter().map(|read| match read {
            Read::Key(_) => ROW_BYTES_MAX,
            Read::Page(page) => of_range(&page.covered(None)),
        });
        let writes = transaction.writes.iter().map(|write| match write {
            Write::Update(..) => ROW_BYTES_MAX,
            Write::DeleteRange(range) => of_range(range),
            _ => 0,
        });
        let bytes: usize = reads.chain(writes).sum();
        let limits = self.limits;
        (limits.range_keys).is_some_and(|most| keys.iter().any(|count| *count > most))
            || limits.read_bytes.is_some_and(|most| bytes > most)
    }
}
