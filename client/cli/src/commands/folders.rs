//! The folders of `list --folders` and of the shell's completion.

use trandb_client::{KeyInfo, KeyPage};

/// The texts that end a folder. `#` ends each part of a tuple key. The status page has the same list.
pub(super) const DELIMITERS: [&str; 3] = ["/", ":", "#"];

/// Returns the names of a page in the order of its listing. A folder has no [`KeyInfo`].
pub(super) fn rows(page: &KeyPage, is_reverse: bool) -> Vec<(&str, Option<&KeyInfo>)> {
    let keys = page.keys.iter().map(|row| (row.key.as_str(), Some(row)));
    let folders = page.folders.iter().map(|folder| (folder.as_str(), None));
    let mut rows: Vec<_> = keys.chain(folders).collect();
    rows.sort_by_key(|(name, _)| *name);
    if is_reverse {
        rows.reverse();
    }
    rows
}
