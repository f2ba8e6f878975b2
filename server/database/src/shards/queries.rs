//! Queries with the types of their replies.

use futures_util::{TryFutureExt as _, future::try_join_all};
use trandb_common::{TransactionId, limits::LOCK_WAIT_MAX};
use trandb_engine::{
    Command, LogTime, Query, QueryReply, Reply, ShardId, TransactionStatus, Unresolved,
};

use super::{ShardError, Shards};
use crate::{
    protocol::ProtocolVersion,
    sync::{Instant, timeout_at},
};

/// Shorthands that all shards have. Most unpack the reply to the [`Query`] of their name.
pub trait ShardQueries: Shards {
    /// Whether all shards know the messages of `version`.
    fn speak(&self, version: ProtocolVersion) -> bool {
        self.cluster_admin()
            .is_none_or(|cluster| cluster.protocol() >= version)
    }

    /// Runs a command that concerns the whole shard, and waits while a split has frozen it.
    fn execute_after_freeze(
        &self,
        shard: ShardId,
        command: &Command,
        deadline: Instant,
    ) -> impl Future<Output = Result<Reply, ShardError>> + Send {
        async move {
            loop {
                // Subscribed before the attempt, so that no release is missed.
                let released = self.lock_released(shard);
                match self.execute(shard, command, deadline).await? {
                    Reply::Busy { .. } => timeout_at(deadline, released)
                        .await
                        .or(Err(ShardError::LockTimeout))?,
                    reply => return Ok(reply),
                }
            }
        }
    }

    /// Like [`query`](Shards::query), with the usual time limit.
    fn ask(
        &self,
        shard: ShardId,
        query: &Query,
    ) -> impl Future<Output = Result<QueryReply, ShardError>> + Send {
        self.query(shard, query, Instant::now() + LOCK_WAIT_MAX)
    }

    /// Returns the status of a transaction, as far as `shard` knows it.
    fn transaction_status(
        &self,
        shard: ShardId,
        transaction: TransactionId,
        deadline: Instant,
    ) -> impl Future<Output = Result<Option<TransactionStatus>, ShardError>> + Send {
        let query = Query::TransactionStatus(transaction);
        async move {
            match self.query(shard, &query, deadline).await? {
                QueryReply::TransactionStatus(status) => Ok(status),
                _ => Err(ShardError::Unavailable),
            }
        }
    }

    /// Returns once `shard` has shown that it has a leader with a majority. It takes no lock and no log entry.
    fn probe(&self, shard: ShardId) -> impl Future<Output = Result<(), ShardError>> + Send {
        let deadline = Instant::now() + LOCK_WAIT_MAX;
        self.transaction_status(shard, TransactionId(0), deadline)
            .map_ok(drop)
    }

    /// [Probes](Self::probe) the shards that may have keys with `prefix`.
    fn probe_prefix(&self, prefix: &str) -> impl Future<Output = Result<(), ShardError>> + Send {
        try_join_all(
            self.layout()
                .shards_of(prefix)
                .map(|shard| self.probe(shard)),
        )
        .map_ok(drop)
    }

    /// Returns the transactions that are unfinished at `shard` since log time `since` or earlier, at most `limit`
    /// of each kind.
    fn unresolved(
        &self,
        shard: ShardId,
        since: LogTime,
        limit: usize,
        deadline: Instant,
    ) -> impl Future<Output = Result<Unresolved, ShardError>> + Send {
        let query = Query::Unresolved { since, limit };
        async move {
            match self.query(shard, &query, deadline).await? {
                QueryReply::Unresolved(unresolved) => Ok(unresolved),
                _ => Err(ShardError::Unavailable),
            }
        }
    }
}

impl<S: Shards> ShardQueries for S {}
