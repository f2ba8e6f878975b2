//! Fixes one moment of all shards, and reads their entries.

use std::{ops::Range, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use trandb_backup::Block;
use trandb_common::Key;
use trandb_engine::{
    AttemptId, Backup, BackupStep, Command, Query, QueryReply, Refusal, Reply, ShardId,
};

use crate::{
    shards::{FIRST_ROUND_TIMEOUT, LATER_ROUND_TIMEOUT, ShardError, ShardQueries as _, Shards},
    sync, task,
    transactions::TransactionContext,
};

/// Time between two requests for the locks, while prepared writes are finalized.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Time after which the shards unlock by themselves, in case this process dies.
const LOCK_LIFETIME: Duration = Duration::from_secs(2);

/// Time after which the shards drop their views, in case this process dies or its client stalls.
const READ_LIFETIME: Duration = Duration::from_mins(1);

/// Time between two renewals of that lifetime.
const RENEW_INTERVAL: Duration = Duration::from_secs(5);

/// Time in which further attempts begin. It outlasts the resolution of an abandoned transaction.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(6);

/// Pause between two attempts, in which writes go on.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// An attempt that has not got its locks pauses for its own length, and at least for this time.
const GIVE_WAY_DELAY: Duration = Duration::from_millis(50);

/// Time for one request to a shard. It outlasts an election.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a backup has failed. No entry has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The shards serve another backup.
    #[error("another backup is running, or was cut off within the last minute")]
    InProgress,
    /// Not all shards were locked in time.
    #[error("a shard is unavailable, or has an undecided transaction")]
    LockTimeout,
    /// A shard has lost the backup's lock or view.
    #[error("the backup has stalled for too long, or a shard has moved to a new replica")]
    Lost,
    /// A shard has not answered.
    #[error(transparent)]
    Shard(#[from] ShardError),
}

/// Reads the entries of one moment, shard by shard. Dropping it ends the backup.
pub struct BackupReader<S: Shards> {
    shards: Arc<S>,
    context: Arc<TransactionContext>,
    attempt: AttemptId,
    /// The shards at which the backup runs.
    unread: Range<u16>,
    /// The last key that was read from the first of them.
    after: Option<Key>,
    renewed_at: Instant,
}

impl<S: Shards> BackupReader<S> {
    pub(crate) async fn begin(
        shards: &Arc<S>,
        context: &Arc<TransactionContext>,
    ) -> Result<Self, BackupError> {
        let deadline = Instant::now() + BEGIN_TIMEOUT;
        let mut lock_timeout = FIRST_ROUND_TIMEOUT;
        let mut error = BackupError::LockTimeout;
        loop {
            let began = Instant::now();
            // A round without one shard would only hold up the writers of the others.
            if shards.probe_all().await.is_ok() {
                let reader = Self {
                    shards: Arc::clone(shards),
                    context: Arc::clone(context),
                    attempt: context.new_attempt_id(),
                    unread: 0..shards.count().get(),
                    after: None,
                    renewed_at: Instant::now(),
                };
                match reader.fix_moment(lock_timeout).await {
                    Ok(()) => return Ok(reader),
                    Err(failure) => error = failure,
                }
                lock_timeout = LATER_ROUND_TIMEOUT;
            }
            if Instant::now() >= deadline {
                return Err(error);
            }
            sleep(match error {
                BackupError::LockTimeout => began.elapsed().clamp(GIVE_WAY_DELAY, RETRY_DELAY),
                _ => RETRY_DELAY,
            })
            .await;
        }
    }

    async fn fix_moment(&self, lock_timeout: Duration) -> Result<(), BackupError> {
        let locked = timeout(lock_timeout, self.lock()).await;
        locked.map_err(|_| BackupError::LockTimeout)??;
        self.keep_views().await?;
        // A shard that has split off meanwhile has no view.
        if self.unread.end != self.shards.count().get() {
            return Err(BackupError::Lost);
        }
        Ok(self.shards.wait_durable().await?)
    }

    async fn lock(&self) -> Result<(), BackupError> {
        let lock = self.command(BackupStep::Lock, LOCK_LIFETIME);
        loop {
            let replies = send(&*self.shards, self.unread.clone(), &lock).await?;
            if replies.iter().all(|reply| *reply == Reply::Ack) {
                return Ok(());
            }
            if replies.contains(&Reply::Refused(Refusal::Overloaded)) {
                return Err(BackupError::InProgress);
            }
            if replies.iter().any(|it| matches!(it, Reply::Locked(_))) {
                return Err(BackupError::LockTimeout);
            }
            sleep(LOCK_POLL_INTERVAL).await;
        }
    }

    /// Trades the locks for views, or extends the lifetime of the views.
    async fn keep_views(&self) -> Result<(), BackupError> {
        let read = self.command(BackupStep::Read, READ_LIFETIME);
        let replies = send(&*self.shards, self.unread.clone(), &read).await?;
        let are_kept = replies.iter().all(|reply| *reply == Reply::Finalized);
        are_kept.then_some(()).ok_or(BackupError::Lost)
    }

    /// Returns the next entries, or `None` after the last ones.
    pub async fn next_block(&mut self) -> Result<Option<Block>, BackupError> {
        if self.renewed_at.elapsed() >= RENEW_INTERVAL {
            // The lifetime outlasts several failed renewals, and a lost view shows in its next page.
            let _ = self.keep_views().await;
            self.renewed_at = Instant::now();
        }
        while !self.unread.is_empty() {
            let shard = self.unread.start;
            let deadline = sync::Instant::now() + REQUEST_TIMEOUT;
            let (attempt, after) = (self.attempt, self.after.clone());
            let query = Query::BackupPage { attempt, after };
            let block = match self.shards.query(ShardId(shard), &query, deadline).await? {
                QueryReply::BackupPage(page) => page.ok_or(BackupError::Lost)?.entries,
                _ => return Err(ShardError::Unavailable.into()),
            };
            self.after = block.last().map(|(key, ..)| key.clone());
            if !block.is_empty() {
                return Ok(Some(block));
            }
            self.end(shard..shard + 1).await;
            self.unread.start += 1;
        }
        Ok(None)
    }

    /// Ends the backup at some shards. After two failures it ends with its lifetime.
    fn end(&self, range: Range<u16>) -> impl Future<Output = ()> + Send + use<S> {
        let shards = Arc::clone(&self.shards);
        let end = self.command(BackupStep::End, Duration::ZERO);
        async move {
            if send(&*shards, range.clone(), &end).await.is_err() {
                let _ = send(&*shards, range, &end).await;
            }
        }
    }

    fn command(&self, step: BackupStep, lifetime: Duration) -> Command {
        let now = self.context.now();
        Command::Backup(Backup {
            attempt: self.attempt,
            step,
            expires: now.after(lifetime),
            now,
        })
    }
}

impl<S: Shards> Drop for BackupReader<S> {
    fn drop(&mut self) {
        if tokio::runtime::Handle::try_current().is_ok() {
            task::spawn(self.end(self.unread.clone()));
        }
    }
}

/// Sends a command to several shards at once, and waits for all of them.
async fn send(
    shards: &impl Shards,
    to: Range<u16>,
    command: &Command,
) -> Result<Vec<Reply>, ShardError> {
    let deadline = sync::Instant::now() + REQUEST_TIMEOUT;
    let replies = to.map(|shard| shards.execute(ShardId(shard), command, deadline));
    join_all(replies).await.into_iter().collect()
}
