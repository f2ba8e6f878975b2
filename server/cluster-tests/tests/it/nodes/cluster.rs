//! A cluster whose nodes start, stop and crash on request.
//!
//! Machine 0 runs the node `n1`, and so on. A settled cluster of three has its members group led by machine 0, and
//! shard 0 by machine 1.

use std::{
    collections::BTreeSet,
    num::{NonZeroU8, NonZeroU16},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};
use trandb_common::{Key, Partitioning, Value, wire::cluster as wire};
use trandb_database::protocol::{ProtocolVersion, SUPPORTED};
use trandb_engine::{Command, Condition, LogTime, ReadReply, Reply, ShardId, VersionedValue};
use trandb_storage::{DataDir, Fsync, Journal, JournalDriver, JournalOptions, disk::SimulatedDisk};

use super::network::{Port, Switch};
use trandb_cluster::{
    bootstrap::{ClusterConfig, JOIN_ONLY},
    cluster_map::{ClusterMap, NodeInfo},
    group::Settings,
    ids::ClusterId,
    node::{
        AdminError, Config, ExitReason, GroupStatus, Node, NodeStatus, RecoveredGroup,
        RecoveryMode, RequestError, Router, StoredNode, StoredReplica, read_replicas,
    },
};

/// The shard that tests read and write.
pub(super) const SHARD: ShardId = ShardId(0);
/// The last version without epochs of the cluster. Data directories may still have it.
pub(super) const BEFORE_EPOCHS: ProtocolVersion = ProtocolVersion(12);
pub(super) const DEAD_AFTER_SECONDS: u64 = 8;
/// The size of a segment of the journal.
pub(super) const SEGMENT_BYTES: u64 = 128 << 10;
/// Time between two checks of a condition, and between two writes of a disk.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Cluster {
    pub(super) network: Switch,
    pub(super) machines: Vec<Machine>,
}

pub(super) struct Machine {
    /// The configuration of the next start.
    pub(super) config: Config,
    pub(super) disk: Option<SimulatedDisk>,
    pub(super) fsync: Fsync,
    process: Option<Process>,
}

struct Process {
    node: Node,
    port: Port,
    disk_writer: Option<JoinHandle<()>>,
}

pub(super) fn after(seconds: u64) -> Instant {
    Instant::now() + Duration::from_secs(seconds)
}

/// Waits until a condition holds. Fails if it takes longer than `seconds`.
pub(super) async fn within(seconds: u64, what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = after(seconds);
    while !holds() {
        assert!(Instant::now() < deadline, "not within {seconds} s: {what}");
        sleep(POLL_INTERVAL).await;
    }
}

/// Fails unless a condition holds for `seconds`.
pub(super) async fn throughout(seconds: u64, what: &str, mut holds: impl FnMut() -> bool) {
    let end = after(seconds);
    while Instant::now() < end {
        assert!(holds(), "not for {seconds} s: {what}");
        sleep(5 * POLL_INTERVAL).await;
    }
}

pub(super) fn name(machine: usize) -> String {
    format!("n{}", machine + 1)
}

pub(super) fn key(text: &str) -> Key {
    Key::new(text).expect("legal")
}

pub(super) fn value(text: &str) -> Value {
    Value::try_from(text).expect("legal")
}

/// A text of 32 KiB. It spans so many sectors that a power cut tears it unless it is synced.
pub(super) fn large_text() -> String {
    "v".repeat(32 << 10)
}

pub(super) fn put(name: &str, text: &str) -> Command {
    Command::Put {
        key: key(name),
        value: value(text),
        condition: Condition::default(),
    }
}

/// Loads the replicas on the disk of a node that does not run.
pub(super) fn read_directory(disk: SimulatedDisk) -> Vec<StoredReplica> {
    let (directory, options) = open_directory(disk);
    read_replicas(&directory, options).expect("a whole directory")
}

pub(super) fn open_directory(disk: SimulatedDisk) -> (DataDir, JournalOptions) {
    let directory = DataDir::on_disk(Arc::new(disk)).expect("a directory");
    let options = JournalOptions {
        segment_bytes: SEGMENT_BYTES,
        driver: JournalDriver::Owner,
        ..JournalOptions::default()
    };
    (directory, options)
}

