//! Soak test: searches with fresh seeds for a given time, and writes a report (`just soak`).
//!
//! The seed is printed first and last. It determines what each layer draws; the machine's speed
//! determines how many cases run.
//!
//! Invariants: a skipped layer never counts as passed, a hang is a finding, and the report is
//! written even if the run is interrupted.

mod child_process;
mod fuzz_stats;
mod layers;
mod progress;
mod render;
mod report;
mod scenarios;
mod time_budget;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Instant, SystemTime},
};

use anyhow::Context as _;
use clap::{Parser, builder::PossibleValuesParser};
use trandb_integration_tests::seed::{Seed, commit};

use crate::{
    progress::Progress,
    report::{LayerResult, Report},
    time_budget::{Share, allocate, layer_names},
};

/// Runs each layer of the tests that draws from a seed, for a given time. Fails if a layer has findings.
#[derive(Debug, Parser)]
struct Arguments {
    /// Duration in seconds, without the time to build
    #[arg(value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    seconds: u64,
    /// Seed of all layers [default: random]
    seed: Option<String>,
    /// Run only these layers, however short the time is
    #[arg(long, value_name = "LAYER", value_delimiter = ',', value_parser = PossibleValuesParser::new(layer_names()))]
    only: Vec<String>,
}

/// State shared by all layers.
struct SoakRun {
    seed: Seed,
    /// Root of the repository.
    root: PathBuf,
    /// Cargo's target folder.
    target: PathBuf,
    /// Folder for logs and findings.
    folder: PathBuf,
    progress: Progress,
    /// Set when the run is interrupted.
    stop: Arc<AtomicBool>,
}

impl SoakRun {
    /// Returns the first seed of a layer.
    fn layer_seed(&self, layer: &str) -> Seed {
        Seed(self.seed.rng(layer).u64(1..1 << 40))
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match soak(&arguments) {
        Ok(report) => exit_code(&report, &arguments.only),
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Returns 1 after a finding, 130 if the run was interrupted, and 1 if one of the `named` layers was skipped.
fn exit_code(report: &Report, named: &[String]) -> ExitCode {
    let mut skipped = report.layers.iter().filter(|(_, it)| it.not_run.is_some());
    let lacks_a_layer = skipped.any(|(name, _)| named.iter().any(|named| named == name));
    let code = match (report.findings(), report.stopped) {
        (0, false) => u8::from(lacks_a_layer),
        (0, true) => 130,
        _ => 1,
    };
    ExitCode::from(code)
}

fn soak(arguments: &Arguments) -> anyhow::Result<Report> {
    let seed = match &arguments.seed {
        Some(text) => text
            .parse()
            .map_err(|error| anyhow::anyhow!("{text:?}: {error}"))?,
        None => Seed(fastrand::u64(1..1 << 40)),
    };
    let seconds = arguments.seconds;
    let again = match arguments.only.join(",").as_str() {
        "" => format!("just soak {seconds} {seed}"),
        only => format!("just soak {seconds} {seed} --only {only}"),
    };
    println!("seed {seed}; repeat it with: {again}");
    let root = Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .context("a workspace")?;
    let target = std::env::var_os("CARGO_TARGET_DIR").map(PathBuf::from);
    let target = root.join(target.unwrap_or_else(|| "target".into()));
    let parent = target.join("soak");
    let soak = SoakRun {
        seed,
        root: root.to_owned(),
        folder: parent.join(seed.to_string()),
        target,
        progress: Progress::new(seconds),
        stop: Arc::default(),
    };
    fs::create_dir_all(&soak.folder).with_context(|| soak.folder.display().to_string())?;
    stop_on_signals(soak.stop.clone())?;
    let began = now();
    let layers = allocate(seconds, &arguments.only)
        .iter()
        .map(|share| (share.name, run_layer(&soak, share)))
        .collect();
    soak.progress.end();
    let report = Report {
        replay: again.clone(),
        environment: vec![
            format!("commit {}", commit_with_changes(root)),
            format!(
                "{} cores, {} {}",
                layers::workers(),
                std::env::consts::OS,
                std::env::consts::ARCH
            ),
            format!("{seconds} s asked for, from {began} to {}", now()),
        ],
        stopped: soak.stop.load(Ordering::Relaxed),
        layers,
    };
    let (text, html) = (
        render::text(&report.blocks()),
        render::html(&report.blocks()),
    );
    for folder in [&parent, &soak.folder] {
        fs::write(folder.join("report.txt"), &text)?;
        fs::write(folder.join("report.html"), &html)?;
    }
    println!("{text}\n{}/report.html", parent.display());
    println!("seed {seed}; repeat it with: {again}");
    Ok(report)
}

/// Builds and runs one layer.
fn run_layer(soak: &SoakRun, share: &Share) -> LayerResult {
    let name = share.name;
    let seconds = match &share.seconds {
        _ if soak.stop.load(Ordering::Relaxed) => {
            return LayerResult::not_run("the run was interrupted".to_owned());
        }
        Ok(seconds) => *seconds,
        Err(reason) => return LayerResult::not_run(reason.clone()),
    };
    let began = Instant::now();
    if let Err(reason) = layers::prepare(soak, share.layer) {
        soak.progress.event(&format!("{name}: skipped: {reason}"));
        return LayerResult::not_run(reason);
    }
    let built = began.elapsed();
    soak.progress
        .event(&format!("{name}: for about {seconds} s"));
    let began = Instant::now();
    let outcome = layers::find_failures(soak, share.layer, name, seconds);
    for finding in &outcome.findings {
        soak.progress.event(&format!(
            "{name}: FOUND: {}: {}",
            finding.what, finding.replay
        ));
    }
    LayerResult {
        built,
        took: began.elapsed(),
        ..outcome
    }
}

/// Stops the run on Ctrl-C or SIGTERM. The report covers the run until then.
fn stop_on_signals(stop: Arc<AtomicBool>) -> anyhow::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    thread::spawn(move || {
        runtime.block_on(async {
            let (Ok(mut interrupt), Ok(mut terminate)) = (
                signal(SignalKind::interrupt()),
                signal(SignalKind::terminate()),
            ) else {
                return;
            };
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            stop.store(true, Ordering::Relaxed);
        });
    });
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "a report says when it was made")]
fn now() -> String {
    humantime::format_rfc3339_seconds(SystemTime::now()).to_string()
}

fn commit_with_changes(root: &Path) -> String {
    let commit = commit().unwrap_or_else(|| "unknown".to_owned());
    let mut status = Command::new("git");
    let status = status
        .args(["status", "--porcelain"])
        .current_dir(root)
        .output();
    match status {
        Ok(output) if output.stdout.is_empty() => commit,
        _ => format!("{commit}, and changes that are not committed"),
    }
}

#[cfg(test)]
mod tests {
    use trandb_integration_tests::{
        recorder::Completion,
        runner::{Run, run_simulated},
        scenario::Scenario,
        workloads,
    };

