//! Listings and counts over all shards, or over the shard of one partition.
//!
//! The shards are read one after another, so `one_moment` has to confirm a result, unless it is read from a snapshot.
//! All shards and all ranges of a read get the same time, at which due keys are left out.

use std::{sync::OnceLock, time::Duration};

use futures_util::future::try_join_all;
use tokio::time::timeout;
use trandb_common::{
    SnapshotId,
    limits::LOCK_WAIT_MAX,
    wire::keys::{KeyInfo, KeyPage},
};
use trandb_engine::{
    Command, Expiries, FolderQuery, Folders, Layout, ListQuery, ListedEntry, LogTime, Query,
    QueryReply, SessionQuery, SessionReply,
};

use crate::{
    Database, Error, Shards, commit_barrier::await_commits, first_keys::keep_first_keys,
    shards::in_one_layout, sync::Instant,
};

/// The longest wait for a release before a shard is asked again about its due keys.
const KEPT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The time to live that a listing shows for a key of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShownTtl {
    /// The key's own time to live, if it has any.
    Own,
    /// The time to live for a copy of the key. It is capped at the session's time to live.
    OfCopy,
}

/// The state that a listing or a count reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The present keys, with all writes that were answered before the read began. It passes the
    /// [commit barrier](crate::commit_barrier) first.
    Present,
    /// The present keys at this time, without any wait. The reader confirms the result.
    Unconfirmed(LogTime),
    /// A snapshot.
    Snapshot(SnapshotId),
}

/// The time of a read. The first range sets it, after its commit barrier.
struct ReadTime(Source, OnceLock<LogTime>);

impl<S: Shards> Database<S> {
    /// Returns a page of keys from all shards.
    ///
    /// Any shard may contain the whole page, so each is asked for a full page, but only for keys before
    /// the last one found so far. With n shards, about log n pages are read in total.
    pub async fn list(&self, listing: ListQuery) -> Result<KeyPage, Error> {
        self.list_in(
            Source::Present,
            &[listing],
            &Folders::default(),
            ShownTtl::Own,
        )
        .await
    }

    async fn list_shards(
        &self,
        layout: Layout,
        mut listing: ListQuery,
        folders: &Folders,
        shown: ShownTtl,
        time: &ReadTime,
    ) -> Result<Vec<ListedEntry>, Error> {
        self.prepare_read(layout, &mut listing, time).await?;
        let deadline = Instant::now() + LOCK_WAIT_MAX;
        let mut keys = Vec::new();
        for shard in layout.shards_of(&listing.prefix) {
            let query = match shown {
                _ if !folders.is_flat() => Query::Folders(Box::new(FolderQuery {
                    listing: listing.clone(),
                    folders: folders.clone(),
                    has_session_ttls: shown == ShownTtl::OfCopy,
                })),
                ShownTtl::Own => Query::List(listing.clone()),
                ShownTtl::OfCopy => Query::Sessions(SessionQuery::List(Box::new(listing.clone()))),
            };
            keys.extend(match self.shards.query(shard, &query, deadline).await? {
                QueryReply::List(rows) | QueryReply::Sessions(SessionReply::List(rows)) => rows,
                _ => return Err(Error::ShardUnavailable),
            });
            keep_first_keys(&mut keys, &mut listing, folders);
        }
        Ok(keys)
    }

    /// Like [`list`](Self::list), for `ranges` that follow each other and share one limit. A snapshot always has
    /// the times of copies.
    pub async fn list_in(
        &self,
        source: Source,
        ranges: &[ListQuery],
        folders: &Folders,
        shown: ShownTtl,
    ) -> Result<KeyPage, Error> {
        let limit = ranges.first().map_or(0, |first| first.limit);
        let (time, mut keys) = (ReadTime(source, OnceLock::new()), Vec::<ListedEntry>::new());
        for range in ranges {
            let mut rest = ListQuery {
                limit: limit - keys.len(),
                ..range.clone()
            };
            // A folder may reach into several ranges.
            if let Some(last) = keys.last() {
                folders.skip_past(&last.key, &mut rest);
            }
            keys.extend(if let Source::Snapshot(snapshot) = source {
                self.snapshots.list(snapshot, &rest, folders).await?
            } else {
                let list = |layout| self.list_shards(layout, rest.clone(), folders, shown, &time);
                in_one_layout(self.shards(), list).await?
            });
            if keys.len() == limit {
                break;
            }
        }
        Ok(key_page(keys, limit, folders))
    }

