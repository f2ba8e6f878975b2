//! Stale reads: answers from this node's own replicas, without a message to any other node.
//!
//! Each shard is read at a moment of its own, so a result may show a part of a transaction over several shards.

use std::{collections::BTreeMap, time::Duration};

use tokio::task::yield_now;
use trandb_backup::mirror_is_loading;
use trandb_common::{
    Key,
    claim::{Claim, ClaimPurpose},
    predicate::RangeRead,
    wire::keys::KeyPage,
};
use trandb_engine::{
    FolderQuery, Folders, Layout, Limit, ListQuery, ListedEntry, LogTime, Page, Query, QueryReply,
    RangeRow, Shard, ShardId, ViewError, Withheld,
};

use super::{ReadSet, loading::mirror_key, ranges::key_page};
use crate::{
    ClusterAdmin, Database, Error, Shards, ShownTtl, cluster_admin::ReplicaAge,
    first_keys::keep_first_keys,
};

/// One read of a client that accepts old values.
///
/// Each method returns `None` if the caller should make an ordinary read instead. That is so on a single server, and if
/// this node lacks a recent replica but knows a leader.
pub struct StaleRead<'a> {
    cluster: Option<&'a dyn ClusterAdmin>,
    latest_layout: Box<dyn Fn() -> Layout + Send + Sync + 'a>,
    layout: Layout,
    now: LogTime,
    age_max: ReplicaAge,
    age: ReplicaAge,
}

/// The reason why the replicas have not answered.
enum Unanswered {
    AskLeader,
    Failed(Error),
}

impl<S: Shards> Database<S> {
    /// Begins a read that accepts replicas up to `age_max`, or of any age.
    pub fn stale_read(&self, age_max: Option<Duration>) -> StaleRead<'_> {
        StaleRead {
            cluster: self.shards.cluster_admin(),
            latest_layout: Box::new(|| self.shards.layout()),
            layout: self.shards.layout(),
            now: self.now(),
            age_max: age_max.map_or(ReplicaAge::Unknown, ReplicaAge::Known),
            age: ReplicaAge::Known(Duration::ZERO),
        }
    }
}

