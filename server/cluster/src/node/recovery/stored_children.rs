//! Checks the stored replicas of children before they start, at a node that has missed a recovery of the members group.
//!
//! Before [version 13](CLUSTER_EPOCHS) a recovered cluster founds its children in the first epoch. The map then cannot
//! tell such a child from a lost child with the same id, and their replicas would mix their logs. So the child's leader
//! decides.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use trandb_common::Version;
use trandb_database::protocol::CLUSTER_EPOCHS;
use trandb_engine::{LogTime, Query, QueryReply, ShardId, Unsettled};

use crate::{
    cluster_map::ClusterMap,
    codec::decode,
    group::{Replay, ReplicaId, SlotState},
    ids::{Epoch, GroupId},
    limits::PEER_REQUEST_TIMEOUT,
    node::{
        disk::StoredGroups,
        peer_request::{self, ForwardedRequest, MembershipCheck, MembershipQuery, PeerRequest},
        replicas::{factory::ReplicaFactory, replica::Replica},
        requests::shard_request::{RouteResult, ShardRequest},
    },
    transport::{Address, Transport as _},
};

/// The rounds in which a node asks for a leader without a membership change in progress.
const ROUNDS_MAX: u32 = 4;

/// Time between two such rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);

/// Deletes the `stored` replicas that do not belong to the children of the `newest` map.
pub(in crate::node) async fn check_stored_children(
    stored: &mut StoredGroups,
    newest: &ClusterMap,
    factory: &ReplicaFactory,
) {
    if newest.members_placement().epoch <= stored.members_group.slot.epoch {
        return;
    }
    factory.layout.follow(newest);
    let shards = (0..).map(ShardId).zip(&mut stored.shards);
    let mut checks = Vec::new();
    for (shard, stored) in shards.skip(factory.plan.config.shards.get().into()) {
        if newest.shard_epoch(shard) == Epoch::FIRST {
            checks.push(check_child(shard, stored, newest, factory));
        }
    }
    join_all(checks).await;
}

async fn check_child(
    shard: ShardId,
    stored: &mut Replay<Replica>,
    map: &ClusterMap,
    factory: &ReplicaFactory,
) {
    let (Some(id), Some(replica), Some(store)) = (
        stored.slot.latest,
        &stored.replica,
        factory.store(GroupId::of_shard(shard)),
    ) else {
        return;
    };
    let latest = replica.read_with(|replica| replica.shard().latest_version());
    let others: Vec<_> = map.addresses().filter(|to| to.node != id.node).collect();
    let created = id.created;
    let request = PeerRequest::CheckMembership(MembershipQuery::Shard { shard, created });
    for _ in 0..ROUNDS_MAX {
        let mut has_leader = false;
        // The lost child may have a leader too.
        for (node, check) in peer_request::send_to_all(&factory.peers, &others, &request).await {
            match (check, others.iter().find(|to| to.node == node)) {
                (MembershipCheck::Removed(_), _) => {
                    (stored.replica, stored.slot.is_occupied) = (None, false);
                    return store.delete_replica(stored.slot.epoch);
                }
                (MembershipCheck::Member, Some(leader)) => {
                    // This node was down when it became a founder of the later child, so it has promised nothing there.
                    if id == ReplicaId::first(id.node)
                        && has_other_versions(leader, shard, latest, map, factory).await
                    {
                        (stored.replica, stored.slot) = (None, SlotState::UNUSED);
                        return store.reset();
                    }
                    has_leader = true;
                }
                _ => {}
            }
        }
        if has_leader {
            return;
        }
        sleep(ROUND_INTERVAL).await;
    }
}

/// Whether the versions at the `leader` of a child have another epoch than `since`. A child inherits that epoch, and
/// the parent was recovered between the lost split and the later split.
async fn has_other_versions(
    leader: &Address,
    shard: ShardId,
    since: Version,
    map: &ClusterMap,
    factory: &ReplicaFactory,
) -> bool {
    let (checks, now) = (Vec::new(), LogTime(0));
    let request = PeerRequest::Shard(ForwardedRequest {
        shard,
        time_left: u64::try_from(PEER_REQUEST_TIMEOUT.as_millis()).unwrap_or(u64::MAX),
        operation: ShardRequest::Query(Box::new(Query::Confirm { checks, since, now })),
    });
    let epoch = map.cluster_epoch();
    let request = if map.protocol() >= CLUSTER_EPOCHS {
        request.to_request_in(epoch)
    } else {
        request.to_request()
    };
    let deadline = Instant::now() + PEER_REQUEST_TIMEOUT;
    let response = factory.peers.call(leader, request, deadline).await;
    let reply = response.ok().and_then(|response| {
        let response = decode::<RouteResult>(&response)?.ok()?;
        response
            .without_layout(&factory.layout, epoch)?
            .into_query_reply()
    });
    reply == Some(QueryReply::Confirm(Err(Unsettled::Changed)))
}
