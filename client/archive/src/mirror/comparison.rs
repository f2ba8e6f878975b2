//! Compares a mirror with its source, while both go on.
//!
//! The snapshot of the source is later than that of the mirror. A key that has changed in between may differ: the
//! mirror *lags*. Any other difference is an error.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;
use trandb_client::{Client, Key, RangeEntry, Ttl};
use trandb_common::limits::RANGE_KEYS_MAX;

use super::{
    pairs::{Pair, Pairs},
    start::gap,
    state::MirrorState,
    target::Target,
};
use crate::{
    database::{Database, Fate},
    error::{Error, MirrorError},
    source::{Changes, Snapshots},
};

/// The time to live up to which a key of the mirror may just have expired in the source, in seconds.
const EXPIRING_SECONDS_MAX: u32 = 2;

/// The error of a time to live in a mirror.
const TTL_ERROR: Duration = Duration::from_secs(5);

/// The result of [`compare`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Comparison {
    /// The number of keys that are equal.
    pub equal: u64,
    /// The number of keys that differ by a change which the mirror has yet to get.
    pub lagging: u64,
    /// The number of keys that differ without such a change.
    pub different: u64,
    /// The first of the `different` keys, or else of the `lagging` ones.
    pub example: Option<Key>,
    /// Whether the source no longer has the changes that the mirror lacks. All differences then count as `different`.
    pub has_gap: bool,
}

/// Compares the values and the times to live of all mirrored keys. It ends its snapshots when `stop` completes, and
/// then returns `None`.
pub async fn compare(
    source: &Client,
    target: &Client,
    stop: impl Future<Output = ()>,
) -> Result<Option<Comparison>, Error> {
    let (source, target) = (&source.accepting_partial(), &target.accepting_partial());
    let snapshots = Snapshots::default();
    let result = tokio::select! {
        () = stop => Ok(None),
        compared = Box::pin(compare_snapshots(source, target, &snapshots)) => compared.map(Some),
    };
    snapshots.wait_until_ended().await;
    result
}

async fn compare_snapshots(
    source: &Client,
    target: &Client,
    snapshots: &Snapshots,
) -> Result<Comparison, Error> {
    let (opened, database) = (Target::read(target).await?, Database::of(source).await?);
    let state = opened.state.ok_or(MirrorError::NoMirror)?;
    if database.id == opened.database.id {
        // Two servers without ids may be the same.
        let same = database.id.map(|_| MirrorError::SameDatabase);
        return Err(same.unwrap_or(MirrorError::TargetTooOld).into());
    }
    if database.fate_since(&state.source) == Fate::Replaced {
        return Err(gap(Fate::Replaced).into());
    }
    let began = Instant::now();
    let in_target = snapshots
        .open(target, &state.prefix)
        .await
        .map_err(Error::Target)?;
    let in_source = snapshots.open(source, &state.prefix).await?;
    let slack = TTL_ERROR + began.elapsed();
    let changed = match changed_keys(source, &state).await {
        Err(error) if error.is_gap() => None,
        changed => Some(changed?),
    };
    let values = |snapshot: &trandb_client::Snapshot| {
        snapshot.list("").limit(RANGE_KEYS_MAX).stream_values()
    };
    let mut pairs = Pairs::new(values(&in_source), values(&in_target), |it| &it.key);
    let mut comparison = Comparison {
        has_gap: changed.is_none(),
        ..Comparison::default()
    };
    while let Some(pair) = pairs.next().await? {
        let is_changed = |key| changed.as_ref().is_some_and(|keys| keys.contains(key));
        let is_expiring = |entry: &RangeEntry| {
            entry.ttl.is_some_and(|ttl| {
                state.true_ttl(&entry.key, ttl).seconds() <= EXPIRING_SECONDS_MAX
            })
        };
        match &pair {
            Pair::Both((one, other))
                if one.value() == other.value() && one.ttl.is_some() == other.ttl.is_some() =>
            {
                let ttl = other.ttl.map(|ttl| state.true_ttl(&other.key, ttl));
                if has_same_ttl(source, one, ttl, slack).await? {
                    comparison.equal += 1;
                } else {
                    comparison.add_difference(&one.key, is_changed(&one.key));
                }
            }
            Pair::OnlyInTarget(entry) if is_expiring(entry) && is_changed(&entry.key) => {}
            Pair::Both((entry, _)) | Pair::OnlyInSource(entry) | Pair::OnlyInTarget(entry) => {
                comparison.add_difference(&entry.key, is_changed(&entry.key));
            }
        }
    }
    Ok(comparison)
}

/// Whether a key of the source's snapshot has about the time to live that it has `in_target`.
async fn has_same_ttl(
    source: &Client,
    entry: &RangeEntry,
    in_target: Option<Ttl>,
    slack: Duration,
) -> Result<bool, Error> {
    let (Some(ttl), Some(in_target)) =
        (entry.ttl.map(Duration::from), in_target.map(Duration::from))
    else {
        return Ok(true);
    };
    if in_target > ttl + slack || ttl <= in_target + slack {
        return Ok(in_target <= ttl + slack);
    }
    // A key of a session has the session's whole time in a snapshot, and a part of it in a mirror.
    let own = source.get_with_ttl(&entry.key).await?;
    Ok(own.is_some_and(|(present, own)| {
        present.version == entry.version && own.is_none_or(|own| Duration::from(own) > ttl + slack)
    }))
}

impl Comparison {
    fn add_difference(&mut self, key: &Key, is_lag: bool) {
        if self.example.is_none() || !is_lag && self.different == 0 {
            self.example = Some(key.clone());
        }
        *(if is_lag {
            &mut self.lagging
        } else {
            &mut self.different
        }) += 1;
    }
}

/// The keys that have changed in the source between the position of `state` and now.
async fn changed_keys(source: &Client, state: &MirrorState) -> Result<BTreeSet<Key>, Error> {
    let position = state.position().ok_or(MirrorError::Incomplete)?;
    let mut changes = Changes::resume(source, &state.prefix, position).await?;
    let mut keys = BTreeSet::new();
    loop {
        let batch = changes.next().await?.batch;
        keys.extend(batch.changes().map(|(key, _)| key.clone()));
        if changes.beginning().is_passed_at(&batch.end) {
            return Ok(keys);
        }
    }
}
