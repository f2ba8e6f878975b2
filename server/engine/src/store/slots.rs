//! The keys, values and versions of a shard, numbered without gaps.
//!
//! A small entry is packed into the [slab](super::slab) for its size. It needs no allocation of its own, and takes 13
//! bytes beside its key and value. Its value is copied when it is read. All other entries are
//! [large](super::large_entries).
//!
//! The last record of a slab moves into the place of a removed one. A record does not store its slot, so the caller
//! [finds](FindSlot) that by the record's key.

use trandb_common::{Key, Value};

use super::{
    entry::{Entry, SlotNumber, is_packed, packing_savings},
    large_entries::LargeEntries,
    slab::{Address, Slab},
};

/// The start of a packed record: the length of its key in one byte, then the counter of its version. Key and value
/// follow.
const HEADER_BYTES: usize = size_of::<u64>();

/// The largest counter that a header holds. An entry with a larger one is not packed. A restart raises
/// counters to a quarter of this at most.
const PACKED_COUNTER_MAX: u64 = u64::MAX >> u8::BITS;

/// The difference between the record sizes of two consecutive slabs, in bytes.
const SIZE_STEP: usize = 4;

/// A function that returns the slot of a present key.
pub(crate) trait FindSlot: FnOnce(&Slots, &[u8]) -> SlotNumber {}

impl<F: FnOnce(&Slots, &[u8]) -> SlotNumber> FindSlot for F {}

/// An array of entries.
#[derive(Debug, Clone, Default)]
pub(crate) struct Slots {
    locations: Vec<Location>,
    /// Indexed by [`slab_number`].
    slabs: Vec<Slab>,
    large: LargeEntries,
    packing_savings: u64,
}

/// The place of a slot's entry.
#[derive(Debug, Clone, Copy)]
#[repr(C, packed)]
struct Location {
    /// The address in its slab, or the two halves of the index among the large entries.
    address: Address,
    /// The length of key and value together, or [`LARGE`].
    length: u8,
}

/// The length that marks a large entry. No key is empty.
const LARGE: u8 = 0;

impl Location {
    fn large(index: usize) -> Self {
        let half = |bits: usize| u16::try_from(bits).expect("each entry has a slot number");
        let address = Address {
            page: half(index >> u16::BITS),
            record: half(index & usize::from(u16::MAX)),
        };
        Self {
            address,
            length: LARGE,
        }
    }

    fn large_index(self) -> usize {
        usize::from(self.address.page) << u16::BITS | usize::from(self.address.record)
    }
}

/// The length for the [`Location`] of an entry.
fn packed_length(key: &Key, value: &Value, counter: u64) -> u8 {
    let (key, value) = (key.as_bytes().len(), value.len());
    match u8::try_from(key + value) {
        Ok(length) if is_packed(key, value) && counter <= PACKED_COUNTER_MAX => length,
        _ => LARGE,
    }
}

/// The slab for entries of `length`; 0 for large entries.
fn slab_number(length: u8) -> usize {
    usize::from(length).div_ceil(SIZE_STEP)
}

impl Slots {
    pub(crate) fn len(&self) -> usize {
        self.locations.len()
    }

    /// The memory that packing saves, in bytes.
    pub(crate) fn packing_savings(&self) -> u64 {
        self.packing_savings
    }

    pub(crate) fn shrink_to(&mut self, capacity: usize) {
        self.locations.shrink_to(capacity);
    }

    /// The key in `slot`.
    #[inline]
    pub(crate) fn key(&self, slot: SlotNumber) -> &[u8] {
        self.key_at(self.locations[slot.index()])
    }

    #[inline]
    fn key_at(&self, location: Location) -> &[u8] {
        if location.length == LARGE {
            return self.large.get(location.large_index()).key;
        }
        let record = self.slabs[slab_number(location.length)].get(location.address);
        let (key_bytes, _, rest) = unpack(record);
        &rest[..key_bytes]
    }

