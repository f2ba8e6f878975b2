//! Parts shared by all runners: running the clients, and auditing the final state.

use std::{sync::Arc, time::Duration};

use futures_util::future::join3;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use trandb_client::{Client, RetryPolicy, Value};
use trandb_common::{Key, limits::LOCK_WAIT_MAX};
use trandb_database::{Shards as _, shards::ShardQueries as _};
use trandb_engine::{Command, Condition, Limit, LogTime, Shard, ShardId};
use trandb_server::App;

use super::{
    FinalState, MemoryUsage, RunEnd,
    instrumentation::Instrumentation,
    service::{InProcessBackend, http_settings},
    single_server::{SingleServer, WrapShards},
};
use crate::{
    TEST_TIMEOUT,
    faults::{
        network::{Backend, ClientTransport, Network},
        shards::without_faults,
    },
    programs::{self, Clock},
    recorder::{Caller, Completion, Invocation, Recorder},
    scenario::{Scenario, Setup},
    scripted_client::ScriptedClient,
    seed::Seed,
    workloads::Delivery,
};

/// Time limit of a run, far beyond the total of a client's timeouts.
const RUN_TIME_MAX: Duration = Duration::from_hours(2);

/// Advance of the clock after which every undecided transaction is in doubt.
const IN_DOUBT_TIME: Duration = Duration::from_secs(20);

/// Advance of the clock after which all outcomes have expired.
const OUTCOME_EXPIRY_TIME: Duration = Duration::from_hours(1);

/// Run time up to which no outcome expires.
const STATUS_KNOWN_TIME: Duration = Duration::from_mins(9);

/// Upper bound for the resolver passes that drop all outcomes of a run.
const SWEEPS_MAX: usize = 200;

/// A run of a scenario on a single server.
pub(super) struct ServiceUnderTest<'a> {
    scenario: &'a Scenario,
    instrumentation: &'a Instrumentation,
    pub(super) server: SingleServer<'a>,
}

impl<'a> ServiceUnderTest<'a> {
    /// Sets up the service on the shards that `wrap` returns.
    pub(super) fn new(
        scenario: &'a Scenario,
        instrumentation: &'a Instrumentation,
        wrap: WrapShards<'a>,
    ) -> Self {
        Self {
            scenario,
            instrumentation,
            server: SingleServer::start(scenario, instrumentation, wrap),
        }
    }

    /// Runs the scenario. Clients reach the service through `backend`; `finish_requests` completes
    /// when the service has finished their requests.
    pub(super) async fn run<D: Backend>(
        mut self,
        endpoint: &str,
        backend: D,
        finish_requests: impl AsyncFnOnce(),
    ) -> RunEnd {
        let running = async {
            self.server.start_maintenance();
            self.run_clients(endpoint, backend).await;
            finish_requests().await;
            self.server.heal().await;
            self.server.stop_maintenance().await;
            self.audit().await
        };
        match timeout(RUN_TIME_MAX, running).await {
            Ok(state) => RunEnd::Completed(state),
            Err(_) => RunEnd::TimedOut,
        }
    }

    async fn run_clients<D: Backend>(&mut self, endpoint: &str, backend: D) {
        let (scenario, instrumentation) = (self.scenario, self.instrumentation);
        let Instrumentation { tally, trace, .. } = instrumentation;
        let (local, port) = (self.server.process.local.clone(), self.server.port());
        let hold_locks = |tasks: &mut JoinSet<()>| {
            for (number, lock) in scenario.lock_contention.iter().cloned().enumerate() {
                let (local, tally, trace) = (local.clone(), tally.clone(), trace.clone());
                tasks.spawn(async move {
                    lock.inject(number as u128, &local, &tally, &trace).await;
                });
            }
        };
        let clients = async {
            let endpoints = [endpoint.to_owned()];
            run_clients(instrumentation, scenario, &endpoints, backend, hold_locks).await;
            port.close();
        };
        let outage = scenario
            .shard_faults
            .outage
            .map(|outage| (outage, self.server.database(Duration::ZERO)));
        let started = Instant::now() - self.server.elapsed();
        let bystander = async {
            if let Some((outage, database)) = outage
                && let Err(anomaly) = outage.check_bystander(&database, started).await
            {
                instrumentation.anomaly.get_or_init(|| anomaly);
            }
        };
        join3(clients, self.server.restart_as_planned(), bystander).await;
    }