/// The keys and values on the disk of a node that does not run, without those in its checkpoints.
pub(super) fn read_rows(disk: SimulatedDisk) -> BTreeSet<(Key, String)> {
    let replicas = read_directory(disk);
    let rows = replicas.iter().flat_map(StoredReplica::rows);
    let text = |value: Value| String::from_utf8_lossy(value.as_bytes()).into_owned();
    rows.map(|row| (row.key, text(row.found.value))).collect()
}

fn node_info(machine: usize) -> NodeInfo {
    NodeInfo {
        name: name(machine),
        peer_addr: format!("{}:8081", name(machine)),
        client_addr: format!("{}:8080", name(machine)),
        zone: String::new(),
    }
}

async fn write_journal(journal: Arc<Journal>) {
    let mut synced_at = Instant::now();
    while journal.step().is_ok() {
        sleep(POLL_INTERVAL).await;
        if journal.options().fsync == Fsync::EverySecond && synced_at.elapsed().as_secs() >= 1 {
            synced_at = Instant::now();
            // The first poll asks the next step for the sync.
            let _ = journal.sync_to(journal.end()).now_or_never();
        }
    }
}

impl Cluster {
    /// Creates the founders of a cluster with one shard of three replicas, in memory. None runs yet.
    pub(super) fn new(founders: usize) -> Self {
        let random = Arc::new(AtomicU64::new(1));
        let config = Config {
            info: node_info(0),
            seeds: (0..founders).map(|it| node_info(it).peer_addr).collect(),
            bootstrap_expect: founders,
            cluster: ClusterConfig {
                shards: NonZeroU16::MIN,
                partitioning: Partitioning::NONE,
                replicas: NonZeroU8::new(3).expect("not 0"),
                version_epoch: 1,
                outcome_bytes: 1_000_000,
                protocol: SUPPORTED.newest,
            },
            memory_limit: 1 << 30,
            settings: Settings::default(),
            dead_after: Duration::from_secs(DEAD_AFTER_SECONDS),
            recovery: RecoveryMode::Manual,
            random: Arc::new(move || u128::from(random.fetch_add(1, Ordering::Relaxed))),
            wall_clock: Arc::new(|| LogTime(1_000_000)),
        };
        let machine = |index| Machine {
            config: Config {
                info: node_info(index),
                ..config.clone()
            },
            disk: None,
            fsync: Fsync::Always,
            process: None,
        };
        Self {
            network: Switch::default(),
            machines: (0..founders).map(machine).collect(),
        }
    }

    pub(super) fn with(mut self, change: impl Fn(&mut Config)) -> Self {
        for machine in &mut self.machines {
            change(&mut machine.config);
        }
        self
    }

    pub(super) fn with_shards(self, shards: u16, replicas: u8) -> Self {
        self.with(|config| {
            config.cluster.shards = shards.try_into().expect("not 0");
            config.cluster.replicas = replicas.try_into().expect("not 0");
        })
    }

    pub(super) fn on_disks(mut self, fsync: Fsync) -> Self {
        for (seed, machine) in (1..).zip(&mut self.machines) {
            (machine.disk, machine.fsync) = (Some(SimulatedDisk::new(seed)), fsync);
        }
        self
    }

    /// Starts all nodes, and waits until the cluster has settled.
    pub(super) async fn run(mut self) -> Self {
        self.start_all();
        self.settle().await;
        self
    }

    /// Adds a machine without a disk, whose node only joins.
    pub(super) fn add(&mut self) -> usize {
        let new = self.copy(0);
        let machine = &mut self.machines[new];
        machine.config.info = node_info(new);
        machine.config.bootstrap_expect = JOIN_ONLY;
        machine.disk = None;
        new
    }

    /// Adds a machine with the configuration of another one, and a copy of its disk.
    pub(super) fn copy(&mut self, original: usize) -> usize {
        let original = &self.machines[original];
        self.machines.push(Machine {
            config: original.config.clone(),
            disk: original.disk.as_ref().map(SimulatedDisk::duplicate),
            fsync: original.fsync,
            process: None,
        });
        self.machines.len() - 1
    }

    pub(super) fn start(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        let options = JournalOptions {
            fsync: machine.fsync,
            segment_bytes: SEGMENT_BYTES,
            driver: JournalDriver::Owner,
            ..JournalOptions::default()
        };
        let stored = machine.disk.clone().map(|disk| {
            let directory = DataDir::on_disk(Arc::new(disk)).expect("a directory");
            StoredNode::load(&directory, options, &machine.config).expect("its own directory")
        });
        let journal = stored.as_ref().map(|stored| Arc::clone(stored.journal()));
        let (port, incoming) = self.network.plug(at, &machine.config.info.peer_addr);
        let node = Node::start_from(stored, machine.config.clone(), port.clone(), incoming);
        machine.process = Some(Process {
            node: node.expect("a legal configuration"),
            port,
            disk_writer: journal.map(|journal| tokio::spawn(write_journal(journal))),
        });
    }

