//! Determinism of simulated clusters: the same seed must give the same run.

use std::{env, process::Command};

use trandb_integration_tests::{
    runner::simulated_cluster::run_on_simulated_cluster, seed::Seed, workloads,
};

use crate::seeds::{WORKLOADS, draw_scenario};

const SEEDS: u64 = 3;

/// Environment variable for the child process: number of the run whose trace it prints.
const PRINT: &str = "TRANDB_PRINT_TRACE";

/// Separates the trace from the output of the test framework.
const MARK: &str = "=== trace ===\n";

fn trace(number: u64) -> String {
    let name = WORKLOADS[usize::try_from(number).expect("small") % WORKLOADS.len()];
    run_on_simulated_cluster(&draw_scenario(
        workloads::by_name(name),
        Seed(77).nth(number),
    ))
    .trace
}

#[test]
fn cluster_runs_repeat_in_any_process() {
    if let Ok(number) = env::var(PRINT) {
        let number = number.parse().expect("a number");
        print!("{MARK}{}{MARK}", trace(number));
        return;
    }
    for number in 0..SEEDS {
        let first = trace(number);
        assert_same(&first, &trace(number), "in this process");
        assert_same(&first, &trace_in_new_process(number), "in another process");
    }
}

/// Returns the trace of a run in a new process.
fn trace_in_new_process(number: u64) -> String {
    let test = "determinism::cluster_runs_repeat_in_any_process";
    let output = Command::new(env::current_exe().expect("a program"))
        .args(["--exact", test, "--nocapture"])
        .env(PRINT, number.to_string())
        .output()
        .expect("a child process");
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let trace = printed.split(MARK).nth(1);
    trace.expect("a trace").to_owned()
}

fn assert_same(one: &str, other: &str, place: &str) {
    let mut pairs = one.lines().zip(other.lines()).enumerate();
    if let Some((number, (one, other))) = pairs.find(|(_, (one, other))| one != other) {
        panic!("{place}: line {number} is\n  {one}\nand then\n  {other}");
    }
    assert_eq!(one.len(), other.len(), "{place}: one trace is longer");
}
