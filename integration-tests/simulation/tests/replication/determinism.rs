//! Determinism: the same seed gives the same run. Without it, no printed seed would reproduce a
//! failure.

use std::process::Command;

use super::{plan::Plan, run::run};

/// The second seed has leases, and so its clocks drift.
const SEEDS: [u64; 2] = [1_001, 1_002];

/// A fingerprint of the run of one seed.
fn trace(seed: u64) -> String {
    let outcome = run(&Plan::from_seed(seed).with_drift());
    format!("{:016x} {:?}", outcome.trace, outcome.counts)
}

#[test]
fn cluster_runs_repeat_in_any_process() {
    if let Some(seed) = std::env::var_os("TRANDB_TRACE_OF") {
        let seed = seed.to_string_lossy().parse().expect("a number");
        println!("trace {}", trace(seed));
        return;
    }
    for seed in SEEDS {
        let first = trace(seed);
        assert_eq!(trace(seed), first, "seed {seed}, in this process");
        assert_eq!(elsewhere(seed), first, "seed {seed}, in another process");
    }
}

/// The trace in a new process.
fn elsewhere(seed: u64) -> String {
    let test = "determinism::cluster_runs_repeat_in_any_process";
    let output = Command::new(std::env::current_exe().expect("this test"))
        .args(["--exact", test, "--nocapture"])
        .env("TRANDB_TRACE_OF", seed.to_string())
        .output()
        .expect("this test runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let (_, found) = text.split_once("trace ").expect("it prints its trace");
    found.lines().next().unwrap_or_default().to_owned()
}

#[test]
fn different_seeds_give_different_runs() {
    let of = |seed| run(&Plan::fault_free(seed)).trace;
    assert_ne!(of(1), of(2));
}
