//! The share of the server's planted bugs that random programs find alone.
//!
//! One run of all programs for each bug would take a day. So each seed deals the bugs at random into two groups, and
//! runs with all bugs of a group on at once. A group that fails is halved, down to single bugs. A bug counts only if a
//! run fails with that bug alone, and passes without it. One bug may hide another.

use std::{cell::OnceCell, collections::BTreeSet, fmt, sync::Mutex, time::Duration};

use anyhow::ensure;

use crate::{
    bug::TestId,
    builder::Builder,
    cargo::Binaries,
    hash::stable_hash,
    parallel::{self, lock},
    plan::Entry,
    test_run::{Observation, Run, Seeds, TestResult},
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
const PROGRAMS: [(&str, &str); 13] = [
    ("integration", "simulation::programs::races"),
    ("integration", "simulation::programs::random_programs"),
    ("integration", "simulation::programs::snapshots"),
    ("integration", "simulation::programs::sessions"),
    ("integration", "simulation::programs::claims"),
    ("integration", "simulation::programs::partitions"),
    ("integration", "simulation::programs::a_shard_stays_down"),
    ("cluster_simulation", "seeds::races"),
    ("cluster_simulation", "seeds::programs"),
    ("cluster_simulation", "seeds::ranges"),
    ("cluster_simulation", "seeds::snapshots"),
    ("cluster_simulation", "seeds::sessions"),
    ("cluster_simulation", "seeds::deployments"),
];

/// The groups into which a seed deals the bugs. With a single group, a bug that is never found would always hide the
/// same other bugs.
const GROUPS: usize = 2;

/// A run with bugs hangs after this many times the duration of the run without them, plus the margin.
const TIMEOUT_FACTOR: u32 = 3;
const TIMEOUT_MARGIN: Duration = Duration::from_secs(2);

/// The time limit of a run whose usual duration is not known.
const LONG_TIMEOUT: Duration = Duration::from_secs(45);

/// The bugs that count, and what the runs have shown.
pub(crate) struct Share<'a> {
    entries: Vec<&'a Entry>,
    found: Mutex<BTreeSet<&'a str>>,
    /// The changed functions that any run has called.
    reached: Mutex<BTreeSet<String>>,
    /// The runs that fail without a bug.
    failures: Mutex<Vec<String>>,
}

