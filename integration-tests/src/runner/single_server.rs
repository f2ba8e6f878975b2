//! The single server of a scenario: its processes, with faults at their shards, and its disk if it restarts.
//!
//! Its tasks and requests have seeds, because it may run on the thread of a simulated cluster, as the target of a copy.

use std::{
    collections::BTreeSet,
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::{Request, Response, StatusCode};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use trandb_client::{BodyStream, Endpoint, TransportError};
use trandb_database::{
    Database, Shards as _, shards::outcome_bytes, task::with_seed, transactions::TransactionContext,
};
use trandb_engine::Layout;
use trandb_local::{LocalShards, MemoryBudget, persistence};
use trandb_server::{App, http::ServerShards};
use trandb_simulation::write_journal;
use trandb_storage::{DataDir, Fsync, JournalDriver, JournalOptions, disk::SimulatedDisk};

use super::{
    budgets,
    instrumentation::Instrumentation,
    service::{InProcessBackend, http_settings},
};
use crate::{
    faults::{
        memory_pressure,
        network::{Backend, Upload},
        restarts::{Restarts, Stop},
        shards::{FaultInjector, FaultyShards, without_faults},
        weak_spots::disk::WeakDisk,
    },
    programs,
    scenario::Scenario,
};

/// The time between two checks of the budgets.
const BUDGET_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The time from the start of a run in which the memory may be short.
const PRESSURE_TIME: Duration = Duration::from_secs(3);

/// The time from the start of a run in which its disk has weak spots.
const WEAK_DISK_TIME: Duration = Duration::from_secs(30);

/// The longest wait of a crash for a call at a weak spot of the disk.
const POWER_CUT_WAIT_MAX: Duration = Duration::from_millis(500);

/// The longest wait of an aimed crash for its response.
const AIM_WAIT_MAX: Duration = Duration::from_secs(2);

/// The method and the route of a request, and the status of its response.
type ResponseKind = (String, StatusCode);

/// Wraps the shards of each process: for stores with deliberate bugs.
pub(super) type WrapShards<'a> = &'a dyn Fn(LocalShards) -> ServerShards;

/// One process of the server. Its background tasks end with it.
pub(super) struct Process {
    pub(super) app: App<ServerShards>,
    /// Serves the watches of all keys. It may have feeds of its own, so that the others filter their changes.
    observer: App<ServerShards>,
    pub(super) shards: FaultyShards<ServerShards>,
    /// The innermost shards.
    pub(super) local: LocalShards,
    pub(super) memory: Arc<MemoryBudget>,
    tasks: JoinSet<()>,
    maintenance: JoinSet<()>,
}

/// The state that outlasts a process.
struct Machine<'a> {
    scenario: &'a Scenario,
    instrumentation: &'a Instrumentation,
    wrap: WrapShards<'a>,
    disk: SimulatedDisk,
    /// The same disk, as the running process sees it.
    weak_disk: WeakDisk,
    started_at: Instant,
    /// The number of ids and epochs that were handed out.
    services: u64,
    /// Whether the weak spots have healed.
    is_healed: Arc<AtomicBool>,
}

/// A server that runs, except during [`restart_as_planned`](Self::restart_as_planned).
pub(super) struct SingleServer<'a> {
    machine: Machine<'a>,
    pub(super) process: Process,
    port: Port,
}

/// The clients' access to the currently running process.
#[derive(Clone, Default)]
pub(crate) struct Port {
    /// The service and its observer. `None` while the server is down.
    app: watch::Sender<Option<[InProcessBackend; 2]>>,
    /// The number of requests so far. `u64::MAX` after the last one.
    requests: watch::Sender<u64>,
    /// The kind of the last response.
    responses: watch::Sender<ResponseKind>,
}

/// Runs the server of `scenario` with its restarts, until `clients` has ended. Returns its result, and whether the
/// server has restarted.
pub(crate) async fn serve<T>(
    scenario: &Scenario,
    clients: impl AsyncFnOnce(Port) -> T,
) -> (T, bool) {
    let instrumentation = Instrumentation::start();
    let mut server = SingleServer::start(scenario, &instrumentation, &ServerShards::boxed);
    server.start_maintenance();
    let port = server.port();
    let restarting = async {
        server.restart_as_planned().await;
        pending().await
    };
    let result = tokio::select! {
        biased;
        result = clients(port) => result,
        never = restarting => never,
    };
    let faults = instrumentation.tally.counts();
    let has_stopped = |restarts: &Restarts| faults.contains_key(restarts.stop.name());
    (result, scenario.restarts.as_ref().is_some_and(has_stopped))
}

