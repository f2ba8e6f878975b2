//! The entries of a shard, and the memory that they take.

use serde::{Deserialize, Serialize};
use trandb_common::{
    Key, Value, Version,
    limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX},
    mutation::INTEGER_BYTES_MAX,
};

use super::undo_log::{MemorySize, Restore};
use crate::{LogTime, Mutation};

/// Memory of an entry that is not packed, beside its value and a long key, in bytes: its slot (about 64), its share of
/// the hash index and the sorted keys (about 16), and the overhead of a shared value (about 32).
const ENTRY_BYTES: u64 = 112;
/// Keys up to this length are stored in the slot.
const INLINE_KEY_BYTES: usize = 24;
/// The allocator's overhead for a longer key.
const HEAP_KEY_BYTES: u64 = 16;

/// The largest [packed](super::slots) entry: its key and value together, in bytes. A copy of that size costs about as
/// much as the atomic counter of a shared value.
const PACKED_BYTES_MAX: usize = 255;
/// Memory of a packed entry beside its key and value, in bytes: its slot (13), padding (up to 3), and its share of the
/// hash index (6 to 15) and the sorted keys (4 to 8). The second table during a resize of the index is not counted.
const PACKED_ENTRY_BYTES: u64 = 32;

/// Additional memory of an entry that expires, in bytes.
pub(crate) const DEADLINE_BYTES: u64 = 9;

/// The memory of the largest entry, in bytes.
pub(crate) const ENTRY_BYTES_MAX: u64 =
    ENTRY_BYTES + DEADLINE_BYTES + HEAP_KEY_BYTES + KEY_BYTES_MAX as u64 + VALUE_BYTES_MAX as u64;

/// The memory of an entry that is not packed: a large one, or a before-image. No entry takes more.
///
/// This size must not change. Prepared attempts and batches store it, and it decides which views outlast their budget.
pub(crate) fn entry_bytes(key: &Key, value_bytes: usize) -> u64 {
    unpacked_key_bytes(key.as_bytes().len()) + value_bytes as u64
}

fn unpacked_key_bytes(key_bytes: usize) -> u64 {
    if key_bytes <= INLINE_KEY_BYTES {
        ENTRY_BYTES
    } else {
        ENTRY_BYTES + HEAP_KEY_BYTES + key_bytes as u64
    }
}

/// Whether an entry of these sizes is packed.
pub(crate) fn is_packed(key_bytes: usize, value_bytes: usize) -> bool {
    key_bytes + value_bytes <= PACKED_BYTES_MAX
}

/// The memory by which a packed entry stays below [`entry_bytes`].
pub(crate) fn packing_savings(key_bytes: usize) -> u64 {
    unpacked_key_bytes(key_bytes) - PACKED_ENTRY_BYTES - key_bytes as u64
}

/// The memory of an entry in its shard, as counted by [`Shard::bytes`](crate::Shard::bytes).
pub(crate) fn stored_bytes(key: &Key, value_bytes: usize) -> u64 {
    let key_bytes = key.as_bytes().len();
    if is_packed(key_bytes, value_bytes) {
        PACKED_ENTRY_BYTES + (key_bytes + value_bytes) as u64
    } else {
        entry_bytes(key, value_bytes)
    }
}

/// The length of the value that `write` would create for a new key, at most.
pub(crate) fn written_value_bytes(write: &Mutation) -> usize {
    let integer = if write.is_update() {
        INTEGER_BYTES_MAX
    } else {
        0
    };
    write.value().map_or(integer, Value::len)
}

/// The [`entry_bytes`] that `write` would create for a new key, with its deadline. No write adds more.
pub(crate) fn written_bytes(write: &Mutation) -> u64 {
    entry_bytes(write.key(), written_value_bytes(write)) + write.ttl().map_or(0, |_| DEADLINE_BYTES)
}

/// A value with its version.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct VersionedValue {
    /// The bytes, shared with the shard.
    pub value: Value,
    /// The version.
    pub version: Version,
}

/// A view of an entry. Its version consists of the shard's epoch and the counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Entry<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
    /// The value, if it is [shared](super::large_entries::is_shared).
    shared: Option<&'a Value>,
    pub(crate) counter: u64,
    pub(crate) deadline: Option<LogTime>,
}

impl<'a> Entry<'a> {
    pub(crate) fn packed(key: &'a [u8], value: &'a [u8], counter: u64) -> Self {
        Self {
            key,
            value,
            shared: None,
            counter,
            deadline: None,
        }
    }

    pub(crate) fn with_deadline(self, deadline: Option<LogTime>) -> Self {
        Self { deadline, ..self }
    }

