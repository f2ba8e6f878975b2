//! Mutation tests: plants known bugs into the product's code and checks that the tests find each
//! one.
//!
//! Every bug is a patch in `integration-tests/planted/bugs` and names the test that must find it. The patches are
//! applied one at a time to a copy of the repository, whose tests are then built and run.
//!
//! Each test must also pass without a bug. A bug counts as found only if its test fails, not if
//! the code fails to compile or the test hangs or crashes. The repository itself is never changed.

mod bug;
mod report;
mod test_run;
mod working_copy;

use std::{collections::BTreeMap, process::ExitCode, time::Instant};

use anyhow::{bail, ensure};
use clap::Parser;

use crate::{
    bug::{Bug, TestId},
    report::{Report, Row},
    test_run::{Seeds, TestBinary, TestResult},
    working_copy::WorkingCopy,
};

/// Plants bugs into a copy of the code and fails unless the tests find all of them.
#[derive(Debug, Parser)]
struct Arguments {
    /// Names of the bugs to plant; all if omitted
    names: Vec<String>,
    /// Number of runs for tests that draw from a seed, each with another seed
    #[arg(long, default_value_t = 5)]
    repeats: u32,
    /// List the bugs without planting them
    #[arg(long)]
    list: bool,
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
    let bugs = select_bugs(bug::all()?, arguments)?;
    if arguments.list {
        for bug in &bugs {
            println!("{}: {}", bug.name, bug.description);
        }
        return Ok(());
    }
    let began = Instant::now();
    let copy = WorkingCopy::create()?;
    let mut baseline = Baseline::new();
    let mut report = Report::default();
    for bug in &bugs {
        let row = test_bug(&copy, bug, arguments.repeats)?;
        eprintln!("{}", row.summary());
        let seeds = baseline.entry(&bug.found_by).or_default();
        *seeds = (*seeds).max(baseline_seeds(&row));
        report.add(row);
    }
    println!("{report}");
    check_baseline(&copy, baseline, arguments.repeats)?;
    println!("total: {} s", began.elapsed().as_secs());
    report.check_all_found()
}

/// Selects the bugs named in the arguments.
fn select_bugs(mut bugs: Vec<Bug>, arguments: &Arguments) -> anyhow::Result<Vec<Bug>> {
    for name in &arguments.names {
        ensure!(
            bugs.iter().any(|bug| bug.name == *name),
            "there is no integration-tests/planted/bugs/{name}.patch"
        );
    }
    if !arguments.names.is_empty() {
        bugs.retain(|bug| arguments.names.contains(&bug.name));
    }
    // Bugs in the same crate follow each other, so that the crates below it are not built again.
    bugs.sort_by_cached_key(|bug| {
        let files = bug
            .patched_files(working_copy::repository_root())
            .unwrap_or_default();
        (
            bug.found_by.uses_simulated_network(),
            files.into_iter().next().map(|(path, _)| path),
        )
    });
    Ok(bugs)
}

/// The tests that must pass without a bug, each with its number of seeds.
type Baseline<'a> = BTreeMap<&'a TestId, Option<u32>>;

/// The seeds that must pass without this bug. In the simulated network a seed takes seconds, so those after
/// the one that has found the bug are left out.
fn baseline_seeds(row: &Row<'_>) -> Option<u32> {
    let needed = row.runs.iter().map(|run| match run {
        TestResult::Failed(Some(seeds)) if row.bug.found_by.uses_simulated_network() => {
            Some(*seeds)
        }
        _ => row.bug.seeds_max,
    });
    needed.max().flatten()
}

/// Checks that every test passes without a bug. Otherwise its failures would prove nothing.
fn check_baseline(copy: &WorkingCopy, tests: Baseline<'_>, repeats: u32) -> anyhow::Result<()> {
    for (test, runs) in tests {
        let binary = match TestBinary::build(copy, test)? {
            Ok(binary) => binary,
            Err(error) => bail!("{test} does not compile:\n{error}"),
        };
        for seeds in Seeds::repeated(runs, repeats) {
            match binary.run(test, seeds)? {
                TestResult::Passed => {}
                other => bail!("{test} without a planted bug: {other}"),
            }
        }
        eprintln!("passes without a bug: {test}");
    }
    Ok(())
}

/// Plants one bug and runs its test.
fn test_bug<'a>(copy: &WorkingCopy, bug: &'a Bug, repeats: u32) -> anyhow::Result<Row<'a>> {
    let began = Instant::now();
    let planted = copy.plant(bug.patched_files(copy.folder())?)?;
    let runs = match TestBinary::build(copy, &bug.found_by)? {
        Ok(binary) => Seeds::repeated(bug.seeds_max, repeats)
            .map(|seeds| binary.run(&bug.found_by, seeds))
            .collect::<Result<_, _>>()?,
        Err(error) => vec![TestResult::Unusable(format!("does not compile:\n{error}"))],
    };
    drop(planted);
    Ok(Row {
        bug,
        runs,
        duration: began.elapsed(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps the patches applicable: it fails as soon as a change to the code breaks one of them.
    #[test]
    fn every_patch_applies_and_names_its_test() {
        let bugs = bug::all().expect("every patch has its header");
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
        assert!(bugs.len() >= 20, "only {} bugs", bugs.len());
    }
}
