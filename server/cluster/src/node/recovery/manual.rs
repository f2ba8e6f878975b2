//! Recovery by an operator, who declares members dead.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use trandb_database::{cluster_admin::AdminError, protocol::CLUSTER_EPOCHS};
use trandb_engine::ShardId;

use super::{
    epochs::{begin_members_epoch, unreplicated_recovery},
    inquiries::fetch_map,
    quorum_loss::{
        ReplicaSummary, Survivors, choose_survivor, find_node, find_survivors, find_unaccounted,
        is_steady, next_epoch,
    },
    summaries::{collect_summaries, is_outdated, summaries_of_group},
};
use crate::{
    cluster_map::{ClusterMap, MemberState, Placement},
    group::{Group as _, Restart},
    ids::{Epoch, GroupId, NodeId},
    limits::{LEADER_CONTACT_TIMEOUT, PEER_REQUEST_TIMEOUT},
    node::{
        Router,
        membership::{admin::Admin, admin_command::AdminCommand},
        peer_request::{self, PeerRequest},
        replicas::groups::Groups,
        resharding::is_undecided,
    },
    peer::Peers,
};

/// Time between two checks for a leader of the members group, or for the answer of a new member.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Time in which the last messages of a dead node arrive.
const IN_FLIGHT_ALLOWANCE: Duration = Duration::from_millis(200);

/// Time for the recovered map to record the splits that only the shards remember.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for the founders of a new shard to create their replicas.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for the other members to get the recovered map. The leader may try a dead member first.
const MAP_COPY_TIMEOUT: Duration = Duration::from_secs(6);

/// A group that was restarted from one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveredGroup {
    /// The shard; `None` for the members group.
    pub shard: Option<ShardId>,
    /// The new epoch.
    pub epoch: Epoch,
    /// The node whose replica survived.
    pub survivor: NodeId,
    /// Whether no replica had the shard's keys, so that it restarted empty, or with a partial copy of a split.
    pub is_empty: bool,
}

/// Recovers every group that needs it: first the members group, then the shards.
pub(in crate::node) async fn recover(
    admin: &Admin,
    router: &Router,
    dead: &[String],
    may_start_empty: &[ShardId],
    deadline: Instant,
) -> Result<Vec<RecoveredGroup>, AdminError> {
    let (groups, peers) = (&*admin.groups, &*admin.peers);
    if may_start_empty
        .iter()
        .any(|shard| groups.slot(*shard).is_none())
    {
        return Err(AdminError::UnknownShard);
    }
    let dead = dead.iter().map(|name| {
        let node = groups.map(|map| find_node(map, name));
        node.ok_or(AdminError::UnknownMember)
    });
    let mut recovery = ManualRecovery {
        groups,
        peers,
        admin,
        router,
        dead: dead.collect::<Result<_, _>>()?,
        may_start_empty,
        deadline,
        recovered: Vec::new(),
        last_round: BTreeMap::new(),
    };
    let members = groups.map(ClusterMap::node_ids);
    // A group that has just lost its majority still reports an active leader, and would be skipped.
    sleep(IN_FLIGHT_ALLOWANCE + LEADER_CONTACT_TIMEOUT).await;
    let summaries = collect_summaries(groups, peers).await;
    recovery.last_round.clone_from(&summaries);
    if let Some(alive) = recovery
        .dead
        .iter()
        .find(|node| summaries.contains_key(node))
    {
        return Err(AdminError::MemberAlive(recovery.member_name(*alive)));
    }
    recovery.recover_members_group(&summaries).await?;
    recovery.wait_for_members_leader().await?;
    recovery.wait_for_recorded_splits().await;
    while let Err(error) = recovery.recover_shards().await {
        // A node that waited for the members group to register answers as a member moments later.
        if !is_new_member(groups, &members, &error) || Instant::now() >= deadline {
            return Err(error);
        }
        sleep(POLL_INTERVAL).await;
    }
    recovery.recover_inherited_children().await?;
    if recovery.recovered.is_empty() {
        recovery.raise_epoch(&summaries).await?;
    }
    recovery.release_shards_of_stopped_members().await;
    if summaries.len() > 1 && recovery.recovered.iter().any(|it| it.shard.is_none()) {
        recovery.wait_for_copies_of_the_map().await;
    }
    Ok(recovery.recovered)
}

