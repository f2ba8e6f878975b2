//! What each test does without a bug: whether it passes, how long it takes, and which sites it reaches.
//!
//! The survey is kept between runs, one line for each test as soon as it has run. Its first line has the
//! sites of the weave. It holds as long as the weave has no other site.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::Write as _,
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    bug::TestId,
    cargo::Binaries,
    hash::stable_hash,
    parallel::{self, lock},
    test_run::{self, Run, Seeds, TestResult},
};

/// The modules of tests that read the sources or call cargo. They would find the weave, not a bug.
const TESTS_OF_SOURCES: &[&str] = &["import_circles::", "packages::", "tidy::"];

/// What becomes of the stored survey.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reuse {
    Never,
    /// Unless the weave has new sites.
    IfComplete,
    /// For a new site, the tests that reach its file stand in.
    Always,
}

/// A test without a bug.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Measure {
    pub(crate) test: TestId,
    pub(crate) has_passed: bool,
    pub(crate) duration: Duration,
    pub(crate) reached: BTreeSet<String>,
    /// Whether it was measured in this run.
    #[serde(skip)]
    pub(crate) is_recent: bool,
}

#[derive(Debug)]
pub(crate) struct Survey {
    /// The sites that all measures know.
    sites: BTreeSet<String>,
    measures: Mutex<BTreeMap<TestId, Arc<Measure>>>,
    file: Mutex<File>,
    timeout: Duration,
}

impl Survey {
    /// Opens the survey for a weave with these sites. A test that takes over `timeout` never counts.
    pub(crate) fn open(
        path: &Path,
        sites: BTreeSet<String>,
        reuse: Reuse,
        timeout: Duration,
    ) -> anyhow::Result<Self> {
        let stored = fs::read_to_string(path).unwrap_or_default();
        let mut lines = stored.lines();
        let known = lines
            .next()
            .and_then(|line| serde_json::from_str::<BTreeSet<String>>(line).ok());
        let known = known.filter(|known| match reuse {
            Reuse::Never => false,
            Reuse::IfComplete => known.is_superset(&sites),
            Reuse::Always => true,
        });
        let lines: Vec<&str> = lines.filter(|_| known.is_some()).collect();
        // Tests that are measured from now on cannot reach the sites that have gone.
        let sites = known.map(|known| &known & &sites).unwrap_or(sites);
        fs::write(
            path,
            format!("{}\n{}", serde_json::to_string(&sites)?, lines.join("\n")),
        )?;
        let measures = (lines.iter())
            .filter_map(|line| serde_json::from_str::<Measure>(line).ok())
            // A test that has failed may have been mended.
            .filter(|measure| measure.has_passed || measure.duration >= timeout)
            .map(|measure| (measure.test.clone(), Arc::new(measure)));
        Ok(Self {
            sites,
            measures: Mutex::new(measures.collect()),
            file: Mutex::new(File::options().append(true).open(path)?),
            timeout,
        })
    }

    /// Keeps the tests that reach one of these sites. For a site that is newer than the survey, those
    /// that reach its file stand in, or else all.
    pub(crate) fn retain_reaching<'a>(
        &self,
        tests: &mut Vec<Arc<Measure>>,
        sites: impl Iterator<Item = &'a str>,
    ) {
        let file_of = |site: &str| site.rsplit_once(':').map(|(file, _)| file.to_owned());
        let mut wanted = BTreeSet::new();
        for site in sites {
            wanted.insert(site.to_owned());
            if !self.sites.contains(site) {
                let mut near = self
                    .sites
                    .iter()
                    .filter(|known| file_of(known) == file_of(site))
                    .peekable();
                if near.peek().is_none() {
                    return;
                }
                wanted.extend(near.cloned());
            }
        }
        tests.retain(|measure| !measure.reached.is_disjoint(&wanted));
    }

    /// Runs a test, unless that has been done.
    pub(crate) fn measure(&self, binaries: &Binaries, test: &TestId) -> Arc<Measure> {
        if let Some(measure) = lock(&self.measures).get(test) {
            return Arc::clone(measure);
        }
        let seen = Run {
            test,
            bug: None,
            seeds: Seeds::GATE,
            timeout: self.timeout,
        }
        .observe(binaries);
        let measure = Arc::new(Measure {
            test: test.clone(),
            has_passed: seen.result == TestResult::Passed,
            duration: seen.duration,
            reached: seen.reached,
            is_recent: true,
        });
        if !measure.has_passed {
            let result = seen.result.to_string();
            let result = result.lines().next().unwrap_or_default();
            eprintln!("never counts: without a bug, {} {result}", test.as_field());
        }
        // A line that is lost is measured again by the next run.
        if let Ok(line) = serde_json::to_string(&*measure) {
            let _ = write!(lock(&self.file), "\n{line}");
        }
        lock(&self.measures).insert(test.clone(), Arc::clone(&measure));
        measure
    }

    /// Measures all tests, and returns those that count.
    pub(crate) fn complete(
        &self,
        binaries: &Binaries,
        jobs: usize,
    ) -> anyhow::Result<Vec<Arc<Measure>>> {
        let mut tests = Vec::new();
        for ((package, name), binary) in &binaries.0 {
            let id = |test| TestId {
                package: package.clone(),
                binary: name.clone(),
                test,
            };
            tests.extend(
                test_run::list(binary)?
                    .into_iter()
                    .map(id)
                    .filter(can_count),
            );
        }
        let mut missing = tests.clone();
        missing.retain(|test| !lock(&self.measures).contains_key(test));
        // Tests that wait and tests that compute are mixed.
        missing.sort_by_cached_key(stable_hash);
        eprintln!(
            "survey: {} tests, {} of them to run",
            tests.len(),
            missing.len()
        );
        let missing: Vec<_> = (1..).zip(missing).collect();
        parallel::for_each(jobs, &missing, |(number, test): &(usize, TestId)| {
            if number.is_multiple_of(200) {
                eprintln!("survey: test {number} of {}", missing.len());
            }
            self.measure(binaries, test);
        });
        let measures = tests.iter().map(|test| self.measure(binaries, test));
        let passed: Vec<_> = measures.filter(|measure| measure.has_passed).collect();
        eprintln!("survey: {} of {} tests count", passed.len(), tests.len());
        Ok(passed)
    }
}

/// Whether a failure of the test could be due to a bug.
pub(crate) fn can_count(test: &TestId) -> bool {
    test.package != env!("CARGO_PKG_NAME")
        && !TESTS_OF_SOURCES
            .iter()
            .any(|module| test.test.starts_with(module))
        && !test.uses_simulated_network()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn survey_is_kept_while_it_knows_every_site() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("survey");
        // With this timeout a failure is kept too.
        let open = |sites: &[&str], reuse| {
            let sites = sites.iter().map(|&site| site.to_owned()).collect();
            Survey::open(&path, sites, reuse, Duration::ZERO).unwrap()
        };
        let test = TestId::parse("p b t").unwrap();
        let is_kept = |survey: Survey| !survey.measure(&Binaries::default(), &test).is_recent;
        assert!(!is_kept(open(&["a", "b"], Reuse::IfComplete)));
        assert!(is_kept(open(&["a"], Reuse::IfComplete)));
        assert!(is_kept(open(&["a", "c"], Reuse::Always)));
        assert!(!open(&["a", "c"], Reuse::Always).sites.contains("c"));
        assert!(!is_kept(open(&["a", "c"], Reuse::IfComplete)));
        assert!(!is_kept(open(&["a"], Reuse::Never)));
    }
}
