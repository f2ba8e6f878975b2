//! Requests to a shard, their responses and errors.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use trandb_common::{
    Key, Partitioning, TransactionId, Value,
    limits::{ATTEMPT_GRACE, LIST_LIMIT_MAX},
    wire::ListedKey,
};
use trandb_database::protocol::{self, ProtocolVersion, operations_added_in};
use trandb_engine::{
    AttemptId, BackupPage, Command, Limit, ListQuery, ListedEntry, LogTime, Mutation, Query,
    QueryReply, ReadReply, Reply, SessionQuery, SessionStep, Shard, SplitCommand, TransactionOps,
    TransactionStatus, Unresolved, Unsettled, Update, ViewRead, ViewStep,
};

use crate::{
    group::{ProposeError, ReadError, StateMachine as _},
    ids::Epoch,
    node::replicas::known_layout::KnownLayout,
    transport::Address,
};

/// Reasons why a shard did not answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RequestError {
    /// No leader with a majority was found before the deadline. Nothing changed.
    #[error("no majority of the shard's replicas answers")]
    Unavailable,
    /// Too many requests are in progress. Nothing changed.
    #[error("the shard has too many requests in progress")]
    Overloaded,
    /// The command or its response exceeds the size limit. Nothing changed.
    #[error("{bytes} bytes exceed the size limit")]
    TooLarge {
        /// Approximate size.
        bytes: u64,
    },
    /// The command needs more memory than the leader or another voter has left. Nothing changed.
    #[error("the memory limit of {limit} bytes is reached: {used} bytes are used")]
    MemoryFull {
        /// The limit of that node, in bytes.
        limit: u64,
        /// The memory that it uses, in bytes.
        used: u64,
    },
    /// The command was sent or proposed, and its reply was lost. Only
    /// [`Router::execute`](crate::node::Router::execute) returns this.
    #[error("the outcome of the command is unknown: it may still be applied")]
    Unknown,
    /// The disk of the leader or of another voter is full. Nothing changed.
    #[error("a disk is full")]
    DiskFull,
}

impl RequestError {
    /// Whether the command certainly has no effect, now or later. Otherwise it may have been
    /// applied, or may still be (I7).
    pub fn changed_nothing(&self) -> bool {
        match self {
            Self::Unavailable
            | Self::Overloaded
            | Self::DiskFull
            | Self::TooLarge { .. }
            | Self::MemoryFull { .. } => true,
            Self::Unknown => false,
        }
    }
}

/// A request to a shard.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum ShardRequest {
    Execute(Command),
    Read(Key),
    /// A listing before version 4.
    ListForward {
        prefix: String,
        after: Option<Key>,
        before: Option<Key>,
        limit: usize,
    },
    TransactionStatus(TransactionId),
    Unresolved {
        since: LogTime,
        limit: usize,
    },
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

/// The response to a [`ShardRequest`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum ShardResponse {
    Executed(Reply),
    Read(ReadReply),
    ListedForward(Vec<ListedKey>),
    TransactionStatus(Option<TransactionStatus>),
    Unresolved(Unresolved),
    /// A page without an expiring key.
    PermanentEntries(Option<Vec<(Key, Value)>>),
    BackupPage(BackupPage),
    Listed(Vec<ListedEntry>),
    Query(QueryReply),
    /// The replies for the first keys, up to [`Limit::BatchBytes`].
    ReadBatch(Vec<ReadReply>),
    /// The gate has kept the command out of the log.
    TurnedAway,
    /// Another response on its way between nodes, with the number of shards that its sender knows of.
    AfterSplits(u16, Box<ShardResponse>),
    /// The same with the patterns of the splits, if the cluster's plan lacks them.
    AfterPartitionedSplits(u16, Partitioning, Box<ShardResponse>),
}

