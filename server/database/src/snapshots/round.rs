//! The driver of one [lock round](trandb_engine::ViewCommand).

use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use tokio::time::timeout;
use trandb_common::{SnapshotId, Ttl, limits::LOCK_WAIT_MAX};
use trandb_engine::{
    AttemptId, Command, Cursor, Layout, LogTime, Refusal, Reply, ShardId, ViewCommand, ViewStep,
};
use trandb_trace::{Instrument as _, Stage};

use super::{Purpose, id};
use crate::{
    Shards,
    error::Error,
    protocol::MARKS,
    shards::{ShardError, ShardQueries as _},
    sync,
    transactions::TransactionContext,
    watch,
};

/// Longest wait for a release before a lock is requested again.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Time after which the shards unlock by themselves, in case this process dies.
const LOCK_LIFETIME: Duration = Duration::from_secs(2);

/// One attempt to open the views of a snapshot.
pub(super) struct Round<'a, S> {
    shards: &'a S,
    context: &'a TransactionContext,
    pub(super) view: AttemptId,
    /// The start of the request, which is its age in the lock queues.
    since: LogTime,
    began: LogTime,
    pub(super) layout: Layout,
    /// Whether the round starts the change logs.
    has_log: bool,
    /// The only shard with a view, for a snapshot of one partition.
    pub(super) only: Option<ShardId>,
}

impl<'a, S: Shards> Round<'a, S> {
    /// Creates a round for a request that has begun at `since`. The round gives way only to writers that are older
    /// than the request, so each further round has fewer writers ahead of it (I14).
    pub(super) fn new(
        shards: &'a S,
        context: &'a TransactionContext,
        purpose: Purpose,
        prefix: &str,
        since: LogTime,
    ) -> Self {
        let layout = shards.layout();
        let attempt = context.new_attempt_id().with_loop_order(None);
        let attempt = match purpose {
            Purpose::Loop(order, owner) => {
                let id = SnapshotId::from(attempt.with_loop_order(Some(order)).0);
                AttemptId(owner.map_or(id, |owner| id.owned_by(owner)).into())
            }
            Purpose::Backup => attempt.of_backup(),
            Purpose::Watch | Purpose::Reads => attempt,
        };
        let view = layout
            .slot_of_prefix(prefix)
            .map_or(attempt, |slot| id::with_slot(attempt, slot));
        Self {
            since,
            layout,
            has_log: purpose == Purpose::Watch || !shards.speak(MARKS),
            ..Self::of(shards, context, view, layout.route_prefix(prefix))
        }
    }

    pub(super) fn of(
        shards: &'a S,
        context: &'a TransactionContext,
        view: AttemptId,
        only: Option<ShardId>,
    ) -> Self {
        let since = context.now();
        Self {
            shards,
            context,
            view,
            since,
            began: since,
            layout: shards.layout(),
            has_log: false,
            only,
        }
    }

    /// Opens the views, and returns the position of their moment in the change logs. After an error the caller has
    /// to [end](Self::end) them.
    pub(super) async fn run(
        &self,
        prefix: &str,
        ttl: Ttl,
        lock_timeout: Duration,
    ) -> Result<Cursor, Error> {
        let locks = try_join_all(self.all_shards().map(|shard| self.lock(shard, prefix)));
        let standstill = async {
            locks.await?;
            if !self.has_log {
                return Ok(Cursor::new(Vec::new()));
            }
            // Only now does every log have the commits that precede the moment.
            let ends = watch::log_ends(self.shards, self.only).await;
            ends.map_err(|_| Error::ShardUnavailable)
        };
        let cursor = timeout(lock_timeout, standstill).await;
        let cursor = cursor.map_err(|_| Error::LockTimeout)??;
        // A lock that still holds at its `Open` has held all the time.
        self.send_to(self.all_shards(), ViewStep::Open(ttl)).await?;
        // A shard that has split off meanwhile has no view.
        (self.shards.layout() == self.layout)
            .then_some(cursor)
            .ok_or(Error::ShardUnavailable)
    }

    /// Drops the locks or the views.
    pub(super) async fn end(&self) -> Result<(), Error> {
        self.send_to(self.all_shards(), ViewStep::End).await
    }

    /// Drops the views, that of the first shard last. After a failure that shard thus still knows the snapshot.
    pub(super) async fn end_in_order(&self) -> Result<(), Error> {
        self.send_to(self.all_shards().skip(1), ViewStep::End)
            .await?;
        self.send_to(self.all_shards().take(1), ViewStep::End).await
    }

    /// Lets the views last `ttl` from now. A shard that misses this may end its view, and the reader then learns of it.
    pub(super) async fn extend(&self, ttl: Ttl) {
        join_all(
            self.all_shards()
                .map(|shard| self.send(shard, ViewStep::Extend(ttl))),
        )
        .await;
    }

    fn lock_step(&self, prefix: &str) -> ViewStep {
        let (prefix, since) = (prefix.to_owned(), self.since);
        if self.has_log {
            ViewStep::LockWithAge { prefix, since }
        } else {
            ViewStep::LockWithoutLog { prefix, since }
        }
    }

    async fn lock(&self, shard: ShardId, prefix: &str) -> Result<(), Error> {
        loop {
            // Subscribed before the attempt, so that no release is missed.
            let released = self.shards.lock_released(shard);
            match self.send(shard, self.lock_step(prefix)).await? {
                Reply::Ack => return Ok(()),
                // Due keys remain, and each command removes some.
                Reply::Busy { holder } if holder == self.view => tokio::task::yield_now().await,
                Reply::Busy { .. } => drop(
                    timeout(LOCK_POLL_INTERVAL, released)
                        .in_span(Stage::Lock)
                        .await,
                ),
                Reply::Locked(_) => return Err(Error::LockTimeout),
                Reply::Refused(Refusal::Overloaded) => return Err(Error::TooManySnapshots),
                _ => return Err(Error::ShardUnavailable),
            }
        }
    }

    async fn send_to(
        &self,
        shards: impl Iterator<Item = ShardId>,
        step: ViewStep,
    ) -> Result<(), Error> {
        let replies = shards.map(|shard| self.send(shard, step.clone()));
        let check = |reply: Result<Reply, Error>| match reply? {
            Reply::Finalized => Ok(()),
            _ => Err(Error::ShardUnavailable),
        };
        join_all(replies).await.into_iter().try_for_each(check)
    }

    async fn send(&self, shard: ShardId, step: ViewStep) -> Result<Reply, Error> {
        let command = Command::View(Box::new(ViewCommand {
            view: self.view,
            step,
            expires: self.began.after(LOCK_LIFETIME),
            now: self.context.now(),
        }));
        let deadline = sync::Instant::now() + LOCK_WAIT_MAX;
        let reply = self.shards.execute(shard, &command, deadline).await;
        reply.map_err(|error| match error {
            // No step changes a key, and each may be repeated.
            ShardError::Unknown => Error::ShardUnavailable,
            error => error.into(),
        })
    }

    fn all_shards(&self) -> impl Iterator<Item = ShardId> + use<S> {
        self.layout.one_or_all(self.only)
    }
}
