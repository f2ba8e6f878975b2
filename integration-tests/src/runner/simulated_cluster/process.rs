//! A simulated server process: everything but the sockets.

use std::{
    io,
    num::{NonZeroU8, NonZeroU16},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, future::OptionFuture, stream};
use http::{Request, Response};
use tokio::{
    sync::{Notify, mpsc, oneshot},
    time::{Instant, timeout},
};
use trandb_client::{BodyStream, Endpoint, TransportError};
use trandb_cluster::{
    bootstrap::ClusterConfig,
    cluster_map::NodeInfo,
    group,
    node::{Config, ExitReason, Node, ProblemKind, RecoveryMode},
    node_health::SplitObstacle,
    peer::network::Network,
    replicated::ReplicatedShards,
};
use trandb_database::{Database, hook::Hooked, transactions::TransactionContext};
use trandb_engine::LogTime;
use trandb_http::Phase;
use trandb_server::{App, http::ServerShards};
use trandb_simulation::{
    SharedState, SimulatedListener, SimulatedNetwork, host_name, load_node, random_source, spawn,
    with_seed, zone_name,
};
use trandb_storage::{Fsync, Journal, JournalFailed, disk::SimulatedDisk};

use super::{
    failpoints::Failpoints,
    machine::{COPY_OFFSET, node_name},
    single_server, stale_reader,
    state::{ChunkSender, ClusterState, Process, QueuedRequest, SharedCluster},
};
use crate::{
    faults::{
        memory_pressure,
        network::{Backend, Upload},
        shards::{FaultInjector, FaultyShards, without_faults},
        weak_spots::{Injector, disk::WeakDisk},
    },
    programs,
    runner::{
        instrumentation::Instrumentation,
        service::{InProcessBackend, http_settings},
        wall_clock,
    },
    scenario::{ClusterPlan, Scenario},
};

/// Time that a graceful stop allows for requests.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const NODE_STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for one `trandb cluster recover`.
pub(super) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Parts shared by all processes of a run.
pub(super) struct RunContext {
    pub(super) scenario: Scenario,
    pub(super) plan: ClusterPlan,
    pub(super) instrumentation: Instrumentation,
    /// Set when no more faults are injected.
    pub(super) faults_ended: Arc<AtomicBool>,
    /// Whether the weak spots of the plan are weak now.
    pub(super) is_weak: Arc<AtomicBool>,
}

/// Client URL of a host.
pub(super) fn endpoint(host: usize) -> String {
    format!("http://{}", host_name(host))
}

/// Backend that queues requests for the processes. A deployment has a load balancer, which skips hosts that are down.
pub(super) struct ProcessBackend(pub(super) SharedCluster);

impl Backend for ProcessBackend {
    async fn open(
        &self,
        to: &Endpoint,
        request: Request<Bytes>,
    ) -> Result<Response<BodyStream>, TransportError> {
        let (chunks, mut body) = mpsc::channel(1);
        let head = self
            .enqueue(to, request, Upload::Whole, Some(chunks))
            .await?;
        Ok(head.map(|_| stream::poll_fn(move |cx| body.poll_recv(cx)).boxed()))
    }

    async fn deliver(
        &self,
        to: &Endpoint,
        request: Request<Bytes>,
        upload: Upload,
    ) -> Result<Response<Bytes>, TransportError> {
        self.enqueue(to, request, upload, None).await
    }
}

impl ProcessBackend {
    async fn enqueue(
        &self,
        to: &Endpoint,
        request: Request<Bytes>,
        upload: Upload,
        chunks: Option<ChunkSender>,
    ) -> Result<Response<Bytes>, TransportError> {
        let (sender, response) = oneshot::channel();
        let request = QueuedRequest {
            endpoint: to.clone(),
            request,
            upload,
            response: sender,
            chunks,
        };
        let text = to.to_string();
        let sent = {
            let cluster = self.0.lock();
            let mut processes = cluster.processes.iter();
            let process = processes.find(|(host, _)| endpoint(**host) == text);
            let is_balanced = !cluster.machines.is_empty();
            let process =
                process.or_else(|| cluster.processes.first_key_value().filter(|_| is_balanced));
            process.is_some_and(|(_, process)| process.requests.send(request).is_ok())
        };
        if !sent {
            return Err(TransportError::not_sent("no process at this address"));
        }
        let ended = |_| Err(TransportError::maybe_sent("the process has ended"));
        response.await.unwrap_or_else(ended)
    }
}

