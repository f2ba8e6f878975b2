//! Programs of the whole API, which [`trandb_model`] draws and judges.
//!
//! A program runs beside the scripted clients of a [`Scenario`], in every runner and under its faults. `driver` sends
//! the calls, and `watchers` follows the watches with the client library.

mod driver;
mod timeline;
mod transport;
mod watchers;

use std::{ops::Range, sync::Arc, time::Duration};

use trandb_access::token_file::TokenEntry;
pub use trandb_model::generator::Feature;
use trandb_model::{
    coverage,
    generator::{Choices, Program},
    judge::{Environment, judge},
    spec::{TOKENS, Tolerance},
};
use trandb_security::{AccessControl, Tokens};
use trandb_server::http::Layers;

use self::driver::Driver;
use crate::{
    counts::Tally,
    faults::{network::Backend, outage::Outage, restarts::Restarts, shards::ShardFaults},
    scenario::{Scenario, Setup},
    seed::Seed,
    workloads,
};

/// The name of the workload.
const NAME: &str = "program";

/// The memory limit of a run with small budgets, in bytes.
const SMALL_MEMORY: Range<u64> = 80_000..400_000;

/// The same for a node of a cluster.
const SMALL_NODE_MEMORY: Range<u64> = 200_000..400_000;

/// The tally of a run that could not be judged, because a small change log has dropped changes of its first watch.
pub const UNJUDGED: &str = "program not judged";

/// The time that a runner has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clock {
    Simulated,
    Real,
}

/// Draws a scenario with a program for a simulation.
pub fn scenario(seed: Seed) -> Scenario {
    let mut program = Program::draw(&mut Choices::Random(seed.rng("program")));
    program.features.remove(&Feature::Backups);
    let mut scenario = with_program(seed, program);
    // Only large values can fill the memory.
    if scenario.setup.memory_bytes_max < SMALL_MEMORY.end / 2
        && let Some(program) = &mut scenario.program
    {
        program.features.insert(Feature::LargeValues);
    }
    scenario
}

/// Adds the faults that only a simulated single server can have: restarts, pages that end early, or a shard that stays
/// down.
pub fn on_single_server(mut scenario: Scenario) -> Scenario {
    if scenario.setup.shards > 1 && scenario.seed.rng("outage").u8(..10) == 0 {
        return with_outage(scenario);
    }
    let mut rng = scenario.seed.rng("faults of a single server");
    if rng.u8(..3) == 0 {
        scenario.restarts = Some(Restarts::draw(&mut rng));
        // These locks are in no log, but a snapshot on the disk would keep them for ever.
        scenario.lock_contention.clear();
    }
    // A run without shard faults must answer every request, so it gets no short pages either.
    if !scenario.shard_faults.is_empty() && rng.bool() {
        scenario.shard_faults.short_page_percent = 30;
    }
    scenario
}

/// Lets one shard stay down. With other faults, locks could rightly wait for its decisions.
pub fn with_outage(mut scenario: Scenario) -> Scenario {
    scenario.setup.shards = scenario.setup.shards.max(2);
    let outage = Outage::draw(
        &mut scenario.seed.rng("time of the outage"),
        scenario.setup.shards,
    );
    scenario.shard_faults = ShardFaults {
        outage: Some(outage),
        ..ShardFaults::default()
    };
    scenario.lock_contention.clear();
    scenario
}

/// Gives the nodes of a cluster so little memory that their budgets for outcomes and old values fill. The keys still fit.
pub fn with_small_budgets(mut scenario: Scenario) -> Scenario {
    scenario.setup.memory_bytes_max = scenario
        .seed
        .rng("memory of the nodes")
        .u64(SMALL_NODE_MEMORY);
    if let Some(program) = &mut scenario.program {
        program
            .features
            .retain(|feature| ![Feature::LargeValues, Feature::ManyKeys].contains(feature));
    }
    scenario
}

/// Gives the database of a program partitions.
pub fn with_partitions(mut scenario: Scenario) -> Scenario {
    if let Some(program) = &mut scenario.program {
        program.partitions =
            Program::draw_partitions(&mut Choices::Random(scenario.seed.rng("partitions")));
    }
    scenario
}

/// Like [`scenario`], with exactly these features, and without partitions.
pub fn scenario_with(seed: Seed, features: &[Feature]) -> Scenario {
    let drawn = Program::draw(&mut Choices::Random(seed.rng("program")));
    let features = features.iter().copied().collect();
    with_program(
        seed,
        Program {
            features,
            clients: drawn.clients.max(4),
            partitions: Vec::new(),
            ..drawn
        },
    )
}

/// Draws a scenario with a short program for a server in real time, which has no tokens and no partitions.
pub fn real_scenario(seed: Seed) -> Scenario {
    let mut program = Program::draw(&mut Choices::Random(seed.rng("program")));
    program.features.remove(&Feature::Rights);
    program.features.insert(Feature::Backups);
    let mut scenario = with_program(
        seed,
        Program {
            clients: 4,
            pause_ms_max: 400,
            partitions: Vec::new(),
            ..program
        },
    );
    scenario.setup = Setup::unlimited(scenario.setup.shards, scenario.setup.epoch);
    scenario
}

