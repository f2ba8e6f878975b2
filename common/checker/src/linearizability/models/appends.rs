//! Derives the order of appends from reads.
//!
//! A read returns the text of the last put and all later appends in order. If the text can be split
//! into appends in only one way, each append took effect when exactly the text before it was there.
//! If this holds for every read, an append that no read returns must be hidden by a later put. The
//! search then tries only the observed order instead of all orders of concurrent appends.
//!
//! Tests: `checker-tests/tests/it/linearizability/appends.rs`.

use std::collections::{BTreeSet, HashMap};

use crate::{
    history::Value,
    linearizability::{
        model::Operation,
        models::{KvAction, KvOp},
    },
};

/// Adds to each append the text that it was appended to. Returns `None` if the reads are ambiguous.
/// `absent` is the value that a missing key reads as.
pub(super) fn refine(absent: Option<&Value>, part: &[&Operation<KvOp>]) -> Option<Vec<KvOp>> {
    let texts = Fragments::collect(absent, part)?;
    let mut before = HashMap::new();
    for operation in part.iter().filter(|operation| !operation.unknown) {
        match &operation.op.action {
            KvAction::Get {
                value: Some(shown),
                version: None,
            } => {
                let shown = shown.to_string();
                for (at, added) in texts.split_uniquely(&shown)? {
                    // If another read shows the append elsewhere, no order is legal anyway.
                    before
                        .entry(added)
                        .or_insert_with(|| Value::Text(shown[..at].into()));
                }
            }
            KvAction::Put {
                condition: None,
                version: None,
                ..
            }
            | KvAction::Append(_) => {}
            _ => return None,
        }
    }
    let refined = part.iter().map(|operation| match &operation.op.action {
        KvAction::Append(added) => {
            let action = match before.get(&added.to_string()) {
                Some(before) => KvAction::AppendTo {
                    before: before.clone(),
                    added: added.clone(),
                },
                None => KvAction::AppendUnseen,
            };
            KvOp {
                key: operation.op.key.clone(),
                action,
            }
        }
        _ => operation.op.clone(),
    });
    Some(refined.collect())
}

/// The texts of which a key's value can consist.
struct Fragments {
    /// Possible texts before the first append.
    prefixes: BTreeSet<String>,
    appended: BTreeSet<String>,
    appended_lengths: BTreeSet<usize>,
}

impl Fragments {
    /// Collects the texts of a part. Returns `None` if there are no appends, or two of the same
    /// text.
    fn collect(absent: Option<&Value>, part: &[&Operation<KvOp>]) -> Option<Self> {
        let mut prefixes = BTreeSet::from([absent?.to_string()]);
        let mut appended = BTreeSet::new();
        for operation in part {
            match &operation.op.action {
                KvAction::Append(text) => {
                    let text = text.to_string();
                    if text.is_empty() || !appended.insert(text) {
                        return None;
                    }
                }
                KvAction::Put { value, .. } => _ = prefixes.insert(value.to_string()),
                _ => {}
            }
        }
        let appended_lengths = appended.iter().map(String::len).collect();
        (!appended.is_empty()).then_some(Self {
            prefixes,
            appended,
            appended_lengths,
        })
    }

    /// Splits a read text into its appends, with their offsets. Returns `None` unless there is
    /// exactly one way.
    fn split_uniquely(&self, shown: &str) -> Option<Vec<(usize, String)>> {
        /// Two ways are enough to know that the split is ambiguous.
        const WAYS_MAX: u8 = 2;
        // For each offset, the number of ways to reach it and the length of the last append.
        let mut ways = vec![(0u8, 0usize); shown.len() + 1];
        for begin in self
            .prefixes
            .iter()
            .filter(|begin| shown.starts_with(begin.as_str()))
        {
            ways[begin.len()].0 = WAYS_MAX.min(ways[begin.len()].0 + 1);
        }
        for at in 0..shown.len() {
            let so_far = ways[at].0;
            for length in self.appended_lengths.iter().filter(|_| so_far > 0) {
                let Some(text) = shown.get(at..at + length) else {
                    continue;
                };
                if self.appended.contains(text) {
                    let there = ways[at + length].0;
                    ways[at + length] = (WAYS_MAX.min(there + so_far), *length);
                }
            }
        }
        if ways[shown.len()].0 != 1 {
            return None;
        }
        let mut parts = Vec::new();
        let mut at = shown.len();
        while ways[at].1 > 0 {
            let length = ways[at].1;
            at -= length;
            parts.push((at, shown[at..at + length].into()));
        }
        parts.reverse();
        Some(parts)
    }
}
