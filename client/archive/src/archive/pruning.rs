//! Decides which chains a follower deletes.
//!
//! A chain is *expired* once later chains have been followed for longer than the retention time. Only time in which a
//! follower ran counts, and the wall clock is not used.
//!
//! The chains between two gaps are a *series*. The database may have lost data in a gap, so the last whole chain of a
//! series may be the last copy of that data. It stays until the operator deletes it. There is one exception, which
//! bounds the archive of a follower that often falls behind: the database has lost nothing in the gap, the next series
//! has a whole chain, and another gap has followed.
//!
//! The chains of another directory are never deleted.

use std::{collections::BTreeMap, time::Duration};

use super::{Archive, chain::ListedChain};
use crate::{error::Error, time::Time};

/// Deletes the expired chains of an archive.
#[derive(Debug, Clone)]
pub(crate) struct Pruner {
    keep: Duration,
    /// Whether each chain that was read is whole.
    verdicts: BTreeMap<Time, bool>,
}

/// The expired chains, identified by their start times.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Pruned {
    pub(crate) deleted: Vec<Time>,
    /// The chains that stay, because a gap follows them.
    pub(crate) kept: Vec<Time>,
}

impl Pruner {
    pub(crate) fn new(keep: Duration) -> Self {
        let verdicts = BTreeMap::new();
        Self { keep, verdicts }
    }

    /// Prunes an archive that has been followed for `followed_ms`, and whose newest chain is whole. Blocks for the
    /// disk.
    pub(crate) fn prune(&mut self, archive: &Archive, followed_ms: u64) -> Result<Pruned, Error> {
        let mut chains = archive.chains()?;
        let own = chains.last().map(|newest| newest.manifest.lineage.clone());
        chains.retain(|listed| Some(&listed.manifest.lineage) == own.as_ref());
        let is_expired = |next: &ListedChain| {
            Duration::from_millis(followed_ms.saturating_sub(next.manifest.followed_ms)) > self.keep
        };
        let expired = chains
            .iter()
            .skip(1)
            .take_while(|next| is_expired(next))
            .count();
        let all_series: Vec<_> = chains
            .chunk_by(|chain, next| next.manifest.follows(&chain.manifest))
            .collect();
        let (mut pruned, mut first) = (Pruned::default(), 0);
        for (index, series) in all_series.iter().enumerate() {
            let expired = &series[..expired.saturating_sub(first).min(series.len())];
            first += series.len();
            let deletable = match &all_series[index + 1..] {
                _ if expired.is_empty() => 0,
                [] => series.len(),
                [next, _, ..]
                    if has_lost_nothing(series, next) && self.last_whole(next).is_some() =>
                {
                    series.len()
                }
                _ => self.last_whole(series).unwrap_or(0),
            };
            for (position, ListedChain { chain, .. }) in expired.iter().enumerate() {
                if position >= deletable && chain.base().exists() {
                    pruned.kept.push(chain.begin);
                } else if chain.remove_unless_read()? {
                    self.verdicts.remove(&chain.begin);
                    pruned.deleted.push(chain.begin);
                } else {
                    // This chain stays, so deleting later chains would leave a gap after it.
                    return Ok(pruned);
                }
            }
        }
        Ok(pruned)
    }

    /// The index of the last whole chain.
    fn last_whole(&mut self, series: &[ListedChain]) -> Option<usize> {
        series.iter().rposition(|ListedChain { chain, .. }| {
            *self
                .verdicts
                .entry(chain.begin)
                .or_insert_with(|| chain.verify().is_ok())
        })
    }
}

/// Whether the database has certainly lost nothing between two series. A manifest names the database at the start of its
/// chain.
pub(super) fn has_lost_nothing(series: &[ListedChain], next: &[ListedChain]) -> bool {
    let (before, after) = (
        &series[series.len() - 1].manifest.database,
        &next[0].manifest.database,
    );
    after.has_kept_all_since(before)
}
