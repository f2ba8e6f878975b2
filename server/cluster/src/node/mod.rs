//! A node: one process of a cluster.
//!
//! The leader of a shard's group carries out its requests: this node, or one that is a single hop
//! away. A node that receives a request from another one never forwards it. It names the leader
//! instead, and the first node retries there until the deadline.
//!
//! # Invariants
//!
//! - Only a leader answers a read, after a read barrier or under a read lease. So a read is stale only
//!   if a lease is in use and the leader's clock is too slow.
//! - After any error but [`RequestError::Unknown`], no replica will ever apply the command.
//! - A command is proposed again only if it certainly entered no log.
//! - A node only takes part in groups as the member that its cluster registered, and after it has
//!   received the cluster's time.
//! - A node has a part until its last replica is retired, also after its removal. Probes, status,
//!   catching up, upgrades and recovery include it so long.
//! - A replica behind the newest epoch that its node knows serves nothing. A node that restarts with its
//!   data first fetches the cluster map from all nodes that respond.
//! - A node serves nothing while its map has a protocol version of an earlier release, while it is frozen for a
//!   recovery, and from a restart until it has seen a majority of the members.
//! - A replica that lacks a split which its node knows serves nothing.
//! - A node is ready only while every shard has a leader and a majority of voters whose disks respond. A
//!   node with a bad disk hands its leaderships over.
//!
//! # Folders
//!
//! A `Node` joins its cluster, and `member.rs` then starts all that follows. `request_handler.rs` answers other nodes.
//! Each folder imports only the folders above it in this table. The test `import_circles` checks that they form no circle.
//!
//! | folder | holds |
//! |---|---|
//! | `memory` | the memory of this node and of its peers |
//! | `replicas` | this node's replicas, and the newest cluster map |
//! | `disk` | the data directory |
//! | `messages` | the requests between members, and their responses |
//! | `health` | what the node knows of itself and of its peers |
//! | `status` | the status that the node reports |
//! | `context.rs` | the state that all background loops share |
//! | `requests` | the way of a read or write to its shard's leader, and into the log |
//! | `event_log` | logs the cluster's events |
//! | `reconciler` | moves each group's members towards the cluster map |
//! | `membership` | joining, moving, upgrading and leaving; an operator's commands |
//! | `recovery` | restarts groups that have lost their majority |
//! | `resharding` | doubles the shards |
//! | `supervision` | probes the peers, and looks after this node's replicas from their catch-up to their retirement |
//!
//! Tests: beside each module. `tests` has whole nodes in the situations of the manual, and
//! `integration-tests/simulation/tests` under random faults.

use std::{
    num::{NonZeroU8, NonZeroU16},
    sync::{Arc, OnceLock},
};

use futures_util::future::join_all;
use tokio::time::{Instant, timeout_at};
use trandb_common::{Partitioning, wire::cluster::RecoveryPlan};
use trandb_database::{
    ceiling::Share,
    clock::Clock,
    protocol::ProtocolVersion,
    task,
    traffic::{TrafficReport, TrafficSource},
    usage::{UsageExchange, UsageReport},
};
use trandb_engine::ShardId;
use trandb_storage::JournalStats;

use crate::{
    bootstrap::{Bootstrapper, IncarnationId},
    cluster_map::ClusterMap,
    ids::{Epoch, GroupId},
    limits::{DRAIN_TIMEOUT, TRAFFIC_TIMEOUT, queue_bytes_max},
    peer::{
        Identity, Listener, MemberId, Peers,
        network::{Accept, Network},
    },
    transport::Transport as _,
};

mod config;
mod context;
mod disk;
mod event_log;
mod health;
mod lifecycle;
mod member;
mod membership;
mod memory;
mod messages;
mod names;
mod reconciler;
mod recovery;
mod replicas;
mod reply_encoder;
mod request_handler;
mod requests;
mod resharding;
mod status;
mod supervision;
#[cfg(feature = "testing")]
pub mod testing;

