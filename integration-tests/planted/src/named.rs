//! Holds a bug against the test that it names.

use std::collections::BTreeMap;

use crate::{
    bug::{Bug, TestId},
    cargo::Binaries,
    report::Verdict,
    test_run::{Run, Seeds, TestResult},
};

/// The first seed of the first search. The gate's simulated clients begin with seed 1.
const FIRST_SEARCH_SEED: u64 = 2;

/// Runs a test with these seeds, and with the named bug turned on.
pub(crate) fn run(
    binaries: &Binaries,
    test: &TestId,
    bug: Option<&str>,
    seeds: Seeds,
) -> TestResult {
    let timeout = seeds.timeout(test);
    let run = Run {
        test,
        bug,
        seeds,
        timeout,
    };
    run.observe(binaries).result
}

/// Runs the test of a bug as the gate does. If the gate's seeds miss the bug, one search with all the seeds that the
/// bug allows follows. `repeats` asks for that many searches instead.
pub(crate) fn judge(bug: &Bug, repeats: Option<u32>, run: impl Fn(Seeds) -> TestResult) -> Verdict {
    let is_seeded = bug.seeds_max.is_some();
    let mut is_missed_by_gate = false;
    if !is_seeded || repeats.is_none() {
        let result = run(Seeds::GATE);
        if !is_seeded || !matches!(result, TestResult::Passed | TestResult::Failed(None)) {
            return Verdict::Named {
                runs: vec![(Seeds::GATE, result)],
                is_seeded,
                is_missed_by_gate,
            };
        }
        is_missed_by_gate = result == TestResult::Passed;
    }
    let searches = (0..repeats.unwrap_or(1)).map(|number| Seeds {
        first: Some(FIRST_SEARCH_SEED + u64::from(number)),
        count: bug.seeds_max,
    });
    Verdict::Named {
        runs: searches.map(|seeds| (seeds, run(seeds))).collect(),
        is_seeded,
        is_missed_by_gate,
    }
}

/// The runs that must pass without a bug, since their failures would otherwise prove nothing. Each run ends with the
/// last seed that has found a bug.
pub(crate) fn control_runs<'a>(
    found: impl IntoIterator<Item = (&'a TestId, Verdict)>,
) -> Vec<(&'a TestId, Seeds)> {
    let mut counts = BTreeMap::new();
    for (test, verdict) in found {
        let Verdict::Named { runs, .. } = verdict else {
            continue;
        };
        for (seeds, result) in runs {
            if let TestResult::Failed(used) = result {
                let count = counts.entry((test, seeds.first, used.is_some()));
                let count: &mut Option<u32> = count.or_default();
                *count = used.max(*count);
            }
        }
    }
    let runs = counts.into_iter();
    runs.map(|((test, first, _), count)| (test, Seeds { first, count }))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seeds(first: Option<u64>, count: u32) -> Seeds {
        let count = Some(count);
        Seeds { first, count }
    }

    /// The verdict if the gate's seeds give this result, and each search fails at its seventh seed.
    fn verdict(seeds_max: Option<u32>, repeats: Option<u32>, gate: &TestResult) -> Verdict {
        judge(&Bug::for_tests(seeds_max), repeats, |seeds| match seeds {
            Seeds::GATE => gate.clone(),
            _ => TestResult::Failed(Some(7)),
        })
    }

    #[test]
    fn search_follows_only_if_the_gate_misses_a_seeded_bug() {
        let (passed, failed) = (TestResult::Passed, TestResult::Failed(Some(3)));
        let text = |seeds_max, gate| verdict(seeds_max, None, gate).to_string();
        assert_eq!(text(Some(50), &failed), "found, after 3 seeds");
        assert_eq!(
            text(Some(50), &passed),
            "found, but not by the gate's seeds, after 7 seeds"
        );
        assert_eq!(text(None, &passed), "SURVIVED");
    }

    #[test]
    fn controls_have_only_the_seeds_that_were_used() {
        let test = TestId::parse("p b t").unwrap();
        let verdicts = [
            verdict(Some(50), None, &TestResult::Failed(Some(5))),
            verdict(Some(50), None, &TestResult::Failed(Some(3))),
            verdict(Some(50), Some(2), &TestResult::Passed),
            verdict(None, Some(2), &TestResult::Failed(None)),
        ];
        let controls = control_runs(verdicts.map(|verdict| (&test, verdict)));
        let expected = [
            Seeds::GATE,
            seeds(None, 5),
            seeds(Some(2), 7),
            seeds(Some(3), 7),
        ];
        assert_eq!(controls, expected.map(|seeds| (&test, seeds)));
    }
}
