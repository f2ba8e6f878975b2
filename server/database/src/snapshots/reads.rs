//! The reads of a snapshot. They take no lock, and meet none.

use std::{collections::BTreeMap, num::NonZeroU16};

use futures_util::future::{join_all, try_join_all};
use trandb_common::{Key, SnapshotId, predicate::RangeRead};
use trandb_engine::{
    AttemptId, Folders, Layout, Limit, ListQuery, ListedEntry, Page, Query, QueryReply, RangeRow,
    ShardId, ViewError, ViewRead, ViewReply, Withheld,
};

use super::{Snapshots, id::only_shard};
use crate::{
    Shards,
    error::Error,
    first_keys::keep_first_keys,
    shards::{ShardQueries as _, in_one_layout},
};

/// Unpacks the reply of the kind `$name`.
macro_rules! expect_reply {
    ($name:ident) => {
        |reply| match reply {
            ViewReply::$name(content) => Ok(content),
            _ => Err(Error::ShardUnavailable),
        }
    };
}

impl<S: Shards> Snapshots<S> {
    /// Returns the prefix of an open snapshot.
    pub async fn prefix(&self, snapshot: SnapshotId) -> Result<String, Error> {
        let reply = self.in_layout_of(snapshot, |layout| {
            let shard = only_shard(snapshot, layout).unwrap_or(ShardId(0));
            self.ask(snapshot, shard, ViewRead::Prefix)
        });
        reply.await.and_then(expect_reply!(Prefix))
    }

    /// Finds the shard with the view of a partition's snapshot. A split leaves that view at the parent. Returns `None` for a
    /// snapshot of all shards.
    pub(super) async fn only_viewer(&self, snapshot: SnapshotId) -> Result<Option<ShardId>, Error> {
        self.in_layout_of(snapshot, |layout| async move {
            let only = only_shard(snapshot, layout);
            if let Some(shard) = only {
                self.ask(snapshot, shard, ViewRead::Prefix).await?;
            }
            Ok(only)
        })
        .await
    }

    /// Like [`prefix`](Self::prefix), as long as any shard that responds has a view of the snapshot. A recovery ends only
    /// the view of its own shard.
    pub async fn prefix_of_remains(&self, snapshot: SnapshotId) -> Result<String, Error> {
        let of_first = self.prefix(snapshot).await;
        if of_first.is_ok() || only_shard(snapshot, self.shards.layout()).is_some() {
            return of_first;
        }
        let others = self.shards.layout().shards().skip(1);
        let replies = join_all(others.map(|shard| self.ask(snapshot, shard, ViewRead::Prefix)));
        let found = replies.await.into_iter().flatten().next();
        found.map_or(of_first, expect_reply!(Prefix))
    }

    /// Returns the rows of `keys` in their order; `None` for a key without a value.
    pub async fn get(
        &self,
        snapshot: SnapshotId,
        keys: &[Key],
    ) -> Result<Vec<Option<RangeRow>>, Error> {
        self.in_layout_of(snapshot, |layout| self.get_from(layout, snapshot, keys))
            .await
    }

    async fn get_from(
        &self,
        layout: Layout,
        snapshot: SnapshotId,
        keys: &[Key],
    ) -> Result<Vec<Option<RangeRow>>, Error> {
        let mut parts = BTreeMap::<_, Vec<_>>::new();
        for key in keys {
            parts
                .entry(only_shard(snapshot, layout).unwrap_or_else(|| layout.route(key)))
                .or_default()
                .push(key.clone());
        }
        let (mut rows, mut bytes) = (BTreeMap::new(), 0);
        // One after another, so that a read beyond the limit takes little memory.
        for (shard, keys) in parts {
            let reply = self.ask(snapshot, shard, ViewRead::Keys(keys)).await;
            for row in reply.and_then(expect_reply!(Keys))? {
                bytes += row.found.value.len();
                rows.insert(row.key.clone(), row);
            }
            if Limit::ReadBytes.is_exceeded_by(bytes) {
                return Err(Error::Snapshot(ViewError::TooMuchRead(bytes as u64)));
            }
        }
        Ok(keys.iter().map(|key| rows.get(key).cloned()).collect())
    }

    /// Returns a page of keys with their values. `read` must have a limit.
    pub async fn page(&self, snapshot: SnapshotId, read: &RangeRead) -> Result<Page, Error> {
        let page = ViewRead::Outline(read.clone(), self.shards.count());
        let outlines = self.ask_all(snapshot, &read.range.prefix, &page, |reply| match reply {
            ViewReply::Page(part) => Ok((part, Withheld::default())),
            ViewReply::Outline(part, withheld) => Ok((part, withheld)),
            _ => Err(Error::ShardUnavailable),
        });
        let (mut parts, mut withheld) = (Vec::new(), Withheld::default());
        for (part, sizes) in outlines.await? {
            parts.push(part);
            withheld.add(sizes);
        }
        let mut page = Page::merge(read, parts, &withheld);
        let lacking: Vec<_> = page
            .rows
            .iter_mut()
            .filter(|row| withheld.lacks(row))
            .collect();
        let keys: Vec<_> = lacking.iter().map(|row| row.key.clone()).collect();
        for (row, whole) in lacking.into_iter().zip(self.get(snapshot, &keys).await?) {
            *row = whole.ok_or(Error::ShardUnavailable)?;
        }
        Ok(page)
    }

