//! A member of a cluster: its replicas, what it offers to callers, and its background loops.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, atomic::AtomicBool},
    time::Duration,
};

use tokio::sync::{Semaphore, watch};
use trandb_database::{clock::Clock, task};
use trandb_engine::ShardId;

use super::{
    config::Config,
    disk::{AddressHistory, NodeDisk, StoredGroups},
    event_log,
    health::{
        clock_sync::ClockSync, consistency::ConsistencyCheck, failure_detector::FailureDetector,
        lag_detector::LagDetector, local_health::LocalHealth, peer_health::PeerHealth,
        status::StatusReporter, usage_board::UsageBoard,
    },
    lifecycle::Lifecycle,
    membership::{admin::Admin, bootstrap_client::BootstrapClient, relocation::Relocation},
    memory::PeerMemory,
    reconciler::Reconciler,
    recovery::{AutomaticRecovery, EpochFollower, Participant},
    replicas::{
        checkpoints::stored_end,
        creation::{self, CreationSender, ReplicaCreator},
        factory::ReplicaFactory,
        groups::Groups,
        known_layout::KnownLayout,
        slot::ReplicaSlot,
        snapshot_scheduler::SnapshotScheduler,
    },
    requests::{
        admission::AdmissionControl,
        forward_window::ForwardWindows,
        gate_queue::GateQueue,
        gatekeeper,
        leader_client::LeaderClient,
        local_replicas::LocalReplicas,
        read_index::{self, ReadIndex, ReadIndexSender},
        router::Router,
    },
    resharding,
    supervision::{
        catch_up::CatchUp, prober::Prober, retirement::ReplicaRetirement, watchdog::ReplicaWatchdog,
    },
};
use crate::{
    cluster_map::{BootstrapPlan, ClusterMap},
    group::{
        ChangeError, Group as _, RaftGroup, ReplicaId, SlotState, SnapshotPermits, StateMachine,
    },
    ids::{Epoch, NodeId},
    limits::MEMBERSHIP_CHANGES_MAX,
    peer::Peers,
};

/// Time between two updates of the checkpoints.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);

/// A member of a cluster.
pub(super) struct Member {
    pub(super) recovery: Arc<Participant>,
    pub(super) groups: Arc<Groups>,
    pub(super) local_shards: Arc<LocalReplicas>,
    pub(super) router: Router,
    pub(super) admin: Admin,
    pub(super) status: Arc<StatusReporter>,
    pub(super) creations: CreationSender,
    pub(super) usage: UsageBoard,
}

/// Starts a node that has joined its cluster.
pub(super) struct MemberBuilder {
    pub(super) config: Config,
    pub(super) client: Arc<BootstrapClient>,
    pub(super) peers: Arc<Peers>,
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) clock: Clock,
    pub(super) health: Arc<LocalHealth>,
    pub(super) disk: Option<Arc<NodeDisk>>,
    /// The newest cluster map of the other nodes, unless this node founds its cluster.
    pub(super) newest_map: Option<ClusterMap>,
    pub(super) history: AddressHistory,
}