/// Runs a process on `host` until it is crashed or stopped.
pub(super) async fn run(
    host: usize,
    context: Arc<RunContext>,
    cluster: SharedCluster,
) -> turmoil::Result {
    let incarnation = {
        let mut cluster = cluster.lock();
        cluster.incarnations += 1;
        cluster.incarnations
    };
    let seed = context.scenario.seed.0 ^ (incarnation << 32);
    with_seed(seed, run_process(host, incarnation, context, cluster)).await
}

fn node_config(
    host: usize,
    incarnation: u64,
    context: &RunContext,
    cluster: &ClusterState,
) -> Config {
    let RunContext { scenario, plan, .. } = context;
    let rng = scenario.seed.rng(&format!("node {incarnation}"));
    let machine = cluster.machines.get(&host);
    let founds = machine.map_or(host <= plan.initial_hosts, |machine| machine.is_founder);
    // The operator of a deployment lists all hosts, once the cluster exists.
    let seeds = if founds && (machine.is_none() || incarnation <= plan.initial_hosts as u64) {
        plan.initial_hosts
    } else {
        plan.hosts
    };
    let seeds: Vec<_> = if host > COPY_OFFSET {
        let copies = cluster.machines.range(COPY_OFFSET..);
        let in_use = copies.filter(|(_, machine)| machine.is_apart);
        in_use.map(|(host, _)| *host).collect()
    } else {
        (1..=seeds).collect()
    };
    let held_protocol = plan
        .held_protocol
        .filter(|_| !machine.is_some_and(|it| it.is_upgraded));
    let has_zones = scenario.deployment().is_some_and(|it| it.has_zones);
    let (faults_ended, tally) = (
        Arc::clone(&context.faults_ended),
        context.instrumentation.tally.clone(),
    );
    let ceiling = memory_pressure::start(
        scenario,
        incarnation,
        move || faults_ended.load(Ordering::Relaxed),
        move || tally.count(memory_pressure::CEILING_EXCEEDED),
    );
    Config {
        info: NodeInfo {
            name: node_name(host),
            peer_addr: cluster.peer_address(host),
            client_addr: host_name(host),
            zone: if has_zones {
                zone_name(host % COPY_OFFSET)
            } else {
                String::new()
            },
        },
        seeds: seeds.iter().map(|it| cluster.peer_address(*it)).collect(),
        bootstrap_expect: if founds {
            plan.initial_hosts
        } else {
            usize::MAX
        },
        cluster: ClusterConfig {
            shards: shard_count(scenario),
            partitioning: scenario.founding_layout().partitioning().clone(),
            replicas: NonZeroU8::new(plan.replicas).unwrap_or(NonZeroU8::MIN),
            version_epoch: scenario.setup.epoch,
            outcome_bytes: trandb_common::limits::OUTCOME_BYTES_MAX,
            protocol: held_protocol.unwrap_or(trandb_database::protocol::SUPPORTED.newest),
        },
        memory_limit: scenario.setup.memory_bytes_max,
        // In half of the runs an isolated node is soon considered dead.
        dead_after: Duration::from_secs(if scenario.setup.epoch % 2 == 0 { 3 } else { 30 }),
        recovery: match scenario.setup.epoch % 5 {
            3 | 4 => RecoveryMode::Auto,
            _ => RecoveryMode::Manual,
        },
        settings: group::Settings {
            read_lease: scenario.setup.epoch % 3 == 0,
            ceiling,
            log_compact_at_bytes: plan.log_compact_at_bytes,
            log_retain_bytes: plan.log_compact_at_bytes / 4,
            // Small chunks, so that a snapshot has several.
            snapshot_chunk_bytes: 2_000,
            ..group::Settings::default()
        },
        random: random_source(rng),
        wall_clock: node_clock(host, incarnation, plan),
    }
}

fn shard_count(scenario: &Scenario) -> NonZeroU16 {
    NonZeroU16::new(scenario.setup.shards).expect("a scenario has shards")
}