    /// The entry in `slot`, without a deadline.
    #[inline]
    pub(crate) fn get(&self, slot: SlotNumber) -> Entry<'_> {
        let location = self.locations[slot.index()];
        if location.length == LARGE {
            return self.large.get(location.large_index());
        }
        let record = self.slabs[slab_number(location.length)].get(location.address);
        let (key_bytes, counter, rest) = unpack(record);
        let (key, value) = rest[..location.length.into()].split_at(key_bytes);
        Entry::packed(key, value, counter)
    }

    /// Adds a slot at the end.
    pub(crate) fn push(&mut self, key: &Key, value: &Value, counter: u64) {
        let location = self.store(key, value, counter);
        self.locations.push(location);
    }

    /// Replaces the value and the counter in `slot`, which has `key`.
    pub(crate) fn set(
        &mut self,
        slot: SlotNumber,
        key: &Key,
        value: &Value,
        counter: u64,
        find_slot: impl FindSlot,
    ) {
        let location = &mut self.locations[slot.index()];
        let length = packed_length(key, value, counter);
        if slab_number(length) != slab_number(location.length) {
            self.free(slot, find_slot);
            self.locations[slot.index()] = self.store(key, value, counter);
        } else if length == LARGE {
            self.large.set(location.large_index(), key, value, counter);
        } else {
            location.length = length;
            let record = self.slabs[slab_number(length)].get_mut(location.address);
            pack(record, key, value, counter);
        }
    }

    pub(crate) fn swap(&mut self, one: SlotNumber, other: SlotNumber) {
        self.locations.swap(one.index(), other.index());
    }

    /// Removes an entry. The last one takes its slot.
    pub(crate) fn swap_remove(&mut self, slot: SlotNumber, find_slot: impl FindSlot) {
        self.free(slot, find_slot);
        self.locations.swap_remove(slot.index());
    }

    fn store(&mut self, key: &Key, value: &Value, counter: u64) -> Location {
        let length = packed_length(key, value, counter);
        if length == LARGE {
            self.large.push(key, value, counter);
            return Location::large(self.large.len() - 1);
        }
        let missing = self.slabs.len()..slab_number(length) + 1;
        self.slabs
            .extend(missing.map(|number| Slab::new(HEADER_BYTES + number * SIZE_STEP)));
        let slab = &mut self.slabs[slab_number(length)];
        let address = slab.push();
        pack(slab.get_mut(address), key, value, counter);
        self.packing_savings += packing_savings(key.as_bytes().len());
        Location { address, length }
    }

    /// Frees the record of `slot`. The last record of its kind takes its place.
    fn free(&mut self, slot: SlotNumber, find_slot: impl FindSlot) {
        let freed = self.locations[slot.index()];
        let last = if freed.length == LARGE {
            Location::large(self.large.len() - 1)
        } else {
            let address = self.slabs[slab_number(freed.length)].last();
            Location { address, ..freed }
        };
        let moved = find_slot(self, self.key_at(last));
        if freed.length == LARGE {
            self.large.swap_remove(freed.large_index());
        } else {
            self.packing_savings -= packing_savings(self.key_at(freed).len());
            self.slabs[slab_number(freed.length)].swap_remove(freed.address);
        }
        self.locations[moved.index()].address = freed.address;
    }
}

fn pack(record: &mut [u8], key: &Key, value: &Value, counter: u64) {
    let key = key.as_bytes();
    let (header, rest) = record.split_at_mut(HEADER_BYTES);
    header.copy_from_slice(&(counter << u8::BITS | key.len() as u64).to_le_bytes());
    let (key_part, rest) = rest.split_at_mut(key.len());
    key_part.copy_from_slice(key);
    rest[..value.len()].copy_from_slice(value.as_bytes());
}

/// Returns the length of a record's key, its counter, and the bytes after its header.
#[inline]
fn unpack(record: &[u8]) -> (usize, u64, &[u8]) {
    let (header, rest) = record.split_first_chunk().expect("a record has its header");
    let counter = u64::from_le_bytes(*header) >> u8::BITS;
    (header[0].into(), counter, rest)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::store::entry::OwnedEntry;

    fn scan(slots: &Slots, key: &[u8]) -> SlotNumber {
        let mut all = (0..slots.len()).map(SlotNumber::new);
        all.find(|slot| slots.key(*slot) == key).expect("present")
    }

    #[test]
    fn small_entry_has_small_overhead() {
        let mut slots = Slots::default();
        let key = Key::new("sixteen-byte-key").expect("legal");
        slots.push(&key, &Value::try_from(vec![7; 128]).expect("legal"), 0);
        let Location { address, length } = slots.locations[0];
        let record = slots.slabs[slab_number(length)].get(address);
        assert_eq!(record.len() + size_of::<Location>(), 16 + 128 + 13);
    }

    #[test]
    fn index_of_a_large_entry_fits_its_location() {
        for index in [0, 65_535, 65_536, 4_000_000_000] {
            assert_eq!(Location::large(index).large_index(), index);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(30))]

        /// The sizes fill several pages of two slabs. Sizes and counters lie on both sides of the largest packed ones.
        /// Medium entries share a slab, change it, and outgrow the last one.
        #[test]
        fn slots_match_a_vector(
            steps in prop::collection::vec((0..7, any::<usize>(), prop_oneof![0..5_usize, 249..254_usize, 480..520_usize, 16_379..16_383_usize]), 0..2_000),
            first_counter in prop_oneof![Just(0), Just(PACKED_COUNTER_MAX - 300)],
        ) {
            let (mut slots, mut model) = (Slots::default(), Vec::<OwnedEntry>::new());
            for (counter, (action, pick, bytes)) in (first_counter..).zip(steps) {
                let key = Key::new(&format!("{:04}", counter - first_counter)).expect("legal");
                let value = Value::try_from(vec![pick.to_le_bytes()[0]; bytes]).expect("legal");
                let [one, other] = [pick, pick / 4_096].map(|pick| pick % model.len().max(1));
                match action {
                    0 if !model.is_empty() => {
                        slots.swap_remove(SlotNumber::new(one), scan);
                        model.swap_remove(one);
                    }
                    1 if !model.is_empty() => {
                        slots.swap(SlotNumber::new(one), SlotNumber::new(other));
                        model.swap(one, other);
                    }
                    2 | 3 if !model.is_empty() => {
                        slots.set(SlotNumber::new(one), &model[one].key, &value, counter, scan);
                        (model[one].value, model[one].counter) = (value, counter);
                    }
                    _ => {
                        slots.push(&key, &value, counter);
                        model.push(OwnedEntry { key, value, counter });
                    }
                }
            }
            let stored = (0..slots.len()).map(|index| slots.get(SlotNumber::new(index)).to_owned_entry());
            prop_assert_eq!(stored.collect::<Vec<_>>(), model);
            let packed = slots.len() - slots.large.len();
            prop_assert_eq!(slots.packing_savings(), packed as u64 * packing_savings(4));
        }
    }
}
