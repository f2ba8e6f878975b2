//! Histories over real sockets, with several threads.

use trandb_integration_tests::{
    campaign::search_without_shrinking,
    programs,
    runner::{run_over_sockets, sockets::shorten_times},
    scenario::Scenario,
    seed::Seeds,
};

/// Default number of runs.
const SEEDS: u64 = 20;

#[test]
#[ignore = "slow: just suite long-searches"]
fn histories_over_sockets_are_legal() {
    let counts = search_without_shrinking(
        "sockets::histories_over_sockets_are_legal",
        &Seeds::from_env(SEEDS),
        |seed| shorten_times(Scenario::draw(seed)),
        run_over_sockets,
    );
    let counts = counts.unwrap_or_else(|found| panic!("{found}"));
    assert!(counts.operations() > 0, "{counts}");
}

/// Only here do programs meet the fast path, several threads, and backups.
#[test]
#[ignore = "slow: just suite long-searches"]
fn programs_over_sockets_are_legal() {
    let counts = search_without_shrinking(
        "sockets::programs_over_sockets_are_legal",
        &Seeds::from_env(2),
        |seed| shorten_times(programs::real_scenario(seed)),
        run_over_sockets,
    );
    let counts = counts.unwrap_or_else(|found| panic!("{found}"));
    assert!(!counts.faults.contains_key(programs::UNJUDGED), "{counts}");
}
