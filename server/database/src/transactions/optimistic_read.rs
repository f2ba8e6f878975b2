//! The driver of an [`OptimisticRead`]: runs a transaction that has no writes and no id by queries alone.
//!
//! Such a read needs no space on a disk, no memory for an outcome, and blocks no writer. Only the keys that
//! it finds due cost a log entry, once.

use std::time::Duration;

use futures_util::future::{try_join, try_join_all};
use tokio::time::{Instant, timeout, timeout_at};
use trandb_common::limits::LOCK_WAIT_MAX;
use trandb_engine::{
    Command, FailedCheck, LogTime, Observation, OptimisticRead, Page, Precheck, Query, QueryReply,
    Reply, ShardId, TransactionOutcome, Unsettled, Withheld,
};
use trandb_trace::{Instrument as _, Stage};

use super::services::Services;
use crate::{Shards, shards::ShardError, sync};

/// The tries of one call, and the most waits between tries.
const TRIES_MAX: usize = 3;

/// The tries of one call that reads keys of several shards in a cluster. Locks would cost it three rounds of the
/// logs, and stop the writers meanwhile.
const REPLICATED_TRIES_MAX: usize = 16;

/// The longest wait for a locked key between two tries. It outlasts the finalize of a commit that was
/// just answered.
const RELEASE_WAIT_MAX: Duration = Duration::from_millis(20);

/// The reason why a try has no result.
enum Failure {
    Unsettled(ShardId, Unsettled),
    Shard(ShardError),
}

impl<S: Shards> Services<S> {
    /// Runs `read`. Returns `None` if concurrent writes have spoiled every try.
    pub(super) async fn read_optimistically(
        &self,
        read: &OptimisticRead,
        deadline: Instant,
    ) -> Result<Option<TransactionOutcome>, ShardError> {
        let is_cheap = self.is_cheap(read);
        let mut earlier = is_cheap
            .then(|| self.peek(read))
            .flatten()
            .unwrap_or_default();
        let mut waits = 0;
        let tries = if is_cheap {
            REPLICATED_TRIES_MAX
        } else {
            TRIES_MAX
        };
        for _ in 0..tries {
            let tried = timeout_at(deadline, self.try_read(read, &mut earlier)).await;
            match tried.map_err(|_| self.cause_of_timeout(read))? {
                Ok(outcome) => return Ok(Some(outcome)),
                Err(Failure::Shard(error)) => return Err(error),
                Err(Failure::Unsettled(_, Unsettled::Locked | Unsettled::Changed))
                    if Instant::now() >= deadline =>
                {
                    return Err(ShardError::LockTimeout);
                }
                Err(Failure::Unsettled(_, Unsettled::Changed)) => {}
                Err(Failure::Unsettled(shard, cause)) => {
                    settle(&*self.shards, shard, cause, self.context.now()).await?;
                    waits += 1;
                }
            }
            if waits == TRIES_MAX {
                break;
            }
        }
        Ok(None)
    }

    /// Whether a try of `read` costs much less than its locks would.
    fn is_cheap(&self, read: &OptimisticRead) -> bool {
        self.shards.is_replicated() && read.gains_from_earlier()
    }

    /// A leader that does not answer may be waiting for a lock.
    fn cause_of_timeout(&self, read: &OptimisticRead) -> ShardError {
        let queries = read.observe(self.context.now());
        let mut replies = queries
            .iter()
            .filter_map(|(shard, query)| self.shards.peek(*shard, query));
        if replies.any(|reply| reply.is_locked()) {
            ShardError::LockTimeout
        } else {
            ShardError::Unavailable
        }
    }

    /// Runs a precheck. Returns no check if a shard cannot tell.
    pub(super) async fn failed_checks(&self, precheck: &Precheck) -> Vec<FailedCheck> {
        let observed = self.ask(precheck.observe(self.context.now()), observation);
        observed
            .await
            .map_or_else(|_| Vec::new(), |all| precheck.failed(&all))
    }

    /// Observes this process's copies of the shards.
    fn peek(&self, read: &OptimisticRead) -> Option<Vec<Observation>> {
        let peek = |(shard, query)| observation(self.shards.peek(shard, &query)?)?.ok();
        read.observe(self.context.now())
            .into_iter()
            .map(peek)
            .collect()
    }

    /// A try that fails leaves its observations in `earlier`.
    async fn try_read(
        &self,
        read: &OptimisticRead,
        earlier: &mut Vec<Observation>,
    ) -> Result<TransactionOutcome, Failure> {
        let now = self.context.now();
        let of_keys = self.ask(read.observe(now), observation);
        let outlines = self.ask(read.outline_ranges(now), |reply| match reply {
            QueryReply::OutlineRanges(observed, withheld) => {
                Some(observed.map(|it| (it, withheld)))
            }
            _ => None,
        });
        let (of_keys, outlines) = try_join(of_keys, outlines).await?;
        let (mut of_ranges, mut withheld) = (Vec::new(), Withheld::default());
        for (observation, sizes) in outlines {
            of_ranges.push(observation);
            withheld.add(sizes);
        }
        let now = self.context.now();
        let mut queries = read.confirm(earlier, &of_keys, now);
        queries.extend(read.confirm_ranges(&of_ranges, now));
        let confirmations = self.ask(queries, |reply| match reply {
            QueryReply::Confirm(confirmed) => Some(confirmed),
            _ => None,
        });
        let Err(failure) = confirmations.await else {
            let mut outcome = read.outcome(of_keys, of_ranges, &withheld);
            if let TransactionOutcome::Committed { ranges, .. } = &mut outcome
                && withheld != Withheld::default()
            {
                self.complete_pages(read, &mut ranges.pages, &withheld)
                    .await?;
            }
            return Ok(outcome);
        };
        *earlier = of_keys;
        Err(match failure {
            // The next observation finds the lock, unless it is gone by then.
            Failure::Unsettled(shard, Unsettled::Locked) if self.is_cheap(read) => {
                Failure::Unsettled(shard, Unsettled::Changed)
            }
            failure => failure,
        })
    }

    /// Fetches the large values of `pages`.
    async fn complete_pages(
        &self,
        read: &OptimisticRead,
        pages: &mut [Page],
        withheld: &Withheld,
    ) -> Result<(), Failure> {
        let queries = read.fetch_values(pages, withheld, self.context.now());
        let values = self.ask(queries, observation).await?;
        read.fill_values(pages, withheld, values)
            .map_err(|shard| Failure::Unsettled(shard, Unsettled::Changed))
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
}

/// Removes the cause of a failed try, or gives it time to pass.
pub(crate) async fn settle(
    shards: &impl Shards,
    shard: ShardId,
    cause: Unsettled,
    now: LogTime,
) -> Result<(), ShardError> {
    let released = shards.lock_released(shard);
    let is_locked = match cause {
        Unsettled::Changed => false,
        Unsettled::Locked => true,
        Unsettled::Due(keys) => {
            let expire = Command::Expire { keys, now };
            let deadline = sync::Instant::now() + LOCK_WAIT_MAX;
            match shards.execute(shard, &expire, deadline).await {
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

fn observation(reply: QueryReply) -> Option<Result<Observation, Unsettled>> {
    match reply {
        QueryReply::Observe(observed) => Some(observed),
        _ => None,
    }
}
