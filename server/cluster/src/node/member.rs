//! A member of a cluster: its replicas, what it offers to callers, and its background loops.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicBool},
};

use tokio::sync::{Semaphore, watch};
use trandb_database::task;
use trandb_engine::LogTime;
use trandb_engine::ShardId;

use super::{
    Node,
    config::Config,
    context::Context,
    disk::{AddressHistory, StoredGroups},
    health::usage_board::UsageBoard,
    membership::{admin::Admin, join::Joiner},
    messages::bootstrap_client::BootstrapClient,
    replicas::{
        creation::{self, CreationSender, ReplicaCreator},
        factory::ReplicaFactory,
        groups::Groups,
        idle_memory,
        known_layout::KnownLayout,
        replica::Replica,
        slot::ReplicaSlot,
    },
    requests::{
        admission::AdmissionControl, forward_window::ForwardWindows, gate_queue::GateQueue,
        gatekeeper, leader_client::LeaderClient, local_replicas::LocalReplicas, read_index,
        router::Router,
    },
    resharding,
};
use crate::{
    cluster_map::{BootstrapPlan, ClusterMap},
    group::{ChangeError, RaftGroup, ReplicaId, SlotState, SnapshotPermits, StateMachine},
    ids::{Epoch, NodeId},
    limits::MEMBERSHIP_CHANGES_MAX,
};

/// A member of a cluster.
pub(super) struct Member {
    pub(super) context: Arc<Context>,
    pub(super) groups: Arc<Groups>,
    pub(super) local_shards: Arc<LocalReplicas>,
    pub(super) router: Router,
    pub(super) admin: Admin,
    pub(super) creations: CreationSender,
    pub(super) usage: UsageBoard,
}

impl Node {
    /// Starts the replicas and loops of the member `node`, in the cluster that was created from `plan`. `stored` has its
    /// groups if it has restarted with its data.
    ///
    /// # Errors
    ///
    /// The settings of the groups are invalid.
    pub(super) async fn start_member(
        &self,
        joiner: Joiner,
        plan: BootstrapPlan,
        node: NodeId,
        stored: Option<StoredGroups>,
        history: AddressHistory,
    ) -> Result<Member, ChangeError> {
        let (config, client) = (joiner.config, joiner.client);
        let (has_restarted, disk) = (stored.is_some(), self.disk.as_ref());
        let mut stored = stored.unwrap_or_else(|| StoredGroups::new(&plan, &config.settings));
        if node == NodeId(1) && !has_restarted {
            // This node has initiated the cluster, so no other one could tell it the time.
            self.clock.advance_to((config.wall_clock)());
        }
        let is_frozen = disk.is_some_and(|disk| disk.is_frozen(plan.cluster));
        let factory = Arc::new(ReplicaFactory {
            layout: Arc::new(KnownLayout::new(plan.config.layout())),
            plan,
            settings: config.settings.clone(),
            peers: Arc::clone(&self.peers),
            memory: Arc::clone(&self.health.memory),
            snapshot_permits: SnapshotPermits::default(),
            stores: disk.map_or_else(Vec::new, |disk| stored.stores(disk.journal())),
        });
        let maps = stored.fetched_map.take().into_iter().chain(joiner.map);
        let map = maps.max_by_key(ClusterMap::revision);
        let (members, shards) = start_replicas((&config, &client), &factory, node, stored).await?;
        let layout = Arc::clone(&factory.layout);
        let mut groups = Groups::new(node, &config, &self.peers, members, shards, layout, map);
        (groups.is_frozen, groups.awaits_majority) = (is_frozen.into(), has_restarted.into());
        if groups.awaits_upgrade() && has_restarted {
            tracing::warn!(
                version = %groups.map(ClusterMap::protocol),
                "this node serves nothing until a majority with this release has raised the stored protocol version"
            );
        }
        let context = Arc::new(Context {
            config,
            groups: Arc::new(groups),
            factory,
            peers: Arc::clone(&self.peers),
            client,
            lifecycle: Arc::clone(&self.lifecycle),
            clock: self.clock.clone(),
            disk: self.disk.clone(),
            health: Arc::clone(&self.health),
            peer_health: watch::Sender::default(),
            peer_memory: Arc::default(),
            full_disks: watch::Sender::default(),
            diverged: watch::Sender::default(),
            has_caught_up: AtomicBool::new(!has_restarted),
            has_been_ready: AtomicBool::new(false),
            membership_changes: Semaphore::new(MEMBERSHIP_CHANGES_MAX),
            recovery_step: parking_lot::Mutex::default(),
        });
        let log_end = context.resume_clock();
        context.spawn_loops(history, has_restarted.then_some(log_end));
        Ok(context.start_services())
    }
}

impl Context {
    /// Continues the cluster's time from the logs, and returns their latest time. The time of an outdated replica does not
    /// count: the recovered cluster may be far behind it, and a jump would end its watches.
    fn resume_clock(&self) -> LogTime {
        let mut log_end = LogTime::default();
        for replica in self.groups.current_replicas() {
            // The last entries are applied only after an election. Their time counts now: it would otherwise
            // reach the other shards later, as a jump.
            let times = replica.unapplied_commands().filter_map(|it| it.time());
            log_end = times.fold(log_end, LogTime::max);
            replica.read_with(|replica| {
                let shard = replica.shard();
                log_end = log_end.max(shard.clock());
                (self.clock).advance_to(shard.change_log_end().unwrap_or_default());
            });
        }
        self.clock.advance_to(log_end);
        log_end
    }

