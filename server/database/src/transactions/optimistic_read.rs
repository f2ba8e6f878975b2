//! The driver of an [`OptimisticRead`]: runs a transaction that has no writes and no id by queries alone.
//!
//! Such a read needs no space on a disk, no memory for an outcome, and blocks no writer. Only the keys that
//! it finds due cost a log entry, once.

use std::time::Duration;

use futures_util::future::{try_join, try_join_all};
use tokio::time::{Instant, timeout, timeout_at};
use trandb_common::limits::LOCK_WAIT_MAX;
use trandb_engine::{
    Command, OptimisticRead, Query, QueryReply, Reply, ShardId, TransactionOutcome, Unsettled,
};
use trandb_trace::{Instrument as _, Stage};

use super::Transactions;
use crate::{Shards, shards::ShardError, sync};

/// The tries of one call.
const TRIES_MAX: usize = 3;

/// The longest wait for a locked key between two tries. It outlasts the finalize of a commit that was
/// just answered.
const RELEASE_WAIT_MAX: Duration = Duration::from_millis(20);

/// The reason why a try has no result.
enum Failure {
    Unsettled(ShardId, Unsettled),
    Shard(ShardError),
}

impl<S: Shards> Transactions<S> {
    /// Runs `read`. Returns `None` if concurrent writes have spoiled every try.
    pub(super) async fn read_optimistically(
        &self,
        read: &OptimisticRead,
        deadline: Instant,
    ) -> Result<Option<TransactionOutcome>, ShardError> {
        for _ in 0..TRIES_MAX {
            let tried = timeout_at(deadline, self.try_read(read)).await;
            match tried.map_err(|_| ShardError::Unavailable)? {
                Ok(outcome) => return Ok(Some(outcome)),
                Err(Failure::Shard(error)) => return Err(error),
                Err(Failure::Unsettled(_, Unsettled::Locked | Unsettled::Changed))
                    if Instant::now() >= deadline =>
                {
                    return Err(ShardError::LockTimeout);
                }
                Err(Failure::Unsettled(shard, cause)) => self.settle(shard, cause).await?,
            }
        }
        Ok(None)
    }

    async fn try_read(&self, read: &OptimisticRead) -> Result<TransactionOutcome, Failure> {
        let now = self.context.now();
        let of_keys = self.ask(read.observe(now), |reply| match reply {
            QueryReply::Observe(observed) => Some(observed),
            _ => None,
        });
        let of_ranges = self.ask(read.observe_ranges(now), |reply| match reply {
            QueryReply::ObserveRanges(observed) => Some(observed),
            _ => None,
        });
        let (of_keys, of_ranges) = try_join(of_keys, of_ranges).await?;
        let now = self.context.now();
        let mut queries = read.confirm(&of_keys, now);
        queries.extend(read.confirm_ranges(&of_ranges, now));
        let confirmations = self.ask(queries, |reply| match reply {
            QueryReply::Confirm(confirmed) => Some(confirmed),
            _ => None,
        });
        confirmations.await?;
        Ok(read.outcome(of_keys, of_ranges))
    }

    /// Sends the queries of one round. `unpack` returns `None` for a reply of another kind.
    async fn ask<T>(
        &self,
        queries: Vec<(ShardId, Query)>,
        unpack: fn(QueryReply) -> Option<Result<T, Unsettled>>,
    ) -> Result<Vec<T>, Failure> {
        let deadline = sync::Instant::now() + LOCK_WAIT_MAX;
        let ask = |(shard, query)| async move {
            let reply = self.shards.query(shard, &query, deadline).await;
            let reply = reply.and_then(|reply| unpack(reply).ok_or(ShardError::Unavailable));
            reply
                .map_err(Failure::Shard)?
                .map_err(|cause| Failure::Unsettled(shard, cause))
        };
        try_join_all(queries.into_iter().map(ask)).await
    }

    /// Removes the cause of a failed try, or gives it time to pass.
    async fn settle(&self, shard: ShardId, cause: Unsettled) -> Result<(), ShardError> {
        let released = self.shards.lock_released(shard);
        let is_locked = match cause {
            Unsettled::Changed => false,
            Unsettled::Locked => true,
            Unsettled::Due(keys) => {
                let now = self.context.now();
                let expire = Command::Expire { keys, now };
                let deadline = sync::Instant::now() + LOCK_WAIT_MAX;
                match self.shards.execute(shard, &expire, deadline).await {
                    Ok(reply) => matches!(reply, Reply::Locked(_)),
                    // The next try shows whether the keys are gone.
                    Err(ShardError::Unknown) => false,
                    Err(error) => return Err(error),
                }
            }
        };
        if is_locked {
            // A release just before the subscription is missed, and the timeout applies.
            drop(
                timeout(RELEASE_WAIT_MAX, released)
                    .in_span(Stage::Lock)
                    .await,
            );
        }
        Ok(())
    }
}
