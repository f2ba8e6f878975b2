//! Handles the Raft requests of other replicas.

use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;

use crate::{
    codec::{decode_prefix, encode},
    group::StateMachine,
    limits::FOLLOWER_RESERVE_DIVISOR,
    transport::Refusal,
};

use super::{
    Inner,
    rpc::{RaftRequest, shutting_down},
    snapshot_receiver::receive_chunk,
};

/// Handles the request at the beginning of `body` and returns the encoded response.
pub(super) async fn handle_rpc<S: StateMachine>(
    inner: &Arc<Inner<S>>,
    body: Bytes,
) -> Result<Bytes, Refusal> {
    let (request, chunk) = decode_prefix::<RaftRequest<S>>(&body).ok_or(Refusal::Malformed)?;
    let raft = &inner.raft;
    let response = match request {
        RaftRequest::Vote(_) | RaftRequest::PreVote(_) | RaftRequest::TransferLeader(_)
            if inner.log.abstains() || !inner.lease.may_vote() =>
        {
            return Err(Refusal::Busy);
        }
        RaftRequest::Append(request) => {
            let has_commands = || {
                request
                    .entries
                    .iter()
                    .any(|entry| matches!(entry.payload, EntryPayload::Normal(_)))
            };
            let _space = match inner.log.store() {
                Some(store) if has_commands() => {
                    let space = store.reserve(body.len(), FOLLOWER_RESERVE_DIVISOR).await;
                    Some(space.map_err(|_| Refusal::DiskFull)?)
                }
                _ => None,
            };
            let response = raft.append_entries(request).await.map_err(shutting_down)?;
            if response.is_success() || response.is_conflict() {
                inner.leader_contact.record();
            }
            encode(&response)
        }
        RaftRequest::Vote(request) => encode(&raft.vote(request).await.map_err(shutting_down)?),
        RaftRequest::PreVote(request) => {
            encode(&raft.pre_vote(request).await.map_err(shutting_down)?)
        }
        RaftRequest::TransferLeader(request) => encode(
            &raft
                .handle_transfer_leader(request)
                .await
                .map_err(shutting_down)?,
        ),
        RaftRequest::CanReceiveSnapshot => {
            // A new snapshot of this group would replace the current one and reuse its permit.
            let is_receiving = inner.incoming_snapshot.lock().await.is_some();
            encode(&(is_receiving || inner.snapshot_permits.try_acquire_receive().is_some()))
        }
        // Boxed because it is rare: its future would enlarge that of every request.
        RaftRequest::SnapshotChunk(header) => {
            encode(&Box::pin(receive_chunk(inner, header, chunk)).await?)
        }
    };
    Ok(response)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use openraft::raft::VoteRequest;
    use tokio::time::sleep;
    use trandb_engine::Shard;

    use crate::{
        codec::decode,
        group::{
            Group as _, LogPosition, RaftGroup, ReplicaId, ReplicaState, Settings, SnapshotPermits,
            raft::{
                rpc::VoteResponseOf,
                snapshot_receiver::tests::{GROUP, UnreachableTransport, replica},
                types::VoteOf,
            },
        },
        ids::{Epoch, NodeId},
        transport::Request,
    };

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn restarted_voter_respects_a_lease() {
        let settings = Settings::default();
        let [leader, me, candidate] = [1, 2, 3].map(|node| ReplicaId::first(NodeId(node)));
        let state = ReplicaState::new(GROUP, Epoch::FIRST, me, Shard::new(1), &settings);
        state.log.replay_vote(VoteOf::new_committed(1, leader));
        let replica = RaftGroup::start_from(
            state,
            None,
            Arc::new(UnreachableTransport),
            SnapshotPermits::default(),
            &settings,
        );
        let replica = replica.await.expect("valid settings");
        let is_granted = async || {
            let vote =
                RaftRequest::<Shard>::Vote(VoteRequest::new(VoteOf::new(2, candidate), None));
            let response = handle_rpc(&replica.inner, encode(&vote)).await.ok();
            let response = response.and_then(|response| decode::<VoteResponseOf<Shard>>(&response));
            response.is_some_and(|response| response.vote_granted)
        };
        sleep(Duration::from_millis(249)).await;
        assert!(!is_granted().await);
        sleep(Duration::from_millis(1)).await;
        assert!(is_granted().await);
    }

    #[tokio::test]
    async fn request_for_another_replica_is_refused() {
        let replica = replica(&SnapshotPermits::default()).await;
        let earlier = LogPosition { term: 1, index: 0 };
        let request = Request {
            group: GROUP,
            epoch: Epoch::FIRST,
            body: encode(&(earlier, RaftRequest::<Shard>::CanReceiveSnapshot)),
        };
        let response = replica.handle(NodeId(1), request).await;
        assert_eq!(response, Err(Refusal::UnknownGroup));
    }
}
