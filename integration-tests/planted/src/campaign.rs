//! The order of a run, from cheap to dear:
//!
//! 1. woven bugs against the tests that they name,
//! 2. the survey, and a search for each patch from another folder and each mutant that is left,
//! 3. the bugs that need a build of their own.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use crate::{
    bug::Origin,
    builder::Builder,
    cargo::{Binaries, Step, needs_programs},
    named,
    parallel::{self, lock},
    plan::{Entry, Form},
    report::{Report, Row, Verdict},
    search::{Attempt, Search, Target},
    survey::{self, Measure, Reuse, Survey},
    test_run::TestResult,
};

#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) jobs: usize,
    pub(crate) repeats: Option<u32>,
    pub(crate) budget: Duration,
    pub(crate) is_woven_only: bool,
    pub(crate) survey_file: PathBuf,
    pub(crate) survey_timeout: Duration,
    pub(crate) reuse: Reuse,
}

#[derive(Debug)]
pub(crate) struct Campaign<'a> {
    settings: Settings,
    builder: Builder<'a>,
    entries: Vec<&'a Entry>,
    /// Open once the first build has settled the weave, if any bug can need it.
    survey: Option<Survey>,
    /// The tests that count, once the survey is complete.
    tests: Option<Vec<Arc<Measure>>>,
    search: Search,
    report: Mutex<Report<'a>>,
}

impl<'a> Campaign<'a> {
    pub(crate) fn new(settings: Settings, builder: Builder<'a>, entries: Vec<&'a Entry>) -> Self {
        Self {
            settings,
            builder,
            entries,
            survey: None,
            tests: None,
            search: Search::default(),
            report: Mutex::default(),
        }
    }

    /// Tests all bugs. After an error, [`Self::into_report`] has those that were tested.
    pub(crate) fn run(&mut self) -> anyhow::Result<()> {
        self.test_woven()?;
        self.record_verdicts_without_build();
        let mut alone = self.entries.clone();
        alone.retain(|entry| lock(&self.report).row(&entry.bug).is_none());
        if alone.iter().any(|entry| may_search(entry)) {
            self.complete_survey()?;
        }
        // Bugs in the same crate follow each other, so that the crates below it are not built again.
        alone.sort_by_key(|entry| entry.files.keys().next());
        for entry in &alone {
            self.test_alone(entry)?;
        }
        alone.retain(|entry| self.is_found_by_name(entry));
        if !alone.is_empty() {
            let binaries = self.builder.build_woven(&self.steps(&alone, false))?;
            self.check_baseline(&binaries, &alone);
        }
        Ok(())
    }

