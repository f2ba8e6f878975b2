//! Listings that stop at a delimiter, as those of S3 do.
//!
//! A *folder* is the beginning of a key, up to the end of the first delimiter after the listing's prefix. The first key
//! of a folder stands for all its keys. A shard seeks past the others, so a row costs the same whatever its folder holds.

use serde::{Deserialize, Serialize};
use trandb_common::{
    Key,
    limits::{KEY_BYTES_MAX, LIST_LIMIT_MAX},
};

use super::listing::{ListQuery, ListedEntry};

/// The rule that groups keys into folders. The default has no folders.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Folders {
    /// The prefix that the client has asked for. The rights of a token may narrow that of the [`ListQuery`].
    pub prefix: String,
    /// The texts that end a folder. None is empty.
    pub delimiters: Vec<String>,
}

/// A listing of the present keys, with one key for each folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderQuery {
    /// The keys. A folder counts as one towards the limit.
    pub listing: ListQuery,
    /// The folders.
    pub folders: Folders,
    /// Whether the keys have the times to live of their copies.
    pub has_session_ttls: bool,
}

impl Folders {
    /// Whether no key has a folder.
    pub fn is_flat(&self) -> bool {
        self.delimiters.is_empty()
    }

    /// Returns the folder of `key`, if it has one.
    pub fn folder_of<'a>(&self, key: &'a Key) -> Option<&'a str> {
        let rest = key.as_str().strip_prefix(&self.prefix)?;
        let end_of = |delimiter: &String| Some(rest.find(delimiter)? + delimiter.len());
        let end = self.delimiters.iter().filter_map(end_of).min()?;
        Some(&key.as_str()[..self.prefix.len() + end])
    }

    /// Narrows `listing` to the keys that follow `key` and its whole folder, in the order of the listing.
    pub fn skip_past(&self, key: &Key, listing: &mut ListQuery) {
        let folder = self.folder_of(key);
        if listing.reverse {
            let bound = folder.map_or_else(|| key.clone(), least_key);
            listing.before = listing.before.take().into_iter().chain([bound]).min();
        } else {
            let bound = folder.map_or_else(|| key.clone(), greatest_key);
            listing.after = listing.after.take().max(Some(bound));
        }
    }

    /// Drops the further keys of each folder from sorted `rows`.
    pub fn deduplicate(&self, rows: &mut Vec<ListedEntry>) {
        rows.dedup_by(|row, earlier| {
            self.folder_of(&earlier.key)
                .is_some_and(|folder| row.key.as_str().starts_with(folder))
        });
    }

    /// Returns the rows of `listing`. `seek` returns the first key of a listing, and is called once for each row.
    pub(crate) fn list(
        &self,
        listing: &ListQuery,
        mut seek: impl FnMut(&ListQuery) -> Option<ListedEntry>,
    ) -> Vec<ListedEntry> {
        let mut rest = ListQuery {
            limit: 1,
            ..listing.clone()
        };
        let next_row = || seek(&rest).inspect(|row| self.skip_past(&row.key, &mut rest));
        std::iter::from_fn(next_row)
            .take(listing.limit.min(LIST_LIMIT_MAX))
            .collect()
    }
}

fn least_key(folder: &str) -> Key {
    // The folders `.` and `..` are no keys.
    Key::new(folder)
        .or_else(|_| Key::new(&format!("{folder}\0")))
        .expect("the beginning of a key")
}

/// Fills `folder` up to the length of a key with the greatest characters that fit.
fn greatest_key(folder: &str) -> Key {
    let room = KEY_BYTES_MAX - folder.len();
    let last = ["", "\u{7f}", "\u{7ff}", "\u{ffff}"][room % 4];
    Key::new(&[folder, &"\u{10ffff}".repeat(room / 4), last].concat()).expect("as long as a key")
}
