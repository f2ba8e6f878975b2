//! Queries with the types of their replies.

use trandb_common::{Key, TransactionId};
use trandb_engine::{
    AttemptId, BackupPage, ListQuery, ListedEntry, LogTime, Query, QueryReply, ShardId,
    TransactionStatus, Unresolved,
};

use super::{ShardError, Shards};
use crate::sync::Instant;

/// Shorthands for [`Shards::query`], which all shards have. Each unpacks the reply to the [`Query`] of its name.
pub trait ShardQueries: Shards {
    /// Lists keys of `shard`.
    fn list(
        &self,
        shard: ShardId,
        range: &ListQuery,
        deadline: Instant,
    ) -> impl Future<Output = Result<Vec<ListedEntry>, ShardError>> + Send {
        let query = Query::List(range.clone());
        async move {
            match self.query(shard, &query, deadline).await? {
                QueryReply::List(keys) => Ok(keys),
                _ => Err(ShardError::Unavailable),
            }
        }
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

    /// Returns a [page of a backup](trandb_engine::Shard::backup_page).
    fn backup_page(
        &self,
        shard: ShardId,
        attempt: AttemptId,
        after: Option<&Key>,
        deadline: Instant,
    ) -> impl Future<Output = Result<Option<BackupPage>, ShardError>> + Send {
        let query = Query::BackupPage {
            attempt,
            after: after.cloned(),
        };
        async move {
            match self.query(shard, &query, deadline).await? {
                QueryReply::BackupPage(page) => Ok(page),
                _ => Err(ShardError::Unavailable),
            }
        }
    }
}

impl<S: Shards> ShardQueries for S {}
