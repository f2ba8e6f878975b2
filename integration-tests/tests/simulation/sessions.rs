//! Sessions that are closed or expire while clients write under them.

use trandb_integration_tests::{
    campaign::search,
    runner::run_simulated,
    seed::{Seed, Seeds},
    watched::sessions::scenario,
};

const SEEDS: u64 = 15;

#[test]
fn random_scenarios() {
    let seeds = Seeds::from_env(SEEDS);
    let counts = search(
        "sessions::random_scenarios",
        &seeds,
        scenario,
        run_simulated,
    );
    let counts = counts.unwrap_or_else(|found| panic!("{found}"));
    for name in [
        "session closed",
        "session expired",
        "session ended with several keys",
        "key left its session",
        "coordinator crashed",
        "shard response lost",
    ] {
        assert!(
            counts.runs < SEEDS || counts.faults.contains_key(name),
            "no {name}:\n{counts}"
        );
    }
}

#[test]
fn a_seed_repeats_its_run() {
    let [first, second] = [(); 2].map(|()| run_simulated(&scenario(Seed(1))).trace);
    assert!(first == second, "the traces differ");
}