impl<'a> SingleServer<'a> {
    pub(super) fn start(
        scenario: &'a Scenario,
        instrumentation: &'a Instrumentation,
        wrap: WrapShards<'a>,
    ) -> Self {
        let disk = SimulatedDisk::new(scenario.seed.0);
        let mut machine = Machine {
            scenario,
            instrumentation,
            wrap,
            weak_disk: WeakDisk::new(&disk),
            disk,
            started_at: Instant::now(),
            services: 0,
            is_healed: Arc::default(),
        };
        let (process, port) = (machine.start_process(), Port::default());
        port.app.send_replace(Some(process.apps()));
        Self {
            machine,
            process,
            port,
        }
    }

    pub(super) fn port(&self) -> Port {
        self.port.clone()
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.machine.started_at.elapsed()
    }

    /// Returns a database on the same shards without faults, with its clock advanced by `later`.
    pub(super) fn database(&mut self, later: Duration) -> Database<ServerShards> {
        let shards = ServerShards::boxed(without_faults(&self.process.shards));
        Database::new(shards, self.machine.next_context(later))
    }

    /// Returns the memory in use, once no snapshot for the disk holds old values any more.
    pub(super) async fn settled_memory(&self) -> u64 {
        if self.machine.scenario.restarts.is_some() {
            sleep(Duration::from_secs(1)).await;
        }
        self.process.memory.used()
    }

    pub(super) fn start_maintenance(&mut self) {
        let (own, app) = (self.database(Duration::ZERO), self.process.app.clone());
        let is_shared = programs::has_one_database(self.machine.scenario);
        let maintain = async move {
            let database = if is_shared { app.database() } else { &own };
            database.run_maintenance().await;
        };
        let seed = self.machine.scenario.seed.nth(self.machine.services);
        self.process.maintenance.spawn(with_seed(seed.0, maintain));
        // The audit stops these tasks before it counts the memory.
        self.process.maintenance.spawn(memory_pressure::add_ballast(
            self.machine.scenario.clone(),
            Arc::clone(&self.process.memory),
        ));
    }

    /// Heals the weak spots. Then waits for their late commands, and for the maintenance that they have refused.
    pub(super) async fn heal(&self) {
        self.machine.is_healed.store(true, Ordering::Relaxed);
        if let Some(spots) = self.machine.scenario.shard_faults.weak_spots {
            sleep(Duration::from_millis(2 * spots.delay_ms_max) + Duration::from_secs(1)).await;
        }
    }

    pub(super) async fn stop_maintenance(&mut self) {
        self.process.maintenance.shutdown().await;
    }

    /// Carries out the restarts of the scenario.
    pub(super) async fn restart_as_planned(&mut self) {
        let Some(Restarts {
            stop,
            times,
            weak_spots,
            is_aimed,
            ..
        }) = &self.machine.scenario.restarts
        else {
            return;
        };
        let Instrumentation { tally, trace, .. } = self.machine.instrumentation;
        let mut requests = self.port.requests.subscribe();
        let (mut due, mut hit) = (0, BTreeSet::new());
        for restart in times {
            due += restart.requests;
            drop(requests.wait_for(|requests| *requests >= due).await);
            sleep(Duration::from_millis(restart.delay_ms)).await;
            if restart.full_ms > 0 {
                tally.count("disk filled");
                trace.log("fault", format_args!("disk filled"));
                self.machine.disk.set_free_bytes(0);
                sleep(Duration::from_millis(restart.full_ms)).await;
                self.machine.disk.set_free_bytes(1 << 30);
            }
            if *stop == Stop::Crash && weak_spots.is_some() {
                let cut = self.machine.weak_disk.next_power_cut();
                drop(timeout(POWER_CUT_WAIT_MAX, cut).await);
            } else if *is_aimed {
                drop(timeout(AIM_WAIT_MAX, self.await_early_response(&mut hit)).await);
            }
            tally.count(stop.name());
            trace.log("fault", format_args!("{}", stop.name()));
            self.stop(*stop).await;
            sleep(Duration::from_millis(restart.down_ms)).await;

            self.process = self.machine.start_process();
            self.database(Duration::ZERO).resolve_all().await;
            self.start_maintenance();
            self.port.app.send_replace(Some(self.process.apps()));
            trace.log("fault", format_args!("server started"));
        }
    }