impl StaleRead<'_> {
    /// The age of the oldest replica that has answered. It is zero for an ordinary read.
    pub fn age(&self) -> ReplicaAge {
        self.age
    }

    /// Returns the rows of `keys` in their order; `None` for a key without a value.
    pub fn get(&mut self, keys: &[Key]) -> Result<Option<Vec<Option<RangeRow>>>, Error> {
        let mut by_shard = BTreeMap::<_, Vec<_>>::new();
        for (index, key) in keys.iter().enumerate() {
            by_shard
                .entry(self.layout.route(key))
                .or_default()
                .push(index);
        }
        let (mut rows, now) = (vec![None; keys.len()], self.now);
        let read = by_shard.into_iter().try_for_each(|(shard, indexes)| {
            self.read(shard, ReadSet::Keys(keys), |shard| {
                for &index in &indexes {
                    rows[index] = shard.stale_row(&keys[index], now);
                }
            })
        });
        let bytes: usize = rows.iter().flatten().map(|row| row.found.value.len()).sum();
        if read.is_ok() && Limit::ReadBytes.is_exceeded_by(bytes) {
            return Err(Error::Snapshot(ViewError::TooMuchRead(bytes as u64)));
        }
        self.finish(read.map(|()| rows))
    }

    /// Returns a page of keys with their values. `read` must have a limit.
    pub fn page(&mut self, read: &RangeRead) -> Result<Option<Page>, Error> {
        let (layout, now) = (self.layout, self.now);
        let reads = ReadSet::Prefix(&read.range.prefix);
        let parts = layout
            .shards_of(&read.range.prefix)
            .map(|shard| {
                self.read(shard, reads, |shard| {
                    shard.stale_part(read, layout.count(), now)
                })
            })
            .collect();
        Ok(self
            .finish(parts)?
            .map(|parts| Page::merge(read, parts, &Withheld::default())))
    }

    /// Like [`Database::list_in`].
    pub fn list(
        &mut self,
        ranges: &[ListQuery],
        folders: &Folders,
        shown: ShownTtl,
    ) -> Result<Option<KeyPage>, Error> {
        let limit = ranges.first().map_or(0, |first| first.limit);
        let mut keys = Vec::<ListedEntry>::new();
        let read = ranges.iter().try_for_each(|range| {
            if keys.len() == limit {
                return Ok(());
            }
            let mut query = FolderQuery {
                listing: ListQuery {
                    now: self.now,
                    ..range.clone()
                },
                folders: folders.clone(),
                has_session_ttls: shown == ShownTtl::OfCopy,
            };
            for shard in self.layout.shards_of(&range.prefix) {
                keys.extend(
                    self.read(shard, ReadSet::Ranges(ranges), |shard| match shown {
                        ShownTtl::Own if folders.is_flat() => shard.list(&query.listing),
                        _ => shard.list_folders(&query),
                    })?,
                );
                keep_first_keys(&mut keys, &mut query.listing, folders);
            }
            Ok(())
        });
        self.finish(read.map(|()| key_page(keys, limit, folders)))
    }

    /// Like [`Database::count_in`].
    pub async fn count(&mut self, ranges: &[ListQuery]) -> Result<Option<u64>, Error> {
        let counting = async {
            let mut count = 0;
            for range in ranges {
                for shard in self.layout.shards_of(&range.prefix) {
                    count += self.count_shard(shard, range.clone()).await?;
                }
            }
            Ok(count)
        };
        let count = counting.await;
        self.finish(count)
    }

    /// Beside the leftovers of a split a count takes linear time, so the shard may apply writes between its parts.
    async fn count_shard(
        &mut self,
        shard: ShardId,
        mut rest: ListQuery,
    ) -> Result<u64, Unanswered> {
        rest.now = self.now;
        let mut count = 0;
        loop {
            let (keys, next) = self.read(shard, ReadSet::Prefix(&rest.prefix), |shard| {
                if !shard.has_leftovers()
                    && let QueryReply::Count(keys) = shard.query(&Query::Count(rest.clone()))
                {
                    return (keys, None);
                }
                shard.count_part(&rest, Limit::CountPartEntries.get())
            })?;
            (count, rest.start) = (count + keys, next);
            if rest.start.is_none() {
                return Ok(count);
            }
            yield_now().await;
        }
    }

    /// Reads a replica, unless it has only a part of the `reads`. The leader may have all of them by now.
    fn read<T>(
        &mut self,
        shard: ShardId,
        reads: ReadSet<'_>,
        mut read: impl FnMut(&Shard) -> T,
    ) -> Result<T, Unanswered> {
        let (result, claims) =
            self.read_replica(shard, |it| (read(it), it.held_claims().to_vec()))?;
        for claim in claims.iter().filter(|claim| reads.overlaps(claim)) {
            if self.is_loading(claim)? {
                let has_leader = self.cluster.is_some_and(|it| it.has_leader(shard));
                return Err(if has_leader {
                    Unanswered::AskLeader
                } else {
                    Unanswered::Failed(Error::Loading)
                });
            }
        }
        Ok(result)
    }

    fn is_loading(&mut self, claim: &Claim) -> Result<bool, Unanswered> {
        if claim.purpose != ClaimPurpose::Mirror {
            return Ok(true);
        }
        let (key, now, age) = (mirror_key(), self.now, self.age);
        let state = self.read_replica(self.layout.route(&key), |it| it.stale_row(&key, now))?;
        // The state is no part of the result.
        self.age = age;
        Ok(state.is_some_and(|row| mirror_is_loading(&row.found.value, claim.id)))
    }

    fn read_replica<T>(
        &mut self,
        shard: ShardId,
        mut read: impl FnMut(&Shard) -> T,
    ) -> Result<T, Unanswered> {
        let cluster = self.cluster.ok_or(Unanswered::AskLeader)?;
        let mut result = None;
        let age = cluster.read_own_replica(shard, &mut |shard| result = Some(read(shard)));
        match result.zip(age) {
            // The shard has just split, and may have given up keys of this read.
            _ if (self.latest_layout)() != self.layout => Err(Unanswered::AskLeader),
            Some((result, age)) if age <= self.age_max => {
                self.age = self.age.max(age);
                Ok(result)
            }
            _ if cluster.has_leader(shard) => Err(Unanswered::AskLeader),
            Some(_) => Err(Unanswered::Failed(Error::TooStale)),
            // Without a replica, this node hears of a new leader only with its next probes.
            None if cluster.reaches_majority() => Err(Unanswered::AskLeader),
            None => Err(Unanswered::Failed(Error::NoReplica)),
        }
    }

    fn finish<T>(&mut self, result: Result<T, Unanswered>) -> Result<Option<T>, Error> {
        match result {
            Ok(result) => Ok(Some(result)),
            Err(Unanswered::AskLeader) => {
                self.age = ReplicaAge::Known(Duration::ZERO);
                Ok(None)
            }
            Err(Unanswered::Failed(error)) => Err(error),
        }
    }
}
