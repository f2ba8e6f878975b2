//! What a full watcher needs beside the change logs, so that the keys of its copy have their true times to live.
//!
//! - Keys expire by the steady time of their shard, which stands still while the shard has no leader. Events carry the
//!   steady time of the slowest shard.
//! - The renewal of a session changes no key, so no log has it. The watcher asks the shards for the keys of sessions,
//!   and sends each a new time to live.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::try_join_all;
use tokio::{task::yield_now, time::Instant};
use trandb_common::{Key, SessionId};
use trandb_engine::{
    Cursor, LogTime, Query, QueryReply, Renewals, SessionQuery, SessionReply, ShardId,
};

use super::{WatchError, logs, read_ahead::ReadAhead};
use crate::{Shards, shards::in_one_layout};

/// The time between two rounds of queries.
const INTERVAL: Duration = Duration::from_secs(1);

/// An offset for the steady time, which begins at zero in a cluster. Without the offset, changes from before a long
/// outage could get a negative time.
const STEADY_ORIGIN_MS: u64 = 1 << 40;

/// The memory of a renewal beside its key, in bytes.
const RENEWAL_BYTES: usize = 64;

/// The progress of one round of queries for renewals.
///
/// It visits the shards by their numbers. A split moves keys only to a higher number, so the round misses none.
#[derive(Debug, Clone, Copy)]
struct Round {
    began: LogTime,
    shard: ShardId,
    after: Option<SessionId>,
}

/// The state of one full watcher.
#[derive(Debug)]
pub(super) struct CopyTimes {
    prefix: String,
    /// Whether the watch needs only the shard of its partition.
    is_of_partition: bool,
    /// The greatest lag of a shard's steady time behind log time, in milliseconds. `None` until the shards
    /// have told it.
    skipped_ms: Option<u64>,
    asked_at: Instant,
    /// The log time at which the last complete round began.
    renewed_until: LogTime,
    round: Option<Round>,
    read_ahead: ReadAhead,
    /// The renewals to send, with the milliseconds that each key has left.
    renewals: BTreeMap<Key, u64>,
    /// The ends of the logs after the query. The renewals describe the keys at this position, unless they have changed.
    due_at: Cursor,
}

impl CopyTimes {
    pub(super) async fn begin(
        shards: &impl Shards,
        prefix: &str,
        is_of_partition: bool,
        read_ahead: ReadAhead,
    ) -> Result<Self, WatchError> {
        let mut times = Self {
            prefix: prefix.to_owned(),
            is_of_partition,
            skipped_ms: None,
            asked_at: Instant::now(),
            // The first round renews all keys, since the copy may have been away.
            renewed_until: LogTime::default(),
            round: None,
            read_ahead,
            renewals: BTreeMap::new(),
            due_at: Cursor::new(Vec::new()),
        };
        times.skipped_ms = skipped_ms(shards, times.only_shard(shards)).await?;
        Ok(times)
    }

    /// The shard that has the watch's partition now, if the watch needs no other.
    pub(super) fn only_shard(&self, shards: &impl Shards) -> Option<ShardId> {
        shards
            .layout()
            .route_prefix(&self.prefix)
            .filter(|_| self.is_of_partition)
    }

    /// Converts a log time.
    pub(super) fn steady(&self, time: LogTime) -> Option<u64> {
        Some((time.0 + STEADY_ORIGIN_MS).saturating_sub(self.skipped_ms?))
    }

    /// Asks the shards, if that is due.
    pub(super) async fn update(
        &mut self,
        shards: &impl Shards,
        now: LogTime,
    ) -> Result<(), WatchError> {
        if self.asked_at.elapsed() >= INTERVAL {
            self.asked_at = Instant::now();
            let only = self.only_shard(shards);
            self.skipped_ms = skipped_ms(shards, only).await?;
            self.round.get_or_insert(Round {
                began: now,
                shard: only.unwrap_or(ShardId(0)),
                after: None,
            });
        }
        if self.renewals.is_empty() {
            self.read_renewals(shards, now).await?;
        }
        Ok(())
    }

    /// Goes on with the round until it is complete, or the memory for reading ahead is taken.
    async fn read_renewals(
        &mut self,
        shards: &impl Shards,
        now: LogTime,
    ) -> Result<(), WatchError> {
        self.read_ahead.release();
        let mut bytes = 0;
        while let Some(mut round) = self.round.filter(|_| self.read_ahead.try_grow_to(bytes)) {
            let selection = Renewals {
                prefix: self.prefix.clone(),
                since: self.renewed_until,
                now,
                after: round.after,
            };
            let query = Query::Sessions(SessionQuery::Renewals(Box::new(selection)));
            let QueryReply::Sessions(SessionReply::Renewals(page, next)) =
                logs::query(shards, round.shard, query).await?
            else {
                return Err(WatchError::Unavailable);
            };
            for (key, left) in page {
                bytes += key.as_bytes().len() + RENEWAL_BYTES;
                self.renewals.insert(key, left);
            }
            round.after = next;
            let mut needed = shards.layout().one_or_all(self.only_shard(shards));
            let shard = next.map_or_else(
                || needed.find(|shard| *shard > round.shard),
                |_| Some(round.shard),
            );
            self.round = shard.map(|shard| Round { shard, ..round });
            if self.round.is_none() {
                self.renewed_until = round.began;
            }
            yield_now().await;
        }
        if !self.renewals.is_empty() {
            self.due_at = logs::ends(shards, self.only_shard(shards)).await?;
        }
        Ok(())
    }

    /// Drops the renewal of a key whose change the watcher sends. That change may be newer than the renewal.
    pub(super) fn forget(&mut self, key: &Key) {
        self.renewals.remove(key);
    }

    /// Returns the next renewal that may be sent at `position`.
    pub(super) fn next_renewal(&mut self, position: &Cursor) -> Option<(Key, u64)> {
        position
            .covers(&self.due_at)
            .then(|| self.renewals.pop_first())?
    }
}

async fn skipped_ms(
    shards: &impl Shards,
    only: Option<ShardId>,
) -> Result<Option<u64>, WatchError> {
    let of_one = |shard| async move {
        match logs::query(shards, shard, Query::SkippedTime).await? {
            QueryReply::SkippedTime(skipped) => Ok(skipped),
            _ => Err(WatchError::Unavailable),
        }
    };
    let all = in_one_layout(shards, |layout| {
        try_join_all(layout.one_or_all(only).map(of_one))
    })
    .await?;
    Ok(all.into_iter().max())
}