/// Returns the wall clock of a process, with an offset of the plan. Only one host's clock steps while it is down.
fn node_clock(
    host: usize,
    incarnation: u64,
    plan: &ClusterPlan,
) -> Arc<dyn Fn() -> LogTime + Send + Sync> {
    let clocks = plan.clock_offsets_ms.iter().cycle();
    let place = match host % COPY_OFFSET {
        1 => usize::try_from(incarnation).expect("a short run"),
        other => other,
    };
    let ahead = clocks.copied().nth(place).unwrap_or(0);
    Arc::new(move || LogTime(wall_clock::now() + ahead))
}

/// Creates the transaction ids and clock of a process.
fn transaction_context(
    incarnation: u64,
    service: u64,
    context: &RunContext,
    node: &Node,
) -> TransactionContext {
    let unique = context.scenario.setup.epoch ^ (4 * incarnation + service);
    TransactionContext::with_clock(unique, node.clock())
}

async fn run_process(
    host: usize,
    incarnation: u64,
    context: Arc<RunContext>,
    cluster: SharedCluster,
) -> turmoil::Result {
    let scenario = &context.scenario;
    let seed = scenario.seed.0 ^ (incarnation << 24);
    let (used, is_single_server) = match cluster.lock().machines.get_mut(&host) {
        Some(machine) => (
            Some(machine.boot(incarnation, seed)),
            machine.is_single_server,
        ),
        None => (None, false),
    };
    let stop = Arc::new(Notify::new());
    let mut journal = None;
    let (node, database) = match &used {
        Some(used) if is_single_server => (
            None,
            single_server::start(&used.disk, scenario, incarnation).await?,
        ),
        _ => {
            let disk = used.as_ref().map(|used| &used.disk);
            let node;
            (node, journal) =
                start_node(host, (incarnation, seed), disk, &context, &cluster).await?;
            let database = start_database(host, incarnation, &node, &context, &cluster);
            cluster
                .lock()
                .admin
                .open(host, &node, scenario.partitioning());
            (Some(node), database)
        }
    };
    let app = App::with_layers(
        database,
        http_settings(&scenario.setup),
        programs::layers(scenario),
    );
    let exit_reason = SharedState::default();
    if let Some(node) = node.clone() {
        let is_deployed = used.is_some();
        spawn(stop_at_exit(
            node.clone(),
            is_deployed,
            Arc::clone(&stop),
            exit_reason.clone(),
        ));
        if is_deployed {
            spawn(run_recoveries(host, node, cluster.clone()));
        }
    }
    if node.is_none() || programs::has_one_database(scenario) {
        let app = app.clone();
        spawn(async move { app.database().run_maintenance().await });
    }
    let reads_stale = stale_reader::run(
        app.clone(),
        node.clone(),
        incarnation,
        scenario,
        &context.instrumentation,
    );
    let (requests, queue) = mpsc::unbounded_channel();
    let process = Process {
        incarnation: used.map_or(incarnation, |used| used.first_process),
        node: node.clone(),
        requests,
        stop: Arc::clone(&stop),
    };
    cluster.lock().side_of(host).insert(host, process);
    tokio::select! {
        biased;
        Some(error) = OptionFuture::from(journal.as_deref().map(Journal::failed)) => {
            return record_disk_failure(&mut cluster.lock(), host, &context.plan, error);
        }
        () = serve(&app, queue, &stop) => {}
        never = reads_stale => match never {},
    }
    if let Some(node) = node {
        node.stop(Instant::now() + NODE_STOP_TIMEOUT).await;
    }
    let mut cluster = cluster.lock();
    cluster.remove_process(host);
    let Some(reason) = exit_reason.lock().take() else {
        return Ok(());
    };
    let trace = &context.instrumentation.trace;
    trace.log("run", format_args!("exit of host {host}: {reason:?}"));
    record_exit(&mut cluster, host, reason)
}

/// Ends a process whose journal has failed, like the binary. Only a weak spot can deny a write the reserve's space.
fn record_disk_failure(
    cluster: &mut ClusterState,
    host: usize,
    plan: &ClusterPlan,
    error: JournalFailed,
) -> turmoil::Result {
    plan.weak_spots.ok_or(error)?;
    cluster.remove_process(host);
    cluster.failed.push(host);
    Ok(())
}

