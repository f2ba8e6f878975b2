//! Programs of the whole API, which [`trandb_model`] draws and judges.
//!
//! A program runs beside the scripted clients of a [`Scenario`], in every runner and under its faults. `driver` sends
//! the calls, `watchers` follows the watches with the client library, and `copies` runs a continuous backup and a mirror.
//! The `target` of a mirror or a restore restarts, and has a foreign writer.
//! `races` draws programs whose calls overlap.
//!
//! A [deployment](crate::scenario::Deployment) runs one program after another, beside a `ledger`. An operation that may
//! lose writes cuts the present program off. The next one begins with no keys and no claims, and is judged as strictly
//! as any.

mod cbor;
mod copies;
mod driver;
mod environment;
mod ledger;
mod races;
mod target;
mod timeline;
mod transport;
mod watchers;

use std::{env, ops::Range, sync::Arc};

use tokio::sync::watch;
use trandb_access::token_file::TokenEntry;
use trandb_engine::Limit;
pub use trandb_model::generator::Feature;
use trandb_model::{
    coverage,
    generator::{Choices, Program, Style},
    judge::{Environment, judge},
    spec::TOKENS,
};
use trandb_security::{AccessControl, Tokens};
use trandb_server::http::Layers;
use twox_hash::XxHash3_64;

use self::driver::Driver;
pub(crate) use self::ledger::{COUNTERS, Challenge, LedgerClients};
pub use self::{
    copies::{PROMOTED, RESTORED},
    ledger::NEW_LEADER_CHALLENGED,
    races::{race_on_cluster, race_on_single_server},
    target::{FOREIGN_WRITE_REFUSED, TARGET_RESTARTED},
};
use crate::{
    counts::Tally,
    faults::{
        network::Backend, outage::Outage, restarts::Restarts, shards::ShardFaults,
        weak_spots::WeakSpots,
    },
    scenario::{ClusterPlan, Scenario, Setup, SmallLimits},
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

/// The stage of a deployment, which its operator tells the clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// No acknowledged write may be lost.
    Stable,
    /// An operation may lose writes.
    Lossy,
    /// The last operation is over, and all nodes are back.
    Finished,
}

/// Draws a program, with claims for one seed in three.
fn draw_program(seed: Seed, choices: &mut Choices) -> Program {
    let mut program = Program::draw(choices);
    let has_claims = seed.rng("claims").u8(..3) == 0;
    program
        .features
        .extend(has_claims.then_some(Feature::Claims));
    program
}

