//! The entries of a shard: found by hash, listed in byte order, compact.
//!
//! `slots` stores the entries densely, `index` finds a slot by the hash of its key, and
//! `sorted_keys` lists the slots by key. The last entry moves into the slot of a deleted one, so
//! that memory stays dense. `docs/operating/sizing.md` lists the bytes per key.
//!
//! The expiring entries occupy the first slots, so only they need a place in `deadlines`.

use std::{cmp::Ordering, sync::OnceLock};

use trandb_common::{Key, Value};

use super::{
    deadlines::Deadlines,
    entry::{Entry, SlotNumber, Undo},
    generations::{Change, Generations},
    hash_index::HashIndex,
    slots::Slots,
    sorted_keys::SortedKeys,
    undo_log::{SnapshotHandle, UndoLog},
};
use crate::LogTime;

/// A map from keys to values that can be listed in byte order.
#[derive(Debug, Clone)]
pub(crate) struct KeyMap {
    slots: Slots,
    deadlines: Deadlines,
    index: HashIndex,
    /// Empty from [`suspend_order`](Self::suspend_order) until the order is needed.
    sorted_keys: OnceLock<SortedKeys>,
    undo_log: UndoLog<Key, Undo>,
    generations: Generations,
}

impl KeyMap {
    /// Creates an empty map. The seed makes hash collisions hard to provoke. No result depends on
    /// it.
    pub(crate) fn new(seed: u64) -> Self {
        KeyMapBuilder::default().build(seed)
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Drops the order of the keys, so that writes need not maintain it.
    pub(crate) fn suspend_order(&mut self) {
        self.sorted_keys.take();
    }

    /// The order of the keys. Sorts them if it was suspended.
    pub(crate) fn order(&self) -> &SortedKeys {
        self.sorted_keys
            .get_or_init(|| SortedKeys::new(&self.slots))
    }

    /// The memory that packing saves, in bytes.
    pub(crate) fn packing_savings(&self) -> u64 {
        self.slots.packing_savings()
    }

    #[inline]
    fn find(&self, key: &Key) -> Option<SlotNumber> {
        let key = key.as_bytes();
        self.index.find(self.index.hash(key), key, &self.slots)
    }

    #[inline]
    pub(crate) fn get(&self, key: &Key) -> Option<Entry<'_>> {
        self.find(key).map(|slot| self.entry(slot))
    }

