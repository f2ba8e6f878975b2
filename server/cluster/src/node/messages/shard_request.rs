//! A request to a shard.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use trandb_common::{Key, TransactionId, limits::ATTEMPT_GRACE};
use trandb_engine::{
    AttemptId, Command, ListQuery, LogTime, Mutation, Query, SessionQuery, Shard, TransactionOps,
};

use crate::group::StateMachine as _;

/// A request to a shard.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum ShardRequest {
    Execute(Command),
    Read(Key),
    Unused(Unused),
    TransactionStatus(TransactionId),
    Unresolved {
        since: LogTime,
        limit: usize,
    },
    /// Only nodes of protocol version 14 send this.
    BackupPage {
        attempt: AttemptId,
        after: Option<Key>,
    },
    List(Box<ListQuery>),
    Query(Box<Query>),
    ReadBatch(Vec<Key>),
    ExecuteGated {
        command: Command,
        wait: Duration,
    },
}

/// Keeps the position of a variant that no node sends any more.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Unused {}

impl ShardRequest {
    /// Returns the request that carries `query`.
    pub(crate) fn for_query(query: Query) -> Self {
        match query {
            Query::List(range) => Self::List(Box::new(range)),
            Query::TransactionStatus(transaction) => Self::TransactionStatus(transaction),
            Query::Unresolved { since, limit } => Self::Unresolved { since, limit },
            query => Self::Query(Box::new(query)),
        }
    }

    /// The keys of a listing or a count, which leave out the keys that are due.
    pub(crate) fn range(&self) -> Option<&ListQuery> {
        match self {
            Self::List(range) => Some(range),
            Self::Query(query) => match &**query {
                Query::Count(range) => Some(range),
                Query::Folders(query) => Some(&query.listing),
                Query::Sessions(SessionQuery::List(range)) => Some(range),
                _ => None,
            },
            _ => None,
        }
    }

    /// The time until which the reply may travel, if the request must run before `deadline`.
    ///
    /// Only the reply to a `Commit` has all of its results, since an outcome keeps no large ones. So that reply has the
    /// whole timeout of its transaction.
    pub(crate) fn reply_deadline(&self, deadline: Instant) -> Instant {
        let Some(command) = self.command() else {
            return deadline;
        };
        let reads_ranges = command
            .extension()
            .is_some_and(|one| !one.predicates.range_reads.is_empty());
        match command.unstamped() {
            Command::Commit(commit) if reads_ranges || returns_values(&commit.part) => {
                let lifetime = Duration::from_millis(commit.expires.0.saturating_sub(commit.now.0));
                deadline.max(Instant::now() + lifetime.saturating_sub(ATTEMPT_GRACE))
            }
            _ => deadline,
        }
    }

    /// The command, or `None` for a read.
    pub(crate) fn command(&self) -> Option<&Command> {
        match self {
            Self::Execute(command) | Self::ExecuteGated { command, .. } => Some(command),
            _ => None,
        }
    }

    pub(crate) fn is_command(&self) -> bool {
        self.command().is_some()
    }

    /// The size of the command, or 0 for a read.
    pub(crate) fn command_bytes(&self) -> usize {
        self.command().map_or(0, Shard::command_bytes)
    }
}

/// Whether the results of `part` have values of any size.
pub(crate) fn returns_values(part: &TransactionOps) -> bool {
    !part.reads.is_empty() || part.writes.iter().any(Mutation::is_append)
}
