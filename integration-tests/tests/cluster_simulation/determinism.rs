//! Determinism of simulated clusters: the same seed must give the same run.

use std::{env, process::Command};

use trandb_integration_tests::{runner::simulated_cluster::run_on_simulated_cluster, seed::Seed};

use crate::seeds::draw_scenario;

/// One run of each of these is repeated.
const WORKLOADS: [&str; 3] = ["bank", "write-skew", "blind-writes"];

/// Environment variable for the child process: number of the run whose trace it prints.
const PRINT: &str = "TRANDB_PRINT_TRACE";

/// Separates the trace from the output of the test framework.
const MARK: &str = "=== trace ===\n";

fn trace(number: usize) -> String {
    let scenario = draw_scenario(WORKLOADS[number], Seed(77).nth(number as u64));
    run_on_simulated_cluster(&scenario).trace
}

#[test]
fn cluster_runs_repeat_in_any_process() {
    if let Ok(number) = env::var(PRINT) {
        let number = number.parse().expect("a number");
        print!("{MARK}{}{MARK}", trace(number));
        return;
    }
    for number in 0..WORKLOADS.len() {
        let first = trace(number);
        assert_same(&first, &trace(number), "in this process");
        assert_same(&first, &trace_in_new_process(number), "in another process");
    }
}

/// Returns the trace of a run in a new process.
fn trace_in_new_process(number: usize) -> String {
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
