//! Searches the keys for a match of a partition pattern, for `cluster reshard` and `doctor`.

use futures_util::{StreamExt as _, TryStreamExt as _};
use trandb_client::{Client, Error};
use trandb_common::Partitioning;

/// The most keys that one search lists.
const SEARCHED_KEYS_MAX: usize = 10_000;

/// One pattern of a [`Partitioning`].
pub(super) struct Pattern<'a> {
    pub(super) text: &'a str,
    alone: Partitioning,
}

/// The result of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Search {
    Found,
    /// No key matches.
    Absent,
    /// No key has matched up to the limit of the search.
    Unfinished,
}

impl<'a> Pattern<'a> {
    /// An invalid pattern matches no key.
    pub(super) fn new(text: &'a str) -> Self {
        let alone = Partitioning::new([text]).unwrap_or_default();
        Self { text, alone }
    }

    /// Returns the text before the first wildcard. Each matching key begins with it.
    pub(super) fn prefix(&self) -> &'a str {
        self.text.split('*').next().unwrap_or_default()
    }

    pub(super) fn matches(&self, key: &str) -> bool {
        self.alone.partition_of(key).is_some()
    }

    pub(super) async fn search(&self, client: &Client) -> Result<Search, Error> {
        let mut keys = client
            .list(self.prefix())
            .consistent(false)
            .stream()
            .take(SEARCHED_KEYS_MAX);
        let mut searched = 0;
        while let Some(listed) = keys.try_next().await? {
            if self.matches(listed.key.as_str()) {
                return Ok(Search::Found);
            }
            searched += 1;
        }
        Ok(match searched {
            SEARCHED_KEYS_MAX => Search::Unfinished,
            _ => Search::Absent,
        })
    }

    /// Describes a search without a match.
    pub(super) fn describe_miss(&self, search: Search) -> String {
        let text = self.text;
        match search {
            Search::Unfinished => format!(
                "the pattern `{text}` matches none of the first {SEARCHED_KEYS_MAX} keys with its prefix"
            ),
            _ => format!("the pattern `{text}` matches no key"),
        }
    }
}

/// Returns the patterns for which no key is found. An empty database has no such patterns: its keys are still to come.
pub(super) async fn find_unmatched(
    client: &Client,
    patterns: &[String],
) -> Result<Vec<(String, Search)>, Error> {
    let mut unmatched = Vec::new();
    for text in patterns {
        let search = Pattern::new(text).search(client).await?;
        if search != Search::Found {
            unmatched.push((text.clone(), search));
        }
    }
    if !unmatched.is_empty()
        && client
            .list("")
            .consistent(false)
            .limit(1)
            .await?
            .keys
            .is_empty()
    {
        unmatched.clear();
    }
    Ok(unmatched)
}
