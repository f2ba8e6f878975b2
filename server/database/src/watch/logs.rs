//! Requests to the change logs of all shards.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use trandb_common::limits::LOCK_WAIT_MAX;
use trandb_engine::{
    AttemptId, ChangeMerger, Command, Cursor, LinkedRecords, Query, QueryReply, Reply, ShardId,
    Stamp,
};

use super::WatchError;
use crate::{Shards, shards::shard_ids, sync::Instant};

/// Sends all shards a `command` that keeps their change logs, and returns the ends of the logs.
pub(crate) async fn keep_change_logs(
    shards: &impl Shards,
    command: &Command,
) -> Result<Cursor, WatchError> {
    let ends = shard_ids(shards.count()).map(|shard| async move {
        match shards
            .execute(shard, command, Instant::now() + LOCK_WAIT_MAX)
            .await?
        {
            Reply::Logging(end) => Ok(end),
            _ => Err(WatchError::Unavailable),
        }
    });
    try_join_all(ends).await.map(Cursor)
}

/// Returns the ends of the logs. They are not of one moment, and may split a transaction.
pub(crate) async fn ends(shards: &impl Shards) -> Result<Cursor, WatchError> {
    let ends = try_join_all(shard_ids(shards.count()).map(|shard| log_end(shards, shard))).await?;
    Ok(Cursor(ends))
}

/// Checks that all logs have the records after `cursor`.
pub(super) async fn check_cursor(shards: &impl Shards, cursor: &Cursor) -> Result<(), WatchError> {
    if cursor.0.len() != usize::from(shards.count().get()) {
        return Err(WatchError::CursorExpired);
    }
    let checks = shard_ids(shards.count()).map(|shard| {
        query(
            shards,
            shard,
            Query::Changes {
                after: cursor.at(shard),
                bytes: 0,
            },
        )
    });
    try_join_all(checks).await.map(drop)
}

/// Reads one round into `merger`. After [`WatchError::Unavailable`] the merger is unchanged.
pub(super) async fn read_round(
    shards: &impl Shards,
    merger: &mut ChangeMerger,
) -> Result<(), WatchError> {
    let replies =
        shard_ids(shards.count()).map(|shard| query(shards, shard, merger.next_query(shard)));
    let mut pages = Vec::new();
    let mut links = BTreeMap::<ShardId, Vec<AttemptId>>::new();
    for reply in try_join_all(replies).await? {
        let QueryReply::Changes(page) = reply else {
            return Err(WatchError::Unavailable);
        };
        for (shard, attempt) in page.records.iter().flat_map(|record| record.links()) {
            links.entry(shard).or_default().push(attempt);
        }
        pages.push(page);
    }
    let linked = links
        .into_iter()
        .map(|(shard, attempts)| read_linked(shards, shard, merger.cursor().at(shard), attempts));
    let linked = try_join_all(linked).await?.into_iter().flatten().collect();
    Ok(merger.add_round(pages, &linked)?)
}

async fn read_linked(
    shards: &impl Shards,
    shard: ShardId,
    after: Stamp,
    mut attempts: Vec<AttemptId>,
) -> Result<LinkedRecords, WatchError> {
    attempts.sort_unstable();
    attempts.dedup();
    let mut found = LinkedRecords::new();
    while !attempts.is_empty() {
        let QueryReply::Linked(records) = query(
            shards,
            shard,
            Query::Linked {
                after,
                attempts: attempts.clone(),
            },
        )
        .await?
        else {
            return Err(WatchError::Unavailable);
        };
        let answered = attempts.drain(..records.len()).zip(records);
        found.extend(answered.filter_map(|(attempt, record)| Some(((shard, attempt), record?))));
    }
    Ok(found)
}

async fn log_end(shards: &impl Shards, shard: ShardId) -> Result<Stamp, WatchError> {
    match query(shards, shard, Query::LogEnd).await? {
        QueryReply::LogEnd(end, _) => Ok(end),
        _ => Err(WatchError::Unavailable),
    }
}

async fn query(
    shards: &impl Shards,
    shard: ShardId,
    query: Query,
) -> Result<QueryReply, WatchError> {
    match shards
        .query(shard, &query, Instant::now() + LOCK_WAIT_MAX)
        .await?
    {
        QueryReply::CursorExpired => Err(WatchError::CursorExpired),
        reply => Ok(reply),
    }
}
