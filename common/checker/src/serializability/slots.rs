//! Slots for the successive states of keys, and the reads of each.

/// Marks a missing slot or transaction.
pub(super) const NONE: u32 = u32::MAX;

/// An external read with a known source.
#[derive(Debug, Clone, Copy)]
pub(super) struct Read {
    pub(super) transaction: u32,
    pub(super) key: u32,
    /// The slot that was read.
    pub(super) slot: u32,
    /// The slot of the transaction's own write of the key. [`NONE`] if there is none.
    pub(super) own_slot: u32,
}

/// An external read with several possible sources.
#[derive(Debug)]
pub(super) struct UncertainRead {
    pub(super) transaction: u32,
    pub(super) key: u32,
    pub(super) slots: Vec<u32>,
}

/// The states of all keys. Slot `k` holds the initial state of key `k`. Written states follow,
/// grouped by key, with the ordered ones first.
#[derive(Debug, Default)]
pub(super) struct Slots {
    pub(super) keys: u32,
    pub(super) writers: Vec<u32>,
    pub(super) starts: Vec<u32>,
    pub(super) ordered_ends: Vec<u32>,
}

impl Slots {
    /// Returns the transaction that wrote a state. `None` for an initial state.
    pub(super) fn writer(&self, slot: u32) -> Option<u32> {
        let place = slot.checked_sub(self.keys)?;
        self.writers.get(place as usize).copied()
    }

    /// Returns the written states of a key.
    pub(super) fn states_of(&self, key: u32) -> std::ops::Range<u32> {
        self.keys + self.starts[key as usize]..self.keys + self.starts[key as usize + 1]
    }

    /// Returns the states of a key with a known order.
    pub(super) fn ordered(&self, key: u32) -> std::ops::Range<u32> {
        self.states_of(key).start..self.keys + self.ordered_ends[key as usize]
    }

    /// Returns the states of a key without a known order.
    pub(super) fn unordered(&self, key: u32) -> std::ops::Range<u32> {
        self.ordered(key).end..self.states_of(key).end
    }

    /// Returns the ordered state after an initial or ordered one.
    pub(super) fn next(&self, key: u32, slot: u32) -> Option<u32> {
        let placed = self.ordered(key);
        let next = if slot == key { placed.start } else { slot + 1 };
        (slot == key || placed.contains(&slot))
            .then_some(next)
            .filter(|next| placed.contains(next))
    }

    pub(super) fn keys(&self) -> u32 {
        self.keys
    }

    pub(super) fn len(&self) -> usize {
        self.keys as usize + self.writers.len()
    }
}
