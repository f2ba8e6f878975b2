//! The entries of a shard that are not packed, numbered without gaps.
//!
//! An allocator returns only whole pages to the system. If a medium value had an allocation of its own, its deletion
//! would leave a gap that no larger value can use. So the key and the value of a medium entry lie in the
//! [slab](super::slab) for their size, which has no gaps. Only a larger value is [shared](is_shared).

use trandb_common::{Key, Value};

use super::{
    entry::{Entry, OwnedEntry},
    slab::{Address, Slab},
};

/// The largest medium entry: its key and value together, in bytes. A larger value leaves about a page unused, at most a
/// quarter of its size.
const MEDIUM_BYTES_MAX: usize = 16 * 1024;

/// A record begins with the number of its entry. Key and value follow.
const HEADER_BYTES: usize = size_of::<u32>();

/// The slabs for each doubling of the size. A record wastes at most this fraction.
const SLABS_PER_DOUBLING: usize = 32;

/// The size of the smallest records, in bytes.
const RECORD_BYTES_MIN: usize = 256;

/// Whether an entry of these sizes shares its value with readers and logs. Other values are copied when they are read.
pub(crate) fn is_shared(key_bytes: usize, value_bytes: usize) -> bool {
    key_bytes + value_bytes > MEDIUM_BYTES_MAX
}

/// An array of entries.
#[derive(Debug, Clone, Default)]
pub(super) struct LargeEntries {
    entries: Vec<LargeEntry>,
    /// Indexed by [`Sizes::slab`].
    slabs: Vec<Slab>,
}

#[derive(Debug, Clone)]
enum LargeEntry {
    Medium {
        sizes: Sizes,
        address: Address,
        counter: u64,
    },
    Shared(OwnedEntry),
}

/// The sizes of a medium entry, in bytes.
#[derive(Debug, Clone, Copy)]
struct Sizes {
    key: u16,
    value: u16,
    /// The number of the first slab whose records fit the entry.
    slab: u8,
}

impl Sizes {
    /// Returns `None` for an entry that shares its value.
    fn of(key: &Key, value: &Value) -> Option<Self> {
        let (key, value) = (key.as_bytes().len(), value.len());
        if is_shared(key, value) {
            return None;
        }
        let bytes = (HEADER_BYTES + key + value).max(RECORD_BYTES_MIN);
        let doublings = (bytes / RECORD_BYTES_MIN).ilog2() as usize;
        let first = RECORD_BYTES_MIN << doublings;
        let steps = (bytes - first).div_ceil(first / SLABS_PER_DOUBLING);
        Some(Self {
            key: key.try_into().ok()?,
            value: value.try_into().ok()?,
            slab: (doublings * SLABS_PER_DOUBLING + steps).try_into().ok()?,
        })
    }
}

/// The size of the records of a slab, in bytes.
fn record_bytes(slab: usize) -> usize {
    let first = RECORD_BYTES_MIN << (slab / SLABS_PER_DOUBLING);
    first + first / SLABS_PER_DOUBLING * (slab % SLABS_PER_DOUBLING)
}

impl LargeEntries {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    #[inline]
    pub(super) fn get(&self, number: usize) -> Entry<'_> {
        match self.entries[number] {
            LargeEntry::Shared(ref entry) => entry.as_entry(),
            LargeEntry::Medium {
                sizes,
                address,
                counter,
            } => {
                let record = self.slabs[usize::from(sizes.slab)].get(address);
                let (key, rest) = record[HEADER_BYTES..].split_at(sizes.key.into());
                Entry::packed(key, &rest[..sizes.value.into()], counter)
            }
        }
    }

    /// Adds an entry at the end.
    pub(super) fn push(&mut self, key: &Key, value: &Value, counter: u64) {
        let entry = self.store(self.len(), key, value, counter, None);
        self.entries.push(entry);
    }

    /// Replaces the value and the counter of an entry, which has `key`.
    pub(super) fn set(&mut self, number: usize, key: &Key, value: &Value, counter: u64) {
        let record = match (&mut self.entries[number], Sizes::of(key, value)) {
            (LargeEntry::Shared(entry), None) => {
                (entry.value, entry.counter) = (value.clone(), counter);
                return;
            }
            (LargeEntry::Medium { sizes, address, .. }, Some(new)) if sizes.slab == new.slab => {
                Some(*address)
            }
            _ => {
                self.free_record(number);
                None
            }
        };
        self.entries[number] = self.store(number, key, value, counter, record);
    }

    /// Removes an entry. The last one takes its number.
    pub(super) fn swap_remove(&mut self, number: usize) {
        self.free_record(number);
        self.entries.swap_remove(number);
        if let Some(LargeEntry::Medium { sizes, address, .. }) = self.entries.get(number) {
            let record = self.slabs[usize::from(sizes.slab)].get_mut(*address);
            write_number(record, number);
        }
        if self.len() < self.entries.capacity() / 4 {
            self.entries.shrink_to(2 * self.len());
        }
    }

    /// Returns the entry for `number`. A medium entry is written into `record`, or else into a new one.
    fn store(
        &mut self,
        number: usize,
        key: &Key,
        value: &Value,
        counter: u64,
        record: Option<Address>,
    ) -> LargeEntry {
        let Some(sizes) = Sizes::of(key, value) else {
            return LargeEntry::Shared(OwnedEntry {
                key: key.clone(),
                value: value.clone(),
                counter,
            });
        };
        let missing = self.slabs.len()..usize::from(sizes.slab) + 1;
        self.slabs.extend(missing.map(record_bytes).map(Slab::new));
        let slab = &mut self.slabs[usize::from(sizes.slab)];
        let address = record.unwrap_or_else(|| slab.push());
        let record = slab.get_mut(address);
        write_number(record, number);
        let (key_part, rest) = record[HEADER_BYTES..].split_at_mut(sizes.key.into());
        key_part.copy_from_slice(key.as_bytes());
        rest[..value.len()].copy_from_slice(value.as_bytes());
        LargeEntry::Medium {
            sizes,
            address,
            counter,
        }
    }

    /// Frees the record of an entry, if it has one. The last record of the slab takes its address.
    fn free_record(&mut self, number: usize) {
        let LargeEntry::Medium {
            sizes,
            address: freed,
            ..
        } = self.entries[number]
        else {
            return;
        };
        let slab = &mut self.slabs[usize::from(sizes.slab)];
        let moved = read_number(slab.get(slab.last()));
        slab.swap_remove(freed);
        if let LargeEntry::Medium { address, .. } = &mut self.entries[moved] {
            *address = freed;
        }
    }
}

fn write_number(record: &mut [u8], number: usize) {
    let number = u32::try_from(number).expect("each entry has a slot number");
    record[..HEADER_BYTES].copy_from_slice(&number.to_le_bytes());
}

fn read_number(record: &[u8]) -> usize {
    u32::from_le_bytes(*record.first_chunk().expect("a record has its header")) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_fits_its_entry_closely() {
        let key = Key::new("k").expect("legal");
        for bytes in RECORD_BYTES_MIN..=MEDIUM_BYTES_MAX {
            let value = Value::copy_from(&[0; MEDIUM_BYTES_MAX][1..bytes]).expect("legal");
            let record = record_bytes(Sizes::of(&key, &value).expect("medium").slab.into());
            let waste = record.checked_sub(HEADER_BYTES + bytes).expect("fits");
            assert!(waste < record / SLABS_PER_DOUBLING, "{bytes}");
        }
        assert_eq!(size_of::<LargeEntry>(), size_of::<OwnedEntry>());
    }
}