    pub(crate) fn is_due(self, now: LogTime) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }

    pub(crate) fn to_key(self) -> Key {
        Self::key_of(self.key)
    }

    /// Converts the key of an entry.
    pub(crate) fn key_of(stored: &[u8]) -> Key {
        let key = str::from_utf8(stored)
            .ok()
            .and_then(|text| Key::new(text).ok());
        key.expect("a stored key is valid")
    }

    /// Shares a large value, and copies a small one.
    pub(crate) fn to_value(self) -> Value {
        match self.shared {
            Some(value) => value.clone(),
            None => Value::copy_from(self.value).expect("a packed value is small"),
        }
    }

    pub(crate) fn to_owned_entry(self) -> OwnedEntry {
        OwnedEntry {
            key: self.to_key(),
            value: self.to_value(),
            counter: self.counter,
        }
    }
}

/// An entry without its deadline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OwnedEntry {
    pub(crate) key: Key,
    pub(crate) value: Value,
    pub(crate) counter: u64,
}

impl OwnedEntry {
    pub(crate) fn as_entry(&self) -> Entry<'_> {
        Entry {
            shared: Some(&self.value),
            ..Entry::packed(self.key.as_bytes(), self.value.as_bytes(), self.counter)
        }
    }
}

/// An entry and its deadline before a change.
#[derive(Debug, Clone)]
pub(crate) struct BeforeImage {
    entry: OwnedEntry,
    deadline: Option<LogTime>,
    /// Whether only the deadline has changed. The image then has no copy of the value.
    pub(crate) lacks_value: bool,
}

impl BeforeImage {
    /// The image of `entry` before a change that `keeps_value`, or not.
    pub(crate) fn new(entry: Entry<'_>, keeps_value: bool) -> Self {
        let without_value = Entry::packed(entry.key, &[], entry.counter);
        Self {
            entry: if keeps_value { without_value } else { entry }.to_owned_entry(),
            deadline: entry.deadline,
            lacks_value: keeps_value,
        }
    }

    /// Takes the value from a later image of the key.
    pub(crate) fn complete(&mut self, later: Self) {
        (self.entry, self.lacks_value) = (later.entry, later.lacks_value);
    }
}

impl<'a> From<&'a BeforeImage> for Entry<'a> {
    fn from(image: &'a BeforeImage) -> Self {
        image.entry.as_entry().with_deadline(image.deadline)
    }
}

impl MemorySize for BeforeImage {
    fn bytes(&self) -> u64 {
        let OwnedEntry { key, value, .. } = &self.entry;
        entry_bytes(key, value.len())
    }
}

/// The before-image of a key for a snapshot of the shard.
#[derive(Debug, Clone)]
pub(crate) enum Undo {
    /// The whole entry.
    Entry(BeforeImage),
    /// The deadline of an entry whose value is unchanged, and the length of its key.
    Deadline(Option<LogTime>, usize),
}

impl Undo {
    /// The image of `entry` before a change that `keeps_value`, or not.
    pub(crate) fn new(entry: Entry<'_>, keeps_value: bool) -> Self {
        if keeps_value {
            Self::Deadline(entry.deadline, entry.key.len())
        } else {
            Self::Entry(BeforeImage::new(entry, false))
        }
    }
}

impl<'a> Restore<'a, Undo> for Entry<'a> {
    fn restore(was: &'a Undo, now: Option<Self>) -> Self {
        match was {
            Undo::Entry(image) => image.into(),
            Undo::Deadline(deadline, _) => now.expect("it is unchanged").with_deadline(*deadline),
        }
    }
}

impl MemorySize for Undo {
    fn bytes(&self) -> u64 {
        match self {
            Self::Entry(image) => image.bytes(),
            Self::Deadline(_, key_bytes) => unpacked_key_bytes(*key_bytes),
        }
    }

    fn is_partial(&self) -> bool {
        matches!(self, Self::Deadline(..))
    }

    fn complete(&mut self, later: Self) {
        if let (&Self::Deadline(deadline, _), Self::Entry(image)) = (&*self, later) {
            *self = Self::Entry(BeforeImage { deadline, ..image });
        }
    }
}

/// The index of an entry in the map's slots. Its four bytes keep the hash index and the sorted keys
/// small.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SlotNumber(pub(crate) u32);

impl SlotNumber {
    /// `2^32` entries in one shard would take about 150 GB without their values.
    pub(crate) fn new(index: usize) -> Self {
        Self(u32::try_from(index).expect("a shard has fewer than 2^32 keys"))
    }

    pub(crate) fn index(self) -> usize {
        self.0 as usize
    }
}
