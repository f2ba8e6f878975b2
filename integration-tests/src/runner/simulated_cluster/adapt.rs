//! Adapts a scenario of one server to a simulated cluster.

use crate::scenario::{ClusterPlan, Scenario, Setup};

/// Several shards, because transactions need them, but few, because each is a Raft group with
/// several replicas.
const SHARDS_MIN: u16 = 2;
const SHARDS_MAX: u16 = 4;

/// Adapts a scenario to a cluster. Clients send their requests in bursts, with pauses in between,
/// so that the run lasts as long as the faults.
#[must_use]
pub fn adapt_scenario(mut scenario: Scenario, plan: ClusterPlan) -> Scenario {
    let mut rng = scenario.seed.rng("pace");
    for client in &mut scenario.schedule.clients {
        let steps = client.steps.len().max(1) as u64;
        let mean = u32::try_from(plan.faults_end_ms / steps).unwrap_or(u32::MAX);
        for step in &mut client.steps {
            step.think_ms = match rng.u8(..4) {
                0 => rng.u32(0..=8 * mean),
                _ => rng.u32(0..=2),
            };
        }
    }
    let shards = SHARDS_MIN + scenario.setup.shards % (SHARDS_MAX - SHARDS_MIN + 1);
    scenario.setup = Setup::unlimited(shards, scenario.setup.epoch);
    // It locks the shards of a single process, which a cluster does not have.
    scenario.lock_contention.clear();
    scenario.cluster_plan = Some(plan);
    scenario
}