pub use config::{Config, InvalidConfig, RecoveryMode};
pub use disk::{
    FirstNode, Inheritance, LoadError, StoredNode, StoredReplica, read_replicas, replicas_of,
};
pub use health::problems::{NodeProblem, ProblemKind};
pub use lifecycle::ExitReason;
pub use messages::request_error::RequestError;
pub(crate) use recovery::answer_for_undone_shard;
pub use requests::router::Router;
pub use status::{GroupStatus, MemberStatus, NodeStatus};
pub use trandb_database::cluster_admin::AdminError;
pub use trandb_engine::ListQuery;

pub use crate::recovery::RecoveredGroup;

use disk::{AddressHistory, NodeDisk, StoredGroups};
use health::local_health::LocalHealth;
use lifecycle::{Lifecycle, Phase};
use member::Member;
use membership::{bootstrap_handler::BootstrapHandler, handover, join::Joiner, relocation};
use memory::LocalMemory;
use messages::{
    admin_command::AdminCommand,
    bootstrap_client::BootstrapClient,
    peer_request::{self, PeerRequest},
};
use replicas::groups::Groups;
use request_handler::RequestHandler;

/// One process of a cluster. It runs until [`stop`](Self::stop). Clones are the same node.
#[derive(Clone)]
pub struct Node {
    peers: Arc<Peers>,
    clock: Clock,
    health: Arc<LocalHealth>,
    lifecycle: Arc<Lifecycle>,
    disk: Option<Arc<NodeDisk>>,
    /// Set when the node joins its cluster.
    member: Arc<OnceLock<Member>>,
}

impl Node {
    /// Starts a node, with the content of a data directory if there is one. It listens for peers and joins its cluster in
    /// the background. Needs a Tokio runtime.
    ///
    /// # Errors
    ///
    /// The configuration is invalid.
    pub fn start_from(
        stored: Option<StoredNode>,
        config: Config,
        network: impl Network,
        accept: impl Accept,
    ) -> Result<Self, InvalidConfig> {
        let identity = Identity::unassigned();
        let peers = Peers::new(network, identity.clone());
        let listener = Listener::new(accept, identity);
        Self::start_connected(stored, config, peers, listener)
    }

    /// The part of the start that is the same for all networks. It is not generic, so that callers compile no node.
    fn start_connected(
        stored: Option<StoredNode>,
        mut config: Config,
        mut peers: Peers,
        mut listener: Listener,
    ) -> Result<Self, InvalidConfig> {
        config.check()?;
        let ceiling = Arc::clone(&config.settings.ceiling);
        peers.queue_bytes_max = queue_bytes_max(&ceiling);
        listener.queue_bytes_max = peers.queue_bytes_max;
        if let Some(addresses) = stored.as_ref().and_then(|it| it.successor.as_ref()) {
            config.join_successor(addresses);
        }
        let first = AddressHistory::new(config.info.peer_addr.clone());
        let (disk, commitment, groups, history) = match stored {
            Some(it) => (Some(it.disk), it.commitment, it.groups, it.addresses),
            None => (None, None, None, first),
        };
        let disk = disk.map(Arc::new);
        let journal = disk.as_ref().map(|disk| Arc::clone(disk.journal()));
        if let Some(journal) = &journal {
            journal.limit_backlog(ceiling.share(Share::DISK_BACKLOG));
        }
        let memory = LocalMemory::new(ceiling, config.memory_limit);
        let node = Self {
            peers: Arc::new(peers),
            clock: Clock::unset(),
            health: Arc::new(LocalHealth::new(journal, memory)),
            lifecycle: Arc::default(),
            disk: disk.clone(),
            member: Arc::default(),
        };
        let mut bootstrapper = Bootstrapper::new(
            IncarnationId((config.random)()),
            config.info.clone(),
            config.bootstrap_expect,
            config.cluster.clone(),
        );
        if let Some(commitment) = commitment {
            bootstrapper.resume(commitment);
        }
        let (mut stored_peers, mut map) = (Vec::new(), None);
        if let Some((groups, (plan, me))) = groups.as_ref().zip(bootstrapper.member()) {
            let (book, me) = (node.peers.addresses(), (me, &config.info));
            stored_peers = relocation::prepare(book, &groups.map(plan), me, &history);
            map = Some(groups.logged_map(plan));
        }
        let (info, peers) = (config.info.clone(), Arc::clone(&node.peers));
        let client = Arc::new(BootstrapClient::new(info, peers, bootstrapper, disk));
        task::spawn(
            node.clone()
                .serve(listener, Arc::clone(&client), config.cluster.protocol),
        );
        let joiner = Joiner {
            config,
            client,
            clock: node.clock.clone(),
            lifecycle: Arc::clone(&node.lifecycle),
            stored_peers,
            map,
            responders: Vec::new(),
        };
        task::spawn(node.clone().join(joiner, groups, history));
        Ok(node)
    }

