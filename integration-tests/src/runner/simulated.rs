//! Deterministic simulation: clients call the service on one thread, in virtual time.
//!
//! The same scenario gives the same run, byte for byte. Simulated code must not use the wall clock,
//! system randomness, threads, sockets, the order of a hash table, or `tokio::select!` without
//! `biased`.
//!
//! When all tasks wait, time jumps to the next timer, in whole milliseconds. Until then the tasks
//! run in the order in which they were woken.

use std::{
    cell::RefCell,
    panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook},
    sync::Once,
};

use tokio::time::Instant;
use trandb_database::Shards;
use trandb_server::{LocalShards, http::ServerShards};

use super::{
    Run, RunEnd,
    instrumentation::Instrumentation,
    run::{SIMULATED_ENDPOINT, ServiceUnderTest},
    single_server::WrapShards,
    wall_clock,
};
use crate::scenario::Scenario;

/// Runs a scenario on TranDB's own shards.
pub fn run_simulated(scenario: &Scenario) -> Run {
    run_simulated_on(scenario, |local| local)
}

/// Runs a scenario on the shards that `shards` returns: for stores with deliberate bugs.
pub fn run_simulated_on<S: Shards>(scenario: &Scenario, shards: impl Fn(LocalShards) -> S) -> Run {
    run_on_boxed(scenario, &|local| ServerShards::boxed(shards(local)))
}

fn run_on_boxed(scenario: &Scenario, shards: WrapShards<'_>) -> Run {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    // tokio wakes the receivers of a `watch` channel in a random order. A journal has such a channel.
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(
        &scenario.seed.0.to_le_bytes(),
    ));
    let runtime = builder.enable_time().start_paused(true).build();
    let runtime = runtime.expect("a runtime");
    let (instrumentation, origin) = {
        let _entered = runtime.enter();
        (Instrumentation::start(), Instant::now())
    };
    let running = async {
        let service = ServiceUnderTest::new(scenario, &instrumentation, shards);
        let port = service.server.port();
        // Calls in the same process end with the clients.
        let finish_requests = async || {};
        service.run(SIMULATED_ENDPOINT, port, finish_requests).await
    };
    let run = || wall_clock::simulate(Some(origin), || catch_panics(|| runtime.block_on(running)));
    let end = scenario.limits.apply_to(&instrumentation.tally, run);
    let end = end.unwrap_or_else(RunEnd::Panicked);
    Run::new(scenario, &instrumentation, end)
}

thread_local! {
    /// Panics of the current run on this thread. `None` outside of a run.
    static PANICS: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Calls `run`. Returns its result, or the messages of all panics, including those of its tasks.
/// The panic hook stays silent, so that shrinking does not print the same panic many times.
pub(super) fn catch_panics<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous_hook = take_hook();
        set_hook(Box::new(move |panic| {
            let noted = PANICS.with_borrow_mut(|panics| {
                let noted = panics.as_mut();
                noted.map(|panics| panics.push(panic.to_string())).is_some()
            });
            // In a simulated cluster the hook prints too: a panic in a simulated node usually aborts
            // the test process, and the recorded ones are lost.
            if !noted || trandb_database::task::is_simulated() {
                previous_hook(panic);
            }
        }));
    });
    PANICS.set(Some(Vec::new()));
    let result = catch_unwind(AssertUnwindSafe(run));
    let panics = PANICS.take().unwrap_or_default();
    // A detached task may have panicked.
    match result {
        Ok(result) if panics.is_empty() => Ok(result),
        _ => Err(panics.join("; ")),
    }
}