    /// Reads the final state through a service without limits or faults, and then deletes all keys.
    async fn audit(&mut self) -> FinalState {
        let scenario = self.scenario;
        let Instrumentation {
            recorder,
            tally,
            trace,
            ..
        } = self.instrumentation;
        let setup = Setup::unlimited(scenario.setup.shards, scenario.setup.epoch);
        let mut memory = MemoryUsage {
            in_flight: self.server.process.app.in_flight().used(),
            ..MemoryUsage::default()
        };
        let took = self.server.elapsed();
        let database = self.server.database(IN_DOUBT_TIME);
        // A pass takes one batch from each shard, and the first one may find a shard busy.
        let batches = self.unresolved_transactions().await.len() / Limit::ResolveBatch.get();
        for _ in 0..2 + batches {
            database.run_resolver_once().await;
        }
        let app = App::new(database, http_settings(&setup));
        let backend = InProcessBackend::new(app);
        let network = Network::new(backend, recorder.clone(), tally.clone(), trace.clone());
        let (caller, transport) = (Caller::Auditor, network.client_transport(Caller::Auditor));
        let endpoints = [SIMULATED_ENDPOINT.to_owned()];
        let client = build_client(
            scenario.seed,
            usize::MAX,
            10_000,
            &endpoints,
            transport.clone(),
        );
        let mut auditor =
            ScriptedClient::new(client, transport, caller, recorder.clone(), tally.clone());

        let mut state = FinalState {
            problems: self.unresolved_transactions().await,
            ..FinalState::default()
        };
        if scenario.is_transactional() {
            read_all_keys(&mut auditor, scenario).await;
        }
        if took < STATUS_KNOWN_TIME {
            query_outcomes(&mut auditor, recorder).await;
        }
        self.expire_outcomes().await;
        memory.stored = self.server.settled_memory().await;
        read_and_delete_keys(&mut auditor, scenario, Instant::now(), &mut state).await;
        memory.stored_when_empty = self.server.settled_memory().await;
        state.memory = Some(memory);
        state
    }

    /// Describes transactions that are undecided or unfinalized.
    async fn unresolved_transactions(&self) -> Vec<String> {
        let mut words = Vec::new();
        let shards = without_faults(&self.server.process.shards);
        for shard in (0..shards.count().get()).map(ShardId) {
            let deadline = Instant::now() + LOCK_WAIT_MAX;
            let ever = LogTime(u64::MAX);
            let left = shards.unresolved(shard, ever, 256, deadline).await;
            match left {
                Ok(left) => {
                    let in_doubt = left.in_doubt.iter();
                    words.extend(in_doubt.map(|doubt| format!("shard {}: {doubt:?}", shard.0)));
                    let unfinalized = left.unfinalized.iter();
                    words.extend(unfinalized.map(|one| format!("shard {}: {one:?}", shard.0)));
                }
                Err(error) => words.push(format!("shard {}: {error}", shard.0)),
            }
        }
        words
    }

    /// Advances the clock until all recorded outcomes have expired.
    async fn expire_outcomes(&mut self) {
        let database = self.server.database(OUTCOME_EXPIRY_TIME);
        let mut kept = u64::MAX;
        for _ in 0..SWEEPS_MAX {
            database.run_resolver_once().await;
            let now = self.server.process.memory.used();
            if std::mem::replace(&mut kept, now) == now {
                return;
            }
        }
    }
}

/// Placeholder: the simulated transport does not resolve addresses.
pub(super) const SIMULATED_ENDPOINT: &str = "http://simulated";

/// Runs all clients and the tasks that `others` adds, then waits for detached requests.
pub(super) async fn run_clients<D: Backend>(
    watch: &Instrumentation,
    scenario: &Scenario,
    endpoints: &[String],
    backend: D,
    others: impl FnOnce(&mut JoinSet<()>),
) {
    let Instrumentation {
        recorder,
        tally,
        trace,
        ..
    } = watch;
    let backend = Arc::new(backend);
    let network = Network::new(
        Arc::clone(&backend),
        recorder.clone(),
        tally.clone(),
        trace.clone(),
    );
    let mut tasks = JoinSet::new();
    for (number, plan) in scenario.schedule.clients.iter().enumerate() {
        let transport = network.client_transport(Caller::Client(number));
        let client = build_client(
            scenario.seed,
            number,
            plan.timeout_ms,
            endpoints,
            transport.clone(),
        );
        let caller = Caller::Client(number);
        let client =
            ScriptedClient::new(client, transport, caller, recorder.clone(), tally.clone());
        let mut client = client.with_write_ids(plan.writes_with_ids);
        let steps = plan.steps.clone();
        tasks.spawn(async move {
            for step in &steps {
                client.run_step(step).await;
            }
        });
    }
    others(&mut tasks);
    let is_simulated = scenario.cluster_plan.is_some() || endpoints == [SIMULATED_ENDPOINT];
    let clock = if is_simulated {
        Clock::Simulated
    } else {
        Clock::Real
    };
    let verdict = programs::run(backend, endpoints, scenario, clock, tally).await;
    if let Err(anomaly) = verdict {
        watch.anomaly.get_or_init(|| anomaly);
    }
    while let Some(ended) = tasks.join_next().await {
        if let Err(error) = ended {
            std::panic::resume_unwind(error.into_panic());
        }
    }
    network.wait_for_detached().await;
}

