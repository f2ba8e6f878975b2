//! Finds the slot of a key by its hash.
//!
//! The table is resized incrementally, so that no command takes time in proportion to its shard. A resize begins with
//! an empty table, into which each write migrates a few slots. Lookups fall back on the old table meanwhile.
//!
//! The old table never changes. A slot is migrated before its entry moves, and each lookup compares the key in the
//! slot. So an outdated slot number in the old table matches nothing.

use std::{hash::BuildHasher as _, mem};

use foldhash::fast::FixedState;
use hashbrown::HashTable;

use super::{
    entry::SlotNumber,
    slots::{FindSlot, Slots},
};

/// The slots that one write migrates.
const STEP_SLOTS: usize = 64;

/// A table with at most this many buckets does not shrink.
const SMALL_BUCKETS: usize = 1024;

/// The slot numbers of a [`Slots`], by the hashes of their keys.
#[derive(Debug, Clone)]
pub(crate) struct HashIndex {
    table: HashTable<SlotNumber>,
    resize: Option<Box<Resize>>,
    hasher: FixedState,
}

#[derive(Debug, Clone)]
struct Resize {
    old_table: HashTable<SlotNumber>,
    /// All slots before this one are migrated. Going by slots misses the cache less often than going by buckets.
    next_slot: usize,
}

impl HashIndex {
    /// Indexes all `slots`. The seed makes hash collisions hard to provoke.
    pub(crate) fn new(slots: &Slots, seed: u64) -> Self {
        let mut index = Self {
            table: HashTable::with_capacity(slots.len()),
            resize: None,
            hasher: FixedState::with_seed(seed),
        };
        for slot in (0..slots.len()).map(SlotNumber::new) {
            index.add(index.hash(slots.key(slot)), slot, slots);
        }
        index
    }

    #[inline]
    pub(crate) fn hash(&self, key: &[u8]) -> u64 {
        self.hasher.hash_one(key)
    }

    /// The slot of `key`, which has `hash`.
    #[inline]
    pub(crate) fn find(&self, hash: u64, key: &[u8], slots: &Slots) -> Option<SlotNumber> {
        match self.table.find(hash, |&slot| slots.key(slot) == key) {
            Some(&slot) => Some(slot),
            None => self.resize.as_ref()?.find(hash, key, slots),
        }
    }

    /// The slot that most likely has `key`. Reads no slot.
    #[inline]
    pub(crate) fn guess(&self, key: &[u8]) -> Option<SlotNumber> {
        self.table.find(self.hash(key), |_| true).copied()
    }

    pub(crate) fn slot_finder(&self) -> impl FindSlot {
        |slots: &Slots, key: &[u8]| {
            self.find(self.hash(key), key, slots)
                .expect("every slot is indexed")
        }
    }

    /// Adds a new slot, whose key has `hash`.
    pub(crate) fn insert(&mut self, hash: u64, slot: SlotNumber, slots: &Slots) {
        if self.table.len() == self.table.capacity() {
            self.begin_resize(slots);
        }
        self.add(hash, slot, slots);
    }

    fn add(&mut self, hash: u64, slot: SlotNumber, slots: &Slots) {
        self.table
            .insert_unique(hash, slot, |&it| self.hasher.hash_one(slots.key(it)));
    }

    /// Lets two entries trade their slots.
    pub(crate) fn swap(&mut self, one: SlotNumber, other: SlotNumber, slots: &mut Slots) {
        let both = [one, other];
        let hashes = both.map(|slot| self.migrate(slot, slots));
        let indexed = self
            .table
            .get_disjoint_mut(hashes, |which, &slot| slot == both[which]);
        let [first, second] = indexed.map(|slot| slot.expect("every slot is indexed"));
        mem::swap(first, second);
        slots.swap(one, other);
    }

    /// Removes the entry in the slot `freed`. The last entry takes that slot.
    pub(crate) fn swap_remove(&mut self, freed: SlotNumber, slots: &mut Slots) {
        let last = SlotNumber::new(slots.len() - 1);
        let [freed_hash, last_hash] = [freed, last].map(|slot| self.migrate(slot, slots));
        slots.swap_remove(freed, self.slot_finder());
        let indexed = self.table.find_entry(freed_hash, |&slot| slot == freed);
        indexed.expect("every slot is indexed").remove();
        if freed != last {
            let indexed = self.table.find_mut(last_hash, |&slot| slot == last);
            *indexed.expect("every slot is indexed") = freed;
        }
        self.shrink(slots);
    }

