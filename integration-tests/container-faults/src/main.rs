//! The image under faults: `just container-faults`.
//!
//! A seed draws the [settings] of a deployment and a [schedule] of faults that overlap. The
//! image runs in containers, and is used only as a user could: over HTTP, and by the `trandb` command.
//!
//! | oracle | judges |
//! |---|---|
//! | `trandb-verify` | all its workloads, while no fault may lose an acknowledged write |
//! | [`oracles::ledger`] | transactions from the first act to the last, across upgrades and recoveries |
//! | [`oracles::backups`] | backups that are taken under faults, restored and compared with the ledger |
//! | [`oracles::health`] | that the deployment becomes whole by itself, or says what it needs |
//!
//! The schedule repeats with its seed. The timing of the processes does not.

mod ballast;
mod credentials;
mod deployment;
mod disaster;
mod docker;
mod finding;
mod inject;
mod oracles;
mod retry;
mod run;
mod schedule;
mod settings;
mod tally;

use std::{
    path::PathBuf,
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::{Parser, builder::PossibleValuesParser};
use trandb_verify::WorkloadKind;

use crate::{deployment::Images, run::Run, schedule::Schedule, tally::Tally};

/// Runs the image under overlapping faults. Exits with 1 after a finding, and with 2 if it cannot run.
#[derive(Debug, Parser)]
struct Arguments {
    /// No further run begins after this many seconds; 0 is exactly one run
    seconds: u64,
    /// Seed of the first run; the next runs count up [default: a fresh one]
    seed: Option<u64>,
    /// Tag of the image `trandb` under test
    #[arg(long, value_name = "TAG", default_value = docker::TEST_TAG)]
    tag: String,
    /// Tag of the last release; without it no run has an upgrade
    #[arg(long, value_name = "TAG")]
    previous_tag: Option<String>,
    /// Workloads of `trandb verify` to leave out, separated by commas
    #[arg(long, value_name = "WORKLOADS", value_delimiter = ',',
        value_parser = PossibleValuesParser::new(WorkloadKind::ALL.iter().map(|kind| kind.name())))]
    without: Vec<String>,
    /// Folder for the histories and logs of findings
    #[arg(long, value_name = "FOLDER", default_value = "target/container-faults")]
    output: PathBuf,
    /// Print the settings and the schedule of the seed, and run nothing
    #[arg(long)]
    print: bool,
}

#[tokio::main]
async fn main() -> ExitCode {
    match run_seeds(&Arguments::parse()).await {
        Ok(0) => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::from(2)
        }
    }
}

/// Returns the number of runs with a finding.
async fn run_seeds(arguments: &Arguments) -> anyhow::Result<usize> {
    let first = arguments.seed.unwrap_or_else(|| fastrand::u32(..).into());
    let draw = |seed| Schedule::draw(seed, arguments.previous_tag.is_some());
    if arguments.print {
        print!("{}", draw(first));
        return Ok(0);
    }
    let images = Images {
        current: arguments.tag.clone(),
        previous: arguments.previous_tag.clone(),
    };
    let docker = docker::connect(images.tags()).await?;
    let (began, tally) = (Instant::now(), Tally::new());
    let (mut runs, mut failed) = (0, Vec::new());
    while runs == 0 || began.elapsed() < Duration::from_secs(arguments.seconds) {
        let schedule = draw(first.wrapping_add(runs));
        runs += 1;
        println!("seed {}: {}", schedule.seed, schedule.settings);
        let run = Run {
            schedule: &schedule,
            without: &arguments.without,
            tally: &tally,
        };
        if let Some(finding) = run.execute(&docker, &images).await? {
            finding.report(&schedule, &arguments.output)?;
            println!("to repeat it: {}\n", arguments.repeat(schedule.seed));
            failed.push(schedule.seed);
        }
    }
    let seconds = began.elapsed().as_secs();
    println!("\n{runs} runs in {seconds} s from seed {first}; seeds with a finding: {failed:?}");
    print!("{tally}");
    Ok(failed.len())
}

impl Arguments {
    /// Returns the command for one run of `seed`.
    fn repeat(&self, seed: u64) -> String {
        let recipe = match self.previous_tag {
            Some(_) => "container-faults",
            None => "container-faults-without-upgrade",
        };
        let mut words = vec![format!("just {recipe} 0 {seed}")];
        if self.tag != docker::TEST_TAG {
            words.push(format!("--tag {}", self.tag));
        }
        if !self.without.is_empty() {
            words.push(format!("--without {}", self.without.join(",")));
        }
        words.join(" ")
    }
}
