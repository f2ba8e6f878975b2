//! Leaves the cluster when the node stops: other voters take over its leaderships. Announces its return.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use crate::{
    cluster_map::{MapCommand, Member, MemberState},
    group::{Group as _, ProposeError, RaftGroup, Role, StateMachine},
    ids::NodeId,
    limits::{DRAIN_TIMEOUT, HANDOVER_TIMEOUT, PEER_REQUEST_TIMEOUT},
    node::{
        peer_request::{self, PeerRequest},
        replicas::groups::Groups,
    },
    peer::Peers,
};

/// Time between two checks whether another node leads.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Time for which a former leader still follows. Its last proposals then get their results, and the other nodes stop
/// forwarding requests to it.
const FOLLOW_AFTER_HANDOVER: Duration = Duration::from_millis(200);

/// Announces that this node leaves, and hands over its leaderships.
pub(crate) async fn leave(groups: &Groups, peers: &Peers, deadline: Instant) {
    let has_led = groups.replicas().any(|replica| replica.is_leader());
    announce_leave(groups, peers, deadline).await;
    let handed_over = timeout(HANDOVER_TIMEOUT, hand_over_leadership(groups)).await;
    if has_led && handed_over.is_ok() {
        sleep(FOLLOW_AFTER_HANDOVER).await;
    }
}

/// Writes to the cluster map that this node leaves, so that the others need not detect it. Does
/// nothing without a leader of the members group.
pub(crate) async fn announce_leave(groups: &Groups, peers: &Peers, deadline: Instant) {
    let deadline = deadline.min(Instant::now() + DRAIN_TIMEOUT);
    let leave = MapCommand::Leave { node: groups.node };
    let left = groups.members_group().propose(leave, deadline).await;
    if let Err(ProposeError::NotLeader {
        leader: Some(leader),
    }) = left
    {
        // The node leaves in any case.
        let _: Option<bool> =
            peer_request::send(peers, &leader, &PeerRequest::Leave, deadline).await;
    }
}

/// Writes to the cluster map that this node is up again. Returns whether that has happened.
pub(crate) async fn announce_return(groups: &Groups, peers: &Peers) -> bool {
    let (node, info) = (groups.node, groups.info.clone());
    let Some(leader) = groups.members_group().other_leader() else {
        return groups
            .propose_map_change(MapCommand::Return { node, info })
            .await
            .is_ok();
    };
    let deadline = Instant::now() + PEER_REQUEST_TIMEOUT;
    peer_request::send(peers, &leader, &PeerRequest::Return(info), deadline).await == Some(true)
}

/// Announces the return again if the map says that this running node has left. The network can deliver the leave of an
/// earlier process after the return, and a recovery can begin from a map that has missed the return.
pub(crate) async fn renew_return(groups: &Groups, peers: &Peers) {
    let has_left = |member: &Member| member.state == MemberState::Left;
    // A node that has gone on at another address is not this process.
    if groups.map(|map| map.member(groups.node).is_some_and(has_left)) && !groups.is_moving() {
        announce_return(groups, peers).await;
    }
}

/// Transfers the leadership of every group that this node leads, if another voter is up.
async fn hand_over_leadership(groups: &Groups) {
    loop {
        let up = groups.map(|map| {
            let members = map.members().values();
            let up = members.filter(|member| member.state == MemberState::Up);
            up.map(|member| member.node).collect()
        });
        let mut leads = hand_over_group(&groups.members_group(), &up).await;
        for replica in groups.replicas() {
            leads |= hand_over_group(&replica, &up).await;
        }
        if !leads {
            return;
        }
        sleep(LEADER_POLL_INTERVAL).await;
    }
}

/// Asks the most up-to-date voter among `up` to lead. Returns whether this node leads and there is
/// such a voter.
async fn hand_over_group<S: StateMachine>(group: &RaftGroup<S>, up: &BTreeSet<NodeId>) -> bool {
    let status = group.status();
    if status.role != Role::Leader {
        return false;
    }
    match status.next_leader(|node| up.contains(&node)) {
        Some(to) => group.transfer_leadership(to).await.is_ok(),
        None => false,
    }
}
