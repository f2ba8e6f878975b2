//! Mutation tests: plants bugs into a copy of the product's code and checks that the tests find them.
//!
//! - A patch in `integration-tests/planted/bugs` names the test that must find it. It counts as found only
//!   if that test fails, not if it hangs or crashes, and if the test passes without the bug.
//! - For a patch from another folder (`--from`) and for a mutant (`--mutants`), a [`search`] looks for such
//!   a test among those that reach the bug, which a [`survey`] has noted.
//!
//! Nearly all bugs share one build, in which a variable of the environment turns one of them on: see
//! [`weave`]. Selecting bugs by name does not change that build. The repository itself is never changed.

mod bug;
mod builder;
mod campaign;
mod cargo;
mod check;
mod hash;
mod mutants;
mod named;
mod parallel;
mod plan;
mod report;
mod search;
mod share;
mod survey;
mod test_run;
mod weave;
mod working_copy;

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::ensure;
use clap::{Parser, ValueEnum};

use crate::{
    bug::{Bug, Origin},
    builder::Builder,
    campaign::{Campaign, Settings},
    plan::{Entry, Form, Plan},
    survey::Reuse,
};

/// Plants bugs into a copy of the code and fails unless the tests find all patches.
#[derive(Debug, Parser)]
#[expect(clippy::struct_excessive_bools, reason = "flags")]
struct Arguments {
    /// Names of the bugs to test, or their beginnings followed by `*`; all if omitted
    names: Vec<String>,
    /// Test only these kinds of bugs; the others stay in the build
    #[arg(long, value_delimiter = ',', value_name = "KINDS")]
    only: Vec<Kind>,
    /// Add the patches of a folder, and search for tests that find them
    #[arg(long, value_name = "DIR")]
    from: Vec<PathBuf>,
    /// Add mutants of these crates, such as `engine`; of the usual ones if none follows
    #[arg(long, num_args = 0.., value_delimiter = ',', value_name = "CRATE")]
    mutants: Option<Vec<String>>,
    /// Mutate only the lines that have changed since this commit; of all crates if `--mutants` names none
    #[arg(long, requires = "mutants", value_name = "COMMIT")]
    since: Option<String>,
    /// Number of mutants of each crate [default: 30], or of the bugs for `--programs` [default: all]
    #[arg(long)]
    sample: Option<usize>,
    /// Draws the sample
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Search this many times for each bug whose test draws from a seed, each time from another first seed
    /// [default: the gate's seeds, and one search if they miss the bug]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    repeats: Option<u32>,
    /// Time of the search for each bug
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    budget: u64,
    /// Searches leave out the tests that take longer without a bug
    #[arg(long, default_value_t = 120, value_name = "SECONDS")]
    survey_timeout: u64,
    /// Number of tests that run at a time
    #[arg(long, default_value_t = parallel::cores())]
    jobs: usize,
    /// Skip the bugs that need a build of their own
    #[arg(long)]
    woven_only: bool,
    /// Forget the survey of the tests, and which bugs did not compile
    #[arg(long)]
    fresh: bool,
    /// Keep the survey although bugs are in new functions; the tests that reach their files are tried
    #[arg(long, conflicts_with = "fresh")]
    keep_survey: bool,
    /// Only check that the bugs compile
    #[arg(long)]
    check: bool,
    /// Print the share of the server's bugs that random programs find alone, with the gate's seeds, and the reason
    /// for each miss
    #[arg(long)]
    programs: bool,
    /// Let each test of programs run this many further seeds
    #[arg(long, requires = "programs", value_name = "COUNT")]
    more_seeds: Option<u32>,
    /// Run only the tests of programs whose names contain this text
    #[arg(long, requires = "programs", default_value = "", value_name = "TEXT")]
    tests: String,
    /// List the bugs without planting them
    #[arg(long)]
    list: bool,
    /// The workspace, if not the one that this program was built from
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// The repository's, except those that follow
    Planted,
    /// The repository's whose tests need the simulated network
    Simulated,
    /// Those of `--from`
    From,
    /// Those of `--mutants`
    Mutants,
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let began = Instant::now();
    let root = arguments
        .root
        .as_deref()
        .unwrap_or(working_copy::repository_root());
    let root = root.canonicalize()?;
    let plan = Plan::new(&root, arguments.bugs(&root)?);
    let entries = arguments.select(&plan)?;
    if arguments.list {
        list(&entries);
        return Ok(());
    }
    let mut builder = Builder::new(&root, &plan, arguments.fresh || arguments.check)?;
    if arguments.check {
        return check::run(&mut builder, &entries);
    }
    if arguments.programs {
        let entries = if arguments.names.is_empty() && arguments.only.is_empty() {
            share::sample(entries, arguments.sample, arguments.seed)
        } else {
            entries
        };
        let share = share::measure(
            &mut builder,
            entries,
            &arguments.tests,
            arguments.more_seeds,
            arguments.jobs,
        )?;
        println!("\n{share}\n\ntotal: {} s", began.elapsed().as_secs());
        return share.check_controls();
    }
    let mut campaign = Campaign::new(arguments.settings(&root), builder, entries);
    let result = campaign.run();
    let report = campaign.into_report();
    println!("\n{report}\n\ntotal: {} s", began.elapsed().as_secs());
    result.and_then(|()| report.check_all_found())
}

fn list(entries: &[&Entry]) {
    for Entry { bug, form, .. } in entries {
        let note = match form {
            Form::Woven(_) => String::new(),
            Form::Alone(why) => format!(" [not woven: {why}]"),
            Form::Unviable(why) | Form::Stale(why) => format!(" [unusable: {why}]"),
        };
        println!("{}: {}{note}", bug.name, bug.description);
    }
    let woven = entries.iter().filter_map(|entry| entry.change()).count();
    eprintln!("{woven} of {} bugs can be woven", entries.len());
}