    /// Returns the first rows that one shard has for `read`, which must have a limit.
    pub(crate) async fn rows_of_shard(
        &self,
        snapshot: SnapshotId,
        shard: ShardId,
        read: RangeRead,
    ) -> Result<Vec<RangeRow>, Error> {
        let reply = self.ask(snapshot, shard, ViewRead::Page(read, NonZeroU16::MIN));
        Ok(reply.await.and_then(expect_reply!(Page))?.rows)
    }

    /// Returns the first keys of a listing.
    pub(crate) async fn list(
        &self,
        snapshot: SnapshotId,
        listing: &ListQuery,
        folders: &Folders,
    ) -> Result<Vec<ListedEntry>, Error> {
        self.in_layout_of(snapshot, |layout| async move {
            let (mut keys, mut listing) = (Vec::new(), listing.clone());
            for shard in viewers(snapshot, layout, &listing.prefix) {
                let read = if folders.is_flat() {
                    ViewRead::List((&listing).into())
                } else {
                    ViewRead::Folders(listing.clone(), folders.clone())
                };
                let reply = self.ask(snapshot, shard, read).await;
                keys.extend(reply.and_then(expect_reply!(List))?);
                keep_first_keys(&mut keys, &mut listing, folders);
            }
            Ok(keys)
        })
        .await
    }

    /// Returns the number of keys in a range.
    pub(crate) async fn count(
        &self,
        snapshot: SnapshotId,
        range: &ListQuery,
    ) -> Result<u64, Error> {
        let count = ViewRead::Count(RangeRead::from(range).range);
        Ok(self
            .ask_all(snapshot, &range.prefix, &count, expect_reply!(Count))
            .await?
            .iter()
            .sum())
    }

    async fn ask_all<T>(
        &self,
        snapshot: SnapshotId,
        prefix: &str,
        read: &ViewRead,
        unpack: fn(ViewReply) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let replies = self.in_layout_of(snapshot, |layout| {
            try_join_all(
                viewers(snapshot, layout, prefix)
                    .map(|shard| self.ask(snapshot, shard, read.clone())),
            )
        });
        replies.await?.into_iter().map(unpack).collect()
    }

    /// Runs `read` over the shards that have the views of `snapshot`.
    ///
    /// At most one split can have happened since the snapshot was opened, because each split waits until the previous
    /// parent has no leftovers.
    async fn in_layout_of<T, F: Future<Output = Result<T, Error>>>(
        &self,
        snapshot: SnapshotId,
        read: impl Fn(Layout) -> F,
    ) -> Result<T, Error> {
        let read = &read;
        in_one_layout(&*self.shards, |layout| async move {
            match (read(layout).await, layout.previous()) {
                (Err(Error::Snapshot(ViewError::Ended)), Some(previous))
                    if self.predates(snapshot, previous).await? =>
                {
                    read(previous).await
                }
                (result, _) => result,
            }
        })
        .await
    }

    /// Whether `snapshot` was open at the split that has ended `layout`.
    async fn predates(&self, snapshot: SnapshotId, layout: Layout) -> Result<bool, Error> {
        let parent = layout.next_split().parent.shard;
        if only_shard(snapshot, layout).is_some_and(|shard| shard != parent) {
            return Ok(false);
        }
        let reply = self.shards.ask(parent, &Query::Leftovers).await?;
        Ok(
            matches!(reply, QueryReply::Leftovers(Some(readers)) if readers.contains(&AttemptId(snapshot.into()))),
        )
    }

    async fn ask(
        &self,
        snapshot: SnapshotId,
        shard: ShardId,
        read: ViewRead,
    ) -> Result<ViewReply, Error> {
        let query = Query::View(AttemptId(snapshot.into()), Box::new(read));
        let reply = match self.shards.ask(shard, &query).await? {
            // A view never changes, so any replica that has it may answer.
            lost @ QueryReply::View(Err(ViewError::Lost)) => {
                match self.shards.peek(shard, &query) {
                    Some(own @ QueryReply::View(Ok(_))) => own,
                    _ => lost,
                }
            }
            reply => reply,
        };
        match reply {
            QueryReply::View(reply) => reply.map_err(Error::Snapshot),
            _ => Err(Error::ShardUnavailable),
        }
    }
}

/// The shards that answer a read of `prefix` from `snapshot`.
fn viewers(
    snapshot: SnapshotId,
    layout: Layout,
    prefix: &str,
) -> impl Iterator<Item = ShardId> + use<> {
    layout.one_or_all(only_shard(snapshot, layout).or_else(|| layout.route_prefix(prefix)))
}
