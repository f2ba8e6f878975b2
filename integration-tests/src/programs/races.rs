//! Races: programs with a [`Style`], whose calls overlap and stall between the shards.

use std::time::Duration;

use fastrand::Rng;
use trandb_model::generator::{Choices, Feature, Program, Style};

use super::{
    SMALL_MEMORY, with_limits_and_copies, with_program, with_small_budgets, with_weak_machines,
    with_weak_spots,
};
use crate::{
    faults::{
        restarts::Restarts,
        shards::{Losses, ShardFaults, Stalled},
        weak_spots::WeakSpots,
    },
    scenario::{ClusterPlan, Scenario, Setup},
    seed::Seed,
};

/// A memory limit that only [ballast](crate::faults::memory_pressure) fills. Its change logs keep all events of a race.
const ROOMY_MEMORY: u64 = 16 << 20;

/// Most calls of a race are sent before this time.
const EARLY_CALM: Duration = Duration::from_secs(5);

/// The share of the races that have a feature, in percent. A call that is refused at once races with nothing.
fn percent_with(feature: Feature) -> u8 {
    match feature {
        Feature::Mistakes | Feature::Operators | Feature::ManyKeys => 0,
        Feature::Rights | Feature::Claims | Feature::LargeValues => 10,
        Feature::Sessions | Feature::Watches => 35,
        _ => 55,
    }
}

fn pick<T: Copy>(rng: &mut Rng, options: &[T]) -> T {
    options[rng.usize(..options.len())]
}

/// Draws a race whose only faults are short delays.
fn race(seed: Seed, shards: &[u16], excluded: Feature, rng: &mut Rng) -> Scenario {
    let mut choices = Choices::Random(rng.fork());
    let is_on = |feature: &Feature| rng.u8(..100) < percent_with(*feature) && *feature != excluded;
    let program = Program {
        features: Feature::ALL.into_iter().filter(is_on).collect(),
        clients: pick(rng, &[2, 4, 6]),
        calls: 300,
        style: Some(Style::draw(&mut choices)),
        ..Program::draw(&mut choices)
    };
    let mut scenario = with_program(seed, program);
    scenario.schedule.clients.clear();
    scenario.lock_contention.clear();
    scenario.setup = Setup::unlimited(pick(rng, shards), scenario.setup.epoch);
    scenario.shard_faults = ShardFaults {
        decline_percent: pick(rng, &[60, 100]),
        pause_percent: pick(rng, &[20, 60]),
        pause_ms_max: pick(rng, &[0, 0, 2]),
        stall_ms_max: 30,
        stalled: pick(
            rng,
            &[
                Stalled::Any,
                Stalled::Reads,
                Stalled::Reads,
                Stalled::Commits,
                Stalled::Finalizes,
            ],
        ),
        ..ShardFaults::default()
    };
    scenario
}

/// Draws a race on a simulated single server, with at most one further kind of fault.
pub fn race_on_single_server(seed: Seed) -> Scenario {
    let rng = &mut seed.rng("race");
    let mut scenario = race(seed, &[2, 3, 4, 8], Feature::Backups, rng);
    let faults = &mut scenario.shard_faults;
    match rng.u8(..13) {
        0 | 1 => faults.stall_ms_max = pick(rng, &[200, 800]),
        2 | 3 => {
            faults.has_late_requests = true;
            faults.lost_percent = pick(rng, &[3, 15]);
            faults.unavailable_percent = pick(rng, &[0, 5]);
            faults.coordinator_crash_percent = pick(rng, &[0, 0, 1]);
            faults.losses = pick(rng, &[Losses::Independent, Losses::Failovers]);
        }
        4 | 5 => scenario.restarts = Some(Restarts::draw_many(rng)),
        6 => {
            scenario.setup.memory_bytes_max = rng.u64(SMALL_MEMORY) / 2;
            if let Some(program) = &mut scenario.program {
                program.features.remove(&Feature::FullWatches);
                program.features.insert(Feature::LargeValues);
            }
        }
        7 => faults.weak_spots = Some(WeakSpots::draw(rng)),
        8 => (faults.losses, faults.lost_percent) = (Losses::Single, 15),
        9 | 10 => scenario.setup.memory_bytes_max = ROOMY_MEMORY,
        _ => {}
    }
    with_few_copies(with_weak_machines(scenario), rng)
}

/// Draws a race on a simulated cluster in memory.
pub fn race_on_cluster(seed: Seed) -> Scenario {
    let rng = &mut seed.rng("race");
    let mut scenario = race(seed, &[1, 1, 2, 3], Feature::LargeValues, rng);
    scenario.shard_faults.stall_ms_max = pick(rng, &[0, 100, 300]);
    let plan = ClusterPlan::of_race(seed);
    // Longer stalls would excuse any failure.
    let is_soon_calm = plan.calm().is_some_and(|it| it.start < EARLY_CALM);
    if is_soon_calm && rng.bool() {
        scenario.shard_faults.stall_ms_max = 30;
    }
    if let Some(program) = &mut scenario.program {
        // A call takes longer than on a single server.
        program.clients += 6;
        // A split waits for the end of all snapshots.
        if plan.has_resharding() && rng.u8(..4) > 0 {
            program.features.remove(&Feature::Snapshots);
        }
    }
    scenario.cluster_plan = Some(plan);
    if rng.u8(..8) == 0 {
        scenario = with_small_budgets(scenario);
    }
    with_few_copies(with_weak_machines(with_weak_spots(scenario)), rng)
}

/// Copies take longer than the race itself.
fn with_few_copies(scenario: Scenario, rng: &mut Rng) -> Scenario {
    let mut scenario = with_limits_and_copies(scenario);
    scenario.has_copies &= rng.u8(..4) == 0;
    scenario
}
