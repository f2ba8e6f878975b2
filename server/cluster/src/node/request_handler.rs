//! Answers the requests of other nodes.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use tokio::time::Instant;
use trandb_database::protocol::SUCCESSORS;
use trandb_trace::Recorder;

use super::{
    health::summaries::summaries,
    member::Member,
    membership::{bootstrap_handler::BootstrapHandler, relocation::accept_address},
    messages::{
        peer_request::{ForwardedRequest, PeerRequest, TracedResult},
        request_error::{RequestError, RouteError},
        shard_response::RouteResult,
    },
    replicas::creation::deliver,
    reply_encoder::ReplyEncoder,
    requests::{
        admission::booked_size,
        read_index::{Confirmation, confirm_claims},
    },
    supervision::{consistency::fingerprints, retirement::check_membership},
};
use crate::{
    bootstrap::{BootstrapRequest, BootstrapResponse},
    cluster_map::{ClusterMap, MapCommand},
    codec::{decode, encode},
    ids::{Epoch, GroupId, NodeId},
    transport::{Handler, Interceptor, Refusal, Request},
};

/// Answers the requests of other nodes.
pub(super) struct RequestHandler {
    pub(super) bootstrap: BootstrapHandler,
    /// Set when this node joins its cluster.
    pub(super) member: Arc<OnceLock<Member>>,
    pub(super) replies: ReplyEncoder,
    pub(super) interceptor: Option<Interceptor>,
}

impl Handler for RequestHandler {
    async fn handle(&self, from: NodeId, request: Request) -> Result<Bytes, Refusal> {
        match &self.interceptor {
            None => self.answer(from, request).await,
            Some(wrap) => wrap(&request, Box::pin(self.answer(from, request.clone()))).await,
        }
    }
}

impl RequestHandler {
    async fn answer(&self, from: NodeId, request: Request) -> Result<Bytes, Refusal> {
        let member = self.member.get();
        if request.group == GroupId::BOOTSTRAP {
            return Box::pin(self.handle_bootstrap(&request.body)).await;
        }
        let member = member.ok_or(Refusal::UnknownGroup)?;
        if request.group == GroupId::NODE {
            return handle_peer_request(member, &self.replies, from, request).await;
        }
        let (groups, creations) = (&member.groups, &member.creations);
        // Boxed, since a message of Raft takes much more memory than a client's request.
        if request.group == GroupId::MEMBERS {
            let slot = &groups.members_group;
            return Box::pin(deliver(groups, creations, slot, from, request)).await;
        }
        let slot = request.group.shard().and_then(|shard| groups.slot(shard));
        let slot = slot.ok_or(Refusal::UnknownGroup)?;
        Box::pin(deliver(groups, creations, slot, from, request)).await
    }

    async fn handle_bootstrap(&self, body: &[u8]) -> Result<Bytes, Refusal> {
        let response = match (decode(body).ok_or(Refusal::Malformed)?, self.member.get()) {
            (BootstrapRequest::Recovery(step), Some(member)) => {
                BootstrapResponse::Report(Box::new(member.context.take_recovery_step(step).await))
            }
            (request, member) => {
                (self.bootstrap.handle(member.map(|it| &*it.groups), request)).await
            }
        };
        Ok(encode(&response))
    }
}

