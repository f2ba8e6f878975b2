//! The response of a shard, and the splits that travel with it.

use serde::{Deserialize, Serialize};
use trandb_common::Partitioning;
use trandb_engine::{
    ListedEntry, QueryReply, ReadReply, Reply, TransactionStatus, Unresolved, Unsettled,
};

use super::{request_error::RouteError, shard_request::Unused};
use crate::{ids::Epoch, node::replicas::known_layout::KnownLayout};

/// The result of a request at one node.
pub(crate) type RouteResult = Result<ShardResponse, RouteError>;

/// The response to a [`ShardRequest`](super::shard_request::ShardRequest).
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum ShardResponse {
    Executed(Reply),
    Read(ReadReply),
    Unused(Unused),
    TransactionStatus(Option<TransactionStatus>),
    Unresolved(Unresolved),
    NoBackupPage(Option<Unused>),
    UnusedToo(Unused),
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

    /// Returns the reply to a query, or `None` for another kind of response.
    pub(crate) fn into_query_reply(self) -> Option<QueryReply> {
        Some(match self {
            Self::Executed(_)
            | Self::Read(_)
            | Self::ReadBatch(_)
            | Self::NoBackupPage(_)
            | Self::TurnedAway
            | Self::AfterSplits(..)
            | Self::AfterPartitionedSplits(..) => {
                return None;
            }
            Self::Query(reply) => reply,
            Self::Listed(keys) => QueryReply::List(keys),
            Self::Unused(never) | Self::UnusedToo(never) => match never {},
            Self::TransactionStatus(status) => QueryReply::TransactionStatus(status),
            Self::Unresolved(unresolved) => QueryReply::Unresolved(unresolved),
        })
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