    /// Waits for a response that leaves before the log is synced, and adds its kind to `seen`, where it must be new.
    async fn await_early_response(&self, seen: &mut BTreeSet<ResponseKind>) {
        let mut responses = self.port.responses.subscribe();
        while responses.changed().await.is_ok() {
            let is_synced = self.process.local.wait_durable().now_or_never().is_some();
            if !is_synced && seen.insert(responses.borrow().clone()) {
                return;
            }
        }
    }

    async fn stop(&mut self, stop: Stop) {
        self.port.app.send_replace(None);
        self.process.maintenance.abort_all();
        if stop == Stop::Clean {
            self.process.local.close().await.expect("a working disk");
        }
        self.process.tasks.abort_all();
        // A copy, which no task of the old process can write to.
        self.machine.disk = self.machine.disk.duplicate();
        self.machine.disk.crash();
        self.machine.weak_disk = WeakDisk::new(&self.machine.disk);
    }
}

impl Process {
    fn apps(&self) -> [InProcessBackend; 2] {
        [self.app.clone(), self.observer.clone()].map(InProcessBackend::new)
    }
}

impl Machine<'_> {
    /// Creates the transaction ids and the clock of one more service.
    fn next_context(&mut self, later: Duration) -> TransactionContext {
        let ids = self.scenario.setup.epoch ^ self.services;
        self.services += 1;
        TransactionContext::new(ids, milliseconds(self.started_at.elapsed() + later))
    }

    fn start_process(&mut self) -> Process {
        let (scenario, mut tasks) = (self.scenario, JoinSet::new());
        let setup = &scenario.setup;
        let (started_at, tally) = (self.started_at, self.instrumentation.tally.clone());
        let ceiling = memory_pressure::start(
            scenario,
            self.services,
            move || started_at.elapsed() > PRESSURE_TIME,
            move || tally.count(memory_pressure::CEILING_EXCEEDED),
        );
        let memory = Arc::new(MemoryBudget::under(ceiling, setup.memory_bytes_max));
        let layout = scenario.founding_layout();
        let local = match &scenario.restarts {
            None => LocalShards::new(layout, setup.epoch, Arc::clone(&memory)),
            Some(restarts) => self.load_shards(restarts, layout, &memory, &mut tasks),
        };
        tasks.spawn(local.clone().run_shedding());
        let faults = FaultInjector::new(
            scenario.shard_faults.clone(),
            scenario.seed.rng("seam"),
            self.instrumentation.tally.clone(),
            self.instrumentation.trace.clone(),
        );
        let mut shards = (self.wrap)(local.clone());
        if let Some(spots) = scenario.shard_faults.weak_spots {
            let Instrumentation { tally, trace, .. } = self.instrumentation;
            let (rng, ended) = (scenario.seed.rng("hits"), Arc::clone(&self.is_healed));
            shards = spots.weaken(shards, rng, ended, (tally, trace));
        }
        let shards = FaultyShards::new(shards, faults);
        tasks.spawn(watch_budgets(
            Arc::clone(&memory),
            scenario.clone(),
            self.instrumentation.clone(),
        ));
        // Behind a hook, the fast path carries out no request by itself.
        let is_unhooked = scenario.program.is_some() && scenario.shard_faults.is_empty();
        let mut new_app = || {
            let served = if is_unhooked {
                (self.wrap)(local.clone())
            } else {
                ServerShards::boxed(shards.clone())
            };
            let database = Database::new(served, self.next_context(Duration::ZERO));
            let database = database.with_identity(setup.epoch, Vec::new());
            App::with_layers(database, http_settings(setup), programs::layers(scenario))
        };
        let app = new_app();
        let has_observer = scenario.program.is_some() && scenario.seed.rng("observer").bool();
        Process {
            observer: if has_observer { new_app() } else { app.clone() },
            app,
            shards,
            local,
            memory,
            tasks,
            maintenance: JoinSet::new(),
        }
    }

    /// Loads the shards from the disk, and starts the tasks that write to it.
    fn load_shards(
        &self,
        restarts: &Restarts,
        layout: Layout,
        memory: &Arc<MemoryBudget>,
        tasks: &mut JoinSet<()>,
    ) -> LocalShards {
        let options = JournalOptions {
            fsync: match restarts.stop {
                Stop::Crash => Fsync::Always,
                Stop::Clean => Fsync::Never,
            },
            segment_bytes: 4_096,
            log_bytes: restarts.log_bytes,
            driver: JournalDriver::Owner,
        };
        let directory =
            DataDir::on_disk(Arc::new(self.weak_disk.clone())).expect("a data directory");
        let epoch = self.scenario.setup.epoch + self.services;
        let outcome_bytes = |count| outcome_bytes(memory.limit(), count);
        let opened = persistence::open_directory(&directory, options, layout, epoch, outcome_bytes);
        let opened = opened.expect("the data directory opens");
        let journal = Arc::clone(opened.log().journal());
        tasks.spawn(write_journal(journal, self.scenario.seed.rng("syncs")));
        let (shards, snapshots) = LocalShards::with_log(opened, Arc::clone(memory));
        tasks.spawn(with_seed(epoch, snapshots.run()));
        let Instrumentation { tally, trace, .. } = self.instrumentation;
        let (is_healed, started_at) = (Arc::clone(&self.is_healed), self.started_at);
        let is_weak =
            move || !is_healed.load(Ordering::Relaxed) && started_at.elapsed() < WEAK_DISK_TIME;
        let rng = self.scenario.seed.nth(epoch).rng("hits at the disk");
        let injector = (restarts.weak_spots).map(|it| it.injector(rng, is_weak, (tally, trace)));
        self.weak_disk.weaken(injector);
        shards
    }
}