/// Records the exit of a node, or fails if it has no good reason.
fn record_exit(cluster: &mut ClusterState, host: usize, reason: ExitReason) -> turmoil::Result {
    if let Some(machine) = cluster.machines.get_mut(&host) {
        if let Some(role) = machine.must_stay {
            return Err(format!("{role} exits: {reason:?} at host {host}").into());
        }
        // An old node that exits has left its side.
        machine.is_apart &= host > COPY_OFFSET;
    }
    match reason {
        ExitReason::Removed
        | ExitReason::Superseded(_)
        | ExitReason::Copy
        | ExitReason::MovedOn => {
            cluster.removed.push(host);
        }
        ExitReason::Rejoin => cluster.rejoining.push(host),
        ExitReason::OtherCluster { .. } if cluster.machine(host).may_meet_ancestor => {}
        _ => return Err(format!("the node of host {host} must exit: {reason:?}").into()),
    }
    Ok(())
}

async fn start_node(
    host: usize,
    (incarnation, seed): (u64, u64),
    disk: Option<&SimulatedDisk>,
    context: &RunContext,
    cluster: &SharedCluster,
) -> turmoil::Result<(Node, Option<Arc<Journal>>)> {
    let port = cluster.lock().peer_port(host);
    let injector = context.plan.weak_spots.map(|spots| {
        let Instrumentation { tally, trace, .. } = &context.instrumentation;
        let rng = (context.scenario.seed).rng(&format!("hits at the node {incarnation}"));
        let is_weak = Arc::clone(&context.is_weak);
        spots.injector(rng, move || is_weak.load(Ordering::Relaxed), (tally, trace))
    });
    let listener = SimulatedListener::bind_at(port).await?;
    let listener = listener.with_interceptor(injector.clone().map(Injector::interceptor));
    let config = node_config(host, incarnation, context, &cluster.lock());
    let mut stored = None;
    if let Some(disk) = disk {
        let is_lazy = context
            .scenario
            .deployment()
            .is_some_and(|it| it.has_lazy_syncs);
        let fsync = if is_lazy {
            Fsync::EverySecond
        } else {
            Fsync::Always
        };
        single_server::convert(disk, &config)?;
        let disk = WeakDisk::new(disk);
        stored = Some(load_node(Arc::new(disk.clone()), fsync, &config, seed)?);
        disk.weaken(injector);
    }
    let network = WatchedNetwork {
        host,
        cluster: cluster.clone(),
    };
    let journal = stored.as_ref().map(|it| Arc::clone(it.journal()));
    Ok((
        Node::start_from(stored, config, network, listener)?,
        journal,
    ))
}

/// The network of one host. It notes the first call of a copy to its original.
#[derive(Clone)]
struct WatchedNetwork {
    host: usize,
    cluster: SharedCluster,
}

impl Network for WatchedNetwork {
    type Stream = <SimulatedNetwork as Network>::Stream;

    async fn connect(&self, at: &str) -> io::Result<Self::Stream> {
        let is_original = |host| at.split(':').next() == Some(&host_name(host));
        if self.host > COPY_OFFSET && (1..COPY_OFFSET).any(is_original) {
            let call = format!("host {} has called {at}", self.host);
            self.cluster.lock().stray_call.get_or_insert(call);
        }
        SimulatedNetwork.connect(at).await
    }
}

