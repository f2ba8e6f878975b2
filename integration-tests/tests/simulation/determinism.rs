//! Determinism of the simulation. The other tests depend on it, since a failure could not be
//! repeated otherwise.

use std::{env, process::Command, sync::LazyLock};

use trandb_integration_tests::{runner::run_simulated, scenario::Scenario, seed::Seed};

const SEEDS: u64 = 20;

/// Environment variable for the child process, which only prints its traces.
const PRINT: &str = "TRANDB_PRINT_TRACES";

/// Separates the traces from the output of the test framework.
const MARK: &str = "=== traces ===\n";

/// Fails unless runs repeat in this process and in a new one. The check runs once.
pub(crate) fn assert_repeatable() {
    static REPEATS: LazyLock<Result<(), String>> = LazyLock::new(compare);
    if let Err(difference) = &*REPEATS {
        panic!("{difference}");
    }
}

#[test]
fn same_seed_gives_same_trace() {
    if env::var_os(PRINT).is_some() {
        print!("{MARK}{}{MARK}", traces().concat());
        return;
    }
    assert_repeatable();
}

fn traces() -> Vec<String> {
    let seeds = (0..SEEDS).map(|n| Seed(77).nth(n));
    seeds
        .map(|seed| {
            let scenario = Scenario::draw(seed);
            format!("{scenario}{}", run_simulated(&scenario).trace)
        })
        .collect()
}

fn compare() -> Result<(), String> {
    let first = traces();
    for (number, (first, second)) in first.iter().zip(traces()).enumerate() {
        first_difference(first, &second).map_or(Ok(()), |line| {
            Err(format!("run {number}, in one process: {line}"))
        })?;
    }
    let output = Command::new(env::current_exe().expect("a program"))
        .args([
            "--exact",
            "simulation::determinism::same_seed_gives_same_trace",
            "--nocapture",
        ])
        .env(PRINT, "1")
        .output()
        .expect("a child process");
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let fresh = printed.split(MARK).nth(1);
    let fresh = fresh.ok_or_else(|| format!("the new process printed no traces: {printed}"))?;
    first_difference(&first.concat(), fresh)
        .map_or(Ok(()), |line| Err(format!("in a new process: {line}")))
}

/// Returns the first line that differs.
fn first_difference(one: &str, other: &str) -> Option<String> {
    if one == other {
        return None;
    }
    let mut pairs = one.lines().zip(other.lines()).enumerate();
    let line = pairs.find(|(_, (one, other))| one != other);
    Some(line.map_or_else(
        || "one trace is longer than the other".to_owned(),
        |(number, (one, other))| format!("line {number} is\n  {one}\nand then\n  {other}"),
    ))
}