impl ShardRequest {
    /// Returns the request that carries `query` in a cluster with this protocol.
    pub(crate) fn for_query(query: Query, protocol: ProtocolVersion) -> Self {
        match query {
            Query::List(ListQuery {
                prefix,
                start: None,
                after,
                before,
                reverse: false,
                limit,
                ..
            }) if protocol < protocol::KEY_FEATURES => Self::ListForward {
                prefix,
                after,
                before,
                limit,
            },
            Query::List(range) => Self::List(Box::new(range)),
            Query::TransactionStatus(transaction) => Self::TransactionStatus(transaction),
            Query::Unresolved { since, limit } => Self::Unresolved { since, limit },
            Query::BackupPage { attempt, after } => Self::BackupPage { attempt, after },
            query => Self::Query(Box::new(query)),
        }
    }

    /// Answers a read-only request from the state of the shard. Returns `None` for a command.
    pub(crate) fn read_from(&self, shard: &Shard) -> Option<ShardResponse> {
        Some(match self {
            Self::Execute(_) | Self::ExecuteGated { .. } => return None,
            Self::Read(key) => ShardResponse::Read(shard.read(key)),
            Self::ReadBatch(keys) => ShardResponse::ReadBatch(read_batch(shard, keys)),
            Self::ListForward {
                prefix,
                after,
                before,
                limit,
            } => {
                let query = ListQuery {
                    after: after.clone(),
                    before: before.clone(),
                    ..ListQuery::new(prefix, LIST_LIMIT_MAX.min(*limit))
                };
                let row = |ListedEntry {
                               key, version, size, ..
                           }| ListedKey { key, version, size };
                ShardResponse::ListedForward(shard.list(&query).into_iter().map(row).collect())
            }
            Self::List(query) => ShardResponse::Listed(shard.list(&ListQuery {
                limit: query.limit.min(LIST_LIMIT_MAX),
                ..ListQuery::clone(query)
            })),
            Self::Query(query) => ShardResponse::Query(shard.query(query)),
            Self::TransactionStatus(transaction) => {
                ShardResponse::TransactionStatus(shard.transaction_status(*transaction))
            }
            Self::Unresolved { since, limit } => {
                ShardResponse::Unresolved(shard.unresolved(*since, *limit))
            }
            Self::BackupPage { attempt, after } => {
                match shard.backup_page(*attempt, after.as_ref()) {
                    Some(page) if page.entries.iter().any(|(.., ttl)| ttl.is_some()) => {
                        ShardResponse::BackupPage(page)
                    }
                    page => ShardResponse::PermanentEntries(page.map(|page| {
                        page.entries
                            .into_iter()
                            .map(|(key, value, _)| (key, value))
                            .collect()
                    })),
                }
            }
        })
    }