impl MemberBuilder {
    /// Starts the replicas and loops of the member `node`, in the cluster that was created from
    /// `plan`. `stored` has its groups if it has restarted with its data.
    ///
    /// # Errors
    ///
    /// The settings of the groups are invalid.
    pub(super) async fn start(
        self,
        plan: BootstrapPlan,
        node: NodeId,
        stored: Option<StoredGroups>,
    ) -> Result<Member, ChangeError> {
        let has_restarted = stored.is_some();
        let stored = stored.unwrap_or_else(|| StoredGroups::new(&plan, &self.config.settings));
        if node == NodeId(1) && !has_restarted {
            // This node has initiated the cluster, so no other one could tell it the time.
            self.clock.advance_to((self.config.wall_clock)());
        }
        let factory = Arc::new(ReplicaFactory {
            layout: Arc::new(KnownLayout::new(plan.config.layout())),
            plan,
            settings: self.config.settings.clone(),
            peers: Arc::clone(&self.peers),
            memory: Arc::clone(&self.health.memory),
            snapshot_permits: SnapshotPermits::default(),
            stores: self
                .disk
                .as_ref()
                .map(|disk| stored.stores(disk.journal()))
                .unwrap_or_default(),
        });
        let mut groups = self.start_groups(&factory, node, stored).await?;
        let is_frozen = |disk: &Arc<NodeDisk>| disk.is_frozen(factory.plan.cluster);
        groups.is_frozen = self.disk.as_ref().is_some_and(is_frozen).into();
        groups.awaits_majority = has_restarted.into();
        let groups = Arc::new(groups);
        // The cluster's time stands still while all nodes are down. The time of an outdated replica does not count: the
        // recovered cluster may be far behind it, and a jump would end its watches.
        let slots = groups.shards().map(|(_, slot)| slot);
        for replica in slots.filter_map(ReplicaSlot::current_replica) {
            // The last entries are applied only after an election. Their time counts now: it would otherwise
            // reach the other shards later, as a jump.
            let times = replica
                .unapplied_commands()
                .filter_map(|command| command.time());
            self.clock.advance_to(times.max().unwrap_or_default());
            self.clock
                .advance_to(replica.read_with(|replica| replica.shard().clock()));
            self.clock.advance_to(
                replica
                    .read_with(|replica| replica.shard().change_log_end())
                    .unwrap_or_default(),
            );
        }
        if groups.awaits_upgrade() && has_restarted {
            tracing::warn!(
                version = %groups.map(ClusterMap::protocol),
                "this node serves nothing until a majority with this release has raised the stored protocol version"
            );
        }
        self.spawn_relocation(&groups);
        self.spawn_disk_loops(&groups, &factory);
        let has_caught_up = self.spawn_catch_up(&groups, has_restarted);
        Ok(self.start_services(groups, factory, has_caught_up))
    }

    /// A node without a data directory cannot move: it joins as a new one.
    fn spawn_relocation(&self, groups: &Arc<Groups>) {
        if let Some(disk) = &self.disk {
            let relocation = Relocation {
                groups: Arc::clone(groups),
                peers: Arc::clone(&self.peers),
                client: Arc::clone(&self.client),
                lifecycle: Arc::clone(&self.lifecycle),
                disk: Arc::clone(disk),
                seeds: self.config.seeds.clone(),
                history: self.history.clone(),
            };
            task::spawn(relocation.run());
        }
    }

    fn spawn_disk_loops(&self, groups: &Arc<Groups>, factory: &ReplicaFactory) {
        if let Some(disk) = &self.disk {
            let memory = Arc::clone(&self.health.memory);
            disk.journal()
                .hold_reserve(move || memory.budget.snapshot_bytes());
            let scheduler = SnapshotScheduler {
                groups: Arc::clone(groups),
                journal: Arc::clone(disk.journal()),
                stores: factory.stores.clone(),
                lifecycle: Arc::clone(&self.lifecycle),
            };
            task::spawn(scheduler.run());
            let (groups, journal) = (Arc::clone(groups), Arc::clone(disk.journal()));
            let lifecycle = Arc::clone(&self.lifecycle);
            task::spawn(async move {
                while !lifecycle.is_stopping() {
                    let replicas = groups.replicas().filter_map(|it| stored_end(&it));
                    groups
                        .checkpoints
                        .update(Arc::clone(&journal), replicas)
                        .await;
                    lifecycle.next_round(CHECKPOINT_INTERVAL).await;
                }
            });
        }
    }

    /// Returns the flag that is set once the node has caught up.
    fn spawn_catch_up(&self, groups: &Arc<Groups>, has_restarted: bool) -> Arc<AtomicBool> {
        let is_done = Arc::new(AtomicBool::new(!has_restarted));
        if has_restarted {
            let catch_up = CatchUp {
                groups: Arc::clone(groups),
                peers: Arc::clone(&self.peers),
                lifecycle: Arc::clone(&self.lifecycle),
                is_done: Arc::clone(&is_done),
            };
            task::spawn(catch_up.run());
        }
        is_done
    }

