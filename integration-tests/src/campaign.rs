//! Search for a failing seed: runs scenarios until one violates a rule.

use std::{
    env, fs,
    time::{Duration, Instant},
};

use crate::{
    counts::Counts,
    report::{Failure, FailureReport, replay_command},
    runner::Run,
    scenario::{Scenario, shrink},
    seed::{Seed, Seeds},
    validate::validate,
};

/// Environment variable with the path of a stored scenario to run.
const SCENARIO_VARIABLE: &str = "TRANDB_SCENARIO";

/// Environment variable that makes a test print its seeds instead of running them.
const LIST_VARIABLE: &str = "TRANDB_LIST_SEEDS";

/// Runs and validates a scenario per seed. A failing scenario is shrunk unless `TRANDB_SHRINK` is
/// `no`.
///
/// `test` is the name of the calling test, printed in the replay command. A single seed prints its
/// scenario and trace. `TRANDB_SCENARIO` replaces the seeds with a stored scenario.
///
/// # Errors
///
/// The first failure.
pub fn search(
    test: &str,
    seeds: &Seeds,
    draw: impl Fn(Seed) -> Scenario,
    run: impl Fn(&Scenario) -> Run,
) -> Result<Counts, Box<FailureReport>> {
    run_campaign(test, seeds, draw, &run, |failure| {
        shrink_unless_disabled(failure, &run, || true)
    })
}

/// Like [`search`], whatever `TRANDB_SHRINK` says: for tests that expect a failure and examine its smallest run.
///
/// # Errors
///
/// The first failure.
pub fn search_and_shrink(
    test: &str,
    seeds: &Seeds,
    draw: impl Fn(Seed) -> Scenario,
    run: impl Fn(&Scenario) -> Run,
) -> Result<Counts, Box<FailureReport>> {
    run_campaign(test, seeds, draw, &run, |failure| {
        shrink_failure(failure, &run, || true)
    })
}

fn shrink_unless_disabled(
    failure: &Failure,
    run: &impl Fn(&Scenario) -> Run,
    keep_going: impl Fn() -> bool,
) -> Option<Box<Failure>> {
    if env::var("TRANDB_SHRINK").is_ok_and(|shrink| shrink == "no") {
        return None;
    }
    shrink_failure(failure, run, keep_going)
}

/// Returns the smallest run with the same anomaly. Shrinking stops when `keep_going` returns `false`.
pub fn shrink_failure(
    failure: &Failure,
    run: &impl Fn(&Scenario) -> Run,
    keep_going: impl Fn() -> bool,
) -> Option<Box<Failure>> {
    // A different anomaly is a different failure.
    let failing = |smaller: &Scenario| {
        let smaller = validate(&run(smaller)).err();
        smaller.filter(|smaller| smaller.anomaly() == failure.anomaly())
    };
    failing(&shrink(&failure.scenario, |smaller| {
        keep_going() && failing(smaller).is_some()
    }))
}

/// Like [`search`], with a time limit for shrinking: for runs that take a second or more.
///
/// # Errors
///
/// The first failure.
pub fn search_with_shrink_time(
    time: Duration,
    test: &str,
    seeds: &Seeds,
    draw: impl Fn(Seed) -> Scenario,
    run: impl Fn(&Scenario) -> Run,
) -> Result<Counts, Box<FailureReport>> {
    run_campaign(test, seeds, draw, &run, |failure| {
        println!("{test}: makes it smaller, for {time:?} at most");
        let end = Instant::now() + time;
        shrink_unless_disabled(failure, &run, || Instant::now() < end)
    })
}

/// Like [`search`], for runs that do not repeat: a failing run is reported unshrunk.
///
/// # Errors
///
/// The first failure.
pub fn search_without_shrinking(
    test: &str,
    seeds: &Seeds,
    draw: impl Fn(Seed) -> Scenario,
    run: impl Fn(&Scenario) -> Run,
) -> Result<Counts, Box<FailureReport>> {
    run_campaign(test, seeds, draw, &run, |_| None)
}

fn run_campaign(
    test: &str,
    seeds: &Seeds,
    draw: impl Fn(Seed) -> Scenario,
    run: &impl Fn(&Scenario) -> Run,
    smallest: impl Fn(&Failure) -> Option<Box<Failure>>,
) -> Result<Counts, Box<FailureReport>> {
    let mut counts = Counts::default();
    let stored = load_scenario();
    let scenarios: Box<dyn Iterator<Item = Scenario>> = match &stored {
        Some(stored) => Box::new(std::iter::once(stored.clone())),
        None => Box::new(seeds.iter().map(draw)),
    };
    println!(
        "{test}: {seeds}; alone: {}",
        replay_command(test, seeds.base)
    );
    for (number, scenario) in (1..).zip(scenarios) {
        // Before the run, so that a crash of the test process can be traced to it.
        println!("{test}: seed {}", scenario.seed);
        if env::var_os(LIST_VARIABLE).is_some() {
            continue;
        }
        let outcome = run(&scenario);
        if is_single_run(seeds) {
            println!("{scenario}\n{}{}", outcome.trace, outcome.counts);
        }
        counts.merge(&outcome.counts);
        if let Err(failure) = validate(&outcome) {
            let seed = scenario.seed;
            println!("{test}: found after {number} seeds: seed {seed}");
            let smallest = smallest(&failure).map(|smallest| *smallest);
            let found = FailureReport::new(test, number, *failure, smallest);
            return Err(Box::new(found.save_to_target()));
        }
    }
    println!("{test}: {counts}");
    Ok(counts)
}

/// Whether the environment selects a single run: one seed or a stored scenario.
pub fn is_single_run(seeds: &Seeds) -> bool {
    seeds.is_single || env::var_os(SCENARIO_VARIABLE).is_some()
}

fn load_scenario() -> Option<Scenario> {
    let path = env::var_os(SCENARIO_VARIABLE)?;
    let bytes = fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let scenario = serde_json::from_slice(&bytes);
    Some(scenario.unwrap_or_else(|error| panic!("{}: {error}", path.display())))
}
