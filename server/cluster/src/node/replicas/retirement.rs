//! Replica retirement: deletes replicas that are no longer members of their groups.
//!
//! A replica removed from its group is never told, and would keep its data forever. So for each
//! shard that the cluster map places elsewhere, this node asks whether its replica is still a
//! member, and deletes it if not.
//!
//! # Safety
//!
//! Raft forbids a member to forget what it has acknowledged. A deleted replica is no member and
//! never will be one again:
//!
//! 1. The group's leader checks its membership, which must be committed, not joint, and without the
//!    replica. Then a majority confirms that it still leads in the same term.
//! 2. So no log that could win an election has an entry that makes the replica a member.
//! 3. A replica that is added later has [another id](crate::group::ReplicaId). The
//!    [slot](super::slot) refuses messages to the deleted one.
//!
//! Tests: `integration-tests/simulation/tests`, where nodes join and are removed.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use trandb_database::task::sleep_coalesced;
use trandb_engine::ShardId;

use super::{
    factory::ReplicaFactory,
    groups::Groups,
    replica::{Replica, delete_replica},
    slot::ReplicaSlot,
};
use crate::{
    cluster_map::ClusterMap,
    group::{Group as _, RaftGroup, ReadError, ReplicaId, StateMachine},
    ids::{Epoch, GroupId, NodeId},
    limits::PEER_REQUEST_TIMEOUT,
    node::{
        disk::StoredGroups,
        lifecycle::Lifecycle,
        peer_request::{self, MembershipCheck, MembershipQuery, PeerRequest},
        requests::read_index::{self, ReadIndexSender},
    },
    peer::Peers,
    transport::Address,
};

/// Time between two checks of all slots.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The rounds in which a node that starts asks for a leader without a membership change in progress.
const START_ROUNDS_MAX: u32 = 4;

/// Retires replicas until the node stops.
pub(crate) struct ReplicaRetirement {
    pub(crate) groups: Arc<Groups>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) lifecycle: Arc<Lifecycle>,
}

impl ReplicaRetirement {
    pub(crate) async fn run(self) {
        loop {
            sleep_coalesced(POLL_INTERVAL).await;
            for (shard, slot) in self.groups.shards() {
                if self.lifecycle.is_stopping() {
                    return;
                }
                let should_hold = self.groups.should_hold(shard);
                if let Some(replica) = slot.replica().filter(|_| !should_hold) {
                    self.retire_replica(shard, slot, &replica).await;
                }
            }
        }
    }

    async fn retire_replica(
        &self,
        shard: ShardId,
        slot: &ReplicaSlot<Replica>,
        replica: &RaftGroup<Replica>,
    ) {
        let id = replica.id();
        let voters = self.groups.map(|map| map.voter_addresses(shard));
        let candidates = slot.last_responder().into_iter().chain(voters);
        let created = id.created;
        let query = MembershipQuery::Shard { shard, created };
        let removed = removal_epoch(&self.peers, candidates, query).await;
        // The leader of an earlier epoch knows nothing of the replica. The leader of a later epoch goes on without it.
        if removed < Some(replica.epoch()) {
            return;
        }
        let fence = slot.fence().await;
        let is_same = slot.replica().is_some_and(|now| now.id() == id);
        if is_same && slot.epoch() == replica.epoch() {
            delete_replica(replica).await;
            fence.replace(replica.epoch(), None);
            tracing::debug!(%shard, "replica deleted: other nodes hold the shard");
        }
    }
}

/// Retires the `stored` replicas of children before they start, if this node has missed a recovery of the members group.
///
/// Before [version 13](trandb_database::protocol::CLUSTER_EPOCHS) a recovered cluster founds its children in the first
/// epoch. So only the child's leader can tell its own replicas from those of a lost child with the same id.
pub(in crate::node) async fn retire_before_start(
    stored: &mut StoredGroups,
    newest: &ClusterMap,
    factory: &ReplicaFactory,
) {
    if newest.members_placement().epoch <= stored.members_group.slot.epoch {
        return;
    }
    let shards = (0..).map(ShardId).zip(&mut stored.shards);
    let children = shards.skip(factory.plan.config.shards.get().into());
    let ambiguous = children.filter(|(shard, stored)| {
        stored.replica.is_some() && newest.shard_epoch(*shard) == Epoch::FIRST
    });
    let mut checks = Vec::new();
    for (shard, stored) in ambiguous {
        checks.push(async move {
            if let Some(id) = stored.slot.latest
                && is_retired(&factory.peers, newest, shard, id).await
            {
                (stored.replica, stored.slot.is_occupied) = (None, false);
                if let Some(store) = factory.store(GroupId::of_shard(shard)) {
                    store.delete_replica(stored.slot.epoch);
                }
            }
        });
    }
    join_all(checks).await;
}