    fn entry(&self, slot: SlotNumber) -> Entry<'_> {
        self.slots
            .get(slot)
            .with_deadline(self.deadlines.get(slot.index()))
    }

    /// The number of entries with a deadline.
    pub(crate) fn expiring_count(&self) -> usize {
        self.deadlines.len()
    }

    /// The entries whose deadline is `now` or earlier. Their order depends on the map's history.
    pub(crate) fn due(&self, now: LogTime) -> impl Iterator<Item = Entry<'_>> {
        self.deadlines
            .due(now)
            .map(|index| self.entry(SlotNumber::new(index)))
    }

    /// Sets or removes the deadline of an entry, and returns the entry's new slot.
    fn set_deadline(&mut self, slot: SlotNumber, deadline: Option<LogTime>) -> SlotNumber {
        let expiring = self.deadlines.len();
        let to = match (slot.index() < expiring, deadline) {
            (false, None) => return slot,
            (true, Some(deadline)) => {
                self.deadlines.set(slot.index(), deadline);
                return slot;
            }
            (false, Some(deadline)) => {
                self.deadlines.push(deadline);
                SlotNumber::new(expiring)
            }
            (true, None) => {
                self.deadlines.swap_remove(slot.index());
                SlotNumber::new(expiring - 1)
            }
        };
        if to != slot {
            self.swap_slots(slot, to);
        }
        to
    }

    /// Examines the next `count` expiring entries, and [shelves](Deadlines::shelve) the deadlines of the selected keys.
    pub(crate) fn shelve_deadlines(&mut self, count: usize, is_selected: impl Fn(&[u8]) -> bool) {
        self.deadlines.shelve(count, |index| {
            is_selected(self.slots.key(SlotNumber::new(index)))
        });
    }

    /// Lets [`shelve_deadlines`](Self::shelve_deadlines) examine all entries again.
    pub(crate) fn restart_shelving(&mut self) {
        self.deadlines.restart_shelving();
    }

    fn swap_slots(&mut self, one: SlotNumber, other: SlotNumber) {
        if let Some(order) = self.sorted_keys.get_mut() {
            order.swap(one, other, &self.slots);
        }
        self.index.swap(one, other, &mut self.slots);
    }

    /// Reads the start, the middle and the end of the entry that most likely has `key`.
    pub(crate) fn prefetch(&self, key: &Key) {
        if let Some(slot) = self.index.guess(key.as_bytes()) {
            let Entry { counter, value, .. } = self.slots.get(slot);
            let middle = value.get(value.len() / 2);
            std::hint::black_box((counter, middle.copied(), value.last().copied()));
        }
    }

    /// Sets the entry of `key`. Shows the previous value to `replaced`.
    pub(crate) fn insert(
        &mut self,
        key: &Key,
        value: &Value,
        counter: u64,
        deadline: Option<LogTime>,
        replaced: impl FnOnce(&[u8]),
    ) {
        let hash = self.index.hash(key.as_bytes());
        let found = self.index.find(hash, key.as_bytes(), &self.slots);
        self.record_change(key, found, Some((counter, value)));
        let slot = if let Some(slot) = found {
            replaced(self.slots.get(slot).value);
            let find_slot = self.index.slot_finder();
            self.slots.set(slot, key, value, counter, find_slot);
            slot
        } else {
            let slot = SlotNumber::new(self.slots.len());
            self.slots.push(key, value, counter);
            self.index.insert(hash, slot, &self.slots);
            if let Some(order) = self.sorted_keys.get_mut() {
                order.insert(slot, &self.slots);
            }
            slot
        };
        self.set_deadline(slot, deadline);
        self.index.advance_resize(&self.slots);
    }

    /// Removes the entry of `key`, and returns whether there was one. Shows it to `removed`.
    pub(crate) fn remove(&mut self, key: &Key, removed: impl FnOnce(Entry<'_>)) -> bool {
        let record = |map: &mut Self, key: &Key, found| map.record_change(key, found, None);
        self.remove_with(key, record, removed)
    }

    /// Like [`remove`](Self::remove), for an entry that no view reads.
    pub(crate) fn discard(&mut self, key: &Key, removed: impl FnOnce(Entry<'_>)) {
        let record = |map: &mut Self, key: &Key, found: Option<SlotNumber>| {
            let deadline = |slot: SlotNumber| map.deadlines.get(slot.index());
            let before = |slot| Undo::new(map.slots.get(slot).with_deadline(deadline(slot)), false);
            map.undo_log.record(key, || found.map(before));
        };
        self.remove_with(key, record, removed);
    }

    fn remove_with(
        &mut self,
        key: &Key,
        record: impl FnOnce(&mut Self, &Key, Option<SlotNumber>),
        removed: impl FnOnce(Entry<'_>),
    ) -> bool {
        let Some(found) = self.find(key) else {
            return false;
        };
        record(self, key, Some(found));
        self.undo_log.note_removal(key);
        removed(self.slots.get(found));
        let freed = self.set_deadline(found, None);
        if let Some(order) = self.sorted_keys.get_mut() {
            order.remove(key.as_bytes(), &self.slots);
            let last = SlotNumber::new(self.slots.len() - 1);
            if freed != last {
                order.relocate(self.slots.key(last), freed, &self.slots);
            }
        }
        self.index.swap_remove(freed, &mut self.slots);
        self.index.advance_resize(&self.slots);
        true
    }

    /// Records the before-image of `key`, whose entry is in the slot `found`. `after` is its new counter and value.
    fn record_change(
        &mut self,
        key: &Key,
        found: Option<SlotNumber>,
        after: Option<(u64, &Value)>,
    ) {
        let before = || {
            let slot = found?;
            Some(
                self.slots
                    .get(slot)
                    .with_deadline(self.deadlines.get(slot.index())),
            )
        };
        let keeps_value = || {
            let is_same = |(entry, (counter, value)): (Entry<'_>, (_, &Value))| {
                counter == entry.counter && value.as_bytes() == entry.value
            };
            before().zip(after).is_some_and(is_same)
        };
        self.undo_log
            .record(key, || Some(Undo::new(before()?, keeps_value())));
        if !self.generations.is_empty() {
            let change = match after {
                None => Change::Removal,
                _ if keeps_value() => Change::Deadline,
                _ => Change::Value,
            };
            self.generations.record(key, before(), change);
        }
    }

    /// The before-images of views.
    pub(crate) fn generations(&self) -> &Generations {
        &self.generations
    }

    pub(crate) fn generations_mut(&mut self) -> &mut Generations {
        &mut self.generations
    }

    /// The entries after the text `from`, in byte order. An entry equal to `from` is included if
    /// `inclusive`.
    pub(crate) fn iter_from(&self, from: &str, inclusive: bool) -> impl Iterator<Item = Entry<'_>> {
        self.range(move |key| match key.cmp(from.as_bytes()) {
            Ordering::Equal if !inclusive => Ordering::Less,
            order => order.min(Ordering::Equal),
        })
    }

    /// The entries of a range, in byte order. `locate` compares a key with the range.
    pub(crate) fn range(
        &self,
        locate: impl Fn(&[u8]) -> Ordering,
    ) -> impl DoubleEndedIterator<Item = Entry<'_>> {
        self.order()
            .range(locate, &self.slots)
            .flatten()
            .map(|&number| self.entry(number))
    }

    /// The number of entries in a [range](Self::range). Visits none of them.
    pub(crate) fn count(&self, locate: impl Fn(&[u8]) -> Ordering) -> usize {
        self.order()
            .range(locate, &self.slots)
            .map(<[_]>::len)
            .sum()
    }

    /// Starts recording before-images for the snapshot `handle`.
    pub(crate) fn begin_snapshot(&mut self, handle: &SnapshotHandle) {
        self.undo_log.begin_snapshot(handle);
    }

    /// Drops the before-images of the keys up to `last`, which the snapshot has read.
    pub(crate) fn pass_in_snapshot(&mut self, last: &Key) {
        self.undo_log.pass(last);
    }

    /// Stops recording before-images and drops them.
    pub(crate) fn end_snapshot(&mut self) {
        self.undo_log.end_snapshot();
    }

    /// The memory of the before-images for a snapshot or a backup, in bytes.
    pub(crate) fn undo_bytes(&self) -> u64 {
        self.undo_log.bytes() + self.generations.backup_bytes()
    }

    /// Whether a change of `key` would record such a before-image.
    pub(crate) fn would_record(&self, key: &Key) -> bool {
        let is_backed_up = |entry| self.generations.would_keep(key, entry);
        self.undo_log.would_record(key)
            || (self.generations.serves_backup() && self.get(key).is_some_and(is_backed_up))
    }

    /// The entries after `after` as they were when the snapshot began, in byte order. Returns
    /// `None` if a newer snapshot has replaced it.
    pub(crate) fn iter_at_snapshot(
        &self,
        handle: &SnapshotHandle,
        after: Option<&Key>,
    ) -> Option<impl Iterator<Item = Entry<'_>>> {
        let now = self.iter_from(after.map_or("", Key::as_str), after.is_none());
        let now = now.map(|entry| (entry.key, entry));
        let entries = self
            .undo_log
            .iter_at_snapshot(handle, after, now, Key::as_bytes)?;
        Some(entries.map(|(_, entry)| entry))
    }
}

