//! The lock table: the keys that undecided transactions have locked.
//!
//! A key is locked exclusively by one attempt, or shared by several. A range is always locked as shared,
//! and keeps out writers of all its keys, present or not (I17). The table never waits: callers
//! retry. It is almost always empty, and a lookup then costs one comparison.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Included, Unbounded},
};

use serde::{Deserialize, Serialize};
use trandb_common::{Key, KeyRange};

/// The order in which a loop reads the pages of a view. It needs no key that it has passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoopOrder {
    /// From the least key on.
    Forward,
    /// From the greatest key on.
    Reverse,
}

/// An attempt of a coordinator to commit a transaction. Every attempt has a unique id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AttemptId(pub u128);

impl AttemptId {
    /// The upper two bits of the id's counter, which no counter reaches.
    const KIND: u128 = 0b11 << 62;
    const OF_BACKUP: u128 = 0b01 << 62;
    /// In the id of a view, these bits of the counter give way to the order of its loop.
    const FORWARD: u128 = 1 << 45;
    const REVERSE: u128 = 1 << 46;

    /// Marks the id as that of a backup's view. Backups have their own limits of views, old values and disk space.
    #[must_use]
    pub fn of_backup(self) -> Self {
        Self(self.0 & !Self::KIND | Self::OF_BACKUP)
    }

    /// Whether the id has [that mark](Self::of_backup).
    pub fn is_of_backup(self) -> bool {
        self.0 & Self::KIND == Self::OF_BACKUP
    }

    /// Notes in the id of a view whether it serves a loop, and in which order.
    #[must_use]
    pub fn with_loop_order(self, order: Option<LoopOrder>) -> Self {
        let mark = order.map_or(0, |order| match order {
            LoopOrder::Forward => Self::FORWARD,
            LoopOrder::Reverse => Self::REVERSE,
        });
        Self(self.0 & !(Self::FORWARD | Self::REVERSE) | mark)
    }

    pub(crate) fn loop_order(self) -> Option<LoopOrder> {
        match self.0 & (Self::FORWARD | Self::REVERSE) {
            Self::FORWARD => Some(LoopOrder::Forward),
            Self::REVERSE => Some(LoopOrder::Reverse),
            _ => None,
        }
    }
}

/// A lock on one key. The collections are ordered, so that every replica has the same state.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Lock {
    Exclusive(AttemptId),
    /// At least one holder.
    Shared(BTreeSet<AttemptId>),
}

impl Lock {
    fn holders(&self) -> impl Iterator<Item = AttemptId> {
        let (writer, readers) = match self {
            Self::Exclusive(holder) => (Some(holder), None),
            Self::Shared(holders) => (None, Some(holders)),
        };
        writer
            .into_iter()
            .chain(readers.into_iter().flatten())
            .copied()
    }
}

/// The locks of one shard.
///
/// An attempt acquires all of its locks or none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct LockTable {
    by_key: BTreeMap<Key, Lock>,
    by_attempt: BTreeMap<AttemptId, BTreeSet<Key>>,
    ranges: BTreeMap<AttemptId, Vec<KeyRange>>,
}