/// Whether `error` names a member that is not in `members`.
fn is_new_member(groups: &Groups, members: &BTreeSet<NodeId>, error: &AdminError) -> bool {
    let AdminError::MayHoldNewerData(name) = error else {
        return false;
    };
    groups.map(|map| {
        let node = find_node(map, name);
        node.is_some_and(|node| map.node_ids().contains(&node) && !members.contains(&node))
    })
}

/// Whether `shard` is the next child of a resharding, and a majority of its founders has answered.
fn may_be_founded(
    map: &ClusterMap,
    shard: ShardId,
    summaries: &BTreeMap<NodeId, Vec<ReplicaSummary>>,
) -> bool {
    map.next_child().is_some_and(|(child, founders)| {
        let answers = founders.keys().filter(|it| summaries.contains_key(it));
        child == shard && 2 * answers.count() > founders.len()
    })
}

struct ManualRecovery<'a> {
    groups: &'a Groups,
    peers: &'a Peers,
    admin: &'a Admin,
    router: &'a Router,
    /// Members that the operator has declared dead.
    dead: BTreeSet<NodeId>,
    /// Shards whose keys the operator gives up, if no replica is left.
    may_start_empty: &'a [ShardId],
    deadline: Instant,
    recovered: Vec<RecoveredGroup>,
    /// The summaries that were collected last.
    last_round: BTreeMap<NodeId, Vec<ReplicaSummary>>,
}