    fn start_services(
        &self,
        groups: Arc<Groups>,
        factory: Arc<ReplicaFactory>,
        has_caught_up: Arc<AtomicBool>,
    ) -> Member {
        let read_index = self.spawn_read_index(&groups);
        let creations = self.spawn_replica_creator(&groups, &factory);
        let (peer_health_sender, peer_health) = watch::channel(PeerHealth::default());
        self.spawn_reconciler(&groups, peer_health.clone());
        let admission = self.spawn_prober(&groups, peer_health_sender, &has_caught_up);
        let diverged = self.spawn_consistency_check(&groups);
        self.spawn_replica_loops(&groups, Arc::clone(&factory));
        let shortages = self.config.settings.ceiling.shortages();
        // Not `task::spawn`: this task needs no random numbers of a simulation.
        tokio::spawn(super::replicas::shedding::run(
            shortages,
            Arc::clone(&groups),
            Arc::clone(&self.lifecycle),
        ));
        let (gates, arrivals) = GateQueue::channel();
        let local_shards = Arc::new(LocalReplicas {
            groups: Arc::clone(&groups),
            lifecycle: Arc::clone(&self.lifecycle),
            admission,
            health: Arc::clone(&self.health),
            clock: self.clock.clone(),
            read_index,
            gates,
        });
        task::spawn(gatekeeper::run(Arc::clone(&local_shards), arrivals));
        let status = Arc::new(StatusReporter {
            groups: Arc::clone(&groups),
            local_health: Arc::clone(&self.health),
            peer_health: peer_health.clone(),
            diverged,
            has_been_ready: AtomicBool::new(false),
            has_caught_up,
        });
        task::spawn(event_log::run(
            Arc::clone(&status),
            Arc::clone(&self.lifecycle),
        ));
        let router = Router::new(LeaderClient {
            groups: Arc::clone(&groups),
            local_shards: Arc::clone(&local_shards),
            peers: Arc::clone(&self.peers),
            lifecycle: Arc::clone(&self.lifecycle),
            windows: ForwardWindows::default(),
        });
        let recovery = Arc::new(Participant {
            config: self.config.clone(),
            groups: Arc::clone(&groups),
            client: Arc::clone(&self.client),
            lifecycle: Arc::clone(&self.lifecycle),
            step: Mutex::default(),
        });
        let health = Arc::clone(&self.health);
        task::spawn(Arc::clone(&recovery).watch_neighbors(health, peer_health.clone()));
        let admin = Admin {
            groups: Arc::clone(&groups),
            peers: Arc::clone(&self.peers),
            peer_health,
            local_shards: Arc::clone(&local_shards),
        };
        self.spawn_automatic_recovery(&groups, router.clone());
        resharding::spawn(
            admin.clone(),
            router.clone(),
            factory,
            Arc::clone(&self.config.random),
        );
        Member {
            recovery,
            groups,
            local_shards,
            router,
            admin,
            status,
            creations,
            usage: UsageBoard::default(),
        }
    }

    async fn start_groups(
        &self,
        factory: &ReplicaFactory,
        node: NodeId,
        stored: StoredGroups,
    ) -> Result<Groups, ChangeError> {
        let plan = &factory.plan;
        let is_initial = plan.node_id(self.client.bootstrapper().incarnation()) == Some(node);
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
        let survivor = BTreeMap::from([(node, self.config.info.peer_addr.clone())]);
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
        let maps = stored
            .fetched_map
            .into_iter()
            .chain(self.newest_map.clone());
        let (map, layout) = (
            maps.max_by_key(ClusterMap::revision),
            Arc::clone(&factory.layout),
        );
        Ok(Groups::new(
            node,
            &self.config,
            &self.peers,
            members_group,
            shards,
            layout,
            map,
        ))
    }

    fn spawn_read_index(&self, groups: &Arc<Groups>) -> ReadIndexSender {
        let (reads, queue) = read_index::channel();
        let read_index = ReadIndex {
            groups: Arc::clone(groups),
            peers: Arc::clone(&self.peers),
            lifecycle: Arc::clone(&self.lifecycle),
        };
        task::spawn(read_index.run(queue));
        reads
    }

