//! Listings and counts that show one moment (I13).
//!
//! Each shard first returns a [mark](Query::Mark): a version below those of its future changes. The reader then takes its
//! time, and reads the shards. Finally each shard confirms that no key of the result's range has changed since its mark,
//! or is locked by a writer. The result then held at the reader's time, and has cost no lock and no log entry. If
//! writers spoil a few tries, the reader opens a snapshot.

use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::timeout;
use trandb_common::{Key, SessionOwner, SnapshotId, Ttl, Version};
use trandb_engine::{Layout, ListQuery, LogTime, LoopOrder, Query, QueryReply, ShardId, Unsettled};

use super::Source;
use crate::{
    Database, Error, Shards, protocol::MARKS, shards::ShardQueries as _, snapshots::Purpose,
    transactions::settle,
};

/// The tries without a snapshot.
const TRIES_MAX: usize = 3;

/// The longest wait for a snapshot. A client gets the refusal before its own timeout.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// The request to keep the moment of a page open, if further pages follow.
#[derive(Debug, Clone, Copy)]
pub struct Hold {
    /// The time to live of the snapshot.
    pub ttl: Ttl,
    /// The order of the pages.
    pub order: LoopOrder,
    /// The client that may renew and close the snapshot, although it may not read all its keys.
    pub owner: Option<SessionOwner>,
}

/// The mark of a shard for a range.
type Mark<'a> = (&'a ListQuery, ShardId, Version);

impl<S: Shards> Database<S> {
    /// Runs `read` until its result is of one moment. It reads `ranges`, which lie within `prefix`. `next` tells where a
    /// result ends if further pages follow. With `hold`, such a result comes with its snapshot.
    pub async fn at_one_moment<T, F: Future<Output = Result<T, Error>>>(
        &self,
        (prefix, ranges): (&str, &[ListQuery]),
        hold: Option<Hold>,
        read: impl Fn(Source) -> F,
        next: impl Fn(&T) -> Option<Key>,
    ) -> Result<(T, Option<SnapshotId>), Error> {
        for _ in (0..TRIES_MAX).take_while(|_| self.shards.speak(MARKS)) {
            let layout = self.shards.layout();
            let marks = self.mark(layout, ranges).await?;
            let now = self.now();
            let result = read(Source::Unconfirmed(now)).await?;
            let last = next(&result);
            if hold.is_some() && last.is_some() {
                break;
            }
            match self.confirm(&marks, last.as_ref(), now).await? {
                None if self.shards.layout() == layout => return Ok((result, None)),
                None => {}
                Some((shard, cause)) => settle(self.shards(), shard, cause, self.now()).await?,
            }
        }
        let read = |snapshot| read(Source::Snapshot(snapshot));
        if let Some(hold) = hold {
            return self.hold(prefix, hold, read, |it| next(it).is_some()).await;
        }
        let opening = self.snapshots.open_leased(prefix.into(), Purpose::Reads);
        let snapshot = in_time(opening).await?;
        Ok((read(snapshot.id).await.map_err(retryable)?, None))
    }

    /// Runs `read` on a new snapshot. Leaves it open, and returns it, if the result `has_next`.
    pub async fn hold<T, F: Future<Output = Result<T, Error>>>(
        &self,
        prefix: &str,
        Hold { ttl, order, owner }: Hold,
        read: impl FnOnce(SnapshotId) -> F,
        has_next: impl FnOnce(&T) -> bool,
    ) -> Result<(T, Option<SnapshotId>), Error> {
        let opening = self
            .snapshots
            .open_for(Purpose::Loop(order, owner), prefix.into(), ttl);
        let snapshot = in_time(opening).await?;
        let result = read(snapshot.id()).await.map_err(retryable)?;
        let kept = has_next(&result).then(|| snapshot.keep());
        Ok((result, kept))
    }

    async fn mark<'a>(
        &self,
        layout: Layout,
        ranges: &'a [ListQuery],
    ) -> Result<Vec<Mark<'a>>, Error> {
        let mut marks = Vec::new();
        for range in ranges {
            let query = &Query::Mark(range.clone());
            let mark = |shard| async move {
                match self.shards.ask(shard, query).await? {
                    QueryReply::Mark(since) => Ok((range, shard, since)),
                    _ => Err(Error::ShardUnavailable),
                }
            };
            marks.extend(try_join_all(layout.shards_of(&range.prefix).map(mark)).await?);
        }
        Ok(marks)
    }

    /// Returns a shard that cannot confirm its mark, with the cause.
    async fn confirm(
        &self,
        marks: &[Mark<'_>],
        last: Option<&Key>,
        now: LogTime,
    ) -> Result<Option<(ShardId, Unsettled)>, Error> {
        let confirm = |&(range, shard, since): &Mark<'_>| {
            let range = Box::new(ListQuery {
                now,
                ..range.clone()
            });
            let query = Query::ConfirmMark {
                range,
                last: last.cloned(),
                since,
            };
            async move {
                match self.shards.ask(shard, &query).await? {
                    QueryReply::Confirm(confirmed) => {
                        Ok(confirmed.err().map(|cause| (shard, cause)))
                    }
                    _ => Err(Error::ShardUnavailable),
                }
            }
        };
        let confirmations: Vec<_> = marks.iter().map(confirm).collect();
        Ok(try_join_all(confirmations)
            .await?
            .into_iter()
            .flatten()
            .next())
    }
}

async fn in_time<T>(opening: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    timeout(OPEN_TIMEOUT, opening)
        .await
        .or(Err(Error::LockTimeout))?
}

/// The client does not know the snapshot yet, so its loss only calls for a retry.
fn retryable(error: Error) -> Error {
    match error {
        Error::Snapshot(_) => Error::ShardUnavailable,
        error => error,
    }
}