    /// Spawns the loops that need nothing but the context. A node that has restarted has a `log_end`.
    fn spawn_loops(self: &Arc<Self>, history: AddressHistory, log_end: Option<LogTime>) {
        let this = || Arc::clone(self);
        // A node without a data directory cannot move: it joins as a new one.
        if let Some(disk) = &self.disk {
            let (journal, memory) = (disk.journal(), Arc::clone(&self.health.memory));
            journal.hold_reserve(move || memory.budget.snapshot_bytes());
            task::spawn(this().relocate(Arc::clone(disk), history));
            task::spawn(this().write_snapshots(Arc::clone(journal)));
            task::spawn(this().keep_checkpoints(Arc::clone(journal)));
        }
        if let Some(log_end) = log_end {
            task::spawn(this().catch_up(log_end));
        }
        this().spawn_reconcilers();
        task::spawn(this().probe_peers());
        task::spawn(this().sync_clock());
        task::spawn(this().check_consistency());
        task::spawn(this().watch_replicas());
        task::spawn(this().retire_replicas());
        task::spawn(this().follow_epochs());
        task::spawn(this().watch_neighbors());
        let shortages = self.config.settings.ceiling.shortages();
        let (groups, lifecycle) = (Arc::clone(&self.groups), Arc::clone(&self.lifecycle));
        // Not `task::spawn`: this task needs no random numbers of a simulation.
        tokio::spawn(idle_memory::release(shortages, groups, lifecycle));
    }

    /// Starts all that serves the requests of clients, operators and other nodes.
    fn start_services(self: Arc<Self>) -> Member {
        let (groups, lifecycle) = (|| Arc::clone(&self.groups), || Arc::clone(&self.lifecycle));
        let (read_index, reads) = read_index::channel();
        task::spawn(Arc::clone(&self).confirm_reads(reads));
        let (creations, queue) = creation::channel();
        let creator = ReplicaCreator {
            groups: groups(),
            factory: Arc::clone(&self.factory),
            lifecycle: lifecycle(),
        };
        task::spawn(creator.run(queue));
        let (gates, arrivals) = GateQueue::channel();
        let local_shards = Arc::new(LocalReplicas {
            groups: groups(),
            lifecycle: lifecycle(),
            admission: AdmissionControl {
                local_memory: Arc::clone(&self.health.memory),
                peer_memory: Arc::clone(&self.peer_memory),
                full_disks: self.full_disks.subscribe(),
            },
            health: Arc::clone(&self.health),
            clock: self.clock.clone(),
            read_index,
            gates,
        });
        task::spawn(gatekeeper::run(Arc::clone(&local_shards), arrivals));
        task::spawn(Arc::clone(&self).log_events());
        let router = Router::new(LeaderClient {
            groups: groups(),
            local_shards: Arc::clone(&local_shards),
            peers: Arc::clone(&self.peers),
            lifecycle: lifecycle(),
            windows: ForwardWindows::default(),
        });
        let admin = Admin {
            groups: groups(),
            peers: Arc::clone(&self.peers),
            peer_health: self.peer_health.subscribe(),
            local_shards: Arc::clone(&local_shards),
        };
        task::spawn(Arc::clone(&self).recover_automatically(router.clone()));
        resharding::spawn(Arc::clone(&self), admin.clone(), router.clone());
        Member {
            groups: groups(),
            context: self,
            local_shards,
            router,
            admin,
            creations,
            usage: UsageBoard::default(),
        }
    }
}

/// Starts the replica of the members group, and fills the slots of the shards.
async fn start_replicas(
    (config, client): (&Config, &BootstrapClient),
    factory: &ReplicaFactory,
    node: NodeId,
    stored: StoredGroups,
) -> Result<(RaftGroup<ClusterMap>, Vec<ReplicaSlot<Replica>>), ChangeError> {
    let plan = &factory.plan;
    let is_initial = plan.node_id(client.bootstrapper().incarnation()) == Some(node);
    let voters: BTreeMap<NodeId, String> = plan
        .members_with_ids()
        .map(|(node, member)| (node, member.info.peer_addr.clone()))
        .collect();
    let members_group = match stored.members_group.replica {
        Some(replica) => factory.resume_members_group(replica).await?,
        None => factory.start_members_group(node).await?,
    };
    // Every initial member sets the same voters before it answers any message of the groups.
    // That is as if each log began with this membership. Other nodes get their replicas when
    // leaders add them.
    if is_initial && members_group.epoch() == Epoch::FIRST {
        initialize_once(&members_group, &voters).await?;
    }
    let first = ReplicaId::first(node);
    // A recovery without any data begins a later epoch with its survivor alone.
    let survivor = BTreeMap::from([(node, config.info.peer_addr.clone())]);
    let mut shards = Vec::new();
    for (shard, stored) in (0..).map(ShardId).zip(stored.shards) {
        let is_founding = shard.0 < plan.config.shards.get();
        let replica = match stored.replica {
            Some(replica) => factory.resume_shard(shard, replica).await?,
            None if is_initial && is_founding && stored.slot == SlotState::UNUSED => {
                factory.start_shard(shard, Epoch::FIRST, first).await?
            }
            None => {
                shards.push(ReplicaSlot::vacant(stored.slot));
                continue;
            }
        };
        let is_first_epoch = replica.epoch() == Epoch::FIRST;
        // A child has its own founders.
        if replica.id() == first && (is_founding || !replica.epoch().is_founding()) {
            initialize_once(&replica, if is_first_epoch { &voters } else { &survivor }).await?;
        }
        shards.push(ReplicaSlot::with(replica));
    }
    Ok((members_group, shards))
}

/// Writes the first membership, unless an earlier process has done so.
async fn initialize_once<S: StateMachine>(
    replica: &RaftGroup<S>,
    voters: &BTreeMap<NodeId, String>,
) -> Result<(), ChangeError> {
    if replica.last_position().is_some() {
        return Ok(());
    }
    replica.initialize(voters.clone()).await
}