/// Whether the leader of `shard` confirms that the replica `id` of this node is no member.
async fn is_retired(peers: &Peers, map: &ClusterMap, shard: ShardId, id: ReplicaId) -> bool {
    let created = id.created;
    let request = PeerRequest::CheckMembership(MembershipQuery::Shard { shard, created });
    let others: Vec<_> = map.addresses().filter(|to| to.node != id.node).collect();
    for _ in 0..START_ROUNDS_MAX {
        let checks = peer_request::send_to_all(peers, &others, &request).await;
        let verdicts = checks.iter().filter_map(|(_, check)| match check {
            MembershipCheck::Member => Some(false),
            MembershipCheck::Removed(_) => Some(true),
            MembershipCheck::Unknown(_) => None,
        });
        // The lost child may have a leader too, which counts the replica as a member.
        if let Some(is_removed) = verdicts.max() {
            return is_removed;
        }
        sleep(POLL_INTERVAL).await;
    }
    false
}

/// Whether no group needs this evicted node any more: it holds no shard and is no member of the
/// members group. If it exited earlier, its groups could lack its votes forever.
pub(crate) async fn may_exit(groups: &Groups, peers: &Peers) -> bool {
    if groups.replicas().next().is_some() {
        return false;
    }
    let removed = removal_epoch(peers, groups.other_members(), MembershipQuery::Members).await;
    removed.is_some()
}

/// Returns the epoch in which the group has removed this node's replica, or `None` if it is still a
/// member or no leader answers. One of the `candidates` leads the group or knows its leader.
async fn removal_epoch(
    peers: &Peers,
    candidates: impl IntoIterator<Item = Address>,
    query: MembershipQuery,
) -> Option<Epoch> {
    for candidate in candidates {
        let mut response = query_membership(peers, &candidate, query).await;
        if let Some(MembershipCheck::Unknown(Some(leader))) = &response {
            response = query_membership(peers, leader, query).await;
        }
        match response {
            Some(MembershipCheck::Member) => return None,
            Some(MembershipCheck::Removed(epoch)) => return Some(epoch),
            Some(MembershipCheck::Unknown(_)) | None => {}
        }
    }
    None
}

async fn query_membership(
    peers: &Peers,
    to: &Address,
    query: MembershipQuery,
) -> Option<MembershipCheck> {
    let deadline = Instant::now() + PEER_REQUEST_TIMEOUT;
    peer_request::send(peers, to, &PeerRequest::CheckMembership(query), deadline).await
}

/// Answers the node `from`, which asks whether its replica is a member.
pub(crate) async fn check_membership(
    groups: &Groups,
    read_index: &ReadIndexSender,
    from: NodeId,
    query: MembershipQuery,
) -> MembershipCheck {
    let deadline = Instant::now() + PEER_REQUEST_TIMEOUT;
    match query {
        MembershipQuery::Members => {
            let members_group = groups.members_group();
            let confirmed = members_group.read_barrier(deadline);
            check_at_leader(&members_group, ReplicaId::first(from), confirmed).await
        }
        MembershipQuery::Shard { shard, created } => match groups.replica(shard) {
            Some(group) => {
                let id = ReplicaId {
                    node: from,
                    created,
                };
                let confirmed = read_index::barrier(read_index, shard, deadline);
                check_at_leader(&group, id, confirmed).await
            }
            None => MembershipCheck::Unknown(None),
        },
    }
}

/// Checks the membership. Then `confirmed` must show that this replica still leads in the same
/// term.
async fn check_at_leader<S: StateMachine>(
    group: &RaftGroup<S>,
    id: ReplicaId,
    confirmed: impl Future<Output = Result<(), ReadError>>,
) -> MembershipCheck {
    let checked = group.check_membership(id).await;
    match checked {
        Some((_, false)) => {}
        Some((_, true)) => return MembershipCheck::Member,
        None => return MembershipCheck::Unknown(group.leader().filter(|_| !group.is_leader())),
    }
    let was_confirmed = confirmed.await.is_ok();
    if was_confirmed && group.check_membership(id).await == checked {
        MembershipCheck::Removed(group.epoch())
    } else {
        MembershipCheck::Unknown(None)
    }
}
