//! The things that a client holds, and names in its calls.

use super::Id;

/// A token with its rights.
#[derive(Debug, PartialEq, Eq)]
pub struct Token {
    /// Its name, which is also its secret.
    pub name: &'static str,
    /// The prefixes of the keys that it may read.
    pub read: &'static [&'static str],
    /// The prefixes of the keys that it may write.
    pub write: &'static [&'static str],
}

impl Token {
    /// The value of the header `Authorization`.
    pub fn authorization(&self) -> String {
        format!("Bearer {}", self.name)
    }
}

/// A snapshot that was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// Its id.
    pub id: Id,
    /// The prefix of its keys.
    pub prefix: String,
    /// The position of a watch at its moment. It is empty if a page has opened the snapshot.
    pub cursor: String,
    /// The token that has opened it.
    pub owner: Option<&'static Token>,
}

/// A session that was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    /// Its id.
    pub id: Id,
    /// The token that has opened it.
    pub owner: Option<&'static Token>,
}

/// The exclusive right to write the keys with a prefix. Two claims are the same only if all their fields are equal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Claim {
    /// The prefix of its keys.
    pub prefix: String,
    /// Its id.
    pub id: Id,
    /// The kind of its holder.
    pub purpose: String,
}

impl Claim {
    pub(crate) fn covers(&self, key: &str) -> bool {
        key.starts_with(&self.prefix)
    }

    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.covers(&other.prefix) || other.covers(&self.prefix)
    }
}
