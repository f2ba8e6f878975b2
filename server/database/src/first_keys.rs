//! Merges the listings of several shards, one after another.

use trandb_engine::{Folders, ListQuery, ListedEntry};

/// Keeps the `keys` that are within the limit of `listing`, one for each folder. If they fill it, narrows `listing` to
/// the keys that a further shard could still contribute.
pub(crate) fn keep_first_keys(
    keys: &mut Vec<ListedEntry>,
    listing: &mut ListQuery,
    folders: &Folders,
) {
    keys.sort_unstable_by(|a, b| listing.order(&a.key, &b.key));
    folders.deduplicate(keys);
    keys.truncate(listing.limit);
    if keys.len() == listing.limit {
        let bound = if listing.reverse {
            &mut listing.after
        } else {
            &mut listing.before
        };
        *bound = keys.last().map(|last| last.key.clone());
    }
}
