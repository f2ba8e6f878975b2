//! Conditions, ranges and sessions in transactions, and their meaning on the map.

use arbitrary::Arbitrary;
use trandb_common::{
    Key, KeyRange,
    predicate::{
        KeyCondition, Predicates, RangeCheck, RangeDelete, RangeRead, RangeTest, ValueTest,
    },
};
use trandb_engine::{RangeResults, TransactionOps, ValidTransaction, VersionedValue};

use super::{Simulation, key, sessions::session, value};

/// The additions to a transaction on keys.
#[derive(Debug, Arbitrary)]
pub(super) struct PredicateInput {
    /// Most transactions with version checks of many keys fail, so these masks drop checks and writes.
    kept: (u8, u8, u8),
    condition: Option<(u8, AnyTest)>,
    /// A range that is empty, or has at most so many keys.
    range_check: Option<(AnyRange, Option<u8>)>,
    range_read: Option<AnyRead>,
    range_delete: Option<(AnyRange, bool)>,
    /// A session, and the mask of the writes under it.
    joins: Option<(u8, u8)>,
}

#[derive(Debug, Clone, Copy, Arbitrary)]
enum AnyTest {
    Exists(bool),
    Equals(u8),
    Between(i8, u8),
    SessionAlive,
}

#[derive(Debug, Clone, Copy, Arbitrary)]
pub(super) struct AnyRange {
    start: u8,
    end: Option<u8>,
}

#[derive(Debug, Clone, Copy, Arbitrary)]
pub(super) struct AnyRead {
    range: AnyRange,
    limit: u8,
    reverse: bool,
}

pub(super) type Rows = Vec<(Key, VersionedValue)>;

/// The rows of each range that was read, and the size of each that was deleted.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct RangeOutcome {
    pages: Vec<Rows>,
    deleted: Vec<u64>,
}

impl From<&RangeResults> for RangeOutcome {
    fn from(results: &RangeResults) -> Self {
        Self {
            pages: results.pages.iter().map(rows_of).collect(),
            deleted: results.deleted.clone(),
        }
    }
}

pub(super) fn rows_of(page: &trandb_engine::Page) -> Rows {
    let rows = page.rows.iter();
    rows.map(|row| (row.key.clone(), row.found.clone()))
        .collect()
}

/// The entries of `all` within the bounds of `range`.
pub(super) fn rows_in<'a>(
    all: impl IntoIterator<Item = (&'a Key, &'a VersionedValue)>,
    range: &KeyRange,
) -> Rows {
    let is_inside = |key: &Key| {
        range.start.iter().all(|start| key >= start) && range.end.iter().all(|end| key < end)
    };
    let rows = all.into_iter().filter(|(key, _)| is_inside(key));
    rows.map(|(key, found)| (key.clone(), found.clone()))
        .collect()
}

/// The page of `read`, from all rows of its range.
pub(super) fn page_of(mut rows: Rows, read: &RangeRead) -> Rows {
    if read.reverse {
        rows.reverse();
    }
    rows.truncate(read.limit.unwrap_or(usize::MAX));
    rows
}

impl AnyRange {
    fn range(self) -> KeyRange {
        let mut range = KeyRange::prefix("");
        range.start = Some(key(self.start.into()));
        range.end = self.end.map(|end| key(end.into()));
        range
    }
}

impl AnyRead {
    pub(super) const ALL: Self = Self {
        range: AnyRange {
            start: 0,
            end: None,
        },
        limit: 5,
        reverse: false,
    };

    pub(super) fn read(self, at: usize) -> RangeRead {
        let limit = usize::from(self.limit % 6) + 1;
        RangeRead::new(at, self.range.range(), Some(limit), self.reverse)
    }
}

/// Returns a function that yields the bits of `mask` in turn.
fn bits(mask: u8) -> impl FnMut() -> bool {
    let mut rest = u16::from(mask) << 1;
    move || {
        rest >>= 1;
        rest & 1 == 1
    }
}

impl PredicateInput {
    /// Returns `None` if the transaction is invalid.
    pub(super) fn transaction(&self, mut operations: TransactionOps) -> Option<ValidTransaction> {
        let (mut is_checked, mut is_written) = (bits(self.kept.0 & self.kept.1), bits(self.kept.2));
        operations.checks.retain(|_| is_checked());
        operations.writes.retain(|_| is_written());
        let (mut all, at) = (Predicates::default(), operations.checks.len());
        all.conditions.extend(self.condition.map(|(number, test)| {
            let test = match test {
                AnyTest::Exists(exists) => ValueTest::Exists(exists),
                AnyTest::Equals(text) => ValueTest::Equals(value(text)),
                AnyTest::Between(least, more) => {
                    ValueTest::Between(least.into(), i64::from(least) + i64::from(more))
                }
                AnyTest::SessionAlive => return KeyCondition::session_alive(at, session(number)),
            };
            KeyCondition::new(at, key(number.into()), test)
        }));
        if let Some((range, most)) = self.range_check {
            let count = |most| RangeTest::CountAtMost(u64::from(most) % 6);
            let test = most.map_or(RangeTest::Version(None), count);
            let at = at + all.conditions.len();
            all.range_checks = vec![RangeCheck::new(at, range.range(), test)];
        }
        let read = self.range_read.map(|any| any.read(operations.reads.len()));
        all.range_reads.extend(read);
        if let Some((range, true)) = self.range_delete {
            all.range_deletes = vec![RangeDelete::new(0, range.range())];
        }
        if let Some((number, mask)) = self.joins {
            let mut joins = bits(mask);
            for (index, write) in (all.range_deletes.len()..).zip(&operations.writes) {
                if write.value().is_some() && joins() {
                    all.join_session(index, write.key().clone(), session(number));
                }
            }
        }
        ValidTransaction::with_predicates(operations, all).ok()
    }
}

impl Simulation {
    /// Checks the conditions and ranges of a transaction that commits, reads its ranges, and deletes them.
    pub(super) fn apply_predicates(&mut self, body: &ValidTransaction) -> RangeOutcome {
        let mut outcome = RangeOutcome::default();
        let Some(predicates) = body.predicates() else {
            return outcome;
        };
        for condition in &predicates.conditions {
            let found = self.map.get(&condition.key).map(|found| &found.value);
            let holds = match &condition.test {
                ValueTest::Exists(exists) => found.is_some() == *exists,
                ValueTest::Equals(expected) => found == Some(expected),
                // Each value is one byte, and an absent key counts as 0.
                ValueTest::Between(least, most) => found
                    .map_or(Some(0), |value| {
                        char::from(value.as_bytes()[0]).to_digit(10)
                    })
                    .is_some_and(|digit| (*least..=*most).contains(&digit.into())),
                _ => true,
            };
            assert!(holds, "a commit despite {condition:?}");
        }
        for check in &predicates.range_checks {
            let most = match check.test {
                RangeTest::CountAtMost(most) => most,
                _ => 0,
            };
            let count = rows_in(&self.map, &check.range).len() as u64;
            assert!(count <= most, "a phantom in {check:?}");
        }
        for read in &predicates.range_reads {
            let rows = rows_in(&self.map, &read.range);
            outcome.pages.push(page_of(rows, read));
        }
        for delete in &predicates.range_deletes {
            let rows = rows_in(&self.map, &delete.range);
            outcome.deleted.push(rows.len() as u64);
            for (key, _) in rows {
                self.map.remove(&key);
                self.sessions.leave(&key);
            }
        }
        outcome
    }
}