    pub(crate) fn into_report(self) -> Report<'a> {
        std::mem::take(&mut lock(&self.report))
    }

    fn test_woven(&mut self) -> anyhow::Result<()> {
        let mut entries = self.entries.clone();
        entries.retain(|entry| self.is_woven(entry));
        if entries.is_empty() {
            return Ok(());
        }
        let needs_all = entries.iter().any(|entry| may_search(entry));
        let binaries = self.builder.build_woven(&self.steps(&entries, needs_all))?;
        self.record_verdicts_without_build();
        entries.retain(|entry| self.is_woven(entry));
        if needs_all {
            self.open_survey()?;
        }
        parallel::for_each(self.settings.jobs, &entries, |entry| {
            let began = Instant::now();
            if let Some(verdict) = self.test_named(&binaries, entry) {
                self.record(entry, verdict, began);
            }
        });
        self.check_baseline(&binaries, &entries);
        entries.retain(|entry| may_search(entry) && !self.is_found(entry));
        if entries.is_empty() {
            return Ok(());
        }
        let binaries = self.complete_survey()?;
        entries.retain(|entry| self.is_woven(entry));
        parallel::for_each(self.settings.jobs, &entries, |entry| {
            let began = Instant::now();
            self.record(entry, self.search(&binaries, entry), began);
        });
        Ok(())
    }

    /// Builds the sources with one bug, and tests it.
    fn test_alone(&self, entry: &'a Entry) -> anyhow::Result<()> {
        let began = Instant::now();
        let build = |needs_all| {
            self.builder
                .build_with(&entry.files, &self.steps(&[entry], needs_all))
        };
        let verdict = match build(false)? {
            Err(failure) => Verdict::Unviable(failure.text),
            Ok(binaries) => match self.test_named(&binaries, entry) {
                Some(verdict) => verdict,
                None => match build(true)? {
                    Err(failure) => Verdict::Unviable(failure.text),
                    Ok(binaries) => self.search(&binaries, entry),
                },
            },
        };
        self.record(entry, verdict, began);
        Ok(())
    }

    /// The verdict of the test that a bug names. `None` asks for a search.
    fn test_named(&self, binaries: &Binaries, entry: &Entry) -> Option<Verdict> {
        let (bug, test) = (&entry.bug, entry.bug.found_by.as_ref()?);
        let run = |seeds| named::run(binaries, test, Some(&bug.name), seeds);
        if !may_search(entry) {
            return Some(named::judge(bug, self.settings.repeats, run));
        }
        if bug.seeds_max.is_some() || bug.uses_simulated_network() {
            return named::judge(bug, self.settings.repeats, run).with_failures_only();
        }
        // A bug that is not woven cannot be turned off for a measure, but the survey is complete then.
        let measure = match &self.tests {
            Some(tests) => Arc::clone(tests.iter().find(|measure| measure.test == *test)?),
            None => self.survey.as_ref()?.measure(binaries, test),
        };
        if !measure.has_passed || !survey::can_count(test) {
            return None;
        }
        match self
            .search
            .attempt(&self.target(entry), &measure, |run| run.observe(binaries))
        {
            Attempt::Found(result) => Some(Verdict::Found(test.clone(), result)),
            Attempt::Passed | Attempt::Doubtful => None,
        }
    }

    fn search(&self, binaries: &Binaries, entry: &Entry) -> Verdict {
        let mut tests = self.tests.clone().unwrap_or_default();
        if let (Some(survey), Some(change)) = (&self.survey, entry.change())
            && self.is_woven(entry)
        {
            survey.retain_reaching(&mut tests, change.sites());
        }
        self.search
            .run(&self.target(entry), tests, self.settings.budget, |run| {
                run.observe(binaries)
            })
    }

    /// Takes back the verdicts of tests that do not pass without a bug.
    fn check_baseline(&self, binaries: &Binaries, entries: &[&'a Entry]) {
        let mut found = entries.to_vec();
        found.retain(|entry| self.is_found_by_name(entry));
        let verdicts = found.iter().filter_map(|Entry { bug, .. }| {
            let verdict = lock(&self.report).row(bug)?.verdict.clone();
            Some((bug.found_by.as_ref()?, verdict))
        });
        let controls = named::control_runs(verdicts);
        parallel::for_each(self.settings.jobs, &controls, |&(test, seeds)| {
            let result = named::run(binaries, test, None, seeds);
            if result == TestResult::Passed {
                return eprintln!("passes without a bug: {test}");
            }
            for entry in found
                .iter()
                .filter(|entry| entry.bug.found_by.as_ref() == Some(test))
            {
                let why = format!("{test} without a planted bug: {result}");
                self.record(entry, Verdict::NotTested(why), Instant::now());
            }
        });
    }

    fn open_survey(&mut self) -> anyhow::Result<()> {
        if self.survey.is_none() {
            let Settings {
                survey_file,
                reuse,
                survey_timeout,
                ..
            } = &self.settings;
            self.survey = Some(Survey::open(
                survey_file,
                self.builder.sites(),
                *reuse,
                *survey_timeout,
            )?);
        }
        Ok(())
    }

    /// Builds all tests with the woven bugs, and measures those that the survey lacks.
    fn complete_survey(&mut self) -> anyhow::Result<Binaries> {
        let binaries = self.builder.build_woven(&self.steps(&[], true))?;
        self.open_survey()?;
        if let (Some(survey), None) = (&self.survey, &self.tests) {
            self.tests = Some(survey.complete(&binaries, self.settings.jobs)?);
        }
        Ok(binaries)
    }

    /// The steps that build all tests, or those that these bugs name.
    fn steps(&self, entries: &[&Entry], needs_all: bool) -> Vec<Step> {
        let cargo = &self.builder.cargo;
        let named = entries
            .iter()
            .filter_map(|entry| entry.bug.found_by.as_ref());
        let starts_programs = needs_all || named.clone().any(needs_programs);
        let programs = starts_programs.then(|| cargo.programs());
        // `all_tests` lacks the simulated clusters.
        let all = needs_all.then(Step::all_tests);
        let steps = [programs, all, cargo.tests(named)];
        steps.into_iter().flatten().collect()
    }

    fn record_verdicts_without_build(&self) {
        for entry in &self.entries {
            let is_new = lock(&self.report).row(&entry.bug).is_none();
            if is_new && let Some(verdict) = self.verdict_without_build(entry) {
                self.record(entry, verdict, Instant::now());
            }
        }
    }

    /// The verdict of a bug that is not woven, unless it is to get a build of its own.
    fn verdict_without_build(&self, entry: &Entry) -> Option<Verdict> {
        let why = match &entry.form {
            Form::Stale(why) => return Some(Verdict::NotTested(why.clone())),
            Form::Unviable(why) => return Some(Verdict::Unviable(why.clone())),
            Form::Alone(why) => why,
            Form::Woven(change) => {
                let rejection = self.builder.rejection(entry)?;
                // A mutant has no helper that could clash with another's.
                if matches!(entry.bug.origin, Origin::Mutant(_))
                    && rejection.is_author
                    && !change.is_opaque
                {
                    return Some(Verdict::Unviable(rejection.error.clone()));
                }
                &rejection.error
            }
        };
        self.settings
            .is_woven_only
            .then(|| Verdict::Skipped(why.clone()))
    }

    fn target<'t>(&'t self, entry: &'t Entry) -> Target<'t> {
        let file = entry
            .files
            .keys()
            .next()
            .map_or(Path::new(""), PathBuf::as_path);
        Target {
            name: &entry.bug.name,
            package: self.builder.cargo.package_of(file).unwrap_or_default(),
            file,
            is_woven: self.is_woven(entry),
        }
    }

    fn record(&self, entry: &'a Entry, verdict: Verdict, began: Instant) {
        let row = Row {
            bug: &entry.bug,
            verdict,
            duration: began.elapsed(),
        };
        println!("{row}");
        lock(&self.report).add(row);
    }

    fn is_woven(&self, entry: &Entry) -> bool {
        entry.change().is_some() && self.builder.rejection(entry).is_none()
    }

    fn is_found(&self, entry: &Entry) -> bool {
        (lock(&self.report).row(&entry.bug)).is_some_and(|row| row.verdict.is_found())
    }

    /// Whether it was found by a test that has yet to pass without it.
    fn is_found_by_name(&self, entry: &Entry) -> bool {
        (lock(&self.report).row(&entry.bug)).is_some_and(|row| {
            matches!(row.verdict, Verdict::Named { .. }) && row.verdict.is_found()
        })
    }
}

/// A bug of the repository must be found by its own test.
fn may_search(entry: &Entry) -> bool {
    entry.bug.origin != Origin::Repository
}
