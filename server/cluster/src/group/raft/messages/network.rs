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
        ReplicaId, StateMachine,
        raft::{
            state::state_machine_store::{ReceivedState, Snapshot},
            types::{TypeConfig, VoteOf},
        },
    },
    limits::VOTE_TIMEOUT,
    transport::{Address, Transport},
};

/// Creates a client for each other replica.
pub(in crate::group::raft) struct ReplicaClientFactory<S: StateMachine, T>(
    pub(in crate::group::raft) Arc<LocalReplica<S, T>>,
);

/// The return type that openraft requires of `stream_append`.
type AppendStreamFuture<'s, S> = BoxFuture<
    's,
    Result<
        BoxStream<'s, Result<AppendResult<TypeConfig<S>>, RPCError<TypeConfig<S>>>>,
        RPCError<TypeConfig<S>>,
    >,
>;

impl<S: StateMachine, T: Transport> RaftNetworkFactory<TypeConfig<S>> for ReplicaClientFactory<S, T>
where
    ReplicaClient<S, T>: RaftNetworkV2<TypeConfig<S>>,
{
    type Network = ReplicaClient<S, T>;

    async fn new_client(&mut self, target: ReplicaId, at: &String) -> ReplicaClient<S, T> {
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

impl<S: StateMachine, T: Transport> RaftNetworkV2<TypeConfig<S>> for ReplicaClient<S, T> {
    type SnapshotData = Option<ReceivedState<S>>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig<S>>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig<S>>, RPCError<TypeConfig<S>>> {
        self.append(request).await
    }

    fn stream_append<I>(&mut self, requests: I, _: RPCOption) -> AppendStreamFuture<'_, S>
    where
        I: Stream<Item = AppendEntriesRequest<TypeConfig<S>>> + OptionalSend + Unpin + 'static,
    {
        let responses = append_stream::send_appends(self, requests);
        Box::pin(async move { Ok(responses) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig<S>>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig<S>>, RPCError<TypeConfig<S>>> {
        let request = RaftRequest::Vote(rpc::VoteRequest::new(&request));
        self.call(&request, VOTE_TIMEOUT)
            .await
            .map(rpc::VoteResponse::load)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig<S>>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig<S>>, RPCError<TypeConfig<S>>> {
        let request = RaftRequest::PreVote(rpc::VoteRequest::new(&request));
        self.call(&request, VOTE_TIMEOUT)
            .await
            .map(rpc::VoteResponse::load)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig<S>>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig<S>>, RPCError<TypeConfig<S>>> {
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
        snapshot: Snapshot<S>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig<S>>, StreamingError<TypeConfig<S>>> {
        let sent = pin!(self.send_snapshot(vote, snapshot.meta.last_log_id));
        let cancelled = pin!(cancel);
        tokio::select! {
            biased;
            closed = cancelled => Err(closed.into()),
            sent = sent => Ok(sent?),
        }
    }
}