    use super::*;
    use crate::scenarios::ScenarioLayer;

    /// Simulates a store that lost every acknowledged value.
    fn run_with_lost_values(scenario: &Scenario) -> Run {
        let mut run = run_simulated(scenario);
        for operation in &mut run.history.operations {
            if let Completion::Value(value) = &mut operation.completion {
                *value = None;
            }
        }
        run
    }

    /// Soaks a single workload with `run`, and returns the report. Findings are saved in `folder`.
    fn report_of(run: fn(&Scenario) -> Run, seconds: u64, folder: &Path) -> Report {
        let soak = SoakRun {
            seed: Seed(7),
            root: folder.to_owned(),
            target: folder.to_owned(),
            folder: folder.to_owned(),
            progress: Progress::new(1),
            stop: Arc::default(),
        };
        let layer = ScenarioLayer {
            name: "simulation",
            workers: 2,
            draw: |_, seed| Scenario::for_workload(workloads::by_name("registers"), seed),
            run,
            test: |_, _| "seeds::registers".to_owned(),
            is_deterministic: true,
        };
        Report {
            layers: vec![(
                "simulation",
                scenarios::run_scenarios(&soak, layer, seconds),
            )],
            ..Report::default()
        }
    }

    #[test]
    fn finding_is_reported_and_fails() {
        let folder = tempfile::tempdir().expect("a folder");
        let report = report_of(run_with_lost_values, 600, folder.path());
        assert_eq!(exit_code(&report, &[]), ExitCode::from(1));
        let finding = &report.layers[0].1.findings[0];
        assert_eq!(finding.what, "not-linearizable");
        let seed = finding.replay.split(' ').next().expect("a word");
        assert!(seed.starts_with("TRANDB_SEED="), "{}", finding.replay);
        let scenario = Path::new(&finding.saved).join("smallest/scenario.json");
        assert!(scenario.exists(), "{}", scenario.display());
        for page in [
            render::text(&report.blocks()),
            render::html(&report.blocks()),
        ] {
            for part in ["FOUND", "not-linearizable", seed, &finding.saved] {
                assert!(page.contains(part), "{part} is missing in {page}");
            }
        }
    }

    #[test]
    fn skipped_layer_fails_only_if_it_was_named() {
        let report = Report {
            layers: vec![("step", LayerResult::not_run("no build".to_owned()))],
            ..Report::default()
        };
        assert_eq!(exit_code(&report, &[]), ExitCode::SUCCESS);
        assert_eq!(exit_code(&report, &["step".to_owned()]), ExitCode::from(1));
    }

    #[test]
    fn harness_panic_is_a_finding() {
        let folder = tempfile::tempdir().expect("a folder");
        let report = report_of(|_| panic!("broken on purpose"), 600, folder.path());
        let finding = &report.layers[0].1.findings[0];
        assert!(finding.reason.contains("broken on purpose"), "{finding:?}");
        assert_eq!(exit_code(&report, &[]), ExitCode::from(1));
    }

    #[test]
    fn legal_runs_are_counted_without_findings() {
        let folder = tempfile::tempdir().expect("a folder");
        let report = report_of(run_simulated, 1, folder.path());
        let outcome = &report.layers[0].1;
        assert!(outcome.findings.is_empty(), "{:?}", outcome.findings);
        assert!(outcome.counts.operations() > 0);
        assert_eq!(outcome.histories_checked, Some(outcome.counts.runs));
        assert_eq!(exit_code(&report, &[]), ExitCode::SUCCESS);
        let stopped = Report {
            stopped: true,
            ..report
        };
        assert_eq!(exit_code(&stopped, &[]), ExitCode::from(130));
    }
}
