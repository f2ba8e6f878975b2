//! Benchmarks of the history checkers: recorded histories in comparison with Porcupine, and
//! generated histories of increasing length.
//!
//! Times exclude parsing. For generated histories it is measured separately.

mod generated;
mod porcupine;
mod recorded;

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;
use trandb_processes::{Pid, usage};

/// The arguments of the command `checker`.
#[derive(Args)]
pub struct Arguments {
    /// Folder of recorded histories, with `verdicts.tsv` and optionally `porcupine-times.tsv`
    #[arg(long, default_value = "../shared/histories")]
    histories: PathBuf,
    /// Number of operations in the longest generated history
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(10_000..=10_000_000))]
    operations: u64,
    /// Print the results as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Report {
    /// `None` without recorded histories.
    recorded: Option<recorded::RecordedReport>,
    generated: Vec<generated::GeneratedResult>,
}

/// Runs the benchmarks and prints the results. Returns whether all goals were reached.
pub fn run(arguments: &Arguments) -> anyhow::Result<bool> {
    let recorded = if arguments.histories.join("verdicts.tsv").is_file() {
        Some(recorded::measure(&arguments.histories)?)
    } else {
        None
    };
    let generated = generated::measure(usize::try_from(arguments.operations)?)?;
    let report = Report {
        recorded,
        generated,
    };
    if arguments.json {
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        match &report.recorded {
            Some(recorded) => println!("{}", recorded.to_text()),
            None => println!(
                "Recorded histories were skipped: {} has no verdicts.tsv (see --histories)\n",
                arguments.histories.display(),
            ),
        }
        println!("{}", generated::to_text(&report.generated));
    }
    let reached = report
        .recorded
        .as_ref()
        .is_none_or(recorded::RecordedReport::has_reached_goals);
    Ok(reached
        && report
            .generated
            .iter()
            .all(generated::GeneratedResult::has_reached_goals))
}

/// Returns the peak resident memory of this process in MiB.
fn peak_mib() -> anyhow::Result<u64> {
    Ok(usage::peak_resident_bytes(Pid::this())? >> 20)
}
