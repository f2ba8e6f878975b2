//! Sends requests to another replica over the transport.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use openraft::{
    errors::{NetworkError, RPCError, Unreachable},
    raft::{AppendEntriesRequest, AppendResult},
};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::rpc::{AppendResponse, RaftRequest};
use crate::{
    codec::{decode, encode},
    group::{
        LogPosition, ReplicaId,
        raft::{
            elections::leader_contact::LeaderContact,
            reads::lease::Lease,
            snapshots::{
                replacement::FollowerRequest,
                snapshot_permits::{SnapshotPermit, SnapshotPermits},
            },
            state::{any_machine::AnyMachine, log::Log},
            types::TypeConfig,
        },
    },
    ids::{Epoch, GroupId},
    limits::{APPEND_TIMEOUT, BULK_BYTES, LINK_BYTES_PER_MILLISECOND_MIN},
    transport::{Address, Refusal, Request, Transport, TransportError},
};

/// The local replica, as the clients see it.
pub(in crate::group::raft) struct LocalReplica<T> {
    pub(in crate::group::raft) transport: Arc<T>,
    pub(in crate::group::raft) group: GroupId,
    pub(in crate::group::raft) epoch: Epoch,
    pub(in crate::group::raft) id: ReplicaId,
    pub(in crate::group::raft) log: Log,
    pub(in crate::group::raft) state_machine: AnyMachine,
    /// [`encode_append`](super::rpc::encode_append) for the commands of this group.
    pub(in crate::group::raft) encode_append:
        fn(LogPosition, &AppendEntriesRequest<TypeConfig>) -> Bytes,
    pub(in crate::group::raft) snapshot_permits: SnapshotPermits,
    /// The size of a snapshot's chunk.
    pub(in crate::group::raft) snapshot_chunk_bytes: usize,
    pub(in crate::group::raft) leader_contact: Arc<LeaderContact>,
    pub(in crate::group::raft) lease: Arc<Lease>,
    pub(in crate::group::raft) follower_replacement: Arc<FollowerRequest>,
}

/// Sends requests to one replica.
pub(in crate::group::raft) struct ReplicaClient<T> {
    pub(in crate::group::raft) local: Arc<LocalReplica<T>>,
    pub(in crate::group::raft) id: ReplicaId,
    /// The address of the node that holds the replica.
    pub(in crate::group::raft) address: Address,
    /// Kept for the next attempt to send a snapshot.
    pub(in crate::group::raft) snapshot_permit: Option<SnapshotPermit>,
}

impl<T: Transport> ReplicaClient<T> {
    pub(in crate::group::raft) async fn call_raw(
        &self,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, TransportError> {
        let request = Request {
            group: self.local.group,
            epoch: self.local.epoch,
            body,
        };
        let deadline = Instant::now() + timeout + self.travel_time(request.body.len());
        let transport = &self.local.transport;
        transport.call(&self.address, request, deadline).await
    }

    /// The time that a request of `bytes` may need on a slow link, behind the requests of other groups. A request that timed
    /// out on its way would be sent again and again.
    fn travel_time(&self, bytes: usize) -> Duration {
        if bytes < BULK_BYTES {
            return Duration::ZERO;
        }
        let queued = self.local.transport.queued_bytes(&self.address);
        Duration::from_millis(((queued + bytes) / LINK_BYTES_PER_MILLISECOND_MIN) as u64)
    }

    /// Encodes a request without entries to this replica.
    pub(in crate::group::raft) fn encode_request(&self, message: &RaftRequest<()>) -> Bytes {
        encode(&(self.id.created, message))
    }

    pub(in crate::group::raft) async fn call<A: DeserializeOwned>(
        &self,
        message: &RaftRequest<()>,
        timeout: Duration,
    ) -> Result<A, RPCError<TypeConfig>> {
        let response = self.call_raw(self.encode_request(message), timeout).await;
        let response = response.map_err(rpc_error)?;
        decode(&response).ok_or_else(malformed_response)
    }

    pub(in crate::group::raft) async fn append(
        &self,
        mut request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        if self.local.leader_contact.is_quiet() {
            return Err(Unreachable::from_string("the leader lacks a majority").into());
        }
        if self.local.leader_contact.lacks_majority() {
            // A later leader may have committed more, so the follower must not conclude that it is current.
            request.leader_commit = None;
        }
        self.local.log.announce(request.leader_commit);
        let previous = request.prev_log_id;
        let last = request
            .entries
            .last()
            .map(|entry| entry.log_id)
            .or(previous);
        let body = (self.local.encode_append)(self.id.created, &request);
        let response = self.call_raw(body, APPEND_TIMEOUT).await;
        let response = decode::<AppendResponse>(&response.map_err(rpc_error)?);
        let result = response.and_then(|response| response.load(previous, last));
        result.ok_or_else(malformed_response)
    }
}

fn malformed_response() -> RPCError<TypeConfig> {
    NetworkError::from_string("malformed response").into()
}

/// Maps errors to openraft's. A refusal will repeat itself, so it is retried with growing delays,
/// like an unreachable replica.
pub(in crate::group::raft) fn rpc_error(error: TransportError) -> RPCError<TypeConfig> {
    match error {
        TransportError::Unreachable(_)
        | TransportError::Refused(
            Refusal::WrongNode { .. }
            | Refusal::WrongCluster { .. }
            | Refusal::WrongEpoch { .. }
            | Refusal::WrongVersion { .. }
            | Refusal::UnknownGroup
            | Refusal::DiskFull
            | Refusal::Diverged
            | Refusal::ShuttingDown,
        ) => Unreachable::from_string(error).into(),
        _ => NetworkError::from_string(error).into(),
    }
}
