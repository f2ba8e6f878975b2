//! The messages between replicas, encoded with
//! [postcard](https://postcard.jamesmunns.com/wire-format). Each is one request of the transport
//! with one response.
//!
//! A request begins with the [creation](crate::group::ReplicaId::created) of the replica that it is
//! addressed to, because the node may hold a later replica by now.
//!
//! A snapshot is sent in chunks, in order, each after a [`ChunkHeader`]. The response to the last
//! chunk comes after the snapshot is installed.
//!
//! openraft defines the format, so it may change with openraft's version. All nodes of a cluster
//! must have the same version of the peer protocol.

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

use crate::{
    codec::decode_prefix,
    group::{LogPosition, StateMachine},
    transport::Refusal,
};

use super::types::{SnapshotMeta, TypeConfig, VoteOf};

/// Splits a request's body into the creation of the replica that it is addressed to, and the rest.
pub(super) fn split_target(body: &Bytes) -> Option<(LogPosition, Bytes)> {
    decode_prefix(body)
}

/// Every error of openraft itself stops the replica.
pub(super) fn shutting_down(_: impl std::error::Error) -> Refusal {
    Refusal::ShuttingDown
}

/// A request to another replica.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(super) enum RaftRequest<S: StateMachine> {
    Append(AppendEntriesRequest<TypeConfig<S>>),
    Vote(VoteRequest<TypeConfig<S>>),
    PreVote(VoteRequest<TypeConfig<S>>),
    TransferLeader(TransferLeaderRequest<TypeConfig<S>>),
    /// Asks whether the node can receive a snapshot. The response is a `bool`.
    CanReceiveSnapshot,
    SnapshotChunk(ChunkHeader),
}

/// Identifies the chunk that follows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ChunkHeader {
    /// The vote of the sending leader.
    pub(super) vote: VoteOf,
    pub(super) meta: SnapshotMeta,
    /// Starts at 0.
    pub(super) number: u64,
}

/// The response to a chunk.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(super) enum ChunkResponse<S: StateMachine> {
    /// The next chunk may be sent.
    Continue,
    /// The snapshot was installed, or ignored because there is a newer leader.
    Finished(SnapshotResponse<TypeConfig<S>>),
    /// The chunk was out of order, or the node is receiving another snapshot. The sender must start
    /// again later.
    Rejected,
    /// Like `Rejected`, and the replica asks for its [replacement](super::replacement).
    LacksMemory,
}

pub(super) type AppendResponseOf<S> = AppendEntriesResponse<TypeConfig<S>>;
pub(super) type VoteResponseOf<S> = VoteResponse<TypeConfig<S>>;

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;
    use trandb_engine::Shard;

    use crate::{
        codec::{decode, decode_prefix, encode},
        group::{ReplicaId, raft::types::VoteOf},
        ids::NodeId,
    };

    use super::*;

    fn chunk() -> RaftRequest<Shard> {
        RaftRequest::SnapshotChunk(ChunkHeader {
            vote: VoteOf::new_committed(1, ReplicaId::first(NodeId(1))),
            meta: SnapshotMeta::default(),
            number: 3,
        })
    }

    #[test]
    fn trailing_bytes_are_split_from_the_request() {
        let body = Bytes::from([&encode(&chunk())[..], b"raw"].concat());
        let (message, rest) = decode_prefix::<RaftRequest<Shard>>(&body).expect("a message");
        assert!(matches!(
            message,
            RaftRequest::SnapshotChunk(ChunkHeader { number: 3, .. })
        ));
        assert_eq!(rest, "raw");
        assert!(decode::<RaftRequest<Shard>>(&body).is_none());
    }

    #[test]
    fn truncated_raft_request_is_rejected() {
        let body = encode(&chunk());
        for length in 0..body.len() {
            let short = Bytes::copy_from_slice(&body[..length]);
            assert!(
                decode_prefix::<RaftRequest<Shard>>(&short).is_none(),
                "{length}"
            );
        }
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode_prefix::<RaftRequest<Shard>>(&bytes.into());
        }
    }
}
