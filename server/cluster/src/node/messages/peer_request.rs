//! Requests between nodes outside of their Raft groups.
//!
//! The node that receives a request answers it itself, or names the node that can. It never
//! forwards the request, so a request takes one hop.
//!
//! The envelope of a [`ForwardedRequest`] has the sender's epoch of the cluster, and a node in another epoch refuses
//! the request. For all other requests the envelope has the first epoch.

use futures_util::future::join_all;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::time::Instant;
use trandb_database::protocol::ProtocolVersion;
use trandb_engine::ShardId;
use trandb_trace::Span;

use super::{
    admin_command::AdminCommand, shard_request::ShardRequest, shard_response::RouteResult,
};
use crate::{
    cluster_map::NodeInfo,
    codec::{decode, encode},
    group::LogPosition,
    ids::{Epoch, GroupId, NodeId},
    limits::PEER_REQUEST_TIMEOUT,
    peer::Peers,
    transport::{Address, Request, Transport as _},
};

/// A request of another member.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum PeerRequest {
    /// The response is a `RouteResult`.
    Shard(ForwardedRequest),
    /// Before version 14: an [`Announce`](Self::Announce) without addresses.
    Leave,
    /// Runs an operator's command. The response is an `AdminReply`.
    Admin(AdminCommand),
    /// Fetches the [encoded](crate::cluster_map::ClusterMap::encode) cluster map.
    ClusterMap,
    /// Asks whether the sender's replica is a member of its group. The response is a
    /// [`MembershipCheck`].
    CheckMembership(MembershipQuery),
    /// Asks which of these claims the receiver's votes confirm. The response lists their shards.
    ConfirmLeadership(Vec<LeadershipClaim>),
    /// From release `7c92d88c`: fetches the summary of each replica, without its first three fields.
    ReplicaSummaries,
    /// Fetches the `Fingerprints` of all shard replicas.
    Fingerprints,
    /// A step of an earlier release's recovery, which is refused.
    BeginMembersEpoch(Epoch),
    /// Before version 14: an [`Announce`](Self::Announce) with addresses.
    Return(NodeInfo),
    /// The response is a [`TracedResult`].
    TracedShard(ForwardedRequest),
    /// Fetches the receiver's time as a `Stamp`.
    Time,
    /// A read, with a claim of the receiver that the sender's vote confirms. The response is a `RouteResult`.
    ConfirmingRead(ForwardedRequest, LeadershipClaim),
    /// Asks for the [room](crate::node::memory::incoming_shards) for a shard of this many bytes. The response is whether it is reserved.
    ReserveMemory(ShardId, u64),
    /// Fetches the receiver's `UsageReport`.
    Usage,
    /// Fetches a `ReplicaSummary` of each replica.
    ReplicaSummariesWithCopies,
    /// A step of an earlier release's recovery, which is refused.
    BeginMembersEpochAtVersion(Epoch, ProtocolVersion),
    /// A step of an earlier release's recovery, which is refused.
    TellRecovery(Vec<u8>),
    /// Fetches the receiver's `TrafficReport` of this many milliseconds. The response is an `Option`.
    ///
    /// It is sent at every version: a release before version 14 refuses it as malformed, and keeps the connection.
    Traffic(u64),
    /// Announces that the sender's process with this number is up, maybe at [other
    /// addresses](crate::node::membership::relocation). Without addresses it shuts down. The response is whether the
    /// cluster map has the announcement.
    Announce(u64, Option<NodeInfo>),
    /// Fetches whether the receiver serves, and the `LogTime` that the cluster would have if it had never been down.
    EstimatedTime,
}

/// A request for a shard that the receiver leads.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ForwardedRequest {
    pub(crate) shard: ShardId,
    /// In milliseconds.
    pub(crate) time_left: u64,
    pub(crate) operation: ShardRequest,
}

/// The result of a forwarded request, with the spans that the receiver has recorded.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TracedResult {
    pub(crate) result: RouteResult,
    /// The name of the receiver.
    pub(crate) node: String,
    pub(crate) spans: Vec<Span>,
}

/// The replica of the sender whose membership is in question.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MembershipQuery {
    /// The replica of the members group.
    Members,
    /// The replica of a shard.
    Shard {
        shard: ShardId,
        /// See [`ReplicaId::created`](crate::group::ReplicaId::created).
        created: LogPosition,
    },
}

/// Whether a replica is a member of its group.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum MembershipCheck {
    Member,
    /// It is no member in this epoch of the group, and never will be again.
    Removed(Epoch),
    /// The receiver does not lead the group, or a change is in progress. Carries the leader if it
    /// is another node.
    Unknown(Option<Address>),
}

/// The claim that a node leads a shard in a term. A voter confirms it if its last vote was for that node in
/// that term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeadershipClaim {
    pub(crate) shard: ShardId,
    pub(crate) epoch: Epoch,
    pub(crate) term: u64,
    /// The creation of the leader's replica.
    pub(crate) leader: LogPosition,
    /// The creation of the voter's replica.
    pub(crate) voter: LogPosition,
}

impl PeerRequest {
    pub(crate) fn to_request(&self) -> Request {
        self.to_request_in(Epoch::FIRST)
    }

    pub(crate) fn to_request_in(&self, epoch: Epoch) -> Request {
        Request {
            group: GroupId::NODE,
            epoch,
            body: encode(self),
        }
    }
}

/// Sends a request to another member and decodes the response. Returns `None` if none arrives
/// before `deadline`.
pub(crate) async fn send<R: DeserializeOwned>(
    peers: &Peers,
    to: &Address,
    request: &PeerRequest,
    deadline: Instant,
) -> Option<R> {
    let response = peers.call(to, request.to_request(), deadline).await.ok()?;
    decode(&response)
}

/// Sends a request to several members at once. Returns the responses that arrive within
/// [`PEER_REQUEST_TIMEOUT`].
pub(crate) async fn send_to_all<R: DeserializeOwned>(
    peers: &Peers,
    to: &[Address],
    request: &PeerRequest,
) -> Vec<(NodeId, R)> {
    let deadline = Instant::now() + PEER_REQUEST_TIMEOUT;
    let sent = to.iter().map(async |to| {
        let response = send(peers, to, request, deadline).await?;
        Some((to.node, response))
    });
    join_all(sent).await.into_iter().flatten().collect()
}
