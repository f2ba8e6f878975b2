//! The wall clock of a simulation. It follows simulated time, and can be stepped.

use std::cell::Cell;

use tokio::time::Instant;
use trandb_database::clock::simulate_wall_clock;

/// The time at the start of a run, in milliseconds since 1970.
const START_MS: u64 = 1_700_000_000_000;

thread_local! {
    /// The start of a run on a paused runtime.
    static ORIGIN: Cell<Option<Instant>> = const { Cell::new(None) };
    static STEPS_MS: Cell<i64> = const { Cell::new(0) };
}

/// Runs a simulation with this clock. In a simulated network it needs no `origin`.
pub(super) fn simulate<R>(origin: Option<Instant>, run: impl FnOnce() -> R) -> R {
    ORIGIN.set(origin);
    STEPS_MS.set(0);
    simulate_wall_clock(Some(now));
    let result = run();
    simulate_wall_clock(None);
    result
}

/// The time in milliseconds since 1970.
pub(super) fn now() -> u64 {
    let passed = ORIGIN.get().map(|origin| origin.elapsed());
    let passed = passed.or_else(turmoil::sim_elapsed).unwrap_or_default();
    let passed_ms = u64::try_from(passed.as_millis()).expect("a short run");
    (START_MS + passed_ms).saturating_add_signed(STEPS_MS.get())
}

/// Sets the clock forwards or back.
pub(super) fn step(seconds: i64) {
    STEPS_MS.set(STEPS_MS.get() + 1_000 * seconds);
}
