//! Builds the woven sources, without the bugs that do not compile in them.
//!
//! Each error is blamed on the bug in whose text it lies. That bug is taken out, and cargo runs again.
//! A crate is compiled only after those below it, so a chain of crates takes a round or two for each.
//! The rounds are real builds, which is cheaper than checks before a build: a crate with an error stops
//! before code is generated, and one without is needed anyway. The rejected bugs are remembered, so
//! that the next run weaves the same text at once.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    time::Instant,
};

use anyhow::bail;
use serde::{Deserialize, Serialize};

use crate::{
    cargo::{Binaries, Cargo, CompileError, Failure, Step},
    plan::{Entry, Plan},
    weave::{Change, Weave},
    working_copy::{self, WorkingCopy},
};

const ROUNDS_MAX: u32 = 100;

/// Why a bug was taken out of the weave.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Rejection {
    pub(crate) error: String,
    /// Whether the error lay in the bug's own text.
    pub(crate) is_author: bool,
}

#[derive(Debug)]
pub(crate) struct Builder<'a> {
    plan: &'a Plan,
    copy: WorkingCopy,
    pub(crate) cargo: Cargo,
    /// By the fingerprints of their changes.
    rejected: BTreeMap<u64, Rejection>,
    rejected_file: PathBuf,
}

impl<'a> Builder<'a> {
    pub(crate) fn new(root: &Path, plan: &'a Plan, is_fresh: bool) -> anyhow::Result<Self> {
        let copy = WorkingCopy::open(root)?;
        let rejected_file = working_copy::state_dir(root).join("rejected.json");
        let stored = fs::read(&rejected_file).ok().filter(|_| !is_fresh);
        let rejected = stored.and_then(|json| serde_json::from_slice(&json).ok());
        let rejected = rejected.unwrap_or_default();
        copy.write(&plan.weaver.weave(&woven(plan, &rejected)).files)?;
        let cargo = Cargo::new(root, copy.folder())?;
        Ok(Self {
            plan,
            copy,
            cargo,
            rejected,
            rejected_file,
        })
    }

    pub(crate) fn rejection(&self, entry: &Entry) -> Option<&Rejection> {
        self.rejected.get(&entry.change()?.fingerprint())
    }

    /// The names of all sites in the weave.
    pub(crate) fn sites(&self) -> BTreeSet<String> {
        let changes = woven(self.plan, &self.rejected).into_values();
        changes.flat_map(Change::sites).map(str::to_owned).collect()
    }

    /// Runs the steps on the woven sources until they succeed.
    pub(crate) fn build_woven(&mut self, steps: &[Step]) -> anyhow::Result<Binaries> {
        for round in 1..=ROUNDS_MAX {
            let began = Instant::now();
            let bugs = woven(self.plan, &self.rejected);
            let weave = self.plan.weaver.weave(&bugs);
            self.copy.write(&weave.files)?;
            eprintln!("round {round}: compiling with {} woven bugs", bugs.len());
            let failure = match self.cargo.run(steps)? {
                Ok(binaries) => {
                    eprintln!("  compiled in {} s", began.elapsed().as_secs());
                    self.store(|_| true)?;
                    return Ok(binaries);
                }
                Err(failure) => failure,
            };
            let blamed = blame(&weave, &failure.errors);
            if blamed.is_empty() {
                bail!(
                    "{}\nthe working copy does not compile, and no bug is to blame",
                    failure.text
                );
            }
            for (bug, rejection) in blamed {
                let how = if rejection.is_author {
                    "for"
                } else {
                    "as a suspect of"
                };
                eprintln!("  {bug} is taken out {how}: {}", rejection.error);
                self.rejected.insert(bugs[bug].fingerprint(), rejection);
            }
            // A suspect is innocent if the repository itself does not compile.
            self.store(|rejection| rejection.is_author)?;
        }
        bail!("the woven sources do not compile after {ROUNDS_MAX} rounds")
    }

    /// Runs the steps with these files in the place of their woven or original versions.
    pub(crate) fn build_with(
        &self,
        files: &BTreeMap<PathBuf, String>,
        steps: &[Step],
    ) -> anyhow::Result<Result<Binaries, Failure>> {
        // Woven bugs stay, so that the crates below are not built again, unless they need a helper
        // from one of these files or could be broken by a changed type.
        let mut bugs = woven(self.plan, &self.rejected);
        let packages: Vec<_> = files
            .keys()
            .map(|file| self.cargo.package_of(file))
            .collect();
        for entry in &self.plan.entries {
            if entry
                .files
                .keys()
                .any(|file| packages.contains(&self.cargo.package_of(file)))
            {
                bugs.remove(entry.bug.name.as_str());
            }
        }
        for _ in 0..ROUNDS_MAX {
            let mut weave = self.plan.weaver.weave(&bugs);
            weave.files.extend(files.clone());
            self.copy.write(&weave.files)?;
            let result = self.cargo.run(steps)?;
            let errors = result
                .as_ref()
                .err()
                .into_iter()
                .flat_map(|failure| &failure.errors);
            let broken: BTreeSet<_> = errors
                .flat_map(|error| weave.authors(&error.places))
                .collect();
            if broken.is_empty() {
                return Ok(result);
            }
            bugs.retain(|bug, _| !broken.contains(bug));
        }
        bail!("the woven sources do not compile after {ROUNDS_MAX} rounds")
    }

    fn store(&self, is_certain: impl Fn(&Rejection) -> bool) -> anyhow::Result<()> {
        let certain = self
            .rejected
            .iter()
            .filter(|(_, rejection)| is_certain(rejection));
        let json = serde_json::to_vec(&certain.collect::<BTreeMap<_, _>>())?;
        Ok(fs::write(&self.rejected_file, json)?)
    }
}

fn woven<'a>(plan: &'a Plan, rejected: &BTreeMap<u64, Rejection>) -> BTreeMap<&'a str, &'a Change> {
    (plan.entries.iter())
        .filter_map(|entry| Some((entry.bug.name.as_str(), entry.change()?)))
        .filter(|(_, change)| !rejected.contains_key(&change.fingerprint()))
        .collect()
}

/// The authors of the errors. Only if there is none, the suspects: one error often causes others.
fn blame<'a>(weave: &Weave<'a>, errors: &[CompileError]) -> BTreeMap<&'a str, Rejection> {
    let mut blamed = BTreeMap::new();
    for is_author in [true, false] {
        for error in errors {
            let bugs = if is_author {
                weave.authors(&error.places)
            } else {
                weave.suspects(&error.places, &error.package)
            };
            for bug in bugs {
                let error = error.message.clone();
                blamed.entry(bug).or_insert(Rejection { error, is_author });
            }
        }
        if !blamed.is_empty() {
            break;
        }
    }
    blamed
}