/// Boxes the futures of rare requests: otherwise each client request would take as much memory as
/// the largest of them.
async fn handle_peer_request(
    member: &Member,
    replies: &ReplyEncoder,
    from: NodeId,
    request: Request,
) -> Result<Bytes, Refusal> {
    let (groups, health, epoch) = (&member.groups, &member.context.health, request.epoch);
    let (size, decoded) = (request.body.len() as u64, decode(&request.body));
    drop(request);
    let respond = async |request: &ForwardedRequest, confirmation| {
        let deadline = deadline_of(request);
        let result = run_forwarded(member, (epoch, size), request, confirmation, deadline).await;
        replies
            .encode(result, &request.operation, deadline, |result| {
                encode(&result)
            })
            .await
    };
    Ok(match decoded.ok_or(Refusal::Malformed)? {
        PeerRequest::Shard(request) => respond(&request, None).await,
        PeerRequest::ConfirmingRead(request, claim) => {
            respond(&request, Some(Confirmation { voter: from, claim })).await
        }
        PeerRequest::TracedShard(request) => {
            let deadline = deadline_of(&request);
            let run = run_forwarded(member, (epoch, size), &request, None, deadline);
            let (result, spans) = Box::pin(Recorder::run(run)).await;
            let node = groups.info.name.clone();
            let traced = |result| {
                encode(&TracedResult {
                    result,
                    node,
                    spans,
                })
            };
            Box::pin(replies.encode(result, &request.operation, deadline, traced)).await
        }
        PeerRequest::ConfirmLeadership(claims) => encode(&confirm_claims(groups, from, &claims)),
        PeerRequest::Time => encode(&member.local_shards.clock.precise_now()),
        PeerRequest::EstimatedTime => encode(&member.context.estimated_time()),
        PeerRequest::ReplicaSummaries => {
            let rows = summaries(groups).into_iter().map(|it| {
                let log = (it.epoch, it.last, it.leader, it.is_leader);
                (log, it.created, it.voters, it.abstains)
            });
            encode(&rows.collect::<Vec<_>>())
        }
        // A node of release `7c92d88c` that is refused here does not begin a recovery of the members group.
        PeerRequest::ReplicaSummariesWithCopies
            if groups.map(ClusterMap::protocol) >= SUCCESSORS
                || groups.has_members_leader()
                || groups.is_evicted() =>
        {
            encode(&summaries(groups))
        }
        PeerRequest::ReplicaSummariesWithCopies
        | PeerRequest::BeginMembersEpoch(_)
        | PeerRequest::BeginMembersEpochAtVersion(..)
        | PeerRequest::TellRecovery(_) => return Err(Refusal::Malformed),
        PeerRequest::Fingerprints => encode(&fingerprints(groups)),
        PeerRequest::ClusterMap => groups.map(ClusterMap::encode).into(),
        PeerRequest::ReserveMemory(shard, bytes) => {
            encode(&health.reserve_memory(groups, shard, bytes))
        }
        PeerRequest::Usage => encode(&member.usage.own()),
        PeerRequest::Traffic(span_ms) => {
            let source = health.traffic.get();
            encode(&source.and_then(|report| report(span_ms)))
        }
        PeerRequest::Leave => Box::pin(announce(member, MapCommand::Leave { node: from })).await?,
        PeerRequest::Return(info) => {
            Box::pin(announce(member, MapCommand::Return { node: from, info })).await?
        }
        PeerRequest::Announce(process, info) => {
            Box::pin(announce(member, MapCommand::Announce(from, process, info))).await?
        }
        PeerRequest::Admin(command) => {
            encode(&Box::pin(member.admin.run_locally(&command, from)).await)
        }
        PeerRequest::CheckMembership(query) => {
            let read_index = &member.local_shards.read_index;
            encode(&Box::pin(check_membership(groups, read_index, from, query)).await)
        }
    })
}

/// Proposes the announcement of another node, and responds whether the map has it.
async fn announce(member: &Member, command: MapCommand) -> Result<Bytes, Refusal> {
    if let MapCommand::Return { node, info } | MapCommand::Announce(node, _, Some(info)) = &command
    {
        accept_address(&member.context.client, &member.groups, *node, info).await?;
    }
    Ok(encode(
        &member.groups.propose_map_change(command).await.is_ok(),
    ))
}

fn deadline_of(request: &ForwardedRequest) -> Instant {
    Instant::now() + Duration::from_millis(request.time_left)
}

/// Books and runs a request of `size` bytes that was routed in the cluster's `epoch`. If either node has missed a
/// recovery, the sender gets no leader and no layout, and tries again.
async fn run_forwarded(
    member: &Member,
    (epoch, size): (Epoch, u64),
    request: &ForwardedRequest,
    confirmation: Option<Confirmation>,
    deadline: Instant,
) -> RouteResult {
    let (layout, replicas) = (&member.groups.layout, &member.local_shards);
    if epoch != layout.epoch() {
        return Err(RouteError::NotLeader(None));
    }
    let command = request.operation.command();
    let size = command.map_or(size, |command| booked_size(command, size));
    let booking = replicas.health.memory.budget.ceiling().book_request(size);
    let _booking = booking.ok_or(RouteError::Failed(RequestError::Overloaded))?;
    let run = replicas.run(request.shard, &request.operation, confirmation, deadline);
    Ok(run.await?.with_layout(layout))
}
