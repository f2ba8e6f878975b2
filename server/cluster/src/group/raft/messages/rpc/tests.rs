//! The format of the messages between replicas.

use std::collections::BTreeMap;

use bytes::Bytes;
use openraft::EntryPayload;
use proptest::prelude::*;
use serde::de::DeserializeOwned;
use trandb_engine::{Command, LogTime, Shard};

use crate::{
    codec::{decode, decode_prefix, encode},
    group::{
        ReplicaId,
        raft::types::{EntryOf, Proposal, VoteOf},
    },
    ids::NodeId,
};

use super::*;

fn chunk() -> RaftRequest<Command> {
    RaftRequest::SnapshotChunk(ChunkHeader {
        vote: VoteOf::new_committed(1, ReplicaId::first(NodeId(1))),
        meta: SnapshotMeta::default(),
        number: 3,
    })
}

#[test]
fn trailing_bytes_are_split_from_the_request() {
    let body = Bytes::from([&encode(&chunk())[..], b"raw"].concat());
    let (message, rest) = decode_prefix::<RaftRequest<Command>>(&body).expect("a message");
    assert!(matches!(
        message,
        RaftRequest::SnapshotChunk(ChunkHeader { number: 3, .. })
    ));
    assert_eq!(rest, "raw");
    assert!(decode::<RaftRequest<Command>>(&body).is_none());
}

#[test]
fn truncated_raft_request_is_rejected() {
    let body = encode(&chunk());
    for length in 0..body.len() {
        let short = Bytes::copy_from_slice(&body[..length]);
        assert!(
            decode_prefix::<RaftRequest<Command>>(&short).is_none(),
            "{length}"
        );
    }
}

proptest! {
    #[test]
    fn decoding_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = decode_prefix::<RaftRequest<Command>>(&bytes.into());
    }
}

type Config = TypeConfig;

fn replica(node: u64) -> ReplicaId {
    ReplicaId {
        node: NodeId(node),
        created: LogPosition { term: 2, index: 3 },
    }
}

fn at(index: u64) -> LogId {
    log_id(LogPosition { term: 4, index })
}

fn leader() -> VoteOf {
    VoteOf::new_committed(5, replica(7))
}

fn candidate() -> VoteOf {
    VoteOf::new(6, replica(8))
}

fn joint_membership() -> openraft::Membership<ReplicaId, String> {
    let members =
        [(7, "a"), (8, "b"), (9, "c")].map(|(node, addr)| (replica(node), addr.to_owned()));
    openraft::Membership::new(
        vec![[replica(7)].into(), [replica(8)].into()],
        BTreeMap::from(members),
    )
    .unwrap()
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect()
}

/// Compares a message with the bytes that released nodes send for it. These bytes must never change.
#[track_caller]
fn assert_recorded<T: Serialize + DeserializeOwned>(message: &T, recorded: &str) -> T {
    assert_eq!(hex(&encode(message)), recorded);
    decode(&encode(message)).unwrap()
}

#[test]
fn appends_keep_their_bytes() {
    let command = Command::Expire {
        keys: Vec::new(),
        now: LogTime(1),
    };
    let recorded = format!(
        "0005010702030101040a03040b00040c0202010702030108020303070203016108020301620902030163040d01{}010409",
        hex(&encode(&command))
    );
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Membership(joint_membership()),
        EntryPayload::Normal(Proposal::new::<Shard>(command.into())),
    ];
    let request = AppendEntriesRequest::<Config> {
        vote: leader(),
        prev_log_id: Some(at(10)),
        entries: (11..)
            .zip(payloads)
            .map(|(index, payload)| EntryOf {
                log_id: at(index),
                payload,
            })
            .collect(),
        leader_commit: Some(at(9)),
    };
    let loaded = AppendRequest::new::<Shard>(&request)
        .load::<Shard>()
        .unwrap();
    assert_recorded(
        &RaftRequest::<Command>::Append(AppendRequest::new::<Shard>(&loaded)),
        &recorded,
    );
    for (result, recorded) in [
        (Ok(Some(at(13))), "00"),
        (
            Err(AppendError::Conflict {
                log_id: at(10),
                hint: None,
            }),
            "02",
        ),
        (Err(AppendError::HigherVote(candidate())), "03060108020300"),
    ] {
        let response = assert_recorded(&AppendResponse::new(&result), recorded);
        assert_eq!(response.load(Some(at(10)), Some(at(13))), Some(result));
    }
}

#[test]
fn votes_keep_their_bytes() {
    let plain = raft::VoteRequest::<Config>::new(candidate(), None);
    assert_recorded(
        &RaftRequest::<Command>::PreVote(VoteRequest::new(&plain)),
        "020601080203000000",
    );
    let transfer = raft::VoteRequest::<Config> {
        vote: candidate(),
        last_log_id: Some(at(10)),
        leadership_transfer_from: Some(leader()),
    };
    assert_recorded(
        &RaftRequest::<Command>::Vote(VoteRequest::new(&transfer)),
        "0106010802030001040a01",
    );
    let received = |request, term| VoteRequest::new(request).load(Some((replica(7), term)));
    assert_eq!(received(&plain, 5), plain);
    assert_eq!(received(&transfer, 5), transfer);
    assert_eq!(received(&transfer, 4).leadership_transfer_from, None);
    let response = raft::VoteResponse::<Config>::new(candidate(), Some(at(10)), true);
    assert_eq!(
        assert_recorded(&VoteResponse::new(&response), "0601080203000101040a").load(),
        response
    );
}

#[test]
fn transfers_keep_their_bytes() {
    let request = TransferLeaderRequest::<Config>::new(leader(), replica(8), Some(at(10)));
    let loaded = TransferRequest::new(&request).load();
    assert_recorded(
        &RaftRequest::<Command>::TransferLeader(TransferRequest::new(&loaded)),
        "0305010702030108020301040a",
    );
    for (error, recorded) in [
        (
            TransferLeaderError::<Config>::VoteChanged {
                expected: leader(),
                actual: candidate(),
            },
            "00050107020301060108020300",
        ),
        (
            TransferLeaderError::LogNotFlushed {
                expected: Some(at(10)),
                actual: None,
            },
            "0101040a00",
        ),
    ] {
        assert_eq!(
            assert_recorded(&TransferError::new(&error), recorded).load(),
            error
        );
    }
}

#[test]
fn snapshots_keep_their_bytes() {
    let meta = SnapshotMeta {
        last_log_id: Some(at(13)),
        last_membership: StoredMembership::new(Some(at(12)), joint_membership()),
    };
    let header = ChunkHeader {
        vote: leader(),
        meta,
        number: 3,
    };
    let request = assert_recorded(
        &RaftRequest::<Command>::SnapshotChunk(header.clone()),
        "0505010702030101040d01040c020107020301080203030702030161080203016209020301630003",
    );
    assert!(matches!(request, RaftRequest::SnapshotChunk(decoded) if decoded == header));
    assert_recorded(&RaftRequest::<Command>::CanReceiveSnapshot, "04");
    assert_recorded(&ChunkResponse::Continue, "00");
    assert_recorded(&ChunkResponse::Finished(Vote(leader())), "01050107020301");
    assert_recorded(&ChunkResponse::Rejected, "02");
}