    /// Answers the requests of other nodes until this one closes.
    async fn serve(
        self,
        listener: Listener,
        client: Arc<BootstrapClient>,
        offered_version: ProtocolVersion,
    ) {
        let handler = RequestHandler {
            replies: reply_encoder::ReplyEncoder::new(Arc::clone(self.ceiling())),
            bootstrap: BootstrapHandler {
                client,
                clock: self.clock,
                health: self.health,
                offered_version,
            },
            member: self.member,
            interceptor: listener.accept.interceptor(),
        };
        let closing = async {
            self.lifecycle.reached(Phase::Closing).await;
        };
        listener
            .serve(Arc::new(handler), closing, DRAIN_TIMEOUT)
            .await;
        self.lifecycle.enter(Phase::Closed);
    }

    /// Joins a cluster and starts to take part in it.
    async fn join(self, mut joiner: Joiner, stored: Option<StoredGroups>, history: AddressHistory) {
        let Some((plan, node)) = joiner.run().await else {
            return;
        };
        let (cluster, name) = (plan.cluster, joiner.config.info.name.clone());
        let timeline = joiner.map.as_ref().map(ClusterMap::timeline);
        let (identity, me) = (self.peers.identity(), MemberId { cluster, node });
        let is_frozen = (self.disk.as_ref()).is_some_and(|disk| disk.is_frozen(cluster));
        let assign = || (!is_frozen).then(|| identity.assign(me, timeline.unwrap_or_default()));
        if let Some(own) = joiner.map.take_if(|_| stored.is_some()) {
            // The check may fetch a map, which peers send only to a node with an identity. Assigning it early is safe:
            // this node answers no request of a group until `member` is set.
            assign();
            match recovery::check_restart(&joiner, (node, &own), &history).await {
                Ok(newest) => joiner.map = newest,
                Err(reason) => return self.lifecycle.request_exit(reason),
            }
        }
        let member = match self.start_member(joiner, plan, node, stored, history).await {
            Ok(member) => member,
            Err(error) => return tracing::error!(%error, "cannot take part in the cluster"),
        };
        // A recovery may change the identity as soon as `member` is set. No other task sets that.
        assign();
        let _ = self.member.set(member);
        tracing::info!(name, %cluster, "this node is a member of the cluster");
        self.lifecycle.enter(Phase::Member);
    }

    /// Waits until the node is a member of a cluster. Returns `None` if it stops before. Requests
    /// to the router may still have to wait for leaders.
    pub async fn joined(&self) -> Option<Router> {
        let phase = self.lifecycle.reached(Phase::Member).await;
        let member = self.member.get().filter(|_| phase == Phase::Member)?;
        Some(member.router.clone())
    }

    fn groups(&self) -> Option<&Groups> {
        Some(&self.member.get()?.groups)
    }

    /// The clock of the cluster, for log times. It is unset until the node joins.
    pub fn clock(&self) -> Clock {
        self.clock.clone()
    }

