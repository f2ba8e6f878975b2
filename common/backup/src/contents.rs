//! The facts about a state that its keys tell. Servers and commands judge all copies by them.

use serde_json::Value as Json;
use trandb_common::{Key, Value};

use crate::Block;

/// The key that a restore keeps in its target until the restore is complete.
pub const RESTORE_KEY: &str = "trandb/restore";

/// The key in which a mirror keeps its state, as JSON.
pub const MIRROR_KEY: &str = "trandb/mirror";

/// A database has lost most of its data if an earlier state is larger by more than this factor.
pub const SHRINKAGE_MAX: u64 = 2;

/// The facts about the keys of one state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Contents {
    /// The number of keys.
    pub keys: u64,
    /// The size of all values.
    pub value_bytes: u64,
    /// The sum of [`memory_bytes`].
    pub memory_bytes: u64,
    /// Whether there is a key besides [`RESTORE_KEY`] and [`MIRROR_KEY`].
    pub has_data: bool,
    /// The key that marks the state as incomplete: the record of a restore, or the state of an inconsistent mirror.
    pub unfinished: Option<&'static str>,
    /// The moment of a consistent mirror of all keys.
    mirror_time_ms: Option<u64>,
}

impl Contents {
    /// Adds the keys of a block.
    pub fn add(&mut self, block: &Block) {
        for (key, value, _) in block {
            self.keys += 1;
            self.value_bytes += value.len() as u64;
            self.memory_bytes += memory_bytes(key, value.len());
            match key.as_str() {
                RESTORE_KEY => self.unfinished = Some(RESTORE_KEY),
                MIRROR_KEY => self.add_mirror(value),
                _ => self.has_data = true,
            }
        }
    }

    fn add_mirror(&mut self, value: &Value) {
        let state: Json = serde_json::from_slice(value.as_bytes()).unwrap_or_default();
        // The record of a promotion has neither field.
        let Some(prefix) = state.get("key_prefix").or(state.get("prefix")) else {
            return;
        };
        if state["cursor"].is_null()
            || state["partial_until"].is_number()
            || state["is_source_incomplete"] == true
            || state["is_source_being_restored"] == true
        {
            self.unfinished = Some(MIRROR_KEY);
        } else if prefix == "" {
            self.mirror_time_ms = state["time"].as_u64();
        }
    }

    /// Whether the state has data, and lacks no keys. No other state may displace an earlier one.
    pub fn is_worth_keeping(&self) -> bool {
        self.has_data && self.unfinished.is_none()
    }

    /// The time of the data in a copy that was taken at `taken_at_ms`. The copy of a mirror has the mirror's time.
    pub fn time_ms(&self, taken_at_ms: u64) -> u64 {
        taken_at_ms.min(self.mirror_time_ms.unwrap_or(u64::MAX))
    }
}

/// A close lower bound of the memory that a server needs for an entry. It packs entries of up to 255 bytes.
pub fn memory_bytes(key: &Key, value_bytes: usize) -> u64 {
    let bytes = (key.as_bytes().len() + value_bytes) as u64;
    bytes + if bytes <= 255 { 32 } else { 88 }
}
