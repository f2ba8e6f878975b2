//! The rules of the handshake: which node accepts which peer. Does no I/O.
//!
//! | Hello | accepted if | allowed requests |
//! |---|---|---|
//! | with cluster, from and to | the cluster matches, `to` is this node and `from` is not | any |
//! | any of them missing | the others do not conflict | [`GroupId::BOOTSTRAP`] only |
//!
//! Both sides check the Hello: the caller that it has reached the requested node, the listener that
//! it is the requested node. A restarted process thus never answers for its predecessor at the same
//! address. It has lost the predecessor's data, so its acknowledgements and votes would be false.
//! Every request names its node again and is checked again.
//!
//! The listener also refuses a caller if the two are in different [timelines](crate::timeline), and neither is in that
//! of the founders.
//!
//! The handshake authenticates no node: a peer that knows the cluster's id can claim to be any other node.
//! Mutual TLS or a private network must keep strangers away.

use std::sync::Arc;

use parking_lot::RwLock;

use super::frame::{Hello, VERSION};
use crate::{
    ids::{ClusterId, GroupId, NodeId},
    timeline::{TimelineId, TimelinePoint},
    transport::Refusal,
};

/// The id of a node and of its cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node within the cluster.
    pub node: NodeId,
}

/// The identity of this process: its ids, and its timeline. The process has none until it joins a cluster, and while it
/// is [frozen](crate::recovery). Clones share the same identity.
#[derive(Debug, Clone, Default)]
pub struct Identity(Arc<RwLock<(MemberId, TimelineId)>>);

impl Identity {
    /// The identity of a process that has not joined a cluster yet.
    pub fn unassigned() -> Self {
        Self::default()
    }

    /// The identity of a member whose cluster was never recovered.
    pub fn assigned(member: MemberId) -> Self {
        Self(Arc::new(RwLock::new((member, TimelineId::default()))))
    }

    /// Changes the identity. The connections of an earlier identity close at their next request.
    pub fn assign(&self, member: MemberId, timeline: TimelineId) {
        *self.0.write() = (member, timeline);
    }

    /// The current identity; the default value if there is none.
    pub fn get(&self) -> (MemberId, TimelineId) {
        *self.0.read()
    }
}

/// Determines which requests a peer may send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PeerKind {
    /// Both nodes have identified each other. Any request is allowed.
    Member,
    /// A node has no id yet, or the caller does not know the id of the listener. Only bootstrap
    /// requests are allowed.
    Unidentified,
}

/// The Hello that `me` sends to `to`, as a caller or in response.
pub(super) fn new_hello(me: MemberId, to: NodeId, timeline: TimelineId) -> Hello {
    // Release `7c92d88c` reads the epoch too, and accepts every later one than its own.
    let point = (timeline != TimelineId::default()).then(|| TimelinePoint::end_of(timeline));
    Hello {
        version: VERSION,
        cluster: me.cluster,
        from: me.node,
        to,
        point: point.unwrap_or_default(),
    }
}

/// Refuses a caller that an earlier release has recovered apart from this node, under the same id of the cluster.
pub(super) fn check_timeline(ours: TimelineId, hello: &Hello) -> Result<(), Refusal> {
    let theirs = hello.point.timeline;
    if ours == theirs || [ours, theirs].contains(&TimelineId::default()) {
        return Ok(());
    }
    Err(Refusal::Diverged)
}

/// Whether `me` accepts a peer that sends `hello`.
pub(super) fn check_hello(me: MemberId, hello: &Hello) -> Result<PeerKind, Refusal> {
    let Hello {
        cluster, from, to, ..
    } = *hello;
    if clusters_conflict(me.cluster, cluster) {
        return Err(Refusal::WrongCluster { here: me.cluster });
    }
    if from == me.node && from != NodeId::NONE {
        return Err(Refusal::SameNode);
    }
    if to != me.node && to != NodeId::NONE {
        return Err(Refusal::WrongNode { here: me.node });
    }
    let all_given = cluster != ClusterId::NONE && from != NodeId::NONE && to != NodeId::NONE;
    Ok(if all_given {
        PeerKind::Member
    } else {
        PeerKind::Unidentified
    })
}

/// Checks that the peer that responded to the Hello of `me` is the requested node `to`. The error
/// equals the refusal that the peer would have sent.
pub(super) fn check_hello_response(
    me: MemberId,
    to: NodeId,
    response: &Hello,
) -> Result<(), Refusal> {
    if clusters_conflict(me.cluster, response.cluster) {
        return Err(Refusal::WrongCluster {
            here: response.cluster,
        });
    }
    if response.from != to && to != NodeId::NONE {
        return Err(Refusal::WrongNode {
            here: response.from,
        });
    }
    Ok(())
}

fn clusters_conflict(ours: ClusterId, theirs: ClusterId) -> bool {
    ours != theirs && ours != ClusterId::NONE && theirs != ClusterId::NONE
}

