//! Scenarios as a proptest strategy: legal runs pass, and proptest shrinks failing ones.

use ::proptest::test_runner::{
    Config, RngAlgorithm, TestCaseError, TestError, TestRng, TestRunner,
};
use trandb_integration_tests::{
    runner::run_simulated, scenario::strategy, validate::validate, workloads,
};

use super::{
    detects_bugs::{self, Bug},
    determinism,
};

fn runner(cases: u32) -> TestRunner {
    // The seed in the scenario contains all randomness, so proptest need not store its own.
    TestRunner::new_with_rng(
        Config {
            cases,
            failure_persistence: None,
            max_shrink_iters: 4_000,
            ..Config::default()
        },
        TestRng::deterministic_rng(RngAlgorithm::ChaCha),
    )
}

#[test]
fn every_scenario_is_legal() {
    determinism::assert_repeatable();
    let workload = workloads::by_name("hot-key");
    let legal = runner(20).run(&strategy(workload), |scenario| {
        let run = run_simulated(&scenario);
        validate(&run).map_err(|failure| TestCaseError::fail(failure.to_string()))
    });
    legal.unwrap_or_else(|error| panic!("{error}"));
}

#[test]
#[ignore = "slow: just check"]
fn lost_update_is_shrunk() {
    determinism::assert_repeatable();
    let workload = workloads::by_name("compare-and-set");
    let result = runner(50).run(&strategy(workload), |scenario| {
        let run = detects_bugs::run(Bug::ConditionIgnored, &scenario);
        validate(&run).map_err(|failure| TestCaseError::fail(failure.to_string()))
    });
    let Err(TestError::Fail(reason, smallest)) = result else {
        panic!("the bug was not found: {result:?}");
    };
    println!("{reason}\n{smallest}");
    assert!(smallest.schedule.steps().count() <= 8, "{smallest}");
    assert!(smallest.schedule.clients.len() <= 2, "{smallest}");
}