    /// Returns the queue for the replicas to create.
    fn spawn_replica_creator(
        &self,
        groups: &Arc<Groups>,
        factory: &Arc<ReplicaFactory>,
    ) -> CreationSender {
        let (creations, queue) = creation::channel();
        let creator = ReplicaCreator {
            groups: Arc::clone(groups),
            factory: Arc::clone(factory),
            lifecycle: Arc::clone(&self.lifecycle),
        };
        task::spawn(creator.run(queue));
        creations
    }

    fn spawn_reconciler(&self, groups: &Arc<Groups>, peer_health: watch::Receiver<PeerHealth>) {
        let reconciler = Reconciler {
            groups: Arc::clone(groups),
            lifecycle: Arc::clone(&self.lifecycle),
            peers: Arc::clone(&self.peers),
            local_health: Arc::clone(&self.health),
            peer_health,
            change_permits: Semaphore::new(MEMBERSHIP_CHANGES_MAX),
        };
        reconciler.spawn();
    }

    /// Returns the admission control, which the prober keeps up to date.
    fn spawn_prober(
        &self,
        groups: &Arc<Groups>,
        peer_health: watch::Sender<PeerHealth>,
        has_caught_up: &Arc<AtomicBool>,
    ) -> AdmissionControl {
        let (full_disks_sender, full_disks) = watch::channel(BTreeSet::new());
        let peer_memory = Arc::new(PeerMemory::default());
        let prober = Prober {
            seeds: self.config.seeds.clone(),
            groups: Arc::clone(groups),
            peers: Arc::clone(&self.peers),
            client: Arc::clone(&self.client),
            lifecycle: Arc::clone(&self.lifecycle),
            has_caught_up: Arc::clone(has_caught_up),
            clock: self.clock.clone(),
            peer_memory: Arc::clone(&peer_memory),
            full_disks: full_disks_sender,
            offered_version: self.config.cluster.protocol,
            detector: FailureDetector::new(self.config.dead_after),
            lag_detector: LagDetector::default(),
            local_health: Arc::clone(&self.health),
            peer_health,
        };
        task::spawn(prober.run());
        let sync = ClockSync {
            groups: Arc::clone(groups),
            peers: Arc::clone(&self.peers),
            lifecycle: Arc::clone(&self.lifecycle),
            clock: self.clock.clone(),
        };
        task::spawn(sync.run());
        AdmissionControl {
            local_memory: Arc::clone(&self.health.memory),
            peer_memory,
            full_disks,
        }
    }

    /// Spawns the consistency check. Returns the shards whose replicas differ.
    fn spawn_consistency_check(&self, groups: &Arc<Groups>) -> watch::Receiver<BTreeSet<ShardId>> {
        let (sender, diverged) = watch::channel(BTreeSet::new());
        let check = ConsistencyCheck {
            groups: Arc::clone(groups),
            peers: Arc::clone(&self.peers),
            lifecycle: Arc::clone(&self.lifecycle),
            diverged: sender,
        };
        task::spawn(check.run());
        diverged
    }

    fn spawn_automatic_recovery(&self, groups: &Arc<Groups>, router: Router) {
        let recovery = AutomaticRecovery {
            groups: Arc::clone(groups),
            peers: Arc::clone(&self.peers),
            lifecycle: Arc::clone(&self.lifecycle),
            router,
            mode: self.config.recovery,
        };
        task::spawn(recovery.run());
    }

    /// Spawns the loops that watch, retire and recover replicas.
    fn spawn_replica_loops(&self, groups: &Arc<Groups>, factory: Arc<ReplicaFactory>) {
        let watchdog = ReplicaWatchdog {
            groups: Arc::clone(groups),
            peers: Arc::clone(&self.peers),
            lifecycle: Arc::clone(&self.lifecycle),
        };
        let retirement = ReplicaRetirement {
            groups: Arc::clone(groups),
            peers: Arc::clone(&self.peers),
            lifecycle: Arc::clone(&self.lifecycle),
            health: Arc::clone(&self.health),
        };
        let epoch_follower = EpochFollower {
            groups: Arc::clone(groups),
            factory,
            lifecycle: Arc::clone(&self.lifecycle),
            disk: self.disk.clone(),
        };
        task::spawn(watchdog.run());
        task::spawn(retirement.run());
        task::spawn(epoch_follower.run());
    }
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