    /// Starts the nodes that do not run.
    pub(super) fn start_all(&mut self) {
        for at in 0..self.machines.len() {
            if !self.is_running(at) {
                self.start(at);
            }
        }
    }

    /// Starts a node, and waits until it is a member.
    pub(super) async fn join(&mut self, at: usize) {
        self.start(at);
        within(5, "the node joins", || self.node(at).status().is_some()).await;
    }

    /// Cuts the power of machines.
    pub(super) fn crash(&mut self, machines: &[usize]) {
        for at in machines {
            let machine = &mut self.machines[*at];
            let process = machine.process.take().expect("a running node");
            process.port.unplug();
            // The tasks of the node end in the background, with a disk that no other node will read.
            machine.disk = machine.disk.as_ref().map(SimulatedDisk::duplicate);
            machine.disk.iter().for_each(SimulatedDisk::crash);
            tokio::spawn(async move {
                process.node.stop(Instant::now()).await;
                process.disk_writer.iter().for_each(JoinHandle::abort);
            });
        }
    }

    /// Stops a node as planned.
    pub(super) async fn stop(&mut self, at: usize) {
        self.node(at).stop(after(10)).await;
        self.crash(&[at]);
    }

    /// Restarts the nodes that ask for it, as their servers do.
    pub(super) async fn restart_yielding(&mut self) {
        for at in 0..self.machines.len() {
            if self.is_running(at) && self.exit_reason(at) == Some(ExitReason::Rejoin) {
                let successor = self.node(at).successor().expect("addresses").to_owned();
                self.stop(at).await;
                if self.machines[at].disk.is_none() {
                    self.machines[at].config.join_successor(&successor);
                }
                self.start(at);
            }
        }
    }

    /// Starts old nodes unless they run, waits until they yield, and restarts them.
    pub(super) async fn rejoin(&mut self, machines: &[usize]) {
        for at in machines {
            if !self.is_running(*at) {
                self.start(*at);
            }
            assert_eq!(self.await_exit(*at).await, ExitReason::Rejoin, "at {at}");
        }
        self.restart_yielding().await;
    }

    pub(super) async fn await_exit(&self, at: usize) -> ExitReason {
        within(20, "the node exits", || self.exit_reason(at).is_some()).await;
        self.node(at).exit_reason().await
    }

    /// Waits until all running nodes are ready, and all groups have the voters and leaders of the map.
    pub(super) async fn settle(&self) {
        let is_settled = |node: &Node| {
            let Some((status, map)) = node.status().zip(node.map()) else {
                return false;
            };
            let is_placed = |map: &ClusterMap, group: &GroupStatus| {
                let placement = group.shard.and_then(|shard| map.placement(shard));
                let placement = placement.unwrap_or(map.members_placement());
                group.leader == Some(placement.leader) && group.voters == [placement.voters.clone()]
            };
            status.ready && status.groups.iter().all(|it| is_placed(&map, it))
        };
        let processes = || self.machines.iter().filter_map(|it| it.process.as_ref());
        within(30, "the cluster settles", || {
            processes().all(|process| is_settled(&process.node))
        })
        .await;
    }

    pub(super) fn is_running(&self, at: usize) -> bool {
        self.machines[at].process.is_some()
    }

    pub(super) fn node(&self, at: usize) -> &Node {
        let process = self.machines[at].process.as_ref();
        &process.expect("a running node").node
    }

    pub(super) fn disk(&self, at: usize) -> &SimulatedDisk {
        self.machines[at].disk.as_ref().expect("a disk")
    }

    /// Copies of the checkpoints on a machine's disk.
    pub(super) fn checkpoints(&self, at: usize) -> Vec<SimulatedDisk> {
        let disk = self.disk(at).duplicate();
        disk.restart_process();
        let directory = DataDir::on_disk(Arc::new(disk.clone())).expect("a directory");
        let copy = |path: &String| disk.duplicate_folder(path.trim_start_matches("simulated/"));
        directory.checkpoints().iter().map(copy).collect()
    }

