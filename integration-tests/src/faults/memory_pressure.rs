//! Waves of memory pressure, as if something that no budget counts took the memory of a process. And *ballast*, as if
//! other keys filled the memory limit to the last byte.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;
use trandb_database::{
    ceiling::{Ceiling, Pressure},
    memory::MemoryBudget,
};
use trandb_engine::MemoryUse;

use crate::scenario::{Scenario, Setup};

/// The tally of a run in which a process was beyond its ceiling.
pub const CEILING_EXCEEDED: &str = "memory ceiling exceeded";

const WAVES: usize = 12;
const WAVE_MS: std::ops::Range<u64> = 20..500;

const BALLAST_FROM_MS: std::ops::Range<u64> = 500..4_000;
const BALLAST_FOR_MS: std::ops::Range<u64> = 1_000..12_000;

fn is_program_with_small_budgets(scenario: &Scenario) -> bool {
    let setup = &scenario.setup;
    scenario.program.is_some() && *setup != Setup::unlimited(setup.shards, setup.epoch)
}

/// Half of the programs with small budgets get waves.
pub(crate) fn has_waves(scenario: &Scenario) -> bool {
    is_program_with_small_budgets(scenario) && scenario.seed.rng("ceiling").bool()
}

/// Memory that counts as stored data until it is dropped.
struct Ballast(Arc<MemoryBudget>, MemoryUse);

impl Drop for Ballast {
    fn drop(&mut self) {
        self.0.record(self.1, MemoryUse::default());
    }
}

/// Fills the memory of a program with small budgets for some seconds.
pub(crate) async fn add_ballast(scenario: Scenario, memory: Arc<MemoryBudget>) {
    if !is_program_with_small_budgets(&scenario) {
        return;
    }
    let mut rng = scenario.seed.rng("ballast");
    sleep(Duration::from_millis(rng.u64(BALLAST_FROM_MS))).await;
    let free = MemoryUse {
        stored: memory.limit().saturating_sub(memory.used()),
        ..MemoryUse::default()
    };
    memory.record(MemoryUse::default(), free);
    let _ballast = Ballast(memory, free);
    sleep(Duration::from_millis(rng.u64(BALLAST_FOR_MS))).await;
}

/// Returns the ceiling of one process. Its waves last until `is_over`.
/// `exceeded` is called for each wave beyond the ceiling.
pub(crate) fn start(
    scenario: &Scenario,
    process: u64,
    is_over: impl Fn() -> bool + Send + 'static,
    exceeded: impl Fn() + Send + 'static,
) -> Arc<Ceiling> {
    if !has_waves(scenario) {
        return Arc::default();
    }
    let ceiling = Arc::new(Ceiling::at(1 << 30));
    let levels = [
        0,
        ceiling.threshold(Pressure::Shedding),
        ceiling.bytes() - 200,
        ceiling.bytes(),
        ceiling.threshold(Pressure::Overfull),
        ceiling.threshold(Pressure::Critical),
    ];
    let mut rng = scenario.seed.rng(&format!("memory of process {process}"));
    let measured = Arc::clone(&ceiling);
    tokio::spawn(async move {
        for _ in 0..WAVES {
            // The watches of a program begin in the first pause.
            sleep(Duration::from_millis(rng.u64(WAVE_MS))).await;
            if is_over() {
                break;
            }
            measured.record(rng.choice(levels).unwrap_or(0));
            if measured.used() > measured.bytes() {
                exceeded();
            }
        }
        measured.record(0);
    });
    ceiling
}
