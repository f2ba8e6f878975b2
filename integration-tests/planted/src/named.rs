//! Holds a bug against the test that it names.

use std::collections::BTreeMap;

use crate::{
    bug::{Bug, TestId},
    cargo::Binaries,
    report::Verdict,
    test_run::{Run, Seeds, TestResult},
};

/// The tests that must pass without a bug, each with its number of seeds. Otherwise their failures
/// would prove nothing.
pub(crate) type Baseline<'a> = BTreeMap<&'a TestId, Option<u32>>;

/// Runs the test of a bug, once for each first seed.
pub(crate) fn test(binaries: &Binaries, bug: &Bug, test: &TestId, repeats: u32) -> Verdict {
    Verdict::Named {
        runs: runs(binaries, test, Some(&bug.name), bug.seeds_max, repeats).collect(),
        is_seeded: bug.seeds_max.is_some(),
    }
}

/// The seeds that must pass without a bug that was found. In the simulated network a seed takes seconds,
/// so those after the one that has found the bug are left out.
pub(crate) fn baseline_seeds(bug: &Bug, verdict: &Verdict) -> Option<u32> {
    match verdict.seeds_median_and_max() {
        Some((_, most)) if bug.uses_simulated_network() => Some(most),
        _ => bug.seeds_max,
    }
}

/// The first run of a test without a bug that does not pass.
pub(crate) fn baseline_failure(
    binaries: &Binaries,
    test: &TestId,
    seeds: Option<u32>,
    repeats: u32,
) -> Option<TestResult> {
    runs(binaries, test, None, seeds, repeats).find(|result| *result != TestResult::Passed)
}

fn runs(
    binaries: &Binaries,
    test: &TestId,
    bug: Option<&str>,
    seeds_max: Option<u32>,
    repeats: u32,
) -> impl Iterator<Item = TestResult> {
    Seeds::repeated(seeds_max, repeats).map(move |seeds| {
        let timeout = seeds.timeout(test);
        Run {
            test,
            bug,
            seeds: Some(seeds),
            timeout,
        }
        .observe(binaries)
        .result
    })
}