    /// The account of this node's memory.
    pub fn memory_report(&self) -> trandb_database::memory::MemoryReport {
        self.health.memory.budget.report()
    }

    /// The memory ceiling of this node.
    pub fn ceiling(&self) -> &Arc<trandb_database::ceiling::Ceiling> {
        self.health.memory.budget.ceiling()
    }

    /// Whether this node knows that it was removed, or that another node has taken its name. It must then
    /// serve no clients.
    pub fn is_evicted(&self) -> bool {
        self.groups().is_some_and(Groups::is_evicted)
    }

    /// Figures about the data directory, if there is one.
    pub fn journal_stats(&self) -> Option<JournalStats> {
        Some(self.disk.as_ref()?.journal().stats())
    }

    /// Status of this node and its cluster; `None` until the node joins.
    pub fn status(&self) -> Option<NodeStatus> {
        Some(self.member.get()?.context.status())
    }

    /// Whether this node has lately heard of a leader of `shard`.
    pub(crate) fn has_leader(&self, shard: ShardId) -> bool {
        self.member
            .get()
            .is_some_and(|member| member.context.has_leader(shard))
    }

    /// Whether another node leads `shard`, and does not reach a node that this one reaches.
    pub(crate) fn has_cut_off_leader(&self, shard: ShardId) -> bool {
        self.member.get().is_some_and(|member| {
            let peers = member.context.peer_health.borrow();
            let leader = peers.leader(shard).map(|leader| leader.node);
            peers.cut_links().any(|(from, _)| Some(from) == leader)
        })
    }

    /// Calls all other members, and returns whether each has answered. A member that is merely slow is left out.
    pub async fn call_members(&self) -> Vec<(u64, bool)> {
        match self.member.get() {
            Some(member) => member.admin.call_members().await,
            None => Vec::new(),
        }
    }

    /// Waits until this node must exit: it is evicted and no longer needed, or a replica has
    /// failed. The caller should then [stop](Self::stop) it.
    pub async fn exit_reason(&self) -> ExitReason {
        self.lifecycle.exit_reason().await
    }

    /// After [`ExitReason::Rejoin`]: the addresses that the next process needs for [`Config::join_successor`], unless it has
    /// this node's data directory.
    pub fn successor(&self) -> Option<&str> {
        self.lifecycle.successor.get().map(String::as_str)
    }

    /// Shuts the node down: hands over its leaderships, then leaves its groups. Aborts what is
    /// unfinished at `deadline`.
    pub async fn stop(&self, deadline: Instant) {
        self.lifecycle.enter(Phase::Stopping);
        if let Some(groups) = self.groups() {
            let left = handover::leave(groups, &self.peers);
            let _ = timeout_at(deadline, left).await;
        }
        // Not earlier: the new leaders need this node's votes to be elected.
        self.lifecycle.enter(Phase::Closing);
        if let Some(groups) = self.groups() {
            for replica in groups.replicas() {
                replica.shutdown().await;
            }
            groups.members_group().shutdown().await;
        }
        self.lifecycle.reached(Phase::Closed).await;
        self.peers.shut_down(deadline).await;
        if let Some(disk) = &self.disk {
            if let Some(groups) = self
                .groups()
                .filter(|it| it.is_evicted() && !it.is_frozen())
                && self.lifecycle.must_exit()
            {
                disk.mark_as_evicted(groups.map(ClusterMap::cluster_epoch));
            }
            disk.close().await;
        }
    }

    /// Removes the member `name` from the cluster. Returns once that is decided: other nodes then
    /// take over its shards, and it loses its votes. Idempotent.
    ///
    /// # Errors
    ///
    /// Nothing has changed, except after [`AdminError::Unknown`].
    pub async fn remove_member(&self, name: &str, deadline: Instant) -> Result<(), AdminError> {
        self.run(AdminCommand::RemoveMember(name.to_owned()), deadline)
            .await
    }