/// Returns the database on a node's shards, and spawns the maintenance unless that database runs it.
fn start_database(
    host: usize,
    incarnation: u64,
    node: &Node,
    context: &RunContext,
    cluster: &SharedCluster,
) -> Database<ServerShards> {
    let RunContext {
        scenario,
        instrumentation,
        ..
    } = context;
    let replicated = ReplicatedShards::new(node.clone(), scenario.founding_layout());
    let open = replicated.open();
    spawn(async move {
        open.await.expect("the same layout");
    });
    let with_failpoints = Hooked::new(
        replicated,
        Failpoints {
            host,
            cluster: cluster.clone(),
            kinds: SharedState::default(),
        },
    );
    let mut shards = ServerShards::boxed(with_failpoints);
    if let Some(spots) = scenario.shard_faults.weak_spots {
        let Instrumentation { tally, trace, .. } = instrumentation;
        let rng = scenario.seed.rng(&format!("hits {incarnation}"));
        let ended = Arc::clone(&context.faults_ended);
        shards = spots.weaken(shards, rng, ended, (tally, trace));
    }
    let shards = FaultyShards::new(
        shards,
        FaultInjector::new(
            scenario.shard_faults.clone(),
            scenario.seed.rng(&format!("seam {incarnation}")),
            instrumentation.tally.clone(),
            instrumentation.trace.clone(),
        )
        .with_off_switch(Arc::clone(&context.faults_ended)),
    );
    // The resolver never crashes.
    let resolver = Database::new(
        ServerShards::boxed(without_faults(&shards)),
        transaction_context(incarnation, 1, context, node),
    );
    let (shared, operated) = (cluster.clone(), node.clone());
    let maintains = !programs::has_one_database(scenario);
    spawn(async move {
        let maintenance = OptionFuture::from(maintains.then(|| resolver.run_maintenance()));
        tokio::join!(biased; maintenance, follow_remedies(&resolver, &operated, &shared));
    });
    Database::new(
        ServerShards::boxed(shards),
        transaction_context(incarnation, 0, context, node),
    )
}

/// Carries out the recoveries that the operator asks this node for.
async fn run_recoveries(host: usize, node: Node, cluster: SharedCluster) {
    loop {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let request = cluster
            .lock()
            .recovery
            .take_if(|request| request.host == host);
        if let Some(request) = request {
            let deadline = Instant::now() + RECOVERY_TIMEOUT;
            let result = node
                .recover(&request.dead, &request.may_start_empty, deadline)
                .await;
            // The operator may have given up.
            let _ = request.result.send(result);
        }
    }
}

/// Applies the remedies that the status suggests to an operator, once the clients have ended. A resharding that stalls
/// without reporting a problem thus fails the run.
async fn follow_remedies(database: &Database<ServerShards>, node: &Node, cluster: &SharedCluster) {
    loop {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let status = cluster
            .lock()
            .has_no_clients
            .then(|| node.status())
            .flatten();
        for problem in status.into_iter().flat_map(|status| status.problems) {
            if let ProblemKind::ReshardingStalled(SplitObstacle::Reader(reader)) = problem.kind {
                // The next round tries again.
                let _ = database.snapshots().end(reader.0.into()).await;
            }
        }
    }
}

/// Stops the process when its node must exit, like the binary. Outside a deployment only a removed node does.
async fn stop_at_exit(
    node: Node,
    is_deployed: bool,
    stop: Arc<Notify>,
    exit_reason: SharedState<Option<ExitReason>>,
) {
    let reason = node.exit_reason().await;
    if is_deployed || reason == ExitReason::Removed {
        *exit_reason.lock() = Some(reason);
        stop.notify_one();
    }
}

/// Serves requests until the process is stopped, and finishes those in progress.
async fn serve(
    app: &App<ServerShards>,
    mut queue: mpsc::UnboundedReceiver<QueuedRequest>,
    stop: &Notify,
) {
    let (busy, mut idle) = mpsc::channel::<()>(1);
    let service = InProcessBackend::new(app.clone());
    loop {
        let request = tokio::select! {
            biased;
            () = stop.notified() => break,
            request = queue.recv() => request,
        };
        let Some(request) = request else { break };
        let (service, busy) = (service.clone(), busy.clone());
        spawn(async move {
            handle_request(service, request).await;
            drop(busy);
        });
    }
    app.enter(Phase::Draining);
    queue.close();
    drop(busy);
    let _ = timeout(DRAIN_TIMEOUT, idle.recv()).await;
}

/// A client that disconnects cancels its request, as over a socket.
async fn handle_request(service: InProcessBackend, request: QueuedRequest) {
    let QueuedRequest {
        endpoint,
        request,
        upload,
        response: mut sender,
        chunks,
    } = request;
    if let Some(chunks) = chunks {
        let (head, mut body) = service
            .open(&endpoint, request)
            .await
            .expect("a service responds")
            .into_parts();
        let _ = sender.send(Ok(Response::from_parts(head, Bytes::new())));
        while let Some(chunk) = body.next().await
            && chunks.send(chunk).await.is_ok()
        {}
        return;
    }
    let response = tokio::select! {
        biased;
        () = sender.closed() => return,
        response = service.deliver(&endpoint, request, upload) => response,
    };
    let _ = sender.send(response);
}