    /// The version of the protocol that has added this request; `None` if every version has it.
    pub(crate) fn added_in(&self) -> Option<ProtocolVersion> {
        match self {
            Self::Query(query) if **query == Query::Claims => Some(protocol::CLAIMS),
            Self::Execute(Command::Split(step))
                if matches!(**step, SplitCommand::ImportWithClaims(..)) =>
            {
                Some(protocol::CLAIMS)
            }
            _ if self.needs_partitions() => Some(protocol::PARTITIONS),
            Self::Execute(Command::Accounted(..) | Command::Noted(..))
            | Self::ExecuteGated {
                command: Command::Noted(..),
                ..
            } => Some(protocol::NODE_BUDGETS),
            Self::Execute(Command::Split(step))
                if matches!(**step, SplitCommand::ImportWithNotes(..)) =>
            {
                Some(protocol::NODE_BUDGETS)
            }
            Self::Execute(Command::View(view)) if matches!(view.step, ViewStep::Extend(_)) => {
                Some(protocol::LISTED_HOLDERS)
            }
            Self::Execute(Command::Write(write)) if write.mutation.keeps_ttl() => {
                Some(protocol::KEEPING_PUTS)
            }
            Self::Query(query) if lists_folders(query) => Some(protocol::FOLDERS),
            Self::Query(query) if lists_holders(query) => Some(protocol::LISTED_HOLDERS),
            Self::Query(query) if asks_for_outlines(query) => Some(protocol::OUTLINES),
            Self::Query(query) if matches!(**query, Query::Measure { .. }) => {
                Some(protocol::NODE_BUDGETS)
            }
            Self::ExecuteGated { .. } => Some(protocol::GATES),
            Self::Execute(Command::Backup(_)) | Self::BackupPage { .. } => Some(protocol::BACKUPS),
            Self::Execute(Command::Batch(_)) | Self::ReadBatch(_) => Some(protocol::BATCHES),
            Self::Execute(Command::LogChangesAndDeadlines { .. }) => Some(protocol::CURRENT_RANGES),
            Self::Query(query) if matches!(**query, Query::PreparedWriters(_)) => {
                Some(protocol::CURRENT_RANGES)
            }
            Self::Execute(Command::Prepare(prepare)) => operations_added_in(&prepare.part),
            Self::Execute(Command::Commit(commit)) => operations_added_in(&commit.part),
            Self::Query(query)
                if matches!(**query, Query::Observe { .. } | Query::Confirm { .. }) =>
            {
                Some(protocol::OPTIMISTIC_READS)
            }
            Self::Query(query) if matches!(**query, Query::ChangesUnder { .. }) => {
                Some(protocol::FILTERED_CHANGES)
            }
            Self::Execute(Command::LogFullChanges { .. }) => Some(protocol::FULL_CHANGES),
            Self::Query(query) if asks_for_true_ttls(query) => Some(protocol::TRUE_TTLS),
            Self::Query(query) if matches!(**query, Query::Expiries(_)) => {
                Some(protocol::KEPT_KEYS)
            }
            Self::Execute(Command::View(view))
                if matches!(view.step, ViewStep::LockWithAge { .. }) =>
            {
                Some(protocol::KEPT_KEYS)
            }
            Self::Execute(Command::Split(_)) => Some(protocol::SPLITS),
            Self::Query(query) if **query == Query::Leftovers => Some(protocol::SPLITS),
            Self::Execute(Command::View(_)) => Some(protocol::SNAPSHOTS),
            Self::Query(query) if matches!(**query, Query::View(..)) => Some(protocol::SNAPSHOTS),
            Self::Execute(Command::Session(_)) => Some(protocol::SESSIONS),
            Self::Query(query) if matches!(**query, Query::Sessions(_)) => Some(protocol::SESSIONS),
            Self::Query(query) if matches!(&**query, Query::PredicateBlocker(_, all) if all.has_sessions()) => {
                Some(protocol::SESSIONS)
            }
            Self::Execute(Command::Extended(one, _)) => Some(protocol::extension_added_in(one)),
            Self::Query(query)
                if matches!(
                    **query,
                    Query::ObserveRanges { .. }
                        | Query::ConfirmRanges { .. }
                        | Query::PredicateBlocker(..)
                ) =>
            {
                Some(protocol::PREDICATES)
            }
            Self::Execute(Command::Resolve(_)) => Some(protocol::BUDGETED_ABORTS),
            Self::Execute(Command::Enqueue { .. } | Command::Dequeue { .. }) => {
                Some(protocol::LOCK_QUEUES)
            }
            Self::Query(query) if matches!(**query, Query::Blocker(_)) => {
                Some(protocol::LOCK_QUEUES)
            }
            Self::Execute(
                Command::Write(_)
                | Command::Expire { .. }
                | Command::LogChanges { .. }
                | Command::Stamped(..),
            )
            | Self::List(_)
            | Self::Query(_) => Some(protocol::KEY_FEATURES),
            _ => None,
        }
    }

