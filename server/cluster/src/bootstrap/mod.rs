//! Bootstrap: how started processes agree on one new cluster, or join the existing one.
//!
//! Every node knows the addresses of its *seeds* and the number of nodes that a new cluster needs
//! (`--bootstrap-expect`). It sends `Discover` to all seeds, round after round, and applies these
//! rules to the responses. A seed that [only joins](JOIN_ONLY) does not count.
//!
//! ```text
//! a cluster member responds                     ──> register there (join)
//! all expected nodes respond, all are free, and
//!   this node has the first name                ──> propose a plan; the other nodes pledge to it
//!     all have pledged                          ──> the cluster exists
//! this node has pledged to a plan, and
//!   a member of the plan's cluster responds     ──> this node is a member too
//!   the plan's initiator died before that       ──> abandon the plan and start over
//! ```
//!
//! [`Bootstrapper`] is a pure state machine, one for each process. The module `node` sends its
//! requests and feeds it the responses.
//!
//! # Incarnations
//!
//! An [`IncarnationId`] is a random number for one start of a process. A node that abandons a plan
//! also takes a new one: it forgets its pledge and must not be held to it. Each member name has one
//! live incarnation at a time, so a new incarnation under a name proves that the earlier one has
//! ended for good.
//!
//! An incarnation is *free* at first. Then it is either *pledged* to one plan, and never to
//! another, or a *member* of one cluster forever. A plan lists its members by name and incarnation.
//!
//! A node with a data directory stores its [`Commitment`] before any other node learns of it. Its restart
//! continues the incarnation, and is a mere pause to the others.
//!
//! # Why there is never more than one cluster
//!
//! 1. Only the initiator of a plan creates the cluster, and only after every incarnation in the
//!    plan has pledged to it while free. A pledged node belongs to no cluster, and joins no other
//!    one before it abandons the plan.
//! 2. Assume that the same N names create two clusters, F before G. When G's initiator has all
//!    pledges, each of the N names has since belonged to an incarnation that pledged to G. No
//!    incarnation pledges to both plans, so every incarnation in F's plan has ended by then. The
//!    nodes that joined F later have ended too: they used the same names, and members do not
//!    pledge. F has lost its last member and with it all memory, so G is not a second cluster but
//!    the next one. This fails if F has grown beyond the N names. Nodes that restart there must no
//!    longer be told to bootstrap; `docs/operating/cluster.md` asks operators for that.
//! 3. Lost, delayed and repeated messages change nothing: a pledge request to an ended incarnation
//!    is declined, and a repeated pledge is the same pledge.
//!
//! # Why abandoning a plan loses no acknowledged write
//!
//! A node that is pledged to F has no replicas and has acknowledged nothing. It becomes a member
//! only through the response of an F member to a request of its own. It abandons F in two steps:
//!
//! - It notices that the initiator has ended, and marks F as abandoned in its requests.
//! - In a later round it finds no member of F, and every node with an earlier name has ended or is
//!   not pledged to F.
//!
//! A node that receives such a request from an earlier name discards its own pending responses, so
//! that an old one cannot make it a member afterwards. From then on F gets no new members. If the
//! initiator had created F before it ended, it was the only member, and no majority ever held any
//! data. (A plan with a single node needs no pledges.)
//!
//! # When bootstrap waits for an operator
//!
//! - A seed does not respond: it may belong to a cluster, so no new one is created.
//! - The responses name two clusters: the node joins neither.
//! - Two nodes have the same name, or not all nodes know each other: no cluster is created, and the
//!   log says why.
//! - A node is not reachable at its advertised address, where its peers would never reach it again.
//!   Before a proposal and before a pledge every node calls all members of the plan back. If one is
//!   unreachable, the request counts as lost.
//! - The initiator has created the cluster, and a majority of the other nodes ends before they hear
//!   of it: the cluster has lost its quorum. Restart the initiator. Nodes with data directories
//!   only have to start again.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trandb_database::protocol::ProtocolVersion;
use trandb_engine::LogTime;

use crate::{
    cluster_map::Registration,
    ids::{ClusterId, GroupId, NodeId},
    node_health::{HealthReport, NodeHealth, Obstacles, Transfer},
    recovery::{RecoveryRequest, Report},
    timeline::TimelinePoint,
};

mod bootstrapper;
#[cfg(test)]
mod tests;

pub use crate::cluster_map::{BootstrapPlan, ClusterConfig, IncarnationId, InitialMember};
pub use bootstrapper::{Bootstrapper, Commitment, NextStep, Responses, discovered_clusters};

/// The number of initial members that a node expects if it only joins. No cluster has that many.
pub const JOIN_ONLY: usize = usize::MAX;