/// Whether `me` may handle a request for `group` of the node `to`.
pub(super) fn check_request(
    me: MemberId,
    kind: PeerKind,
    to: NodeId,
    group: GroupId,
) -> Result<(), Refusal> {
    let bootstraps = group == GroupId::BOOTSTRAP;
    let is_untargeted = to == NodeId::NONE && bootstraps;
    if to != me.node && !is_untargeted {
        return Err(Refusal::WrongNode { here: me.node });
    }
    if kind == PeerKind::Unidentified && !bootstraps {
        return Err(Refusal::BootstrapOnly);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: MemberId = MemberId {
        cluster: ClusterId(9),
        node: NodeId(7),
    };
    const UNASSIGNED: MemberId = MemberId {
        cluster: ClusterId::NONE,
        node: NodeId::NONE,
    };

    fn check(me: MemberId, cluster: u128, from: u64, to: u64) -> Result<PeerKind, Refusal> {
        let (cluster, from, to) = (ClusterId(cluster), NodeId(from), NodeId(to));
        let hello = Hello {
            version: VERSION,
            cluster,
            from,
            to,
            point: TimelinePoint::default(),
        };
        check_hello(me, &hello)
    }

    #[test]
    fn member_accepts_only_its_own_cluster() {
        assert_eq!(check(MEMBER, 9, 1, 7), Ok(PeerKind::Member));
        let wrong_cluster = Refusal::WrongCluster { here: ClusterId(9) };
        assert_eq!(check(MEMBER, 8, 1, 7), Err(wrong_cluster));
        let wrong_node = Refusal::WrongNode { here: NodeId(7) };
        assert_eq!(check(MEMBER, 9, 1, 6), Err(wrong_node));
        assert_eq!(check(MEMBER, 9, 7, 7), Err(Refusal::SameNode));
    }

    #[test]
    fn incomplete_hello_is_unidentified_or_rejected() {
        assert_eq!(check(MEMBER, 0, 0, 0), Ok(PeerKind::Unidentified));
        assert_eq!(check(MEMBER, 9, 1, 0), Ok(PeerKind::Unidentified));
        assert_eq!(check(MEMBER, 0, 0, 7), Ok(PeerKind::Unidentified));
        assert_eq!(check(MEMBER, 0, 1, 7), Ok(PeerKind::Unidentified));
        for hello in [(8, 1, 0), (8, 0, 0), (0, 0, 6), (0, 7, 0)] {
            let (cluster, from, to) = hello;
            assert!(check(MEMBER, cluster, from, to).is_err(), "{hello:?}");
        }
    }

    #[test]
    fn unassigned_node_rejects_a_specific_id() {
        assert_eq!(check(UNASSIGNED, 9, 1, 0), Ok(PeerKind::Unidentified));
        assert_eq!(check(UNASSIGNED, 0, 0, 0), Ok(PeerKind::Unidentified));
        let wrong_node = Refusal::WrongNode { here: NodeId::NONE };
        assert_eq!(check(UNASSIGNED, 9, 1, 7), Err(wrong_node));
    }

    #[test]
    fn caller_rejects_an_unexpected_node() {
        let response = |me, to, response: MemberId| {
            check_hello_response(
                me,
                to,
                &new_hello(response, NodeId(7), TimelineId::default()),
            )
        };
        let other = MemberId {
            node: NodeId(1),
            ..MEMBER
        };
        assert_eq!(response(MEMBER, NodeId(1), other), Ok(()));
        assert_eq!(response(MEMBER, NodeId::NONE, other), Ok(()));
        assert_eq!(response(MEMBER, NodeId::NONE, UNASSIGNED), Ok(()));
        assert_eq!(response(UNASSIGNED, NodeId::NONE, other), Ok(()));
        let wrong_node = Refusal::WrongNode { here: NodeId(1) };
        assert_eq!(response(MEMBER, NodeId(2), other), Err(wrong_node));
        let other_cluster = MemberId {
            cluster: ClusterId(8),
            ..other
        };
        let wrong_cluster = Refusal::WrongCluster { here: ClusterId(8) };
        assert_eq!(
            response(MEMBER, NodeId(1), other_cluster),
            Err(wrong_cluster)
        );
        let unassigned = Refusal::WrongNode { here: NodeId::NONE };
        assert_eq!(response(MEMBER, NodeId(1), UNASSIGNED), Err(unassigned));
    }

    #[test]
    fn each_request_rechecks_its_target_node() {
        use PeerKind::{Member, Unidentified};
        let asked = |kind, to, group| check_request(MEMBER, kind, NodeId(to), group);
        let wrong_node = Err(Refusal::WrongNode { here: NodeId(7) });
        for group in [GroupId::MEMBERS, GroupId(3)] {
            assert_eq!(asked(Member, 7, group), Ok(()));
            assert_eq!(asked(Member, 6, group), wrong_node);
            assert_eq!(asked(Member, 0, group), wrong_node);
            assert_eq!(asked(Unidentified, 7, group), Err(Refusal::BootstrapOnly));
        }
        for kind in [Member, Unidentified] {
            assert_eq!(asked(kind, 7, GroupId::BOOTSTRAP), Ok(()));
            assert_eq!(asked(kind, 0, GroupId::BOOTSTRAP), Ok(()));
            assert_eq!(asked(kind, 6, GroupId::BOOTSTRAP), wrong_node);
        }
    }

    /// A request without a target must not reach a group of a node without an id.
    #[test]
    fn unassigned_node_serves_only_bootstrap_calls() {
        let asked = check_request(
            UNASSIGNED,
            PeerKind::Unidentified,
            NodeId::NONE,
            GroupId::MEMBERS,
        );
        assert_eq!(asked, Err(Refusal::BootstrapOnly));
    }
}