impl ManualRecovery<'_> {
    /// Collects summaries until each shard that seems lost is [steady](is_steady), and has had the time to be founded.
    /// Returns them with the map from before their round. They say nothing about a shard that this map lacks.
    async fn collect_steady_summaries(
        &mut self,
    ) -> Result<(ClusterMap, BTreeMap<NodeId, Vec<ReplicaSummary>>), AdminError> {
        let mut first_seen = BTreeMap::new();
        loop {
            let map = self.groups.map(Clone::clone);
            let round = collect_summaries(self.groups, self.peers).await;
            let last_round = std::mem::replace(&mut self.last_round, round.clone());
            let is_certain = |shard| {
                let [earlier, later] = [&last_round, &round]
                    .map(|round| summaries_of_group(round, GroupId::of_shard(shard)));
                let is_lost = |placement| {
                    find_survivors(placement, map.shard_origin(shard), &later)
                        != Survivors::Sufficient
                };
                let age = first_seen.entry(shard).or_insert(Instant::now()).elapsed();
                let is_new = age < FOUNDING_TIMEOUT && may_be_founded(&map, shard, &round);
                !map.recoverable_placement(shard).is_some_and(is_lost)
                    || (is_steady([&earlier, &later]) && !is_new)
            };
            if map.founded_shards().all(is_certain) {
                return Ok((map, round));
            }
            if Instant::now() >= self.deadline {
                return Err(AdminError::Unknown);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn recover_members_group(
        &mut self,
        of_all_groups: &BTreeMap<NodeId, Vec<ReplicaSummary>>,
    ) -> Result<(), AdminError> {
        let summaries = summaries_of_group(of_all_groups, GroupId::MEMBERS);
        let placement = self.groups.map(|map| Placement {
            // The map never orders a survivor to begin an epoch of this group, so there is no survivor to wait for.
            survivor: NodeId::NONE,
            ..map.members_placement().clone()
        });
        let survivors = find_survivors(&placement, Epoch::FIRST, &summaries);
        let Survivors::MostComplete(survivor, _) = survivors else {
            return Ok(());
        };
        if let Some(name) = self.groups.missed_member() {
            return Err(AdminError::MissedMember(name));
        }
        self.check_all_accounted(&survivors, &summaries)?;
        self.check_releases(&summaries)?;
        self.wait_for_latest_recovery(survivor, &summaries).await?;
        let epoch = next_epoch(&survivors, &placement);
        let map = if survivor == self.groups.node {
            unreplicated_recovery(self.groups)
                .unwrap_or_else(|| self.groups.members_group().read_with(Clone::clone))
        } else {
            self.groups.map(Clone::clone)
        };
        self.check_missing_shards(&map, of_all_groups, epoch)?;
        if !self.begin_members_epoch_at(survivor, epoch).await {
            return Err(AdminError::Unknown);
        }
        self.recovered.push(RecoveredGroup {
            shard: None,
            epoch,
            survivor,
            is_empty: false,
        });
        Ok(())
    }

    /// Waits until `survivor` knows each recovery that a node with a summary knows. Without a leader, every node fetches
    /// the newest map of its peers.
    async fn wait_for_latest_recovery(
        &self,
        survivor: NodeId,
        summaries: &BTreeMap<NodeId, &ReplicaSummary>,
    ) -> Result<(), AdminError> {
        let mut others = self.groups.other_holders();
        others.retain(|to| summaries.contains_key(&to.node));
        while Instant::now() < self.deadline {
            let fetches = others.iter().map(async |to| {
                let map = fetch_map(self.peers, to).await;
                (to.node, map.map(|map| map.cluster_epoch()))
            });
            let mut epochs: BTreeMap<_, _> = join_all(fetches).await.into_iter().collect();
            let own = self.groups.map(ClusterMap::cluster_epoch);
            epochs.insert(self.groups.node, Some(own));
            if epochs.values().all(Option::is_some)
                && epochs.get(&survivor) == epochs.values().max()
            {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(AdminError::Unknown)
    }

    /// Returns whether `survivor` has raised the protocol and restarted the members group.
    async fn begin_members_epoch_at(&self, survivor: NodeId, epoch: Epoch) -> bool {
        if survivor == self.groups.node {
            let protocol = Some(CLUSTER_EPOCHS);
            return begin_members_epoch(self.groups, Restart { epoch, protocol }).await;
        }
        let others = self.groups.other_holders();
        let Some(to) = others.iter().find(|other| other.node == survivor) else {
            return false;
        };
        let request = PeerRequest::BeginMembersEpochAtVersion(epoch, CLUSTER_EPOCHS);
        let deadline = Instant::now() + PEER_REQUEST_TIMEOUT;
        peer_request::send(self.peers, to, &request, deadline).await == Some(true)
    }

    /// Waits for a leader in the epoch that this recovery has begun, if any. The old leader may still be heard.
    async fn wait_for_members_leader(&self) -> Result<(), AdminError> {
        let begun = self.recovered.first().map_or(Epoch::FIRST, |it| it.epoch);
        while self.groups.members_group().epoch() < begun || !self.groups.has_members_leader() {
            if Instant::now() >= self.deadline {
                return Err(AdminError::Unknown);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until the responding members have stored the recovered map. A further recovery then repeats no epoch.
    async fn wait_for_copies_of_the_map(&self) {
        let (groups, until) = (
            self.groups,
            self.deadline.min(Instant::now() + MAP_COPY_TIMEOUT),
        );
        while Instant::now() + PEER_REQUEST_TIMEOUT < until {
            let summaries = collect_summaries(groups, self.peers).await;
            let replicas = summaries_of_group(&summaries, GroupId::MEMBERS);
            let (epoch, members) =
                groups.map(|map| (map.members_placement().epoch, map.node_ids()));
            if replicas
                .iter()
                .all(|(node, it)| it.epoch >= epoch || !members.contains(node))
            {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the map has placed the children that this node's replicas prove. Their groups need a recovery too.
    async fn wait_for_recorded_splits(&self) {
        let (groups, until) = (self.groups, Instant::now() + RECORD_TIMEOUT);
        loop {
            let recorded = groups.map(ClusterMap::shard_count);
            groups.follow_map();
            if recorded >= groups.layout.get().count() || Instant::now() >= until {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Recovers the children whose splits only the recovered shards have told. Each may tell of further splits.
    /// Returns when the cluster takes writes again.
    async fn recover_inherited_children(&mut self) -> Result<(), AdminError> {
        while Instant::now() < self.deadline {
            self.wait_for_recorded_splits().await;
            if !self
                .groups
                .map(|map| map.has_inherited_child() || map.is_settling())
            {
                return Ok(());
            }
            let (map, summaries) = self.collect_steady_summaries().await?;
            for shard in map.founded_shards() {
                if self.groups.map(|map| map.shard_epoch(shard).is_inherited()) {
                    let summaries = summaries_of_group(&summaries, GroupId::of_shard(shard));
                    self.recover_shard(shard, &summaries).await?;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(AdminError::Unknown)
    }

    /// Recovers each shard that needs it. May run again after an error.
    async fn recover_shards(&mut self) -> Result<(), AdminError> {
        let (map, summaries) = self.collect_steady_summaries().await?;
        if is_outdated(self.groups, &summaries) {
            return Err(AdminError::Unknown);
        }
        self.check_missing_shards(&map, &summaries, self.groups.members_group().epoch())?;
        let mut empty = Vec::new();
        for shard in map.founded_shards() {
            let summaries = summaries_of_group(&summaries, GroupId::of_shard(shard));
            match self.recover_shard(shard, &summaries).await {
                Err(AdminError::WouldStartEmpty(shards)) => empty.extend(shards),
                recovered => recovered?,
            }
        }
        if empty.is_empty() {
            Ok(())
        } else {
            Err(AdminError::WouldStartEmpty(empty))
        }
    }

    /// Fails if a shard has no replica that answers, and the recovery of another group could then destroy keys:
    ///
    /// - A recovered map disowns the members that it has missed, which may hold that shard.
    /// - Under a recovered map, the shard may prove splits when its nodes return. A parent that was recovered without
    ///   its own split would then lose the writes to half of its keys.
    /// - A replica from before a split may have the last copy of a child's keys, and deletes them once it is recovered.
    fn check_missing_shards(
        &self,
        map: &ClusterMap,
        summaries: &BTreeMap<NodeId, Vec<ReplicaSummary>>,
        members_epoch: Epoch,
    ) -> Result<(), AdminError> {
        let mut missing = Vec::new();
        for shard in map.layout().shards() {
            let summaries = summaries_of_group(summaries, GroupId::of_shard(shard));
            if let Some(placement) = map.recoverable_placement(shard)
                && find_survivors(placement, map.shard_origin(shard), &summaries).lack_keys()
                && !self.may_start_empty.contains(&shard)
            {
                self.check_all_accounted(&Survivors::NoData, &summaries)?;
                missing.push(shard);
            }
        }
        let is_child = |shard: &ShardId| shard.0 >= map.layout().founding().get();
        if missing.is_empty() || (members_epoch == Epoch::FIRST && !missing.iter().any(is_child)) {
            return Ok(());
        }
        Err(AdminError::WouldStartEmpty(missing))
    }

    async fn recover_shard(
        &mut self,
        shard: ShardId,
        summaries: &BTreeMap<NodeId, &ReplicaSummary>,
    ) -> Result<(), AdminError> {
        let (placement, origin) = self.groups.map(|map| {
            (
                map.recoverable_placement(shard).cloned(),
                map.shard_origin(shard),
            )
        });
        let Some(placement) = placement else {
            // The map has lost or not settled the group of a child, and will record it if it has any keys.
            return Ok(());
        };
        let survivors = find_survivors(&placement, origin, summaries);
        let Some(survivor) = choose_survivor(&survivors, &placement, summaries) else {
            return Ok(());
        };
        self.check_all_accounted(&survivors, summaries)?;
        self.check_releases(summaries)?;
        let loses_keys = survivors.lack_keys() && !self.is_undecided_child(shard).await;
        if loses_keys && !self.may_start_empty.contains(&shard) {
            return Err(AdminError::WouldStartEmpty(vec![shard]));
        }
        if self.groups.map(|map| map.info(survivor).is_none()) {
            return Err(AdminError::SurvivorRemoved(self.member_name(survivor)));
        }
        self.raise_protocol(summaries).await?;
        if let Survivors::MostComplete(_, replica) = survivors
            && self.groups.map(|map| replica.has_undone_split(map, shard))
        {
            self.admin
                .run_at_leader(&AdminCommand::Unsettle, self.deadline)
                .await?;
        }
        let earliest = self.groups.map(|map| map.earliest_recovery_epoch(shard));
        let epoch = next_epoch(&survivors, &placement).max(earliest);
        let command = AdminCommand::RecoverShard {
            shard,
            epoch,
            survivor,
        };
        match self.admin.run_at_leader(&command, self.deadline).await {
            Ok(()) => self.recovered.push(RecoveredGroup {
                shard: Some(shard),
                epoch,
                survivor,
                is_empty: loses_keys,
            }),
            Err(AdminError::AlreadyRecovered) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Records this recovery although no group needs it. A dead node may have [a recovery](crate::timeline) that the
    /// others have never heard of.
    async fn raise_epoch(
        &self,
        of_all_groups: &BTreeMap<NodeId, Vec<ReplicaSummary>>,
    ) -> Result<(), AdminError> {
        // A command that names no node does not end the way back to an earlier release.
        if self.dead.is_empty() && self.groups.map(ClusterMap::protocol) < CLUSTER_EPOCHS {
            return Ok(());
        }
        let summaries = summaries_of_group(of_all_groups, GroupId::MEMBERS);
        self.check_releases(&summaries)?;
        self.raise_protocol(&summaries).await?;
        self.admin
            .run_at_leader(&AdminCommand::RaiseEpoch, self.deadline)
            .await
    }

    /// Marks the named members as dead if they have stopped as planned. Such a member would keep its shards for ever.
    async fn release_shards_of_stopped_members(&self) {
        for &node in &self.dead {
            let has_left = |map: &ClusterMap| {
                map.member(node)
                    .is_some_and(|it| it.state == MemberState::Left)
            };
            let command = AdminCommand::DeclareDead(node);
            if self.groups.map(has_left)
                && let Err(error) = self.admin.run_at_leader(&command, self.deadline).await
            {
                let member = self.member_name(node);
                tracing::warn!(member, %error, "a dead member keeps its shards: remove it");
            }
        }
    }

    /// Lets the members group raise the protocol to version 13. It may have that version already.
    async fn raise_protocol(
        &self,
        summaries: &BTreeMap<NodeId, &ReplicaSummary>,
    ) -> Result<(), AdminError> {
        let accounted = summaries.keys().chain(&self.dead).copied().collect();
        let command = AdminCommand::RaiseProtocol(CLUSTER_EPOCHS, accounted);
        self.admin.run_at_leader(&command, self.deadline).await
    }

    /// Fails if a node answers that would exit at version 13.
    fn check_releases(
        &self,
        summaries: &BTreeMap<NodeId, &ReplicaSummary>,
    ) -> Result<(), AdminError> {
        let Some((node, _)) = summaries.iter().find(|(_, it)| it.is_of_earlier_release()) else {
            return Ok(());
        };
        Err(AdminError::EarlierRelease(self.member_name(*node)))
    }

    /// Whether `shard` is a child whose parent still has all its keys. That parent may have been recovered just now.
    async fn is_undecided_child(&self, shard: ShardId) -> bool {
        let until = Instant::now() + RECORD_TIMEOUT;
        while shard.0 >= self.groups.layout.get().count().get() && Instant::now() < until {
            if is_undecided(self.groups, self.router, shard).await {
                return true;
            }
            sleep(POLL_INTERVAL).await;
        }
        false
    }

    fn check_all_accounted(
        &self,
        survivors: &Survivors<'_>,
        summaries: &BTreeMap<NodeId, &ReplicaSummary>,
    ) -> Result<(), AdminError> {
        let unaccounted = self
            .groups
            .map(|map| find_unaccounted(survivors, map, summaries, &self.dead));
        match unaccounted {
            Some(node) => Err(AdminError::MayHoldNewerData(self.member_name(node))),
            None => Ok(()),
        }
    }

    /// The name of a member, or its id if the map has forgotten the name. [`find_node`] accepts
    /// both.
    fn member_name(&self, node: NodeId) -> String {
        let name = self.groups.map(|map| map.name_of(node).map(str::to_owned));
        name.unwrap_or_else(|| node.to_string())
    }
}
