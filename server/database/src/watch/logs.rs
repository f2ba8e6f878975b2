//! Requests to the change logs of all shards, or to the `only` one that a watch of a partition reads.

use std::collections::BTreeMap;

use futures_util::{
    FutureExt as _,
    future::{select_all, try_join_all},
};
use trandb_common::limits::LOCK_WAIT_MAX;
use trandb_engine::{
    AttemptId, ChangeMerger, ChangePage, ChangeRecord, Command, Cursor, Layout, LinkedRecords,
    Prefixes, Query, QueryReply, Reply, ShardId, Stamp,
};

use super::WatchError;
use crate::{
    Shards,
    shards::{ShardQueries as _, in_one_layout},
    sync::Instant,
};

/// Sends the shards a `command` that keeps their change logs, and returns the ends of the logs.
pub(super) async fn keep_change_logs(
    shards: &impl Shards,
    only: Option<ShardId>,
    command: &Command,
) -> Result<Cursor, WatchError> {
    let keep = |shard| async move {
        match shards
            .execute_after_freeze(shard, command, Instant::now() + LOCK_WAIT_MAX)
            .await?
        {
            Reply::Logging(end) => Ok(end),
            _ => Err(WatchError::Unavailable),
        }
    };
    in_one_layout(shards, |layout| {
        try_join_all(layout.one_or_all(only).map(keep))
    })
    .await
    .map(|stamps| Cursor { stamps, only })
}

/// Returns the ends of the logs. They are not of one moment, and may split a transaction.
pub(crate) async fn ends(
    shards: &impl Shards,
    only: Option<ShardId>,
) -> Result<Cursor, WatchError> {
    let ends =
        |layout: Layout| try_join_all(layout.one_or_all(only).map(|shard| log_end(shards, shard)));
    in_one_layout(shards, ends)
        .await
        .map(|stamps| Cursor { stamps, only })
}

/// Returns a merger whose cursor splits no transaction.
///
/// The first ends may include a finalize without its commit. The second ends include that commit.
pub(super) async fn start_merger(
    shards: &impl Shards,
    only: Option<ShardId>,
) -> Result<ChangeMerger, WatchError> {
    let mut merger = ChangeMerger::new(ends(shards, only).await?);
    if only.is_some() {
        return Ok(merger);
    }
    let second_ends = ends(shards, only).await?;
    while !merger.cursor().covers(&second_ends) {
        if merger.release().is_none() {
            read_round(shards, &mut merger, None).await?;
        }
    }
    Ok(merger)
}

/// Completes when one of the logs may have grown since the call.
pub(super) fn changes_logged(
    shards: &impl Shards,
    only: Option<ShardId>,
) -> impl Future<Output = ()> + Send {
    let logs = shards.layout().one_or_all(only);
    select_all(logs.map(|shard| Box::pin(shards.changes_logged(shard)))).map(drop)
}

/// Checks that all logs have the records after `cursor`.
pub(super) async fn check_cursor(shards: &impl Shards, cursor: &Cursor) -> Result<(), WatchError> {
    let check = |shard| {
        query(
            shards,
            shard,
            Query::Changes {
                after: cursor.at(shard),
                bytes: 0,
            },
        )
    };
    in_one_layout(shards, |layout| {
        try_join_all(layout.one_or_all(cursor.only).map(check))
    })
    .await?;
    // Only the replies have told this process of all the splits before the cursor.
    let layout = shards.layout();
    let counts = usize::from(layout.founding().get())..=usize::from(layout.count().get());
    (cursor.only.is_some() || counts.contains(&cursor.stamps.len()))
        .then_some(())
        .ok_or(WatchError::CursorExpired)
}

/// Reads one round into `merger`: all changes, or at least those under `prefixes`. After
/// [`WatchError::Unavailable`] the merger is unchanged.
pub(super) async fn read_round(
    shards: &impl Shards,
    merger: &mut ChangeMerger,
    prefixes: Option<&Prefixes>,
) -> Result<(), WatchError> {
    let (pages, links) = loop {
        let layout = shards.layout();
        // A recovery has undone a split.
        if merger.cursor().stamps.len() > layout.count().get().into() {
            return Err(WatchError::CursorExpired);
        }
        merger.follow(layout);
        let (pages, links) = read_pages(shards, layout, merger, prefixes).await?;
        // A record may name a child whose parent has answered before their split.
        if shards.layout() == layout && links.keys().all(|shard| shard.0 < layout.count().get()) {
            break (pages, links);
        }
    };
    let linked = links
        .into_iter()
        .map(|(shard, attempts)| read_linked(shards, shard, merger.cursor().at(shard), attempts));
    let linked = try_join_all(linked).await?.into_iter().flatten().collect();
    Ok(merger.add_round(pages, &linked)?)
}

/// Returns the next page of each log, and the attempts that they link to in each shard.
async fn read_pages(
    shards: &impl Shards,
    layout: Layout,
    merger: &ChangeMerger,
    prefixes: Option<&Prefixes>,
) -> Result<(Vec<ChangePage>, BTreeMap<ShardId, Vec<AttemptId>>), WatchError> {
    let replies = layout
        .shards()
        .map(|shard| query(shards, shard, merger.next_query(shard, prefixes)));
    let (mut pages, mut links) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for reply in try_join_all(replies).await? {
        let QueryReply::Changes(page) = reply else {
            return Err(WatchError::Unavailable);
        };
        let linking = page.records.iter().filter(|record| record.has_links());
        for (shard, attempt) in linking.flat_map(ChangeRecord::links) {
            links.entry(shard).or_default().push(attempt);
        }
        pages.push(page);
    }
    Ok((pages, links))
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

pub(super) async fn query(
    shards: &impl Shards,
    shard: ShardId,
    query: Query,
) -> Result<QueryReply, WatchError> {
    match shards.ask(shard, &query).await? {
        QueryReply::CursorExpired => Err(WatchError::CursorExpired),
        reply => Ok(reply),
    }
}
