//! The deletion of the keys of a session that has ended.
//!
//! Requests for the same session share one deletion. Large deletions take turns, and go in steps.

use std::time::Duration;

use futures_util::{StreamExt as _, future::try_join_all, stream};
use tokio::{
    sync::{Mutex, Semaphore, SemaphorePermit},
    time::{Instant, timeout},
};
use trandb_common::{
    SessionId,
    limits::{DELETED_KEY_BYTES_MAX, SESSION_KEYS_MAX, TRANSACTION_TIMEOUT_DEFAULT},
};
use trandb_engine::{
    Check, Layout, Limit, Query, QueryReply, SessionQuery, SessionReply, SessionStep, ShardId,
    ValidTransaction,
};

use crate::{
    Database, Error, Shards, shards::in_one_layout, shared_by_key::SharedByKey,
    transactions::TransactionSpec,
};

/// A session with at most this fraction of [`Limit::SessionDeletionKeys`] never waits for other deletions.
const SMALL_SESSION_DIVISOR: u64 = 64;

/// Longest wait for a release before a shard is asked again.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The shards that are asked for the keys of a small session at the same time. One shard may have 4 MiB of a large one.
const KEY_QUERIES_MAX: usize = 16;

/// The keys of a session that one transaction deletes.
struct Deletion {
    keys: Vec<Check>,
    /// Whether these are the last keys of the session.
    is_last: bool,
}

/// The deletions that are under way in this process.
#[derive(Debug)]
pub(super) struct SessionDeletions {
    /// Whether a session is deleted. The running deletion holds the lock.
    by_session: SharedByKey<SessionId, Mutex<bool>>,
    /// One permit for each key.
    keys: Semaphore,
}

impl Default for SessionDeletions {
    fn default() -> Self {
        Self {
            by_session: SharedByKey::default(),
            keys: Semaphore::new(Limit::SessionDeletionKeys.get()),
        }
    }
}

impl<S: Shards> Database<S> {
    /// Deletes the keys of a session that has ended, and then the session.
    pub(super) async fn delete_session(&self, session: SessionId) -> Result<(), Error> {
        let shared = self
            .session_deletions
            .by_session
            .get(session, Mutex::default);
        let mut is_deleted = timeout(TRANSACTION_TIMEOUT_DEFAULT, shared.lock())
            .await
            .or(Err(Error::Unknown))?;
        if !*is_deleted {
            let turn = self.await_turn(session).await?;
            let keys = turn.as_ref().map_or(0, SemaphorePermit::num_permits);
            let is_large = keys == Limit::SessionDeletionKeys.get();
            let queries = if is_large { 1 } else { KEY_QUERIES_MAX };
            self.run_deletion(session, queries).await?;
            *is_deleted = true;
        }
        Ok(())
    }

    /// Waits until the keys of a large session fit beside those of the other deletions.
    async fn await_turn(&self, session: SessionId) -> Result<Option<SemaphorePermit<'_>>, Error> {
        let shards = self
            .shards_of_session(session, self.shards.layout())
            .await?;
        let counts = shards
            .into_iter()
            .map(|shard| self.estimate_keys(session, shard));
        let keys: u64 = try_join_all(counts).await?.into_iter().sum();
        let most = Limit::SessionDeletionKeys.get() as u64;
        if keys <= most / SMALL_SESSION_DIVISOR {
            return Ok(None);
        }
        Limit::SessionDeletionKeys.note_reached();
        let permits = u32::try_from(keys.min(most)).expect("a small limit");
        match timeout(
            TRANSACTION_TIMEOUT_DEFAULT,
            self.session_deletions.keys.acquire_many(permits),
        )
        .await
        {
            Ok(Ok(turn)) => Ok(Some(turn)),
            _ => Err(Error::Unknown),
        }
    }

    /// Counts the keys of a session in one shard, at this node's replica if there is one.
    async fn estimate_keys(&self, session: SessionId, shard: ShardId) -> Result<u64, Error> {
        let query = SessionQuery::Sizes(vec![session]);
        let reply = match self.shards.peek(shard, &Query::Sessions(query.clone())) {
            Some(QueryReply::Sessions(reply)) => reply,
            _ => self.ask_about_sessions(shard, query).await?,
        };
        match reply {
            SessionReply::Sizes(sizes) => Ok(sizes.iter().map(|(keys, _)| keys).sum()),
            _ => Err(Error::ShardUnavailable),
        }
    }

    async fn run_deletion(&self, session: SessionId, queries: usize) -> Result<(), Error> {
        let mut deadline = Instant::now() + TRANSACTION_TIMEOUT_DEFAULT;
        loop {
            let deletion = in_one_layout(self.shards(), |layout| {
                self.next_deletion(session, (layout, queries), deadline)
            });
            let Deletion { keys, is_last } = deletion.await?;
            let Some(body) = ValidTransaction::deleting(keys) else {
                break;
            };
            let body = body.limited_to(session);
            let timeout = deadline.saturating_duration_since(Instant::now());
            match self
                .transact(TransactionSpec {
                    id: None,
                    body,
                    timeout,
                })
                .await
            {
                Ok(_) if is_last => break,
                Ok(_) => deadline = Instant::now() + TRANSACTION_TIMEOUT_DEFAULT,
                Err(_) => return Err(Error::Unknown),
            }
        }
        // The keys are gone. If the session stays, it is due and found again.
        let _ = self.session_step(session, SessionStep::Remove).await;
        Ok(())
    }

    /// Collects the keys of a session that fit into one transaction, by this many `queries` at a time.
    async fn next_deletion(
        &self,
        session: SessionId,
        (layout, queries): (Layout, usize),
        deadline: Instant,
    ) -> Result<Deletion, Error> {
        let shards = stream::iter(self.shards_of_session(session, layout).await?);
        let replies = shards.map(|shard| self.keys_of(session, shard, deadline));
        let (mut replies, mut keys, mut bytes) = (replies.buffered(queries), Vec::new(), 0);
        while let Some(of_shard) = replies.next().await.transpose()? {
            for check in of_shard {
                bytes += check.key.as_bytes().len();
                if keys.len() == SESSION_KEYS_MAX || bytes > DELETED_KEY_BYTES_MAX {
                    return Ok(Deletion {
                        keys,
                        is_last: false,
                    });
                }
                keys.push(check);
            }
        }
        Ok(Deletion {
            keys,
            is_last: true,
        })
    }

    /// Returns the keys of a session in one shard, once its prepared writes are finalized.
    async fn keys_of(
        &self,
        session: SessionId,
        shard: ShardId,
        deadline: Instant,
    ) -> Result<Vec<Check>, Error> {
        while Instant::now() < deadline {
            let released = self.shards.lock_released(shard);
            match self
                .ask_about_sessions(shard, SessionQuery::Keys(session))
                .await?
            {
                SessionReply::Keys(keys) => return Ok(keys),
                _ => drop(timeout(POLL_INTERVAL, released).await),
            }
        }
        Err(Error::LockTimeout)
    }
}