impl Arguments {
    fn bugs(&self, root: &Path) -> anyhow::Result<Vec<Bug>> {
        let mut bugs = bug::all(root)?;
        for folder in &self.from {
            bug::add_folder(&mut bugs, folder)?;
        }
        if let Some(crates) = &self.mutants {
            bugs.extend(mutants::sample(
                root,
                crates,
                self.since.as_deref(),
                self.sample.unwrap_or(30),
                self.seed,
            )?);
        }
        Ok(bugs)
    }

    fn select<'a>(&self, plan: &'a Plan) -> anyhow::Result<Vec<&'a Entry>> {
        let is_named = |bug: &Bug, name: &str| match name.strip_suffix('*') {
            Some(beginning) => bug.name.starts_with(beginning),
            None => bug.name == name,
        };
        let mut entries: Vec<&Entry> = plan.entries.iter().collect();
        for name in &self.names {
            ensure!(
                entries.iter().any(|entry| is_named(&entry.bug, name)),
                "there is no bug {name}"
            );
        }
        entries.retain(|Entry { bug, .. }| {
            let kind = match bug.origin {
                Origin::Repository if bug.uses_simulated_network() => Kind::Simulated,
                Origin::Repository => Kind::Planted,
                Origin::Folder => Kind::From,
                Origin::Mutant(_) => Kind::Mutants,
            };
            (self.only.is_empty() || self.only.contains(&kind))
                && (self.names.is_empty() || self.names.iter().any(|name| is_named(bug, name)))
        });
        Ok(entries)
    }

    fn settings(&self, root: &Path) -> Settings {
        Settings {
            jobs: self.jobs,
            repeats: self.repeats,
            budget: Duration::from_secs(self.budget),
            is_woven_only: self.woven_only,
            survey_file: working_copy::state_dir(root).join("survey.jsonl"),
            survey_timeout: Duration::from_secs(self.survey_timeout),
            reuse: match (self.fresh, self.keep_survey) {
                (true, _) => Reuse::Never,
                (false, false) => Reuse::IfComplete,
                (false, true) => Reuse::Always,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "a stale patch fails only the release check: just suite planted"]
    fn every_patch_applies_and_names_its_test() {
        let bugs = bug::all(working_copy::repository_root()).expect("every patch has its header");
        let violations: Vec<String> = bugs
            .iter()
            .filter_map(|bug| bug.patched_files(working_copy::repository_root()).err())
            .map(|error| format!("{error:#}"))
            .collect();
        assert!(
            violations.is_empty(),
            "\n  {}\n\nTo fix a patch, make the same mistake in the current code and replace the diff \
             below its header with the output of `git diff`.\n",
            violations.join("\n  ")
        );
        assert!((100..=200).contains(&bugs.len()), "{} bugs", bugs.len());
    }

    /// A bug that needs a build of its own adds minutes to each run.
    #[test]
    #[ignore = "a stale patch fails only the release check: just suite planted"]
    fn every_patch_changes_only_bodies_of_functions() {
        let root = working_copy::repository_root();
        let plan = Plan::new(root, bug::all(root).unwrap());
        let unwoven = plan.entries.iter().filter_map(|entry| match &entry.form {
            Form::Alone(why) | Form::Unviable(why) => Some(format!("{}: {why}", entry.bug.name)),
            Form::Woven(_) | Form::Stale(_) => None,
        });
        assert_eq!(unwoven.collect::<Vec<_>>(), [""; 0]);
    }

    /// Fails if a module of tests has moved, or a named test has left the gate. Only a run of the bugs shows that the
    /// tests themselves exist.
    #[test]
    #[ignore = "a stale patch fails only the release check: just suite planted"]
    fn every_named_test_is_in_a_module_and_in_the_gate() {
        let root = working_copy::repository_root();
        let metadata = cargo_metadata::MetadataCommand::new()
            .current_dir(root)
            .no_deps()
            .exec()
            .unwrap();
        let exists = |test: &bug::TestId| {
            let packages = metadata
                .packages
                .iter()
                .filter(|it| *it.name == test.package);
            let mut targets = packages.flat_map(|package| &package.targets);
            let Some(target) = targets.find(|it| cargo::binary_name(it) == test.binary) else {
                return false;
            };
            let mut modules: Vec<&str> = test.test.split("::").collect();
            let function = format!("fn {}(", modules.pop().unwrap());
            // Unit tests are often in the file of the module that they test.
            modules.pop_if(|module| *module == "tests");
            let module = target.src_path.with_file_name(modules.join("/"));
            let files = [
                module.with_extension("rs"),
                module.join("mod.rs"),
                module.join("tests.rs"),
            ];
            let mut texts = files
                .iter()
                .filter_map(|file| std::fs::read_to_string(file).ok());
            let is_ignored = |item: &str| item.contains(&function) && item.contains("#[ignore");
            (module.is_dir() || files[0].is_file())
                && (test_run::is_slow_test_of_the_gate(&test.test)
                    || !texts.any(|text| text.split("\n\n").any(is_ignored)))
        };
        let mut bugs = bug::all(root).unwrap();
        bugs.retain(|bug| !bug.found_by.as_ref().is_some_and(exists));
        let names: Vec<&str> = bugs.iter().map(|bug| bug.name.as_str()).collect();
        assert!(
            names.is_empty(),
            "`Found-by` names a missing or an ignored test in {names:?}"
        );
    }
}
