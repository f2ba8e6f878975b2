//! The watch of one partition, which reads [the log of its shard alone](trandb_engine::Query::OwnChanges).
//!
//! Two things take more than that query:
//!
//! - *An undecided vote* may yet become an event at its place. So no reader passes such a vote for one of its keys. The
//!   feed of the shard serves other partitions too, and waits only briefly. It then leaves the topics of those keys to
//!   their watchers, which read the log by themselves.
//! - *A split* may move the partition. Its reader finishes the parent's log, and goes on at the beginning of the child's.

use std::time::Duration;

use tokio::time::{Instant, timeout};
use trandb_engine::{
    ChangeMerger, ChangePage, Cursor, KeyChange, Layout, LinkedRecords, ListQuery, Prefixes,
    QueryReply, ShardId, Stamp,
};

use super::{
    BEGIN_TIMEOUT, WatchError, logs,
    selection::{selects, shared_text},
};
use crate::{
    Shards,
    commit_barrier::await_prepared,
    shards::{ShardQueries as _, in_one_layout},
};

/// The longest wait of a feed for the decision about a vote.
const FEED_PATIENCE: Duration = Duration::from_millis(250);

/// The longest wait for a release before an undecided vote is read again.
pub(super) const VOTE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The end of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RoundEnd {
    /// The next round may find more.
    Open,
    /// The next record is an undecided vote.
    AtVote,
}

/// The votes that a feed waits for.
#[derive(Debug, Default)]
pub(super) struct AwaitedVotes {
    /// The end of the log when the wait began.
    up_to: Stamp,
    give_up_at: Option<Instant>,
}

impl AwaitedVotes {
    /// Reads one round of the feed of `shard` into `merger`.
    pub(super) async fn read_round(
        &mut self,
        shards: &impl Shards,
        shard: ShardId,
        merger: &mut ChangeMerger,
        prefixes: Option<&Prefixes>,
    ) -> Result<(), WatchError> {
        // Subscribed before the query, so that no release is missed.
        let released = shards.lock_released(shard);
        let mut page = read_page(shards, shard, merger, prefixes).await?;
        let has_given_up = self.give_up_at.is_some_and(|time| time <= Instant::now());
        let awaited = page.records.iter().position(|record| {
            !(record.voted_changes().is_empty() || has_given_up && record.stamp() <= self.up_to)
        });
        if let Some(vote) = awaited {
            if page.records[vote].stamp() > self.up_to {
                (self.up_to, self.give_up_at) = (page.end, Some(Instant::now() + FEED_PATIENCE));
            }
            page.records.truncate(vote);
            if page.records.is_empty() {
                let _ = timeout(VOTE_POLL_INTERVAL, released).await;
            }
        }
        Ok(merger.add_round(vec![page], &LinkedRecords::new())?)
    }
}

/// Reads one round of a single watcher of `prefix` into `merger`, which must have released all that it can. A merger of
/// all logs gets an ordinary round.
pub(super) async fn read_round(
    shards: &impl Shards,
    merger: &mut ChangeMerger,
    prefix: &[u8],
) -> Result<RoundEnd, WatchError> {
    let has_selected = |changes: &[KeyChange]| {
        changes
            .iter()
            .any(|change| selects(prefix, change.key().as_bytes()))
    };
    while let Some(shard) = merger.cursor().only {
        let (layout, prefixes) = (shards.layout(), [shared_text(prefix).into()].into());
        let mut page = read_page(shards, shard, merger, Some(&prefixes)).await?;
        if shards.layout() != layout {
            continue;
        }
        let is_last = page
            .records
            .last()
            .is_none_or(|last| last.stamp() == page.end);
        if let Some(child) = next_shard(layout, merger.cursor(), prefix)
            && is_last
            && !page
                .records
                .iter()
                .any(|record| has_selected(record.changes()))
        {
            *merger = ChangeMerger::new(Cursor::in_shard(child, Stamp::default()));
            continue;
        }
        let vote = page
            .records
            .iter()
            .position(|record| has_selected(record.voted_changes()));
        page.records.truncate(vote.unwrap_or(usize::MAX));
        merger.add_round(vec![page], &LinkedRecords::new())?;
        return Ok(if vote == Some(0) {
            RoundEnd::AtVote
        } else {
            RoundEnd::Open
        });
    }
    logs::read_round(shards, merger, None).await?;
    Ok(RoundEnd::Open)
}

async fn read_page(
    shards: &impl Shards,
    shard: ShardId,
    merger: &ChangeMerger,
    prefixes: Option<&Prefixes>,
) -> Result<ChangePage, WatchError> {
    match logs::query(shards, shard, merger.next_query(shard, prefixes)).await? {
        QueryReply::Changes(page) => Ok(page),
        _ => Err(WatchError::Unavailable),
    }
}

/// Returns the child that has taken the partition of `prefix` from the shard of `cursor`.
pub(super) fn next_shard(layout: Layout, cursor: &Cursor, prefix: &[u8]) -> Option<ShardId> {
    let shard = cursor.only?;
    layout
        .lineage_of(shared_text(prefix))
        .into_iter()
        .find(|later| *later > shard)
}

/// Waits for the votes that a watch has skipped by beginning at the end of the `only` log. Reads then see their changes.
pub(super) async fn await_skipped_votes(
    shards: &impl Shards,
    only: Option<ShardId>,
    prefix: &str,
) -> Result<(), WatchError> {
    if let Some(shard) = only {
        await_prepared(shards, shard, &ListQuery::new(prefix, 0), BEGIN_TIMEOUT).await?;
    }
    Ok(())
}

/// Checks that a cursor in one log belongs to a shard that has or had the partition of `prefix`.
pub(super) async fn check_shard(
    shards: &impl Shards,
    cursor: &Cursor,
    prefix: &str,
) -> Result<(), WatchError> {
    in_one_layout(shards, |layout| async move {
        if cursor
            .only
            .is_none_or(|shard| layout.lineage_of(prefix).contains(&shard))
        {
            return Ok(());
        }
        // The reply tells this process of a split that it has missed.
        shards
            .probe(layout.route_prefix(prefix).unwrap_or(ShardId(0)))
            .await?;
        Err(WatchError::CursorExpired)
    })
    .await
}