    /// Makes the member `name` the leader of `shard`, or of the members group if `shard` is `None`.
    /// Returns once it leads.
    ///
    /// # Errors
    ///
    /// Nothing has changed, except after [`AdminError::Unknown`].
    pub async fn transfer_leadership(
        &self,
        shard: Option<ShardId>,
        name: &str,
        deadline: Instant,
    ) -> Result<(), AdminError> {
        let groups = self.groups().ok_or(AdminError::Unknown)?;
        if shard.is_some_and(|shard| groups.slot(shard).is_none()) {
            return Err(AdminError::UnknownShard);
        }
        let to = groups.map(|map| map.members().get(name).map(|member| member.node));
        let to = to.ok_or(AdminError::UnknownMember)?;
        let command = AdminCommand::TransferLeadership { shard, to };
        self.run(command, deadline).await
    }

    /// Sets the number of replicas of each shard. Returns once that is decided: the leaders then add or remove
    /// replicas. Idempotent.
    ///
    /// # Errors
    ///
    /// Nothing has changed, except after [`AdminError::Unknown`].
    pub async fn set_replicas(
        &self,
        replicas: NonZeroU8,
        deadline: Instant,
    ) -> Result<(), AdminError> {
        self.run(AdminCommand::SetReplicas(replicas), deadline)
            .await
    }

    /// Sets the zone whose members should lead; an empty one ends the preference. Returns once that is decided: the leaders
    /// then hand over. Idempotent.
    ///
    /// # Errors
    ///
    /// Nothing has changed, except after [`AdminError::Unknown`].
    pub async fn set_leader_zone(&self, zone: String, deadline: Instant) -> Result<(), AdminError> {
        self.run(AdminCommand::SetLeaderZone(zone), deadline).await
    }

    /// Doubles the shards until there are `count`. Returns once that is decided: the leaders then split one shard after
    /// another. Without patterns in `partitioning` the cluster keeps its own. Idempotent.
    ///
    /// # Errors
    ///
    /// Nothing has changed, except after [`AdminError::Unknown`].
    pub async fn reshard(
        &self,
        count: NonZeroU16,
        partitioning: Partitioning,
        deadline: Instant,
    ) -> Result<(), AdminError> {
        self.run(
            AdminCommand::ReshardPartitioned(count, partitioning),
            deadline,
        )
        .await
    }

    async fn run(&self, command: AdminCommand, deadline: Instant) -> Result<(), AdminError> {
        let member = self.member.get().ok_or(AdminError::Unknown)?;
        member.admin.run_at_leader(&command, deadline).await
    }

    /// Founds the cluster's [successor](crate::recovery), unless each group has a majority among the nodes that answer.
    ///
    /// The caller asserts that the members `dead` are dead. They are given by name, or by node id where an error reports
    /// one. Data that only they hold is lost. A shard without a whole replica starts empty only if it is in
    /// `may_start_empty`.
    ///
    /// Returns the restarted groups, once all groups have leaders; none if no recovery was needed.
    ///
    /// # Errors
    ///
    /// Nothing has changed, except after [`AdminError::Interrupted`] and [`AdminError::Unknown`]. Repeating the call is
    /// safe.
    pub async fn recover(
        &self,
        dead: &[String],
        may_start_empty: &[ShardId],
        deadline: Instant,
    ) -> Result<Vec<RecoveredGroup>, AdminError> {
        let recovery = Arc::clone(&self.member.get().ok_or(AdminError::NotMember)?.context);
        // On a task of its own, the recovery outlasts a caller that is dropped.
        let recovered = task::spawn_boxed(Box::pin(recovery.recover(
            dead.into(),
            may_start_empty.into(),
            deadline,
        )));
        recovered.await.unwrap_or(Err(AdminError::Interrupted))
    }