fn build_client<D: Backend>(
    seed: Seed,
    number: usize,
    timeout_ms: u64,
    endpoints: &[String],
    transport: ClientTransport<D>,
) -> Client {
    let mut rng = seed.rng(&format!("client {number}"));
    let retries = match rng.u32(..4) {
        0 => RetryPolicy::none(),
        _ => RetryPolicy::default(),
    };
    let mut first = endpoints.to_vec();
    first.rotate_left(number % endpoints.len());
    let mut builder = first
        .iter()
        .fold(Client::builder(), trandb_client::ClientBuilder::endpoint);
    // Every other client of a cluster sends its requests to the leaders.
    if number.is_multiple_of(2) {
        builder = builder.ignore_leaders();
    }
    builder
        // The recorder takes each request for an attempt of the current operation.
        .database("any")
        .transport(transport)
        .timeout(Duration::from_millis(timeout_ms))
        .try_timeout(Duration::from_millis(timeout_ms.div_ceil(2)))
        .retries(retries)
        .jitter_seed(rng.u64(..))
        .build()
        .expect("legal settings")
}

/// Reads the final state of a cluster, and then deletes all keys.
pub(super) async fn audit<D: Backend>(
    watch: &Instrumentation,
    scenario: &Scenario,
    endpoints: &[String],
    backend: D,
) -> FinalState {
    let Instrumentation {
        recorder,
        tally,
        trace,
        ..
    } = watch;
    let network = Network::new(backend, recorder.clone(), tally.clone(), trace.clone());
    let (caller, transport) = (Caller::Auditor, network.client_transport(Caller::Auditor));
    let client = build_client(
        scenario.seed,
        usize::MAX,
        10_000,
        endpoints,
        transport.clone(),
    );
    let mut auditor =
        ScriptedClient::new(client, transport, caller, recorder.clone(), tally.clone());
    let mut state = FinalState::default();
    // Locks of crashed coordinators are released after some seconds.
    let deadline = Instant::now() + TEST_TIMEOUT;
    while !scenario.schedule.clients.is_empty() {
        match read_all_keys(&mut auditor, scenario).await {
            Completion::Values(_) => break,
            other if Instant::now() > deadline => {
                state.problems.push(format!("read of all keys: {other}"));
                break;
            }
            _ => sleep(Duration::from_millis(200)).await,
        }
    }
    query_outcomes(&mut auditor, recorder).await;
    read_and_delete_keys(&mut auditor, scenario, deadline, &mut state).await;
    state
}

/// Reads all keys in one transaction.
async fn read_all_keys<D: Backend>(
    auditor: &mut ScriptedClient<D>,
    scenario: &Scenario,
) -> Completion {
    let keys = scenario.schedule.keys().into_iter().collect();
    auditor
        .invoke(Invocation::GetMany { keys }, Delivery::default())
        .await
}

/// Queries the outcome of every transaction.
async fn query_outcomes<D: Backend>(auditor: &mut ScriptedClient<D>, recorder: &Recorder) {
    for id in recorder.transactions() {
        auditor
            .invoke(Invocation::Status { id }, Delivery::default())
            .await;
    }
}

/// Reads and then deletes every key. Shared locks of crashed coordinators, which no read notices, may block
/// the deletes until `unlocked_at`.
async fn read_and_delete_keys<D: Backend>(
    auditor: &mut ScriptedClient<D>,
    scenario: &Scenario,
    unlocked_at: Instant,
    state: &mut FinalState,
) {
    let delivery = Delivery::default;
    let keys = scenario.schedule.keys();
    for key in &keys {
        let invocation = Invocation::Get { key: key.clone() };
        match auditor.invoke(invocation, delivery()).await {
            Completion::Value(None) => {}
            Completion::Value(Some(_)) => {
                let invocation = Invocation::Stat { key: key.clone() };
                match auditor.invoke(invocation, delivery()).await {
                    Completion::Stat(Some((_, size))) => {
                        state.content_bytes += stored_size(key, size);
                    }
                    other => state.problems.push(format!("stat {key}: {other}")),
                }
            }
            other => state.problems.push(format!("get {key}: {other}")),
        }
    }
    auditor.list("", 1_000, &delivery()).await;
    for key in &keys {
        let key = key.clone();
        let invocation = Invocation::Delete {
            key,
            precondition: None,
        };
        let completion = loop {
            match auditor.invoke(invocation.clone(), delivery()).await {
                Completion::Failed(code)
                    if code == "lock_timeout" && Instant::now() < unlocked_at => {}
                completion => break completion,
            }
        };
        match completion {
            Completion::Deleted => {}
            other => state.problems.push(format!("{invocation}: {other}")),
        }
    }
}

/// Returns the memory that the engine accounts for a key and a value of `size` bytes.
fn stored_size(key: &str, size: u64) -> u64 {
    let size = usize::try_from(size).expect("a legal size");
    let command = Command::Put {
        key: Key::new(key).expect("a legal key"),
        value: Value::copy_from(&vec![0; size]).expect("a legal value"),
        condition: Condition::default(),
    };
    Shard::new(1).growth(&command)
}
