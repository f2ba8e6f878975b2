//! Waves of memory pressure, as if something that no budget counts took the memory of a process.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;
use trandb_database::ceiling::{Ceiling, Pressure};

use crate::scenario::{Scenario, Setup};

/// The tally of a run in which a process was beyond its ceiling.
pub const CEILING_EXCEEDED: &str = "memory ceiling exceeded";

const WAVES: usize = 12;
const WAVE_MS: std::ops::Range<u64> = 20..500;

/// Returns the ceiling of one process. Half of the programs with small budgets get waves, which last until `is_over`.
/// `exceeded` is called for each wave beyond the ceiling.
pub(crate) fn start(
    scenario: &Scenario,
    process: u64,
    is_over: impl Fn() -> bool + Send + 'static,
    exceeded: impl Fn() + Send + 'static,
) -> Arc<Ceiling> {
    let setup = &scenario.setup;
    if scenario.program.is_none()
        || *setup == Setup::unlimited(setup.shards, setup.epoch)
        || !scenario.seed.rng("ceiling").bool()
    {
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
