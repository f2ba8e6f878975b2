//! The share of the server's planted bugs that random programs find alone.
//!
//! One run of all programs for each bug would take a day. So each seed runs with many bugs on at once. If it fails, it
//! runs again with each half of them, down to single bugs. A bug counts only if a run fails with that bug alone. One bug
//! may hide another, so the share is a lower bound.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Mutex,
    time::Duration,
};

use anyhow::ensure;

use crate::{
    bug::TestId,
    builder::Builder,
    cargo::Binaries,
    parallel::{self, lock},
    plan::Entry,
    test_run::{Run, Seeds, TestResult},
    weave::Change,
};

/// The folders of the crates whose bugs count.
const CRATES: [&str; 4] = [
    "server/engine",
    "server/database",
    "server/local",
    "server/cluster",
];

/// The tests that run random programs, the cheapest first.
const PROGRAMS: [(&str, &str); 11] = [
    ("integration", "simulation::programs::random_programs"),
    ("integration", "simulation::programs::snapshots"),
    ("integration", "simulation::programs::sessions"),
    ("integration", "simulation::programs::claims"),
    ("integration", "simulation::programs::partitions"),
    ("integration", "simulation::programs::a_shard_stays_down"),
    ("cluster_simulation", "seeds::programs"),
    ("cluster_simulation", "seeds::ranges"),
    ("cluster_simulation", "seeds::snapshots"),
    ("cluster_simulation", "seeds::sessions"),
    ("cluster_simulation", "seeds::deployments"),
];

/// A run hangs after this many times the usual time of its test's runs.
const TIMEOUT_FACTOR: u32 = 8;
const TIMEOUT_MIN: Duration = Duration::from_secs(8);

/// The time for all seeds of a test without a bug.
const CONTROL_TIMEOUT: Duration = Duration::from_hours(2);

/// The bugs that count, and the test and the seed that have found each.
pub(crate) struct Share<'a> {
    entries: Vec<&'a Entry>,
    found: Mutex<BTreeMap<&'a str, String>>,
}

/// Runs the programs with the gate's seeds, and then with `more_seeds` others of each test.
pub(crate) fn measure<'a>(
    builder: &mut Builder<'_>,
    entries: &[&'a Entry],
    more_seeds: Option<u32>,
    jobs: usize,
) -> anyhow::Result<Share<'a>> {
    let tests = PROGRAMS.map(|(binary, test)| TestId {
        package: "trandb-integration-tests".to_owned(),
        binary: binary.to_owned(),
        test: test.to_owned(),
    });
    let steps = Vec::from_iter(builder.cargo.tests(tests.iter()));
    let binaries = builder.build_woven(&steps)?;
    let counts = |entry: &&Entry| entry.bug.is_observable && crate_of(entry).is_some();
    let share = Share {
        entries: entries.iter().copied().filter(counts).collect(),
        found: Mutex::default(),
    };
    let more = more_seeds.map(|count| Seeds {
        first: Some(2),
        count: Some(count),
    });
    for seeds in [Seeds::GATE].into_iter().chain(more) {
        for test in &tests {
            share.search(&binaries, test, seeds, jobs)?;
            eprintln!(
                "after {}: {} of {}",
                test.test,
                lock(&share.found).len(),
                share.entries.len()
            );
        }
    }
    Ok(share)
}

fn crate_of(entry: &Entry) -> Option<&'static str> {
    let file = entry.files.keys().next()?;
    CRATES.into_iter().find(|folder| file.starts_with(folder))
}