    /// The keys and values in the checkpoints of a machine.
    pub(super) fn set_aside(&self, at: usize) -> BTreeSet<(Key, String)> {
        let checkpoints = self.checkpoints(at).into_iter();
        checkpoints.flat_map(read_rows).collect()
    }

    pub(super) fn id(&self, at: usize) -> ClusterId {
        self.status(at).me.cluster
    }

    pub(super) fn router(&self, at: usize) -> &Router {
        self.node(at).router().expect("a member")
    }

    pub(super) fn status(&self, at: usize) -> NodeStatus {
        self.node(at).status().expect("a member")
    }

    pub(super) fn is_ready(&self, at: usize) -> bool {
        self.node(at).status().is_some_and(|status| status.ready)
    }

    pub(super) fn exit_reason(&self, at: usize) -> Option<ExitReason> {
        tokio::task::unconstrained(self.node(at).exit_reason()).now_or_never()
    }

    /// The member on the machine `of`, as `/cluster` shows it at the machine `at`.
    pub(super) fn member(&self, at: usize, of: usize) -> wire::MemberStatus {
        let mut members = self.status(at).report().report.status.members.into_iter();
        let member = members.find(|member| member.name == name(of));
        member.expect("a member")
    }

    /// The problems that `/cluster` shows at a machine, such as `n2 disk_full`.
    pub(super) fn problems(&self, at: usize) -> Vec<String> {
        let problems = self.status(at).report().problems.into_iter();
        problems
            .map(|it| format!("{} {}", it.member, it.kind))
            .collect()
    }

    pub(super) async fn remove(&self, at: usize, removed: usize) {
        let done = self.node(at).remove_member(&name(removed), after(5)).await;
        assert_eq!(done, Ok(()));
    }

    pub(super) async fn recover(
        &self,
        at: usize,
        dead: &[usize],
    ) -> Result<Vec<RecoveredGroup>, AdminError> {
        let dead: Vec<_> = dead.iter().copied().map(name).collect();
        self.node(at).recover(&dead, &[], after(10)).await
    }

    pub(super) async fn plan(
        &self,
        at: usize,
        dead: &[usize],
    ) -> Result<wire::RecoveryPlan, AdminError> {
        let dead: Vec<_> = dead.iter().copied().map(name).collect();
        self.node(at).plan_recovery(&dead, &[]).await
    }

    /// Sends a command once, and waits for a second at most.
    pub(super) async fn execute(
        &self,
        at: usize,
        command: &Command,
    ) -> Result<Reply, RequestError> {
        self.router(at).execute(SHARD, command, after(1)).await
    }

    /// Writes a key. Waits for an election if necessary.
    pub(super) async fn write(&self, at: usize, name: &str, text: &str) {
        let deadline = after(10);
        while let Err(error) = self.execute(at, &put(name, text)).await {
            assert!(Instant::now() < deadline, "no write: {error}");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Reads a key within `seconds`.
    pub(super) async fn try_read(
        &self,
        at: usize,
        name: &str,
        seconds: u64,
    ) -> Result<Option<VersionedValue>, RequestError> {
        match self
            .router(at)
            .read(SHARD, &key(name), after(seconds))
            .await?
        {
            ReadReply::Done(found) => Ok(found),
            ReadReply::Expiring(found, _) => Ok(Some(found)),
            ReadReply::Locked(holder) => panic!("locked by {holder:?}"),
        }
    }

    /// Reads a key that must exist. Waits for an election if necessary.
    pub(super) async fn read(&self, at: usize, name: &str) -> VersionedValue {
        let found = self.try_read(at, name, 10).await.expect("a leader");
        found.expect("the key exists")
    }

    /// Fails unless a node reads `text` in the key `k`.
    pub(super) async fn assert_serves(&self, at: usize, text: &str) {
        assert_eq!(self.read(at, "k").await.value, value(text), "at {at}");
    }

    /// Fails if a node serves a read or a write. It need not have joined.
    pub(super) async fn assert_serves_nothing(&self, at: usize) {
        if self.node(at).router().is_some() {
            self.assert_unavailable(at).await;
            assert!(self.execute(at, &put("k", "refused")).await.is_err());
        }
        assert!(!self.is_ready(at));
    }

    /// Fails unless a node refuses reads for three seconds.
    pub(super) async fn assert_unavailable(&self, at: usize) {
        let read = self.try_read(at, "k", 3).await;
        assert_eq!(read.map(drop), Err(RequestError::Unavailable));
    }
}