    /// Like [`count`](Self::count), for several `ranges`.
    pub async fn count_in(&self, source: Source, ranges: &[ListQuery]) -> Result<u64, Error> {
        let (time, mut count) = (ReadTime(source, OnceLock::new()), 0);
        for range in ranges {
            count += if let Source::Snapshot(snapshot) = source {
                self.snapshots.count(snapshot, range).await?
            } else {
                let counting = |layout| self.count_shards(layout, range.clone(), &time);
                in_one_layout(self.shards(), counting).await?
            };
        }
        Ok(count)
    }

    /// Returns the number of keys in a range.
    pub async fn count(&self, range: ListQuery) -> Result<u64, Error> {
        self.count_in(Source::Present, &[range]).await
    }

    async fn count_shards(
        &self,
        layout: Layout,
        mut range: ListQuery,
        time: &ReadTime,
    ) -> Result<u64, Error> {
        self.prepare_read(layout, &mut range, time).await?;
        let shards = layout.shards_of(&range.prefix);
        let query = Query::Count(range);
        let deadline = Instant::now() + LOCK_WAIT_MAX;
        let counts = shards.map(|shard| self.shards.query(shard, &query, deadline));
        let count = |reply| match reply {
            QueryReply::Count(count) => Ok(count),
            _ => Err(Error::ShardUnavailable),
        };
        try_join_all(counts).await?.into_iter().map(count).sum()
    }

    /// Sets the time of `range`, and waits until the shards may be read.
    async fn prepare_read(
        &self,
        layout: Layout,
        range: &mut ListQuery,
        ReadTime(source, time): &ReadTime,
    ) -> Result<(), Error> {
        if let Source::Unconfirmed(now) = *source {
            range.now = now;
            return Ok(());
        }
        await_commits(self.shards(), range, LOCK_WAIT_MAX).await?;
        range.now = *time.get_or_init(|| self.now());
        self.settle_expiries(layout, range).await
    }

    /// Returns once a read may leave out the keys that are due at the time of `range`, because no transaction can find
    /// them any more (I11). Waits for the locks that keep such keys, as the read of one key does.
    async fn settle_expiries(&self, layout: Layout, range: &ListQuery) -> Result<(), Error> {
        let (now, deadline) = (range.now, Instant::now() + LOCK_WAIT_MAX);
        let query = &Query::Expiries(range.clone());
        let settle = |shard| async move {
            loop {
                // Subscribed before the query, so that no release is missed.
                let released = self.shards.lock_released(shard);
                let limit = Instant::now() + LOCK_WAIT_MAX;
                match self.shards.query(shard, query, limit).await? {
                    QueryReply::Expiries(Expiries::Certain) => return Ok(()),
                    _ if Instant::now() >= deadline => return Err(Error::LockTimeout),
                    QueryReply::Expiries(Expiries::Undecided) => {
                        let keys = Vec::new();
                        let tick = Command::Expire { keys, now };
                        let reply = self.shards.execute(shard, &tick, limit).await;
                        drop(reply.or(Err(Error::ShardUnavailable))?);
                    }
                    _ => drop(timeout(KEPT_POLL_INTERVAL, released).await),
                }
            }
        };
        try_join_all(layout.shards_of(&range.prefix).map(settle)).await?;
        Ok(())
    }
}

pub(super) fn key_page(keys: Vec<ListedEntry>, limit: usize, folders: &Folders) -> KeyPage {
    let row =
        |listed: ListedEntry| KeyInfo::new(listed.key, listed.version, listed.size, listed.ttl);
    let mut page = KeyPage::new(keys.into_iter().map(row).collect(), limit, None);
    page.keys.retain(|row| {
        let folder = folders.folder_of(&row.key);
        page.folders.extend(folder.map(str::to_owned));
        folder.is_none()
    });
    page
}
