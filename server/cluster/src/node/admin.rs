//! Operator commands: any node accepts them and finds the leader that runs them.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use trandb_database::cluster_admin::AdminError;
use trandb_engine::ShardId;

use super::{
    admin_command::{AdminCommand, AdminReply},
    groups::Groups,
    peer_health::PeerHealth,
    peer_request::{self, PeerRequest},
    replica_slot::ReplicaSlot,
};
use crate::{
    cluster_map::{ClusterMap, MapCommand, MapReply},
    group::{Group as _, ProposeError, RaftGroup, ReadError, Role, StateMachine},
    ids::{Epoch, NodeId},
    limits::{LEADER_TRANSFER_TIMEOUT, MEMBERS_PROPOSE_TIMEOUT},
    peer::{Peers, network::Network},
    transport::Address,
};

/// Time between two checks whether another node leads.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Runs operator commands, here or at the leader of the group that they concern.
pub(super) struct Admin<N: Network> {
    pub(super) groups: Arc<Groups>,
    pub(super) peers: Arc<Peers<N>>,
    pub(super) peer_health: watch::Receiver<PeerHealth>,
}

impl<N: Network> Admin<N> {
    /// Removes the member `name` from the cluster.
    pub(super) async fn remove_member(
        &self,
        name: &str,
        deadline: Instant,
    ) -> Result<(), AdminError> {
        let command = AdminCommand::RemoveMember(name.to_owned());
        self.run_at_leader(&command, deadline).await
    }

    /// Makes the member `name` the leader of `shard`, or of the members group if `shard` is `None`.
    pub(super) async fn transfer_leadership(
        &self,
        shard: Option<ShardId>,
        name: &str,
        deadline: Instant,
    ) -> Result<(), AdminError> {
        if shard.is_some_and(|shard| self.groups.slot(shard).is_none()) {
            return Err(AdminError::UnknownShard);
        }
        let to = self.groups.map(|map| member_named(map, name));
        let to = to.ok_or(AdminError::UnknownMember)?;
        let command = AdminCommand::TransferLeadership { shard, to };
        self.run_at_leader(&command, deadline).await
    }

    /// Runs a command here, or at the leader that this node or another one names. Retries until the
    /// deadline. Commands are idempotent, so a lost response does no harm.
    pub(super) async fn run_at_leader(
        &self,
        command: &AdminCommand,
        deadline: Instant,
    ) -> Result<(), AdminError> {
        let mut others = Vec::new();
        loop {
            let mut reply = self.run_locally(command).await;
            if matches!(reply, AdminReply::NotLeader(None)) {
                if others.is_empty() {
                    others = self.groups.other_nodes();
                }
                reply = AdminReply::NotLeader(others.pop());
            }
            // The first node may name a newer leader.
            for _ in 0..2 {
                let AdminReply::NotLeader(Some(to)) = &reply else {
                    break;
                };
                if to.node == self.groups.node {
                    break;
                }
                reply = self.send(to, command, deadline).await;
            }
            match reply {
                AdminReply::Done => return Ok(()),
                AdminReply::Failed(error) => return Err(error),
                AdminReply::NotLeader(_) if Instant::now() >= deadline => {
                    return Err(AdminError::Unknown);
                }
                AdminReply::NotLeader(_) => sleep(LEADER_POLL_INTERVAL).await,
            }
        }
    }

    async fn send(&self, to: &Address, command: &AdminCommand, deadline: Instant) -> AdminReply {
        let request = PeerRequest::Admin(command.clone());
        let reply = peer_request::send(&self.peers, to, &request, deadline).await;
        reply.unwrap_or(AdminReply::NotLeader(None))
    }

    /// Runs a command if this node leads the group that it concerns.
    pub(super) async fn run_locally(&self, command: &AdminCommand) -> AdminReply {
        let groups = &self.groups;
        match command {
            AdminCommand::RemoveMember(name) => remove_member(groups, name).await,
            AdminCommand::RecoverShard {
                shard,
                epoch,
                survivor,
            } => recover_shard(groups, *shard, *epoch, *survivor).await,
            AdminCommand::TransferLeadership { to, .. }
                if self.peer_health.borrow().unfit().contains(to) =>
            {
                AdminReply::Failed(AdminError::CannotLead)
            }
            AdminCommand::TransferLeadership { shard: None, to } => {
                transfer_leadership(&groups.members_group(), *to).await
            }
            AdminCommand::TransferLeadership {
                shard: Some(shard),
                to,
            } => match groups.slot(*shard).map(ReplicaSlot::current_replica) {
                Some(Some(group)) => transfer_leadership(&group, *to).await,
                Some(None) => AdminReply::NotLeader(None),
                None => AdminReply::Failed(AdminError::UnknownShard),
            },
        }
    }
}

fn member_named(map: &ClusterMap, name: &str) -> Option<NodeId> {
    map.members().get(name).map(|member| member.node)
}

/// Removes a member at the leader of the members group. A read barrier ensures that the name is
/// resolved with the newest map.
async fn remove_member(groups: &Groups, name: &str) -> AdminReply {
    let deadline = Instant::now() + MEMBERS_PROPOSE_TIMEOUT;
    let members_group = groups.members_group();
    match members_group.read_barrier(deadline).await {
        Ok(()) => {}
        Err(ReadError::NotLeader { leader }) => return AdminReply::NotLeader(leader),
        Err(_) => return AdminReply::NotLeader(None),
    }
    let Some(node) = members_group.read_with(|map| member_named(map, name)) else {
        return AdminReply::Failed(AdminError::UnknownMember);
    };
    match groups.propose_map_change(MapCommand::Remove { node }).await {
        Ok(MapReply::LastMember) => AdminReply::Failed(AdminError::LastMember),
        Ok(MapReply::Removed) => AdminReply::Done,
        Err(ProposeError::NotLeader { leader }) => AdminReply::NotLeader(leader),
        // Another node may have taken the name meanwhile.
        Ok(_) | Err(_) => AdminReply::NotLeader(None),
    }
}

/// Begins a new epoch of a shard at the leader of the members group.
async fn recover_shard(
    groups: &Groups,
    shard: ShardId,
    epoch: Epoch,
    survivor: NodeId,
) -> AdminReply {
    let recover = MapCommand::Recover {
        shard,
        epoch,
        survivor,
    };
    match groups.propose_map_change(recover).await {
        Ok(MapReply::Recovered) => AdminReply::Done,
        Ok(MapReply::StaleEpoch(_)) => AdminReply::Failed(AdminError::AlreadyRecovered),
        Err(ProposeError::NotLeader { leader }) => AdminReply::NotLeader(leader),
        Ok(_) | Err(_) => AdminReply::NotLeader(None),
    }
}

async fn transfer_leadership<S: StateMachine>(group: &RaftGroup<S>, to: NodeId) -> AdminReply {
    let status = group.status();
    if status.leader == Some(to) {
        return AdminReply::Done;
    }
    if status.role != Role::Leader {
        return AdminReply::NotLeader(group.leader());
    }
    if !status.can_lead(to) {
        return AdminReply::Failed(AdminError::CannotLead);
    }
    if group.transfer_leadership(to).await.is_err() {
        return AdminReply::NotLeader(None);
    }
    let until = Instant::now() + LEADER_TRANSFER_TIMEOUT;
    while Instant::now() < until {
        if group.status().leader == Some(to) {
            return AdminReply::Done;
        }
        sleep(LEADER_POLL_INTERVAL).await;
    }
    AdminReply::Failed(AdminError::CannotLead)
}
