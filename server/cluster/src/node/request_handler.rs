//! Answers the requests of other nodes.

use std::{
    future::ready,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{TryFutureExt as _, future::Either};
use tokio::time::Instant;
use trandb_trace::Recorder;

use super::{
    member::Member,
    membership::{
        bootstrap_client::BootstrapClient, bootstrap_handler::BootstrapHandler,
        relocation::accept_address,
    },
    peer_request::{ForwardedRequest, PeerRequest, TracedResult},
    recovery::{accept_recovery, begin_members_epoch, may_serve, replica_summaries},
    replicas::{consistency::fingerprints, creation::deliver, retirement::check_membership},
    reply_encoder::ReplyEncoder,
    requests::{
        local_replicas::LocalReplicas,
        read_index::{Confirmation, confirm_claims},
        request_error::RouteError,
        shard_response::RouteResult,
    },
};
use crate::{
    cluster_map::{ClusterMap, MapCommand},
    codec::{decode, encode},
    group::Restart,
    ids::{Epoch, GroupId, NodeId},
    peer::PeerFilter as _,
    transport::{Handler, Refusal, Request},
};

/// Answers the requests of other nodes.
pub(super) struct RequestHandler {
    pub(super) bootstrap: BootstrapHandler,
    /// Set when this node joins its cluster.
    pub(super) member: Arc<OnceLock<Member>>,
    pub(super) replies: ReplyEncoder,
}

impl Handler for RequestHandler {
    async fn handle(&self, from: NodeId, request: Request) -> Result<Bytes, Refusal> {
        let member = self.member.get();
        if request.group == GroupId::BOOTSTRAP {
            let groups = member.map(|member| &*member.groups);
            return self.bootstrap.handle(groups, from, &request.body).await;
        }
        let member = member.ok_or(Refusal::UnknownGroup)?;
        if !member.groups.quarantine.has_admitted(from)
            && !Box::pin(may_serve(
                &member.groups,
                &member.admin.peers,
                from,
                &request,
            ))
            .await
        {
            return Err(Refusal::UnknownGroup);
        }
        if request.group == GroupId::NODE {
            return handle_peer_request(
                member,
                &self.bootstrap.client,
                &self.replies,
                from,
                request,
            )
            .await;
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
}

/// Boxes the futures of rare requests: otherwise each client request would take as much memory as
/// the largest of them.
async fn handle_peer_request(
    member: &Member,
    client: &BootstrapClient,
    replies: &ReplyEncoder,
    from: NodeId,
    request: Request,
) -> Result<Bytes, Refusal> {
    let (groups, epoch) = (&member.groups, request.epoch);
    let respond = async |request: &ForwardedRequest, confirmation| {
        let deadline = deadline_of(request);
        let result =
            run_forwarded(&member.local_shards, epoch, request, confirmation, deadline).await;
        replies
            .encode(result, &request.operation, deadline, |result| {
                encode(&result)
            })
            .await
    };
    Ok(match decode(&request.body).ok_or(Refusal::Malformed)? {
        PeerRequest::Shard(request) => respond(&request, None).await,
        PeerRequest::ConfirmingRead(request, claim) => {
            respond(&request, Some(Confirmation { voter: from, claim })).await
        }
        PeerRequest::TracedShard(request) => {
            let deadline = deadline_of(&request);
            let run = run_forwarded(&member.local_shards, epoch, &request, None, deadline);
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
        PeerRequest::ReplicaSummaries => encode(&replica_summaries(groups)),
        PeerRequest::ReplicaSummariesWithCopies => {
            let summaries = replica_summaries(groups).into_iter();
            let rows: Vec<_> = summaries
                .map(|it| {
                    (
                        it.is_partial(),
                        it.proven_count,
                        it.confirmed_patterns.clone(),
                        it,
                    )
                })
                .collect();
            encode(&rows)
        }
        PeerRequest::Fingerprints => encode(&fingerprints(groups)),
        PeerRequest::ClusterMap => groups.map(ClusterMap::encode).into(),
        PeerRequest::TellRecovery(map) => {
            let map = ClusterMap::decode(&map).map_err(|_| Refusal::Malformed)?;
            accept_recovery(groups, &member.local_shards.lifecycle, map);
            Bytes::new()
        }
        PeerRequest::ReserveMemory(shard, bytes) => encode(
            &member
                .local_shards
                .health
                .reserve_memory(groups, shard, bytes),
        ),
        PeerRequest::Usage => encode(&member.usage.own()),
        PeerRequest::Traffic(span_ms) => {
            let source = member.local_shards.health.traffic.get();
            encode(&source.and_then(|report| report(span_ms)))
        }
        PeerRequest::BeginMembersEpoch(epoch) => {
            encode(&Box::pin(begin_members_epoch(groups, Restart::in_epoch(epoch))).await)
        }
        PeerRequest::BeginMembersEpochAtVersion(epoch, version) => {
            let protocol = Some(version);
            encode(&Box::pin(begin_members_epoch(groups, Restart { epoch, protocol })).await)
        }
        PeerRequest::Leave => {
            let leave = MapCommand::Leave { node: from };
            encode(&groups.propose_map_change(leave).await.is_ok())
        }
        PeerRequest::Return(info) => {
            Box::pin(accept_address(client, groups, from, &info)).await?;
            let returned = MapCommand::Return { node: from, info };
            encode(&Box::pin(groups.propose_map_change(returned)).await.is_ok())
        }
        PeerRequest::Admin(command) => encode(&Box::pin(member.admin.run_locally(&command)).await),
        PeerRequest::CheckMembership(query) => {
            let read_index = &member.local_shards.read_index;
            encode(&Box::pin(check_membership(groups, read_index, from, query)).await)
        }
    })
}

fn deadline_of(request: &ForwardedRequest) -> Instant {
    Instant::now() + Duration::from_millis(request.time_left)
}

/// Runs a request that was routed in the cluster's `epoch`. If either node has missed a recovery, the sender gets no
/// leader and no layout, and tries again.
fn run_forwarded(
    local_shards: &LocalReplicas,
    epoch: Epoch,
    request: &ForwardedRequest,
    confirmation: Option<Confirmation>,
    deadline: Instant,
) -> impl Future<Output = RouteResult> {
    let groups = &local_shards.groups;
    let epochs_differ = || epoch != groups.epoch_to_name(groups.layout.epoch());
    if epochs_differ() {
        return Either::Left(ready(Err(RouteError::NotLeader(None))));
    }
    let run = local_shards.run(request.shard, &request.operation, confirmation, deadline);
    Either::Right(run.map_ok(|response| response.with_layout(&groups.layout)))
}