    /// Returns what [`recover`](Self::recover) would do now, and changes nothing.
    ///
    /// # Errors
    ///
    /// The recovery would be refused.
    pub async fn plan_recovery(
        &self,
        dead: &[String],
        may_start_empty: &[ShardId],
    ) -> Result<RecoveryPlan, AdminError> {
        let recovery = &self.member.get().ok_or(AdminError::NotMember)?.context;
        let plan = recovery.plan_recovery(dead, may_start_empty).await?;
        Ok(plan.map_or_default(|it| it.overview))
    }

    /// Reads the replica of a shard, for tests.
    pub fn replica<R>(
        &self,
        shard: ShardId,
        read: impl FnOnce(&crate::group::Status, &trandb_engine::Shard) -> R,
    ) -> Option<R> {
        let group = self.groups()?.slot(shard)?.replica()?;
        let status = group.status();
        Some(group.read_with(|replica| read(&status, replica.shard())))
    }

    /// Progress of each replica; `None` until the node joins.
    pub fn progress(&self) -> Option<Vec<crate::group::Progress>> {
        let groups = self.groups()?;
        let members_group = std::iter::once(groups.members_group().progress());
        let shards = groups.replicas().map(|replica| replica.progress());
        Some(members_group.chain(shards).collect())
    }

    /// The epoch of `shard` in this node's replica of the members group.
    pub fn stored_epoch(&self, shard: ShardId) -> Option<Epoch> {
        Some(self.groups()?.stored_epoch(GroupId::of_shard(shard)))
    }

    /// The epoch of `shard` that this node would know after a restart; `None` without a data directory.
    pub fn epoch_on_disk(&self, shard: ShardId) -> Option<Epoch> {
        let fetched = self.disk.as_ref()?.fetched_epoch(shard);
        self.stored_epoch(shard).max(fetched)
    }

    /// Purges all applied entries from the logs of all shards.
    pub async fn compact_logs(&self) {
        let groups = self.groups().into_iter();
        for replica in groups.flat_map(Groups::replicas) {
            // Fails if the replica has stopped or is empty.
            let _ = replica.compact_log().await;
        }
    }

    /// The cluster map as this node knows it.
    pub fn map(&self) -> Option<ClusterMap> {
        Some(self.groups()?.map(Clone::clone))
    }

    /// The revision of that map.
    pub fn map_revision(&self) -> Option<(Epoch, u64)> {
        Some(self.groups()?.map(ClusterMap::revision))
    }

    pub(crate) fn serve_traffic(&self, source: TrafficSource) {
        self.health.traffic.get_or_init(|| source);
    }

    /// Fetches the traffic of the last `span_ms` from the other members that are not silent.
    pub(crate) async fn peer_traffic(&self, span_ms: u64) -> Vec<(u64, TrafficReport)> {
        let mut others = self.groups().map_or_default(Groups::other_members);
        others.retain(|to| !self.health.suspects.borrow().contains(&to.node));
        let (request, deadline) = (
            PeerRequest::Traffic(span_ms),
            Instant::now() + TRAFFIC_TIMEOUT,
        );
        let calls = others.iter().map(async |to| {
            let report: Option<_> = peer_request::send(&self.peers, to, &request, deadline).await?;
            Some((to.node.0, report?))
        });
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// The number of other members that have [hung up](crate::transport::Transport::has_hung_up).
    pub(crate) fn ended_nodes(&self) -> usize {
        let others = self.member.get().map(|member| member.groups.other_nodes());
        let others = others.iter().flatten();
        others.filter(|node| self.peers.has_hung_up(node)).count()
    }
}

impl UsageExchange for Node {
    fn publish_usage(&self, report: UsageReport) {
        if let Some(member) = self.member.get() {
            member.usage.publish(report);
        }
    }

    fn poll_peer_usage(&self) -> Vec<UsageReport> {
        self.member.get().map_or_else(Vec::new, |member| {
            member.usage.refresh(&member.groups, &self.peers);
            member.usage.of_peers()
        })
    }
}