/// Runs the tests of programs whose names contain `filter`:
/// with the gate's seeds, and then with `more_seeds` others of each test.
pub(crate) fn measure<'a>(
    builder: &mut Builder<'_>,
    entries: &[&'a Entry],
    filter: &str,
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
        reached: Mutex::default(),
        failures: Mutex::default(),
    };
    let more = more_seeds.map(|count| Seeds {
        first: Some(2),
        count: Some(count),
    });
    for seeds in [Seeds::GATE].into_iter().chain(more) {
        for test in tests.iter().filter(|it| it.test.contains(filter)) {
            let seeds = seeds.list(test, &binaries)?;
            parallel::for_each(jobs, &seeds, |seed| share.search(&binaries, test, seed));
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

fn sites(entry: &Entry) -> impl Iterator<Item = &str> {
    entry.change().into_iter().flat_map(Change::sites)
}

fn is_reached(entry: &Entry, reached: &BTreeSet<String>) -> bool {
    sites(entry).any(|site| reached.contains(site))
}

impl<'a> Share<'a> {
    /// Fails if a run has failed without a bug.
    pub(crate) fn check_controls(&self) -> anyhow::Result<()> {
        let failures = lock(&self.failures).join("\n");
        ensure!(failures.is_empty(), "without a planted bug:\n{failures}");
        Ok(())
    }

    fn is_found(&self, entry: &Entry) -> bool {
        lock(&self.found).contains(entry.bug.name.as_str())
    }

    /// Records the bugs that one seed finds.
    fn search(&self, binaries: &Binaries, test: &TestId, seed: &str) {
        let run = |bugs: &[&Entry], timeout| {
            let names: Vec<_> = bugs.iter().map(|it| it.bug.name.as_str()).collect();
            let run = Run {
                test,
                bug: Some(&names.join(",")),
                seeds: Seeds::GATE,
                timeout,
            };
            run.observe_with(&[("TRANDB_SEED", seed)], binaries)
        };
        let control = OnceCell::<Observation>::new();
        for mut group in self.deal(seed) {
            let observed = run(&group, LONG_TIMEOUT);
            group.retain(|entry| is_reached(entry, &observed.reached));
            lock(&self.reached).extend(observed.reached);
            if observed.result == TestResult::Passed {
                continue;
            }
            let control = control.get_or_init(|| run(&[], 4 * LONG_TIMEOUT));
            if control.result != TestResult::Passed {
                let failure = format!("{} with the seed {seed}: {}", test.test, control.result);
                println!("without a planted bug: {failure}");
                return lock(&self.failures).push(failure);
            }
            let timeout = TIMEOUT_FACTOR * control.duration + TIMEOUT_MARGIN;
            let fails = |bugs: &[&'a Entry]| {
                let mut open = bugs.to_vec();
                open.retain(|entry| !self.is_found(entry));
                let timeout = match open.len() {
                    0 => return false,
                    // A slow run must not count as a hang.
                    1 => 3 * timeout,
                    _ => timeout,
                };
                let how = match run(&open, timeout).result {
                    TestResult::Passed | TestResult::Unusable(_) => return false,
                    TestResult::TimedOut(_) => "hangs",
                    TestResult::Failed(_) | TestResult::Crashed(_) => "fails",
                };
                if let [Entry { bug, .. }] = open[..]
                    && lock(&self.found).insert(&bug.name)
                {
                    println!("{}: {} {how} with the seed {seed}", bug.name, test.test);
                }
                true
            };
            narrow_down(&group, &fails);
        }
    }

    /// Deals the bugs that are not found yet, so that no two in a group change the same function. A bug that fits into
    /// no group waits for another seed.
    fn deal(&self, seed: &str) -> impl Iterator<Item = Vec<&'a Entry>> {
        let mut open = self.entries.clone();
        open.retain(|entry| !self.is_found(entry));
        open.sort_by_cached_key(|entry| stable_hash(&(seed, &entry.bug.name)));
        let mut groups = vec![(Vec::new(), BTreeSet::new()); GROUPS];
        for entry in open {
            groups.rotate_left(1);
            let mut groups = groups.iter_mut();
            if let Some((bugs, taken)) =
                groups.find(|(_, taken)| sites(entry).all(|site| !taken.contains(site)))
            {
                bugs.push(entry);
                taken.extend(sites(entry));
            }
        }
        let groups = groups.into_iter().map(|(bugs, _)| bugs);
        groups.filter(|bugs| !bugs.is_empty())
    }
}

/// Tries ever smaller parts of `bugs`, which fail together, until each bug that fails alone has been tried alone.
fn narrow_down<T>(bugs: &[T], fails: &impl Fn(&[T]) -> bool) {
    if bugs.len() <= 1 {
        fails(bugs);
        return;
    }
    let (first, second) = bugs.split_at(bugs.len() / 2);
    let first_fails = fails(first);
    if first_fails && first.len() > 1 {
        narrow_down(first, fails);
    }
    if !first_fails || (fails(second) && second.len() > 1) {
        narrow_down(second, fails);
    }
}

impl fmt::Display for Share<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (found, missed): (Vec<&Entry>, Vec<_>) =
            self.entries.iter().partition(|entry| self.is_found(entry));
        for entry in missed {
            let is_reached = is_reached(entry, &lock(&self.reached));
            let how = if is_reached { "missed" } else { "not reached" };
            writeln!(f, "{how}: {}", entry.bug.name)?;
        }
        for folder in CRATES {
            let count = |entries: &[&Entry]| {
                let crates = entries.iter().filter_map(|entry| crate_of(entry));
                crates.filter(|it| *it == folder).count()
            };
            writeln!(f, "{folder}: {} of {}", count(&found), count(&self.entries))?;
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

    /// Each bit of `culprits` is a bug that fails alone. Bugs 1 and 2 also fail together.
    #[test]
    fn each_culprit_is_tried_alone() {
        for culprits in 1..128_u8 {
            let found = Mutex::new(0);
            narrow_down(&[0, 1, 2, 3, 4, 5, 6], &|bugs| {
                let on: u8 = bugs.iter().map(|bug| 1 << bug).sum();
                let fails = on & culprits != 0 || on & 0b110 == 0b110;
                if fails && bugs.len() == 1 {
                    *lock(&found) += on;
                }
                fails
            });
            assert_eq!(*lock(&found), culprits);
        }
    }
}
