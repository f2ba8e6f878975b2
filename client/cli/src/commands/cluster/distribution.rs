//! Predicts how patterns divide the present keys among shards, from a bounded listing.
//!
//! Tests: `tests/it/reshard.rs`.

use std::{fmt, num::NonZeroU16};

use futures_util::{StreamExt as _, TryStreamExt as _};
use indicatif::{HumanBytes, HumanCount};
use serde::Serialize;
use trandb_client::{Client, Error};
use trandb_common::Partitioning;

use crate::{
    commands::patterns::Pattern,
    io::{escape, table::table},
};

/// The most keys that are listed. A larger database is sampled.
const LISTED_KEYS_MAX: usize = 100_000;

#[derive(Debug, Serialize)]
pub(super) struct Distribution {
    /// The number of keys in the database.
    keys: u64,
    /// Whether the other numbers cover only a part of the keys.
    sample: bool,
    patterns: Vec<Matches>,
    /// The number of keys that no pattern matches.
    unmatched_keys: u64,
    /// The contents of each shard, by its number.
    shards: Vec<Contents>,
}

#[derive(Debug, Serialize)]
struct Matches {
    pattern: String,
    keys: u64,
}

#[derive(Debug, Clone, Default, Serialize)]
struct Contents {
    keys: u64,
    /// The size of the keys and their values.
    bytes: u64,
}

impl Distribution {
    pub(super) async fn predict(
        client: &Client,
        partitioning: &Partitioning,
        shards: NonZeroU16,
    ) -> Result<Self, Error> {
        let texts = partitioning.patterns();
        let patterns: Vec<_> = texts.iter().map(|text| Pattern::new(text)).collect();
        let keys = client.list("").consistent(false).count().await?.count;
        let sample = keys > LISTED_KEYS_MAX as u64;
        let no_matches = |text: &String| Matches {
            pattern: text.clone(),
            keys: 0,
        };
        let mut distribution = Self {
            keys,
            sample,
            patterns: texts.iter().map(no_matches).collect(),
            unmatched_keys: 0,
            shards: vec![Contents::default(); shards.get().into()],
        };
        // The first keys of a large database may all precede the keys of the patterns.
        let prefixes = if sample && !patterns.is_empty() {
            disjoint_prefixes(&patterns)
        } else {
            vec![""]
        };
        for prefix in &prefixes {
            let listing = client.list(*prefix).consistent(false).stream();
            let mut listing = listing.take(LISTED_KEYS_MAX / prefixes.len());
            while let Some(listed) = listing.try_next().await? {
                let key = listed.key.as_str();
                for (pattern, matches) in patterns.iter().zip(&mut distribution.patterns) {
                    matches.keys += u64::from(pattern.matches(key));
                }
                distribution.unmatched_keys += u64::from(partitioning.partition_of(key).is_none());
                let shard = partitioning.shard(key.as_bytes(), shards);
                let contents = &mut distribution.shards[usize::from(shard)];
                contents.keys += 1;
                contents.bytes += key.len() as u64 + listed.size;
            }
        }
        Ok(distribution)
    }
}

/// Returns the prefixes of `patterns`, without those that another prefix covers.
fn disjoint_prefixes<'a>(patterns: &[Pattern<'a>]) -> Vec<&'a str> {
    let mut prefixes: Vec<_> = patterns.iter().map(Pattern::prefix).collect();
    prefixes.sort_unstable();
    prefixes.dedup_by(|later, earlier| later.starts_with(*earlier));
    prefixes
}

impl fmt::Display for Distribution {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = |keys| HumanCount(keys).to_string();
        if self.sample {
            let listed = count(self.shards.iter().map(|shard| shard.keys).sum());
            let origin = match self.patterns[..] {
                [] => "the first ones",
                _ => "the first ones with the prefix of each pattern",
            };
            let keys = count(self.keys);
            writeln!(f, "a sample of {listed} of the {keys} keys: {origin}\n")?;
        }
        if !self.patterns.is_empty() {
            let rows = self.patterns.iter();
            let rows = rows.map(|it| [escape::message(&it.pattern), count(it.keys)]);
            let rest = ["(no pattern)".to_owned(), count(self.unmatched_keys)];
            writeln!(
                f,
                "{}",
                table(["pattern", "keys"], &[1], rows.chain([rest]))
            )?;
        }
        let rows = self.shards.iter().enumerate().map(|(number, shard)| {
            let size = HumanBytes(shard.bytes).to_string();
            [number.to_string(), count(shard.keys), size]
        });
        writeln!(f, "{}", table(["shard", "keys", "size"], &[0, 1, 2], rows))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_lists_no_key_twice() {
        let patterns = ["t/a/*/", "jobs/", "t/*/", "t/*:", "u#*#"].map(Pattern::new);
        assert_eq!(disjoint_prefixes(&patterns), ["jobs/", "t/", "u#"]);
    }
}