    fn needs_partitions(&self) -> bool {
        match self {
            Self::Execute(Command::Split(step)) => matches!(**step, SplitCommand::Partitioned(..)),
            Self::Execute(Command::Session(session)) => {
                matches!(session.step, SessionStep::OpenLocal(_))
            }
            Self::Query(query) => matches!(
                **query,
                Query::OwnChanges { .. } | Query::Sessions(SessionQuery::IsLocal(_))
            ),
            _ => false,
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
        let (Self::Execute(command) | Self::ExecuteGated { command, .. }) = self else {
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

    pub(crate) fn is_command(&self) -> bool {
        matches!(self, Self::Execute(_) | Self::ExecuteGated { .. })
    }

    /// The size of the command, or 0 for a read.
    pub(crate) fn command_bytes(&self) -> usize {
        match self {
            Self::Execute(command) | Self::ExecuteGated { command, .. } => {
                Shard::command_bytes(command)
            }
            _ => 0,
        }
    }
}

pub(super) fn is_append(write: &Mutation) -> bool {
    matches!(write, Mutation::Update { update, .. } if matches!(update, Update::Append(_)))
}

/// Whether the results of `part` have values of any size.
pub(super) fn returns_values(part: &TransactionOps) -> bool {
    !part.reads.is_empty() || part.writes.iter().any(is_append)
}

impl ShardResponse {
    /// Adds the splits that this node knows of, for another node.
    pub(crate) fn with_layout(self, known: &KnownLayout) -> Self {
        let layout = known.get();
        if layout.partitioning() != known.founding().partitioning() {
            let partitioning = layout.partitioning().clone();
            return Self::AfterPartitionedSplits(
                layout.count().get(),
                partitioning,
                Box::new(self),
            );
        }
        if layout.has_split() {
            return Self::AfterSplits(layout.count().get(), Box::new(self));
        }
        self
    }

    /// Learns of the splits that the response of another node tells, and returns it without them. The request was sent
    /// in the cluster's `epoch`. Returns `None` if a recovery since then may have undone the splits.
    pub(crate) fn without_layout(self, known: &KnownLayout, epoch: Epoch) -> Option<Self> {
        match self {
            Self::AfterSplits(count, response) => known
                .learn_from_peer(epoch, count, known.founding().partitioning())
                .then_some(*response),
            Self::AfterPartitionedSplits(count, partitioning, response) => known
                .learn_from_peer(epoch, count, &partitioning)
                .then_some(*response),
            response => Some(response),
        }
    }

    /// Whether the sender is about to wait for the release of a lock.
    pub(crate) fn has_met_lock(&self) -> bool {
        let is_locked_write = |reply: &Reply| matches!(reply, Reply::Locked(_));
        let is_locked_read = |reply: &ReadReply| matches!(reply, ReadReply::Locked(_));
        match self {
            Self::Executed(Reply::Batch(replies)) => replies.iter().any(is_locked_write),
            Self::Executed(reply) => is_locked_write(reply),
            Self::Read(reply) => is_locked_read(reply),
            Self::ReadBatch(replies) => replies.iter().any(is_locked_read),
            Self::Query(QueryReply::PreparedWriters(writers)) => !writers.is_empty(),
            Self::Query(reply) => matches!(
                reply,
                QueryReply::Blocker(Some(_))
                    | QueryReply::Observe(Err(Unsettled::Locked))
                    | QueryReply::ObserveRanges(Err(Unsettled::Locked))
                    | QueryReply::OutlineRanges(Err(Unsettled::Locked), _)
            ),
            _ => false,
        }
    }

    /// Returns the reply to the query of [`ShardRequest::for_query`], or `None` for another kind of response.
    pub(crate) fn into_query_reply(self) -> Option<QueryReply> {
        Some(match self {
            Self::Executed(_)
            | Self::Read(_)
            | Self::ReadBatch(_)
            | Self::TurnedAway
            | Self::AfterSplits(..)
            | Self::AfterPartitionedSplits(..) => {
                return None;
            }
            Self::Query(reply) => reply,
            Self::Listed(keys) => QueryReply::List(keys),
            Self::ListedForward(keys) => {
                let row = |ListedKey { key, version, size }| ListedEntry {
                    key,
                    version,
                    size,
                    ttl: None,
                };
                QueryReply::List(keys.into_iter().map(row).collect())
            }
            Self::TransactionStatus(status) => QueryReply::TransactionStatus(status),
            Self::Unresolved(unresolved) => QueryReply::Unresolved(unresolved),
            Self::BackupPage(page) => QueryReply::BackupPage(Some(page)),
            Self::PermanentEntries(entries) => QueryReply::BackupPage(entries.map(|entries| {
                let entries = entries.into_iter().map(|(key, value)| (key, value, None));
                BackupPage {
                    entries: entries.collect(),
                }
            })),
        })
    }
}

fn lists_holders(query: &Query) -> bool {
    matches!(
        query,
        Query::Views | Query::Sessions(SessionQuery::Deadlines { .. } | SessionQuery::Sizes(_))
    )
}

fn asks_for_true_ttls(query: &Query) -> bool {
    matches!(
        query,
        Query::SkippedTime | Query::Sessions(SessionQuery::List(_) | SessionQuery::Renewals(_))
    )
}

fn lists_folders(query: &Query) -> bool {
    match query {
        Query::View(_, read) => matches!(**read, ViewRead::Folders(..)),
        query => matches!(query, Query::Folders(_)),
    }
}

fn asks_for_outlines(query: &Query) -> bool {
    match query {
        Query::View(_, read) => matches!(**read, ViewRead::Outline(..)),
        query => matches!(query, Query::OutlineRanges { .. }),
    }
}

fn read_batch(shard: &Shard, keys: &[Key]) -> Vec<ReadReply> {
    let mut replies = Vec::with_capacity(keys.len());
    let mut bytes = 0;
    for key in keys {
        let reply = shard.read(key);
        if let ReadReply::Done(Some(found)) | ReadReply::Expiring(found, _) = &reply {
            bytes += found.value.len();
        }
        replies.push(reply);
        if Limit::BatchBytes.is_reached_by(bytes) {
            break;
        }
    }
    replies
}

/// Reasons why a node's replica did not answer. Nothing changed, except after
/// [`RequestError::Unknown`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RouteError {
    /// The node does not lead the shard, or no majority confirms it. Carries the leader, if known.
    NotLeader(Option<Address>),
    Failed(RequestError),
}

/// The result of a request at one node.
pub(crate) type RouteResult = Result<ShardResponse, RouteError>;

impl From<ProposeError> for RouteError {
    fn from(error: ProposeError) -> Self {
        debug_assert!(
            error.not_committed()
                == matches!(
                    error,
                    ProposeError::NotLeader { .. }
                        | ProposeError::Overloaded
                        | ProposeError::TooLarge { .. }
                )
        );
        match error {
            ProposeError::NotLeader { leader } => Self::NotLeader(leader),
            ProposeError::Overloaded => Self::Failed(RequestError::Overloaded),
            ProposeError::TooLarge { bytes } => Self::Failed(RequestError::TooLarge {
                bytes: bytes as u64,
            }),
            ProposeError::LeadershipLost | ProposeError::TimedOut | ProposeError::Stopped => {
                Self::Failed(RequestError::Unknown)
            }
        }
    }
}

impl From<ReadError> for RouteError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NotLeader { leader } => Self::NotLeader(leader),
            ReadError::NoMajority | ReadError::TimedOut => Self::NotLeader(None),
            ReadError::Overloaded => Self::Failed(RequestError::Overloaded),
            ReadError::Stopped => Self::Failed(RequestError::Unavailable),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU16;

    use super::*;
    use crate::codec::{decode, encode};

    #[test]
    fn response_tells_a_split_together_with_its_patterns() {
        let [sender, receiver] = [(); 2].map(|()| KnownLayout::new(NonZeroU16::MIN.into()));
        sender.learn_from_peer(Epoch::FIRST, 2, &"t/*/".parse().expect("legal"));
        let sent = encode(&ShardResponse::TurnedAway.with_layout(&sender));
        decode::<ShardResponse>(&sent)
            .expect("a response")
            .without_layout(&receiver, Epoch::FIRST);
        assert_eq!(receiver.get(), sender.get());
    }
}
