//! Implements openraft's network traits with a [`ReplicaClient`] for each other replica.

use std::{pin::pin, sync::Arc};

use futures_util::Stream;
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    base::{BoxFuture, BoxStream},
    errors::{RPCError, ReplicationClosed, StreamingError},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};

use super::{
    append_stream,
    replica_client::{LocalReplica, ReplicaClient},
    rpc::{self, RaftRequest, TransferError, TransferRequest},
};
use crate::{
    group::{
        ReplicaId,
        raft::{
            state::any_machine::{Installation, Snapshot},
            types::{TypeConfig, VoteOf},
        },
    },
    limits::VOTE_TIMEOUT,
    transport::{Address, Transport},
};

/// Creates a client for each other replica.
pub(in crate::group::raft) struct ReplicaClientFactory<T>(
    pub(in crate::group::raft) Arc<LocalReplica<T>>,
);

/// The return type that openraft requires of `stream_append`.
type AppendStreamFuture<'s> = BoxFuture<
    's,
    Result<
        BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>,
        RPCError<TypeConfig>,
    >,
>;

impl<T: Transport> RaftNetworkFactory<TypeConfig> for ReplicaClientFactory<T> {
    type Network = ReplicaClient<T>;

    async fn new_client(&mut self, target: ReplicaId, at: &String) -> ReplicaClient<T> {
        ReplicaClient {
            local: Arc::clone(&self.0),
            id: target,
            address: Address {
                node: target.node,
                addr: at.clone(),
            },
            snapshot_permit: None,
        }
    }
}

impl<T: Transport> RaftNetworkV2<TypeConfig> for ReplicaClient<T> {
    type SnapshotData = Option<Installation>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        self.append(request).await
    }

    fn stream_append<I>(&mut self, requests: I, _: RPCOption) -> AppendStreamFuture<'_>
    where
        I: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let responses = append_stream::send_appends(self, requests);
        Box::pin(async move { Ok(responses) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = RaftRequest::Vote(rpc::VoteRequest::new(&request));
        self.call(&request, VOTE_TIMEOUT)
            .await
            .map(rpc::VoteResponse::load)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = RaftRequest::PreVote(rpc::VoteRequest::new(&request));
        self.call(&request, VOTE_TIMEOUT)
            .await
            .map(rpc::VoteResponse::load)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.local
            .lease
            .give_up(request.from_leader().leader_id.term);
        let request = RaftRequest::TransferLeader(TransferRequest::new(&request));
        let response: Result<(), TransferError> = self.call(&request, option.soft_ttl()).await?;
        Ok(response.map_err(TransferError::load))
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sent = pin!(self.send_snapshot(vote, snapshot.meta.last_log_id));
        let cancelled = pin!(cancel);
        tokio::select! {
            biased;
            closed = cancelled => Err(closed.into()),
            sent = sent => Ok(sent?),
        }
    }
}