    /// Halves the table once less than a third of it is used. The memory limit counts only the entries, so the table and
    /// the capacity of the slots must follow them.
    fn shrink(&mut self, slots: &mut Slots) {
        let buckets = self.buckets();
        if buckets > SMALL_BUCKETS && slots.len() < buckets / 3 {
            slots.shrink_to(capacity_for(slots));
            self.begin_resize(slots);
        }
    }

    pub(crate) fn buckets(&self) -> usize {
        self.table.num_buckets()
    }

    fn begin_resize(&mut self, slots: &Slots) {
        debug_assert!(self.resize.is_none(), "a resize ends before the next");
        let table = HashTable::with_capacity(capacity_for(slots));
        self.resize = Some(Box::new(Resize {
            old_table: mem::replace(&mut self.table, table),
            next_slot: 0,
        }));
    }

    /// Takes the next step of a resize, if there is one. Each write must end with this call.
    #[inline]
    pub(crate) fn advance_resize(&mut self, slots: &Slots) {
        if let Some(resize) = &mut self.resize {
            let first = resize.next_slot;
            resize.next_slot += STEP_SLOTS;
            self.migrate_from(first, slots);
        }
    }

    #[cold]
    fn migrate_from(&mut self, first: usize, slots: &Slots) {
        let end = slots.len().min(first + STEP_SLOTS);
        for slot in (first..end).map(SlotNumber::new) {
            self.migrate(slot, slots);
        }
        if end == slots.len() {
            self.resize = None;
        }
    }

    /// Adds `slot` to the new table, unless it is there. Returns the hash of its key.
    fn migrate(&mut self, slot: SlotNumber, slots: &Slots) -> u64 {
        let hash = self.hash(slots.key(slot));
        if self.resize.is_some() && self.table.find(hash, |&it| it == slot).is_none() {
            self.add(hash, slot, slots);
        }
        hash
    }
}

impl Resize {
    #[cold]
    fn find(&self, hash: u64, key: &[u8], slots: &Slots) -> Option<SlotNumber> {
        let has_key = |slot: &SlotNumber| slot.index() < slots.len() && slots.key(*slot) == key;
        self.old_table.find(hash, has_key).copied()
    }
}

/// The capacity of a resized table. It leaves at least 35 % of the buckets used, and room for a quarter more. The
/// writes of one resize change the number of slots by less than 2 %, so they cannot make the next one due.
fn capacity_for(slots: &Slots) -> usize {
    slots.len() + slots.len() / 4 + 1
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;
    use trandb_common::{Key, Value};

    use super::*;

    /// Grows to 5,000 keys and shrinks to 100, with inserts, swaps and removals throughout.
    #[test]
    fn keys_are_found_during_a_resize_and_no_write_migrates_many() {
        let (mut slots, mut rng) = (Slots::default(), Rng::with_seed(1));
        let mut index = HashIndex::new(&slots, 1);
        let mut names = (0..u32::MAX).map(|number| Key::new(&number.to_string()).expect("legal"));
        let find =
            |index: &HashIndex, slots: &Slots, key: &[u8]| index.find(index.hash(key), key, slots);
        for (target, inserts_of_ten) in [(5_000, 6), (100, 2)] {
            let mut writes_during_resizes = 0;
            while slots.len() != target {
                let (buckets, indexed) = (index.buckets(), index.table.len());
                let [one, other] =
                    [(); 2].map(|()| SlotNumber::new(rng.usize(..slots.len().max(1))));
                match rng.u8(..10) {
                    draw if draw < inserts_of_ten || slots.len() == 0 => {
                        let key = names.next().expect("enough");
                        let slot = SlotNumber::new(slots.len());
                        slots.push(&key, &Value::try_from("").expect("legal"), 0);
                        index.insert(index.hash(key.as_bytes()), slot, &slots);
                    }
                    8.. if one != other => index.swap(one, other, &mut slots),
                    _ => {
                        let key = slots.key(one).to_vec();
                        index.swap_remove(one, &mut slots);
                        assert_eq!(find(&index, &slots, &key), None);
                    }
                }
                let is_resizing = index.resize.is_some();
                index.advance_resize(&slots);
                let kept = if index.buckets() == buckets {
                    indexed
                } else {
                    0
                };
                assert!(index.table.len() <= kept + STEP_SLOTS + 2);
                assert!(index.resize.is_some() || index.table.len() == slots.len());
                if is_resizing {
                    writes_during_resizes += 1;
                    for slot in (0..slots.len()).map(SlotNumber::new) {
                        assert_eq!(find(&index, &slots, slots.key(slot)), Some(slot));
                    }
                }
            }
            assert!((50..500).contains(&writes_during_resizes));
        }
    }
}