/// Draws a scenario with a program for a simulation.
pub fn scenario(seed: Seed) -> Scenario {
    let mut program = draw_program(seed, &mut Choices::Random(seed.rng("program")));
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

/// Draws the programs of a cluster with disks and an operator. They have no scripted clients beside them, because the
/// histories of those allow no loss.
pub fn deployment(seed: Seed) -> Scenario {
    let (mut scenario, mut rng) = (scenario(seed), seed.rng("deployed program"));
    scenario.setup = Setup::unlimited(
        *rng.choice(&[1, 1, 2, 3]).unwrap_or(&1),
        scenario.setup.epoch,
    );
    scenario.schedule.clients.clear();
    scenario.lock_contention.clear();
    scenario.shard_faults = ShardFaults::default();
    scenario.cluster_plan = Some(ClusterPlan::of_deployment(seed));
    if let Some(program) = &mut scenario.program {
        // A simulated disk needs seconds for them.
        program
            .features
            .retain(|it| ![Feature::LargeValues, Feature::ManyKeys].contains(it));
        program
            .features
            .extend(rng.bool().then_some(Feature::Backups));
        program.style = rng
            .bool()
            .then(|| Style::draw(&mut Choices::Random(rng.fork())));
    }
    with_weak_machines(with_limits_and_copies(scenario))
}

/// Draws small limits, and whether a continuous backup and a mirror run.
pub fn with_limits_and_copies(mut scenario: Scenario) -> Scenario {
    let mut rng = scenario.seed.rng("limits");
    let has = |feature| scenario.program.as_ref().is_some_and(|it| it.has(feature));
    let mut limits = SmallLimits::draw(&mut rng);
    let has_copies = rng.u8(..3) == 0 && !has(Feature::ManyKeys);
    // A page fits every row: also the state of a mirror.
    if has_copies || has(Feature::LargeValues) || limits.get(Limit::AppendedValueBytes).is_none() {
        limits.0.remove(&Limit::PageBytes);
    }
    // Hundreds of keys would take as many commands.
    if has(Feature::ManyKeys) {
        limits.0.values_mut().for_each(|value| *value *= 50);
    }
    let mut rng = scenario.seed.rng("pressure");
    let is_small = !has_copies && !has(Feature::LargeValues) && !has(Feature::ManyKeys);
    // A small memory refuses enough calls by itself.
    if is_small && scenario.setup.memory_bytes_max >= SMALL_MEMORY.end && rng.u8(..4) == 0 {
        limits.add_pressure(&mut rng);
        // Only a range reaches the limits of a transaction.
        if let Some(program) = &mut scenario.program {
            program.features.insert(Feature::Ranges);
            program.keys = program.keys.max(8);
        }
    }
    (scenario.limits, scenario.has_copies) = (limits, has_copies);
    scenario
}

/// Adds limits and copies, and the faults that only a simulated single server can have: restarts, or a shard that stays
/// down.
pub fn on_single_server(scenario: Scenario) -> Scenario {
    let mut scenario = with_weak_spots(with_limits_and_copies(scenario));
    if scenario.setup.shards > 1 && scenario.seed.rng("outage").u8(..10) == 0 {
        return with_outage(scenario);
    }
    let mut rng = scenario.seed.rng("faults of a single server");
    if rng.u8(..3) == 0 {
        scenario.restarts = Some(Restarts::draw(&mut rng));
        // These locks are in no log, but a snapshot on the disk would keep them for ever.
        scenario.lock_contention.clear();
    }
    with_weak_machines(scenario)
}

/// Gives weak spots to a third of the disks of single servers, and to the disks and the calls between the nodes of a third
/// of the clusters.
pub fn with_weak_machines(mut scenario: Scenario) -> Scenario {
    let rng = &mut scenario.seed.rng("weak machines");
    let spots = (rng.u8(..3) == 0).then(|| WeakSpots::draw(rng));
    // The judge allows only for short delays of messages.
    let spots = spots.map(|spots| WeakSpots {
        delay_ms_max: spots.delay_ms_max.min(300),
        ..spots
    });
    if let Some(restarts) = &mut scenario.restarts {
        restarts.weak_spots = spots;
    }
    if let Some(plan) = &mut scenario.cluster_plan {
        plan.weak_spots = spots;
    }
    scenario
}

/// Gives weak spots at the shards to a third of the scenarios that have a cluster, or other faults at their shards.
pub fn with_weak_spots(mut scenario: Scenario) -> Scenario {
    let rng = &mut scenario.seed.rng("weak spots");
    let has_faults = scenario.cluster_plan.is_some() || !scenario.shard_faults.is_empty();
    if has_faults && rng.u8(..3) == 0 {
        scenario.shard_faults.weak_spots = Some(WeakSpots::draw(rng));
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
    let mut program = draw_program(seed, &mut Choices::Random(seed.rng("program")));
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
        ..draw_program(seed, &mut choices)
    };
    // These take too long for a fuzzer.
    let is_slow = |feature: &Feature| {
        [Feature::Backups, Feature::LargeValues, Feature::ManyKeys].contains(feature)
    };
    program.features.retain(|feature| !is_slow(feature));
    let mut scenario = on_single_server(with_program(seed, program));
    scenario.schedule.clients.clear();
    scenario.lock_contention.clear();
    scenario.has_copies = false;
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

/// Whether one database serves the requests and runs the maintenance, as in a real server. Only then does the
/// maintenance get the work that requests leave to it. Harder faults would end it for good, so it then has its own.
pub(crate) fn has_one_database(scenario: &Scenario) -> bool {
    scenario.program.is_some() && scenario.shard_faults.are_absorbed()
}

/// The layers of a service: the model's tokens, if the scenario uses them.
pub(crate) fn layers(scenario: &Scenario) -> Layers {
    let has = |feature| scenario.program.as_ref().is_some_and(|it| it.has(feature));
    let entry = |token: &&trandb_model::api::Token| {
        let prefixes =
            |prefixes: &[&str]| serde_json::from_value(prefixes.into()).expect("legal prefixes");
        // Only sessions need several names. Those get fair shares, with which fewer requests take the fast path.
        let name = if has(Feature::Sessions) {
            token.name
        } else {
            "all"
        };
        let mut entry = TokenEntry::new(name, token.name);
        (entry.read, entry.write, entry.admin) = (
            prefixes(token.read),
            prefixes(token.write),
            token.is_admin(),
        );
        entry
    };
    let tokens = has(Feature::Rights).then(|| Tokens::fixed(TOKENS.iter().map(entry).collect()));
    Layers {
        access: AccessControl {
            tokens,
            ..AccessControl::default()
        },
        ..Layers::default()
    }
}

/// Runs the program of a scenario, removes its keys and claims, and judges its history.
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
    let environment = environment::of(scenario, program, endpoints.len() > 1, clock);
    let driver = Driver::new(
        backend,
        endpoints,
        program,
        scenario.seed,
        environment,
        tally,
    );
    run_and_judge(driver.with_copies(scenario.has_copies), tally).await
}

/// Runs the programs of a deployment, until one has ended after its last operation.
///
/// # Errors
///
/// The first anomaly.
pub(crate) async fn run_in_deployment<D: Backend>(
    backend: Arc<D>,
    endpoints: &[String],
    scenario: &Scenario,
    mut stage: watch::Receiver<Stage>,
    tally: &Tally,
) -> Result<(), String> {
    let program = scenario
        .program
        .as_ref()
        .ok_or("a deployment needs a program")?;
    for number in 0.. {
        let environment = Environment {
            has_earlier_run: number > 0,
            ..environment::of(scenario, program, true, Clock::Simulated)
        };
        let seed = scenario.seed.nth(number);
        let driver = || {
            Driver::new(
                Arc::clone(&backend),
                endpoints,
                program,
                seed,
                environment,
                tally,
            )
        };
        let is_cut_off = tokio::select! {
            biased;
            _ = stage.wait_for(|stage| *stage == Stage::Lossy) => true,
            verdict = run_and_judge(driver().with_copies(scenario.has_copies), tally) => verdict.map(|()| false)?,
        };
        if !is_cut_off && *stage.borrow() == Stage::Finished {
            break;
        }
        // A further loss may bring deleted keys back.
        let mut needs_clean_up = is_cut_off;
        while needs_clean_up {
            drop(stage.wait_for(|stage| *stage != Stage::Lossy).await);
            needs_clean_up = tokio::select! {
                biased;
                _ = stage.wait_for(|stage| *stage == Stage::Lossy) => true,
                () = driver().clean_up() => false,
            };
        }
    }
    Ok(())
}

async fn run_and_judge<D: Backend>(driver: Driver<'_, D>, tally: &Tally) -> Result<(), String> {
    let Some(history) = Box::pin(driver.run()).await? else {
        tally.count(UNJUDGED);
        return Ok(());
    };
    tally.cover(coverage::of_history(&history));
    // `just planted --programs` compares the digests of a seed with and without a bug. They leave out the copies, whose
    // versions depend on random ids.
    if env::var_os("PLANTED_BUG").is_some() {
        let observed = (&history.records, &history.events, &history.watches);
        let digest = XxHash3_64::oneshot(format!("{observed:?}").as_bytes());
        println!("history: digest {digest:x}");
    }
    judge(&history)
}