/// The scenario of a fuzzer: a short program without other clients. The first bytes draw its faults and its features,
/// and the others its calls.
pub fn scenario_of_bytes(bytes: &[u8]) -> Scenario {
    let (head, decisions) = bytes.split_at(bytes.len().min(24));
    let mut choices = Choices::Bytes(Vec::from(head).into_iter());
    let seed = Seed(choices.below(256) as u64);
    let mut program = Program {
        calls: 25,
        decisions: Some(decisions.into()),
        ..Program::draw(&mut choices)
    };
    // These take too long for a fuzzer.
    let is_slow = |feature: &Feature| {
        [Feature::Backups, Feature::LargeValues, Feature::ManyKeys].contains(feature)
    };
    program.features.retain(|feature| !is_slow(feature));
    let mut scenario = on_single_server(with_program(seed, program));
    scenario.schedule.clients.clear();
    scenario.lock_contention.clear();
    scenario
}

fn with_program(seed: Seed, mut program: Program) -> Scenario {
    let mut scenario = Scenario::for_workload(workloads::by_name("counted-together"), seed);
    let mut rng = seed.rng("conditions of the program");
    NAME.clone_into(&mut scenario.workload);
    scenario.setup = Setup::unlimited(scenario.setup.shards.min(8), scenario.setup.epoch);
    if rng.u8(..5) == 0 {
        scenario.setup.memory_bytes_max = rng.u64(SMALL_MEMORY);
        // The change logs get a few kilobytes.
        program
            .features
            .retain(|feature| ![Feature::ManyKeys, Feature::FullWatches].contains(feature));
    }
    // Without faults every request must get its answer.
    if rng.u8(..4) == 0 {
        (scenario.shard_faults, scenario.lock_contention) = (ShardFaults::default(), Vec::new());
    }
    // A transaction with a range sends commands to every shard. At a higher rate hardly any would commit.
    let crash_percent = &mut scenario.shard_faults.coordinator_crash_percent;
    *crash_percent = (*crash_percent).min(1);
    scenario.program = Some(program);
    scenario
}

/// The layers of a service: the model's tokens, if the scenario uses them.
pub(crate) fn layers(scenario: &Scenario) -> Layers {
    let has_tokens = scenario
        .program
        .as_ref()
        .is_some_and(|program| program.has(Feature::Rights));
    let entry = |token: &&trandb_model::api::Token| {
        let prefixes =
            |prefixes: &[&str]| serde_json::from_value(prefixes.into()).expect("legal prefixes");
        let mut entry = TokenEntry::new(token.name, token.name);
        (entry.read, entry.write, entry.admin) = (
            prefixes(token.read),
            prefixes(token.write),
            token.is_admin(),
        );
        entry
    };
    let tokens = has_tokens.then(|| Tokens::fixed(TOKENS.iter().map(entry).collect()));
    Layers {
        access: AccessControl {
            tokens,
            ..AccessControl::default()
        },
        ..Layers::default()
    }
}

/// Runs the program of a scenario, removes its keys, and judges its history.
///
/// # Errors
///
/// The first anomaly.
pub(crate) async fn run<D: Backend>(
    backend: Arc<D>,
    endpoints: &[String],
    scenario: &Scenario,
    clock: Clock,
    tally: &Tally,
) -> Result<(), String> {
    let Some(program) = &scenario.program else {
        return Ok(());
    };
    let environment = environment(scenario, program, endpoints.len() > 1, clock);
    let driver = Driver::new(
        backend,
        endpoints,
        program,
        scenario.seed,
        environment,
        tally,
    );
    let Some(history) = Box::pin(driver.run()).await? else {
        tally.count(UNJUDGED);
        return Ok(());
    };
    tally.cover(coverage::of_history(&history));
    judge(&history)
}

fn environment(
    scenario: &Scenario,
    program: &Program,
    is_cluster: bool,
    clock: Clock,
) -> Environment {
    let milliseconds = |early, late| Tolerance {
        early: Duration::from_millis(early),
        late: Duration::from_millis(late),
    };
    let tolerance = match (clock, is_cluster) {
        (Clock::Simulated, false) => milliseconds(3, 3),
        // Faults last for at most six seconds, in which no time may count. The last change of a leader costs two more.
        (Clock::Simulated, true) => milliseconds(500, 8_000),
        // A busy machine may be late by any time.
        (Clock::Real, _) => milliseconds(500, 600_000),
    };
    let is_calm = clock == Clock::Simulated
        && !is_cluster
        && scenario.shard_faults.is_empty()
        && scenario.lock_contention.is_empty()
        && scenario.restarts.is_none();
    Environment {
        tolerance,
        is_cluster,
        has_partitions: !program.partitions.is_empty(),
        has_faults: !is_calm,
        has_restarts: scenario.restarts.is_some() || (is_cluster && !is_calm),
        has_short_pages: scenario.shard_faults.short_page_percent > 0,
        has_small_budgets: scenario.setup
            != Setup::unlimited(scenario.setup.shards, scenario.setup.epoch),
        // A real cluster may be in an upgrade.
        has_old_protocol: match &scenario.cluster_plan {
            Some(plan) => plan.held_protocol.is_some(),
            None => is_cluster,
        },
        has_large_results: program.has(Feature::LargeValues) || program.has(Feature::ManyKeys),
    }
}