/// Checks the budgets again and again.
async fn watch_budgets(
    memory: Arc<MemoryBudget>,
    scenario: Scenario,
    instrumentation: Instrumentation,
) {
    let mut was_full = false;
    loop {
        let report = memory.report();
        if let Err(anomaly) = budgets::check(&report, scenario.setup.shards, &scenario) {
            instrumentation.anomaly.get_or_init(|| anomaly);
        }
        if report.has_full_outcomes() && !std::mem::replace(&mut was_full, true) {
            instrumentation.tally.count(budgets::OUTCOMES_FULL);
        }
        sleep(BUDGET_CHECK_INTERVAL).await;
    }
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).expect("a short run")
}

impl Port {
    /// Says that no more requests will come.
    pub(super) fn close(&self) {
        self.requests.send_replace(u64::MAX);
    }

    /// Returns the running process, and the error with which its end breaks the connection.
    fn connect(
        &self,
        request: &Request<Bytes>,
    ) -> Result<
        (
            InProcessBackend,
            impl Future<Output = TransportError> + use<>,
        ),
        TransportError,
    > {
        let mut app = self.app.subscribe();
        let running = app.borrow_and_update().clone();
        let [service, observer] =
            running.ok_or_else(|| TransportError::not_sent("the server is down"))?;
        let mut parameters = request.uri().query().unwrap_or_default().split('&');
        let watches_all =
            request.uri().path() == "/watch" && parameters.any(|it| it == "prefix=w%2F");
        let running = if watches_all { observer } else { service };
        self.requests
            .send_modify(|requests| *requests = requests.saturating_add(1));
        let broken = async move {
            drop(app.changed().await);
            TransportError::maybe_sent("the server has stopped")
        };
        Ok((running, broken))
    }
}

impl Backend for Port {
    async fn deliver(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
        upload: Upload,
    ) -> Result<Response<Bytes>, TransportError> {
        let (process, broken) = self.connect(&request)?;
        let seed = *self.requests.borrow();
        let route = request.uri().path().split('/').nth(1).unwrap_or_default();
        let kind = format!("{} {route}", request.method());
        let response = tokio::select! {
            biased;
            error = broken => return Err(error),
            response = with_seed(seed, process.deliver(endpoint, request, upload)) => response?,
        };
        self.responses.send_replace((kind, response.status()));
        Ok(response)
    }

    async fn open(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
    ) -> Result<Response<BodyStream>, TransportError> {
        let (process, broken) = self.connect(&request)?;
        let mut broken = Box::pin(broken);
        let response = tokio::select! {
            biased;
            error = &mut broken => return Err(error),
            response = process.open(endpoint, request) => response?,
        };
        Ok(response.map(|body| {
            let chunks = stream::unfold(Some((body, broken)), |open| async {
                let (mut body, mut broken) = open?;
                let chunk = tokio::select! {
                    biased;
                    error = &mut broken => return Some((Err(error), None)),
                    chunk = body.next() => chunk?,
                };
                Some((chunk, Some((body, broken))))
            });
            chunks.boxed()
        }))
    }
}