/// Builds a map from ascending keys. The hash index is built once, at the end.
#[derive(Debug, Default)]
pub(crate) struct KeyMapBuilder {
    slots: Slots,
    deadlines: Deadlines,
    sorted_keys: SortedKeys,
}

impl KeyMapBuilder {
    /// Adds an entry, whose key must follow all earlier ones.
    pub(crate) fn push(
        &mut self,
        key: &Key,
        value: &Value,
        counter: u64,
        deadline: Option<LogTime>,
    ) {
        let slot = SlotNumber::new(self.slots.len());
        self.slots.push(key, value, counter);
        self.sorted_keys.insert(slot, &self.slots);
        let Some(deadline) = deadline else { return };
        let first_permanent = SlotNumber::new(self.deadlines.len());
        self.deadlines.push(deadline);
        if first_permanent != slot {
            self.sorted_keys.swap(slot, first_permanent, &self.slots);
            self.slots.swap(slot, first_permanent);
        }
    }

    /// See [`KeyMap::packing_savings`].
    pub(crate) fn packing_savings(&self) -> u64 {
        self.slots.packing_savings()
    }

    /// Returns the map. See [`KeyMap::new`] for the `seed`.
    pub(crate) fn build(self, seed: u64) -> KeyMap {
        KeyMap {
            index: HashIndex::new(&self.slots, seed),
            slots: self.slots,
            deadlines: self.deadlines,
            sorted_keys: self.sorted_keys.into(),
            undo_log: UndoLog::default(),
            generations: Generations::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn key(text: &str) -> Key {
        Key::new(text).expect("legal")
    }

    fn value(text: &str) -> Value {
        Value::try_from(text).expect("legal")
    }

    fn insert(
        map: &mut KeyMap,
        key: &Key,
        value: &Value,
        counter: u64,
        deadline: Option<LogTime>,
    ) -> Option<Value> {
        let mut old = None;
        map.insert(key, value, counter, deadline, |value| {
            old = Value::copy_from(value).ok();
        });
        old
    }

    fn remove(map: &mut KeyMap, key: &Key) -> Option<Value> {
        let mut old = None;
        assert_eq!(
            map.remove(key, |entry| old = Some(entry.to_value())),
            old.is_some()
        );
        old
    }

    fn keys(map: &KeyMap) -> Vec<&str> {
        map.iter_from("", true)
            .map(|entry| str::from_utf8(entry.key).expect("text"))
            .collect()
    }

    #[test]
    fn last_slot_fills_deleted_slot() {
        let mut map = KeyMap::new(0);
        for (i, k) in ["b", "a", "c"].into_iter().enumerate() {
            insert(&mut map, &key(k), &value(k), i as u64, None);
        }
        assert_eq!(remove(&mut map, &key("b")), Some(value("b")));
        assert_eq!(keys(&map), ["a", "c"]);
        assert_eq!(map.get(&key("c")).expect("there").to_value(), value("c"));
        assert_eq!(remove(&mut map, &key("b")), None);
    }

    #[test]
    fn keys_stay_sorted_across_block_splits() {
        let mut map = KeyMap::new(0);
        let name = |i: u32| key(&format!("{:05}", (i * 7919) % 10_000));
        for i in 0..10_000 {
            insert(&mut map, &name(i), &value(""), 0, None);
        }
        assert!(map.order().block_count() >= 10_000 / 512);
        assert!(keys(&map).is_sorted());
        for i in 0..9_900 {
            assert!(remove(&mut map, &name(i)).is_some());
        }
        assert!(
            map.order().block_count() <= 10,
            "{} blocks for 100 keys",
            map.order().block_count()
        );
        assert_eq!(keys(&map).len(), 100);
        assert!(keys(&map).is_sorted());
    }

    #[test]
    fn index_follows_the_entries_and_halves_once() {
        let mut map = KeyMap::new(0);
        for i in 0..20_000 {
            insert(&mut map, &key(&i.to_string()), &value(""), 0, None);
        }
        let mut sizes = vec![map.index.buckets()];
        for i in 0..20_000 {
            assert!(remove(&mut map, &key(&i.to_string())).is_some());
            let buckets = map.index.buckets();
            assert!(buckets <= 1024 || map.len() >= buckets / 3, "{i}");
            sizes.push(buckets);
        }
        sizes.dedup();
        assert_eq!(sizes, [32_768, 16_384, 8_192, 4_096, 2_048, 1_024]);
    }

    #[test]
    fn built_map_finds_entries_with_their_deadlines() {
        let entries = (0..2_000).map(|number| {
            let deadline = (number % 3 == 1).then_some(LogTime(number));
            (key(&format!("{number:04}")), number, deadline)
        });
        let mut builder = KeyMapBuilder::default();
        for (key, counter, deadline) in entries.clone() {
            builder.push(&key, &value("v"), counter, deadline);
        }
        let map = builder.build(1);
        assert!(keys(&map).is_sorted());
        for (key, counter, deadline) in entries {
            let found = map.get(&key).map(|entry| (entry.counter, entry.deadline));
            assert_eq!(found, Some((counter, deadline)));
        }
    }

    #[derive(Debug, Clone)]
    enum Step {
        Insert(u16, u64),
        Remove(u16),
        From(u16, bool),
        SuspendOrder,
    }

    fn any_step(keys: u16) -> impl Strategy<Value = Step> {
        prop_oneof![
            300 => (0..keys, any::<u64>()).prop_map(|(k, n)| Step::Insert(k, n)),
            200 => (0..keys).prop_map(Step::Remove),
            100 => (0..keys, any::<bool>()).prop_map(|(k, inclusive)| Step::From(k, inclusive)),
            1 => Just(Step::SuspendOrder),
        ]
    }

    /// Entries move between the expiring and the other slots, over several blocks of sorted keys.
    #[test]
    fn deadlines_and_ranges_follow_their_keys() {
        let (mut map, mut model) = (KeyMap::new(1), BTreeMap::new());
        let name = |number: u64| {
            key(&format!(
                "{:04}",
                number.wrapping_mul(2_654_435_761) % 7_919 % 3_000
            ))
        };
        for step in 0..20_000 {
            let deadline = (step % 3 == 0).then_some(LogTime(step));
            if step % 5 == 0 {
                assert_eq!(
                    remove(&mut map, &name(step)).is_some(),
                    model.remove(&name(step)).is_some()
                );
            } else {
                insert(&mut map, &name(step), &value(""), step, deadline);
                model.insert(name(step), deadline);
            }
            if step % 97 == 0 {
                let range = name(step + 1)..name(step + 2);
                let locate = |key: &[u8]| {
                    if key < range.start.as_bytes() {
                        Ordering::Less
                    } else {
                        (key >= range.end.as_bytes()).cmp(&false)
                    }
                };
                let expected = model
                    .iter()
                    .filter(|(key, _)| range.contains(key))
                    .map(|(key, deadline)| (key.as_bytes(), *deadline));
                assert_eq!(map.count(locate), expected.clone().count());
                assert!(
                    map.range(locate)
                        .rev()
                        .map(|entry| (entry.key, entry.deadline))
                        .eq(expected.rev()),
                    "step {step}"
                );
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        /// Few keys make operations collide; many keys make blocks split and merge.
        #[test]
        fn key_map_matches_btree_map(
            steps in prop_oneof![
                prop::collection::vec(any_step(20), 0..300),
                prop::collection::vec(any_step(3_000), 0..6_000),
            ],
        ) {
            let mut map = KeyMap::new(1);
            let mut model: BTreeMap<Key, (Value, u64)> = BTreeMap::new();
            let name = |k: u16| key(&format!("k{k}"));
            for step in steps {
                match step {
                    Step::Insert(k, counter) => {
                        let v = value(&counter.to_string());
                        let old = insert(&mut map, &name(k), &v, counter, None);
                        let expected = model.insert(name(k), (v, counter)).map(|(v, _)| v);
                        prop_assert_eq!(old, expected);
                    }
                    Step::Remove(k) => {
                        prop_assert_eq!(
                            remove(&mut map, &name(k)),
                            model.remove(&name(k)).map(|(v, _)| v)
                        );
                    }
                    Step::SuspendOrder => map.suspend_order(),
                    Step::From(k, inclusive) => {
                        let from = name(k);
                        let expected: Vec<_> = model
                            .keys()
                            .filter(|k| **k > from || (inclusive && **k == from))
                            .map(Key::as_bytes)
                            .collect();
                        let found: Vec<_> = map.iter_from(from.as_str(), inclusive).map(|s| s.key).collect();
                        prop_assert_eq!(found, expected);
                    }
                }
                prop_assert_eq!(map.len(), model.len());
            }
            let found: Vec<_> =
                map.iter_from("", true).map(|s| (s.to_key(), (s.to_value(), s.counter))).collect();
            prop_assert_eq!(found, model.clone().into_iter().collect::<Vec<_>>());
            for (key, (value, counter)) in &model {
                let slot = map.get(key).expect("the model has it");
                prop_assert_eq!((&slot.to_value(), &slot.counter), (value, counter));
            }
        }
    }
}