impl<'a> Share<'a> {
    fn search(
        &self,
        binaries: &Binaries,
        test: &TestId,
        seeds: Seeds,
        jobs: usize,
    ) -> anyhow::Result<()> {
        let control = Run {
            test,
            bug: None,
            seeds,
            timeout: CONTROL_TIMEOUT,
        }
        .observe(binaries);
        ensure!(
            control.result == TestResult::Passed,
            "{test} without a planted bug: {}",
            control.result
        );
        let usual = control.duration / u32::try_from(control.seeds.len())?.max(1);
        let timeout = TIMEOUT_MIN.max(TIMEOUT_FACTOR * usual);
        parallel::for_each(jobs, &control.seeds, |seed: &String| {
            let run = |bugs: &[&str]| {
                let names = bugs.join(",");
                Run {
                    test,
                    bug: Some(&names),
                    seeds: Seeds::GATE,
                    timeout,
                }
                .observe_only(Some(seed), binaries)
                .result
            };
            let mut is_slow = None;
            let mut record = |bug: &'a str, result: TestResult| {
                let hangs = matches!(result, TestResult::TimedOut(_));
                if !hangs || !*is_slow.get_or_insert_with(|| run(&[]) != TestResult::Passed) {
                    let how = format!(
                        "{} {} with the seed {seed}",
                        test.test,
                        if hangs { "hangs" } else { "fails" }
                    );
                    println!("{bug}: {how}");
                    lock(&self.found).entry(bug).or_insert(how);
                }
            };
            let is_open = |bug: &str| !lock(&self.found).contains_key(bug);
            for group in self.groups(&control.reached) {
                find_culprits(&group, &is_open, &run, &mut record);
            }
        });
        Ok(())
    }

    /// Divides the bugs that are not found yet, so that no two in a group change the same function.
    fn groups(&self, reached: &BTreeSet<String>) -> Vec<Vec<&'a str>> {
        let mut groups: Vec<(Vec<&str>, BTreeSet<&str>)> = Vec::new();
        for entry in &self.entries {
            let name = entry.bug.name.as_str();
            let sites: BTreeSet<_> = entry.change().into_iter().flat_map(Change::sites).collect();
            if lock(&self.found).contains_key(name)
                || !sites.iter().any(|site| reached.contains(*site))
            {
                continue;
            }
            match groups
                .iter_mut()
                .find(|(_, taken)| taken.is_disjoint(&sites))
            {
                Some((names, taken)) => {
                    names.push(name);
                    taken.extend(sites);
                }
                None => groups.push((vec![name], sites)),
            }
        }
        groups.into_iter().map(|(names, _)| names).collect()
    }
}

/// Records each of the open `bugs` that fails a run alone.
fn find_culprits<'a>(
    bugs: &[&'a str],
    is_open: &impl Fn(&str) -> bool,
    run: &impl Fn(&[&str]) -> TestResult,
    record: &mut impl FnMut(&'a str, TestResult),
) {
    let open: Vec<_> = bugs.iter().copied().filter(|bug| is_open(bug)).collect();
    if open.is_empty() {
        return;
    }
    match (run(&open), &open[..]) {
        (TestResult::Passed | TestResult::Unusable(_), _) => {}
        (result, [bug]) => record(bug, result),
        _ => {
            let (first, second) = open.split_at(open.len() / 2);
            find_culprits(first, is_open, run, record);
            find_culprits(second, is_open, run, record);
        }
    }
}

impl fmt::Display for Share<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = lock(&self.found);
        let is_found = |entry: &&&Entry| found.contains_key(entry.bug.name.as_str());
        for entry in self.entries.iter().filter(|entry| !is_found(entry)) {
            writeln!(f, "missed: {}", entry.bug.name)?;
        }
        for folder in CRATES {
            let all = || {
                self.entries
                    .iter()
                    .filter(|entry| crate_of(entry) == Some(folder))
            };
            writeln!(
                f,
                "{folder}: {} of {}",
                all().filter(is_found).count(),
                all().count()
            )?;
        }
        let (found, all) = (found.len(), self.entries.len());
        let percent = (100 * found).checked_div(all).unwrap_or_default();
        write!(
            f,
            "programs find {found} of {all} observable bugs, {percent} %"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bugs_that_fail_alone_are_culprits() {
        let run = |bugs: &[&str]| {
            let has = |bug| bugs.contains(&bug);
            if has("a") || has("e") || has("f") || (has("b") && has("c")) {
                return TestResult::Failed(None);
            }
            TestResult::Passed
        };
        let mut culprits = Vec::new();
        let mut record = |bug, _| culprits.push(bug);
        find_culprits(
            &["a", "b", "c", "d", "e", "f"],
            &|bug| bug != "f",
            &run,
            &mut record,
        );
        assert_eq!(culprits, ["a", "e"]);
    }
}
