//! The sum of many changes: one for each key.

use std::collections::{BTreeMap, btree_map::Entry};

use trandb_backup::changes::{Batch, Change, Transaction};
use trandb_common::Key;

/// The memory of a change beside its key and value, in bytes.
const CHANGE_BYTES: usize = 96;

/// The changes that lead from one moment to a later one.
#[derive(Debug, Default)]
pub(crate) struct Overlay {
    changes: BTreeMap<Key, Change>,
    bytes: usize,
}

/// The size of a change in memory, which exceeds its size in a transaction.
pub(crate) fn change_bytes(key: &Key, change: &Change) -> usize {
    let value = match change {
        Change::Put(value, _) => value.len(),
        Change::Delete | Change::Deadline(_) => 0,
    };
    CHANGE_BYTES + key.as_bytes().len() + value
}

/// The sum of [`change_bytes`] in a batch.
pub(crate) fn batch_bytes(batch: &Batch) -> usize {
    let changes = batch.changes();
    changes.map(|(key, change)| change_bytes(key, change)).sum()
}

impl Overlay {
    /// Adds the next transaction of the serial order.
    pub(crate) fn apply(&mut self, transaction: Transaction) {
        for (key, change) in transaction.changes {
            match (self.changes.entry(key), change) {
                (Entry::Vacant(entry), change) => {
                    self.bytes += change_bytes(entry.key(), &change);
                    entry.insert(change);
                }
                (Entry::Occupied(mut entry), Change::Deadline(new)) => {
                    if let Change::Put(_, deadline) | Change::Deadline(deadline) = entry.get_mut() {
                        *deadline = new;
                    }
                }
                (Entry::Occupied(mut entry), change) => {
                    self.bytes += change_bytes(entry.key(), &change);
                    let old = entry.insert(change);
                    self.bytes -= change_bytes(entry.key(), &old);
                }
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.changes.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.changes.keys()
    }

    pub(crate) fn into_changes(self) -> BTreeMap<Key, Change> {
        self.changes
    }
}
