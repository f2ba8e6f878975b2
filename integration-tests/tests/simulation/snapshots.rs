//! Snapshots and the watches that continue them, beside transactions on ranges.

use trandb_integration_tests::{
    campaign::search,
    runner::run_simulated,
    seed::{Seed, Seeds},
    watched::ranges::snapshots::scenario,
};

const SEEDS: u64 = 15;

#[test]
fn random_scenarios() {
    let seeds = Seeds::from_env(SEEDS);
    let counts = search(
        "snapshots::random_scenarios",
        &seeds,
        scenario,
        run_simulated,
    );
    let counts = counts.unwrap_or_else(|found| panic!("{found}"));
    for name in [
        "snapshot read: Page",
        "snapshot read: Listing",
        "snapshot read: Count",
        "snapshot read: Values",
        "snapshot read: Key",
        "snapshot read: Present",
        "snapshot with an expiring key",
        "snapshot ended",
        "lock round crashed",
        "shard response lost",
        "watch cut",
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
