//! The keys of a watch.

use std::sync::Arc;

use trandb_common::Key;

/// Marks the end of a key. UTF-8 never has this byte, so `config` and this mark is a prefix of no other key.
pub(super) const KEY_END: u8 = 0xff;

/// A [`Selection`] as a prefix of keys that are followed by [`KEY_END`].
pub(super) type Prefix = Arc<[u8]>;

/// The keys of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selection {
    /// All keys with this prefix.
    Prefix(String),
    /// One key.
    Key(Key),
}

impl Selection {
    /// The prefix or the key.
    pub fn text(&self) -> &str {
        match self {
            Self::Prefix(prefix) => prefix,
            Self::Key(key) => key.as_str(),
        }
    }

    /// Bytes that differ for each selection.
    pub fn to_bytes(&self) -> Arc<[u8]> {
        let end = matches!(self, Self::Key(_)).then_some(KEY_END);
        self.text().bytes().chain(end).collect()
    }
}

/// The bytes with which all keys of `prefix` begin.
pub(super) fn shared_bytes(prefix: &[u8]) -> &[u8] {
    prefix.strip_suffix(&[KEY_END]).unwrap_or(prefix)
}

/// The same as text.
pub(super) fn shared_text(prefix: &[u8]) -> &str {
    str::from_utf8(shared_bytes(prefix)).unwrap_or_default()
}

/// Returns whether `prefix` selects `key`.
pub(super) fn selects(prefix: &[u8], key: &[u8]) -> bool {
    match prefix.split_last() {
        Some((&KEY_END, whole)) => key == whole,
        _ => key.starts_with(prefix),
    }
}
