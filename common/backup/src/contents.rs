//! The facts about a state that its keys tell. Servers and commands judge all copies by them.

use std::iter::zip;

use serde_json::Value as Json;
use trandb_common::{Key, Value, claim::ClaimId};

use crate::Block;

/// The key that a restore keeps in its target until the restore is complete.
pub const RESTORE_KEY: &str = "trandb/restore";

/// The key in which a mirror keeps its state, as JSON.
pub const MIRROR_KEY: &str = "trandb/mirror";

/// A database has lost most of its data if an earlier state is larger by more than this factor.
pub const SHRINKAGE_MAX: u64 = 2;

/// The facts about the keys of one state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Contents {
    /// The number of keys.
    pub keys: u64,
    /// The size of all values.
    pub value_bytes: u64,
    /// The sum of [`memory_bytes`].
    pub memory_bytes: u64,
    /// The key that marks the state as incomplete: the record of a restore, or the state of an inconsistent mirror.
    pub unfinished: Option<&'static str>,
    /// The source of a mirror when its copy began, as JSON. It changes when a mirror starts over after a loss.
    pub mirror_source: String,
    /// The prefix and the moment of a consistent mirror.
    mirror: Option<(String, u64)>,
    /// The longest common prefix of all keys besides [`RESTORE_KEY`] and [`MIRROR_KEY`], if there are any.
    common_prefix: Option<Vec<u8>>,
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
                _ => {
                    let key = key.as_bytes();
                    let common = self.common_prefix.get_or_insert_with(|| key.to_vec());
                    common.truncate(zip(&*common, key).take_while(|(a, b)| a == b).count());
                }
            }
        }
    }

    fn add_mirror(&mut self, value: &Value) {
        let state: Json = serde_json::from_slice(value.as_bytes()).unwrap_or_default();
        // The record of a promotion has neither field.
        let Some(prefix) = state.get("key_prefix").or(state.get("prefix")) else {
            return;
        };
        self.mirror_source = state["source"].to_string();
        if lacks_keys(&state) || state["partial_until"].is_number() {
            self.unfinished = Some(MIRROR_KEY);
        } else {
            self.mirror = prefix
                .as_str()
                .map(str::to_owned)
                .zip(state["time"].as_u64());
        }
    }

    /// Whether there is a key besides [`RESTORE_KEY`] and [`MIRROR_KEY`].
    pub fn has_data(&self) -> bool {
        self.common_prefix.is_some()
    }

    /// Whether the state has data, and lacks no keys. No other state may displace an earlier one.
    pub fn is_worth_keeping(&self) -> bool {
        self.has_data() && self.unfinished.is_none()
    }

    /// The time of the data in a copy that was taken at `taken_at_ms`. It is the mirror's time if all keys are mirrored.
    pub fn time_ms(&self, taken_at_ms: u64) -> u64 {
        let common = self.common_prefix.as_deref().unwrap_or_default();
        match &self.mirror {
            Some((prefix, time)) if common.starts_with(prefix.as_bytes()) => taken_at_ms.min(*time),
            _ => taken_at_ms,
        }
    }
}

/// Whether `state`, the value of [`MIRROR_KEY`], shows that the mirror with this `claim` lacks keys.
pub fn mirror_is_loading(state: &Value, claim: ClaimId) -> bool {
    let state: Json = serde_json::from_slice(state.as_bytes()).unwrap_or_default();
    state["claim"] == claim.to_string() && lacks_keys(&state)
}

/// Whether a mirror is within a full copy, or has a source that lacks keys.
fn lacks_keys(state: &Json) -> bool {
    state["cursor"].is_null()
        || state["is_source_incomplete"] == true
        || state["is_source_being_restored"] == true
}

/// A close lower bound of the memory that a server needs for an entry. It packs entries of up to 255 bytes.
pub fn memory_bytes(key: &Key, value_bytes: usize) -> u64 {
    let bytes = (key.as_bytes().len() + value_bytes) as u64;
    bytes + if bytes <= 255 { 32 } else { 88 }
}