/// A request between nodes that may not know each other's ids yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BootstrapRequest {
    /// Asks for the receiver's membership.
    Discover {
        /// The sender's incarnation.
        incarnation: IncarnationId,
        /// The sender's member name.
        name: String,
        /// A plan whose initiator has ended, if the sender is about to abandon one.
        abandoned: Option<ClusterId>,
    },
    /// Asks the receiver to pledge to a plan.
    Pledge {
        /// The intended incarnation.
        to: IncarnationId,
        /// The plan.
        plan: BootstrapPlan,
    },
    /// Asks the receiver's cluster for membership.
    Register(Registration),
    /// Asks for the receiver's node id.
    Identify,
    /// Like `Discover`, from a member whose map is below version 12.
    Probe {
        /// The sender's member name.
        name: String,
    },
    /// Like `Discover`, from a member. It also asks for the receiver's [`HealthReport`] and [`Obstacles`].
    ProbeWithObstacles {
        /// The sender's member name.
        name: String,
    },
    /// A step of a recovery. A release before version 14 refuses it as malformed.
    Recovery(RecoveryRequest),
}

/// The response to a [`BootstrapRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BootstrapResponse {
    /// To `Discover`: the receiver belongs to no cluster yet.
    Unjoined(UnjoinedNode),
    /// To `Discover`: the receiver is a cluster member.
    Member {
        /// Its incarnation.
        incarnation: IncarnationId,
        /// Its member name.
        name: String,
        /// Its cluster.
        cluster: ClusterId,
        /// The node that owns the sender's name, in the receiver's copy of the map.
        name_owner: Option<NodeId>,
        /// Whether that node was removed, and the name has had no owner since.
        owner_removed: bool,
        /// The receiver's health.
        health: NodeHealth,
    },
    /// To `Pledge`: the receiver is pledged to the plan, or already a member of its cluster.
    Pledged,
    /// To `Pledge`: the receiver will never pledge to the plan.
    Declined,
    /// To `Register`: the sender is a member now.
    Registered {
        /// Its node id.
        node: NodeId,
        /// The plan that the cluster was created from.
        plan: BootstrapPlan,
        /// The cluster's time.
        time: LogTime,
    },
    /// To `Register`: this node owns the name, not the predecessor that the request expected.
    WrongPredecessor(NodeId),
    /// To `Register`: the cluster has the maximum number of members.
    Full,
    /// To `Register`: the name or an address is empty or too long.
    Invalid,
    /// To `Register`: the sender is unreachable at its advertised address.
    Unreachable,
    /// To `Register`: the leader is at this address.
    NotLeader(String),
    /// The result is unknown; repeat the request. To `Pledge` it also means that a member of the
    /// plan is unreachable at its advertised address.
    TryAgain,
    /// To `Identify`: the receiver's node id.
    Identity(NodeId),
    /// To `Register`: the sender does not speak this version, which is the cluster's.
    UnsupportedProtocol(ProtocolVersion),
    /// No node asks for this. It keeps the positions of the later variants.
    Probed(Box<BootstrapResponse>, HealthReport),
    /// No node sends this. It keeps the positions of the later variants.
    ProbedWithObstacles(Box<BootstrapResponse>, HealthReport, Obstacles),
    /// To `ProbeWithObstacles`: the response to `Discover`, the receiver's report, its obstacles, its transfers, and its
    /// headroom.
    ProbedWithTransfers(
        Box<BootstrapResponse>,
        HealthReport,
        Obstacles,
        BTreeMap<GroupId, Transfer>,
        Option<u64>,
    ),
    /// To `Identify`, from release `7c92d88c`: the receiver is starting.
    Restarting(TimelinePoint),
    /// To `ProbeWithObstacles`: the response, and the paths of the receiver's checkpoints. Needs version 14.
    WithCheckpoints(Box<BootstrapResponse>, Vec<String>),
    /// To `Recovery`: the receiver's state after that step.
    Report(Box<Report>),
    /// To `Register`: the owner of the name still runs. Needs a sender with version 15.
    NameInUse,
}

impl BootstrapResponse {
    /// Splits the response to a probe into the response to `Discover`, and the whole report if there is one.
    pub(crate) fn split_report(self) -> (Self, Option<HealthReport>) {
        match self {
            Self::ProbedWithTransfers(response, mut report, obstacles, transfers, headroom) => {
                (report.obstacles, report.transfers, report.headroom) =
                    (obstacles, transfers, headroom);
                (*response, Some(report))
            }
            Self::WithCheckpoints(response, checkpoints) => {
                let (response, report) = response.split_report();
                (
                    response,
                    report.map(|report| HealthReport {
                        checkpoints,
                        ..report
                    }),
                )
            }
            response => (response, None),
        }
    }
}

/// A node that belongs to no cluster yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnjoinedNode {
    /// Its incarnation, name and addresses.
    pub member: InitialMember,
    /// Its `--bootstrap-expect`.
    pub bootstrap_expect: usize,
    /// The plan that it is pledged to.
    pub pledged_to: Option<ClusterId>,
}