impl LockTable {
    /// Whether there are no locks.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty() && self.ranges.is_empty()
    }

    /// The attempt whose locks prevent `attempt` from locking these keys, if any. Does not iterate
    /// over the keys if the table is empty.
    pub fn conflict<'a>(
        &self,
        attempt: AttemptId,
        shared: impl IntoIterator<Item = &'a Key>,
        exclusive: impl IntoIterator<Item = &'a Key>,
    ) -> Option<AttemptId> {
        if self.is_empty() {
            return None;
        }
        let mut exclusive = exclusive.into_iter();
        let mut shared = shared.into_iter();
        exclusive
            .find_map(|key| self.holders(key).find(|holder| *holder != attempt))
            .or_else(|| {
                shared.find_map(|key| {
                    self.exclusive_holder(key)
                        .filter(|holder| *holder != attempt)
                })
            })
    }

    /// All attempts that block writes of `key`.
    pub(crate) fn holders<'a>(&'a self, key: &'a Key) -> impl Iterator<Item = AttemptId> + 'a {
        let of_key = self.by_key.get(key).into_iter().flat_map(Lock::holders);
        of_key.chain(self.range_holders(key))
    }

    /// Locks the `shared` and `exclusive` keys for `attempt`, all or none.
    ///
    /// A key in both lists is locked exclusively. Acquiring a lock again changes nothing.
    ///
    /// # Errors
    ///
    /// An attempt that holds a conflicting lock.
    pub fn acquire(
        &mut self,
        attempt: AttemptId,
        shared: &[Key],
        exclusive: &[Key],
    ) -> Result<(), AttemptId> {
        if let Some(holder) = self.conflict(attempt, shared, exclusive) {
            return Err(holder);
        }
        for key in exclusive {
            self.by_key.insert(key.clone(), Lock::Exclusive(attempt));
        }
        for key in shared {
            let lock = self.by_key.entry(key.clone());
            if let Lock::Shared(holders) = lock.or_insert_with(|| Lock::Shared(BTreeSet::new())) {
                holders.insert(attempt);
            }
        }
        if !(shared.is_empty() && exclusive.is_empty()) {
            let held = self.by_attempt.entry(attempt).or_default();
            held.extend(shared.iter().chain(exclusive).cloned());
        }
        Ok(())
    }

    /// Releases all locks of `attempt`, if it has any.
    pub fn release(&mut self, attempt: AttemptId) {
        self.ranges.remove(&attempt);
        for key in self.by_attempt.remove(&attempt).unwrap_or_default() {
            let free = match self.by_key.get_mut(&key) {
                Some(Lock::Shared(holders)) => {
                    holders.remove(&attempt);
                    holders.is_empty()
                }
                Some(Lock::Exclusive(_)) => true,
                None => false,
            };
            if free {
                self.by_key.remove(&key);
            }
        }
    }

    /// The attempt that blocks reads of `key`.
    pub fn exclusive_holder(&self, key: &Key) -> Option<AttemptId> {
        match self.by_key.get(key)? {
            Lock::Exclusive(holder) => Some(*holder),
            Lock::Shared(_) => None,
        }
    }

    /// The attempt that blocks plain writes of `key`; of several, the one with the smallest id.
    pub fn holder(&self, key: &Key) -> Option<AttemptId> {
        if self.is_empty() {
            return None;
        }
        self.key_holder(key)
            .or_else(|| self.range_holders(key).next())
    }

    /// Like [`holder`](Self::holder), without the locks of ranges.
    pub(crate) fn key_holder(&self, key: &Key) -> Option<AttemptId> {
        self.by_key.get(key).and_then(|lock| lock.holders().next())
    }

    /// Unlocks the ranges of `attempt`, and returns them.
    pub(crate) fn take_ranges(&mut self, attempt: AttemptId) -> Vec<KeyRange> {
        self.ranges.remove(&attempt).unwrap_or_default()
    }

    /// Locks `ranges` for `attempt`. They stand still once they have no other [writer](Self::writer_in).
    pub(crate) fn acquire_ranges(&mut self, attempt: AttemptId, ranges: Vec<KeyRange>) {
        if !ranges.is_empty() {
            self.ranges.insert(attempt, ranges);
        }
    }

    /// An attempt that has locked a key of `range` exclusively. The key need not have a value yet.
    pub(crate) fn writer_in(&self, range: &KeyRange) -> Option<AttemptId> {
        self.locks_in(range).find_map(|lock| match lock {
            Lock::Exclusive(holder) => Some(*holder),
            Lock::Shared(_) => None,
        })
    }

    fn locks_in<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a Lock> {
        let prefix = Key::new(&range.prefix).ok();
        let least = [&prefix, &range.start, &range.after]
            .into_iter()
            .flatten()
            .max();
        self.by_key
            .range::<Key, _>((least.map_or(Unbounded, Included), Unbounded))
            .take_while(|(key, _)| range.locate(key.as_bytes()).is_le())
            .filter_map(|(key, lock)| range.contains(key).then_some(lock))
    }

    fn range_holders<'a>(&'a self, key: &'a Key) -> impl Iterator<Item = AttemptId> + 'a {
        let holders = self.ranges.iter();
        holders.filter_map(|(attempt, ranges)| {
            let covers_key = ranges.iter().any(|range| range.contains(key));
            covers_key.then_some(*attempt)
        })
    }

    /// The locked ranges of each attempt.
    pub(crate) fn ranges(&self) -> &BTreeMap<AttemptId, Vec<KeyRange>> {
        &self.ranges
    }

    /// The lock of each key: with the [ranges](Self::ranges) the complete state.
    pub(crate) fn by_key(&self) -> &BTreeMap<Key, Lock> {
        &self.by_key
    }

    /// Creates a table with these locks. Returns `None` if a shared lock has no holders.
    pub(crate) fn from_locks(by_key: BTreeMap<Key, Lock>) -> Option<Self> {
        let mut by_attempt: BTreeMap<AttemptId, BTreeSet<Key>> = BTreeMap::new();
        for (key, lock) in &by_key {
            lock.holders().next()?;
            for holder in lock.holders() {
                by_attempt.entry(holder).or_default().insert(key.clone());
            }
        }
        Some(Self {
            by_key,
            by_attempt,
            ranges: BTreeMap::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ONE: AttemptId = AttemptId(1);
    const TWO: AttemptId = AttemptId(2);

    fn key(text: &str) -> Key {
        Key::new(text).expect("legal")
    }

    fn keys(names: &[&str]) -> Vec<Key> {
        names.iter().map(|name| key(name)).collect()
    }

    #[test]
    fn shared_lock_without_holders_is_rejected() {
        let lock = |holders: &[AttemptId]| {
            let lock = Lock::Shared(holders.iter().copied().collect());
            LockTable::from_locks(BTreeMap::from([(key("a"), lock)]))
        };
        assert_eq!(lock(&[]), None);
        let shared = lock(&[ONE, TWO]).expect("two share it");
        assert_eq!(shared.holder(&key("a")), Some(ONE));
    }

    #[test]
    fn exclusive_lock_blocks_all_others() {
        let mut locks = LockTable::default();
        assert_eq!(locks.acquire(ONE, &[], &keys(&["a"])), Ok(()));
        assert_eq!(locks.acquire(TWO, &[], &keys(&["a"])), Err(ONE));
        assert_eq!(locks.acquire(TWO, &keys(&["a"]), &[]), Err(ONE));
        assert_eq!(locks.holder(&key("a")), Some(ONE));
        assert_eq!(locks.exclusive_holder(&key("a")), Some(ONE));
    }

    #[test]
    fn shared_lock_blocks_only_writers() {
        let mut locks = LockTable::default();
        assert_eq!(locks.acquire(ONE, &keys(&["a"]), &[]), Ok(()));
        assert_eq!(locks.acquire(TWO, &keys(&["a"]), &[]), Ok(()));
        assert_eq!(locks.acquire(TWO, &[], &keys(&["a"])), Err(ONE));
        assert_eq!(locks.holder(&key("a")), Some(ONE));
        assert_eq!(locks.exclusive_holder(&key("a")), None);
    }

    #[test]
    fn acquire_is_all_or_nothing() {
        let mut locks = LockTable::default();
        locks.acquire(ONE, &[], &keys(&["b"])).expect("free");
        assert_eq!(
            locks.acquire(TWO, &keys(&["c"]), &keys(&["a", "b"])),
            Err(ONE)
        );
        assert_eq!(locks.holder(&key("a")), None);
        assert_eq!(locks.holder(&key("c")), None);
    }

    #[test]
    fn sole_reader_can_upgrade_to_writer() {
        let mut locks = LockTable::default();
        locks.acquire(ONE, &keys(&["a"]), &[]).expect("free");
        assert_eq!(locks.acquire(ONE, &[], &keys(&["a"])), Ok(()));
        assert_eq!(locks.exclusive_holder(&key("a")), Some(ONE));
        assert!(!locks.is_empty());
        locks.release(ONE);
        assert!(locks.is_empty());
    }

    #[test]
    fn key_in_both_lists_is_locked_exclusively() {
        let mut locks = LockTable::default();
        locks
            .acquire(ONE, &keys(&["a"]), &keys(&["a"]))
            .expect("free");
        assert_eq!(locks.exclusive_holder(&key("a")), Some(ONE));
    }

    #[test]
    fn releasing_one_reader_leaves_the_other() {
        let mut locks = LockTable::default();
        locks.acquire(ONE, &keys(&["a"]), &[]).expect("free");
        locks.acquire(TWO, &keys(&["a"]), &[]).expect("shared");
        locks.release(ONE);
        assert_eq!(locks.holder(&key("a")), Some(TWO));
    }

    proptest! {
        /// A key has at most one writer or many readers, and releasing every attempt empties the
        /// table.
        #[test]
        fn conflicting_locks_are_never_both_held(
            asks in prop::collection::vec(
                (0_u128..4, prop::collection::vec(0_u8..5, 0..3),
                 prop::collection::vec(0_u8..5, 0..3), any::<bool>()),
                0..40,
            ),
        ) {
            let mut locks = LockTable::default();
            let mut held: BTreeMap<u128, (BTreeSet<u8>, BTreeSet<u8>)> = BTreeMap::new();
            let name = |k: u8| key(&k.to_string());
            for (attempt, shared, exclusive, release) in asks {
                if release {
                    locks.release(AttemptId(attempt));
                    held.remove(&attempt);
                    continue;
                }
                let others = || held.iter().filter(|(other, _)| **other != attempt);
                let free = exclusive
                    .iter()
                    .all(|k| others().all(|(_, (s, x))| !s.contains(k) && !x.contains(k)))
                    && shared.iter().all(|k| others().all(|(_, (_, x))| !x.contains(k)));
                let names = |ks: &[u8]| ks.iter().map(|k| name(*k)).collect::<Vec<_>>();
                let answer =
                    locks.acquire(AttemptId(attempt), &names(&shared), &names(&exclusive));
                prop_assert_eq!(answer.is_ok(), free);
                if free {
                    let (s, x) = held.entry(attempt).or_default();
                    s.extend(shared);
                    x.extend(exclusive);
                }
                for k in 0..5 {
                    let writer = held.iter().find(|(_, (_, x))| x.contains(&k)).map(|(a, _)| *a);
                    let anybody =
                        held.iter().any(|(_, (s, x))| s.contains(&k) || x.contains(&k));
                    prop_assert_eq!(locks.exclusive_holder(&name(k)), writer.map(AttemptId));
                    prop_assert_eq!(locks.holder(&name(k)).is_some(), anybody);
                }
            }
            for attempt in held.into_keys() {
                locks.release(AttemptId(attempt));
            }
            prop_assert_eq!(locks, LockTable::default());
        }
    }
}
