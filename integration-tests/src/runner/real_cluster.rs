//! Runs on clusters of processes.
//!
//! These runs are not deterministic; only the history is checked. There is one fault at a time, and the
//! next one only after all nodes are ready again, so acknowledged writes must survive. Limits and shard
//! faults of a scenario do not apply.

use std::{cell::RefCell, time::Duration};

use tokio::{runtime::Runtime, time::sleep};
use trandb_client::HttpTransport;

use super::{
    FinalState, Run, RunEnd,
    instrumentation::Instrumentation,
    run::{audit, run_clients},
    sockets::{HttpBackend, shorten_times},
};
use crate::{
    cluster::TestCluster,
    faults::{nodes::NodeFault, shards::ShardFaults},
    programs,
    scenario::{Scenario, Setup},
    seed::Seed,
};

/// A running cluster for a series of scenarios.
pub struct ClusterFixture<C> {
    runtime: Runtime,
    /// `None` after the cluster has stopped.
    cluster: RefCell<Option<C>>,
}

impl<C> Drop for ClusterFixture<C> {
    fn drop(&mut self) {
        // Stopping the cluster may need the runtime.
        let _entered = self.runtime.enter();
        drop(self.cluster.take());
    }
}

impl<C: TestCluster> ClusterFixture<C> {
    /// Starts the cluster.
    pub fn start(cluster: impl Future<Output = C>) -> Self {
        let runtime = Runtime::new().expect("the system has threads");
        let cluster = RefCell::new(Some(runtime.block_on(cluster)));
        Self { runtime, cluster }
    }
}

/// Draws a scenario for a real cluster: a [program](programs) for one seed in five, and any workload for the others.
pub fn draw_scenario(seed: Seed) -> Scenario {
    adapt_scenario(if seed.0 % 5 == 1 {
        programs::real_scenario(seed)
    } else {
        Scenario::draw(seed)
    })
}

/// Adjusts a scenario's timing to a real cluster, and removes the parts that do not apply to one.
#[must_use]
pub fn adapt_scenario(scenario: Scenario) -> Scenario {
    /// Longer than an election.
    const TIMEOUT_MS: u64 = 3_000;
    let mut scenario = shorten_times(scenario);
    for client in &mut scenario.schedule.clients {
        client.timeout_ms = TIMEOUT_MS;
        for (number, step) in client.steps.iter_mut().enumerate() {
            // Pauses spread the requests over the time of the fault.
            step.think_ms = if number % 4 == 0 { 60 } else { 2 };
        }
    }
    scenario.setup = Setup::unlimited(scenario.setup.shards, scenario.setup.epoch);
    scenario.lock_contention.clear();
    scenario.shard_faults = ShardFaults::default();
    scenario
}

/// Runs a scenario on the cluster of the fixture.
pub fn run_on_cluster<C: TestCluster>(fixture: &ClusterFixture<C>, scenario: &Scenario) -> Run {
    let instrumentation = Instrumentation::start();
    let mut cluster = fixture.cluster.borrow_mut();
    let cluster = cluster.as_mut().expect("a running cluster");
    let end = run_with_fault(cluster, scenario, &instrumentation);
    let end = fixture.runtime.block_on(end);
    Run::new(scenario, &instrumentation, RunEnd::Completed(end))
}

async fn run_with_fault(
    cluster: &mut impl TestCluster,
    scenario: &Scenario,
    instrumentation: &Instrumentation,
) -> FinalState {
    let endpoints = cluster.endpoints();
    let clients = run_clients(
        instrumentation,
        scenario,
        &endpoints,
        http_backend(),
        |_| (),
    );
    let ((), ()) = tokio::join!(
        clients,
        inject_node_fault(cluster, scenario, instrumentation)
    );
    cluster.ensure_ready().await;
    audit(
        instrumentation,
        scenario,
        &cluster.endpoints(),
        http_backend(),
    )
    .await
}

fn http_backend() -> HttpBackend {
    let http = HttpTransport::with_connect_timeout(Duration::from_secs(2));
    HttpBackend(http.expect("an HTTP client"))
}

async fn inject_node_fault(
    cluster: &mut impl TestCluster,
    scenario: &Scenario,
    instrumentation: &Instrumentation,
) {
    let mut rng = scenario.seed.rng("failure of a node");
    let faults = cluster.supported_faults();
    // The index `faults.len()` means no fault.
    let selected = rng.usize(..=faults.len());
    let node = rng.usize(..cluster.len());
    let after = Duration::from_millis(rng.u64(..200));
    let duration = Duration::from_millis(rng.u64(..1_500));
    let Some(&fault) = faults.get(selected) else {
        return;
    };
    sleep(after).await;
    instrumentation.tally.count(fault.name());
    let what = format_args!("{fault:?} of node {node}");
    instrumentation.trace.log("fault", what);
    cluster.inject(node, fault).await;
    if !matches!(fault, NodeFault::Stop | NodeFault::Remove) {
        sleep(duration).await;
    }
    cluster.end_fault(node, fault).await;
    let ended = format_args!("{fault:?} is over");
    instrumentation.trace.log("fault", ended);
}
