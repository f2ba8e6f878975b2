//! The time of `trandb export` against `trandb backup`, and of `trandb import` against `trandb restore`.
//!
//! The command and the server share both cores. Each import and restore gets a new, empty server.

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Instant,
};

use anyhow::{Context as _, ensure};

use crate::{
    cluster::http_get,
    compare::{Row, Settings},
    process::{CLIENT_CORE, Directory, SERVER_CORE, pin},
    report::Report,
    servers::{Server, ServerLauncher},
    stats::{Goal, Quartiles},
};

const EXPORT: &str = "time of export vs backup";
const IMPORT: &str = "time of import vs restore";

/// Most pairs of runs, since a run takes seconds.
const PAIRS_MAX: usize = 4;

pub(super) fn measure(
    launcher: &ServerLauncher,
    settings: &Settings,
    report: &mut Report,
) -> anyhow::Result<()> {
    if settings.skips(EXPORT) && settings.skips(IMPORT) {
        return Ok(());
    }
    let directory = Directory::new(&std::env::temp_dir())?;
    let cli = Cli::new(launcher, directory.path())?;
    let source = launcher.trandb_on_both_cores()?;
    settings.fill(&source)?;
    let export = || cli.time(&source, &["export", "--output", "export"]);
    let backup = || cli.time(&source, &["backup", "backup"]);
    // These runs warm up, and write the files for the import.
    export()?;
    backup()?;
    if !settings.skips(EXPORT) {
        report.add(compare(
            EXPORT,
            Goal::AtMost(6.0),
            settings,
            export,
            backup,
        )?);
    }
    drop(source);
    if !settings.skips(IMPORT) {
        let load = |arguments: &[&str]| {
            let target = launcher.trandb_on_both_cores()?;
            let seconds = cli.time(&target, arguments)?;
            let (_, body) = http_get(target.address(), "/count")?;
            let counted: serde_json::Value = serde_json::from_slice(&body)?;
            ensure!(
                counted["count"] == settings.keys,
                "{arguments:?} has written {counted}"
            );
            Ok(seconds)
        };
        let import = || load(&["import", "--input", "export"]);
        let restore = || load(&["restore", "backup"]);
        report.add(compare(
            IMPORT,
            Goal::AtMost(3.0),
            settings,
            import,
            restore,
        )?);
    }
    Ok(())
}

/// Compares two runs that return their seconds. The order alternates, which cancels linear drift.
fn compare(
    name: &str,
    goal: Goal,
    settings: &Settings,
    ours: impl Fn() -> anyhow::Result<f64>,
    peer: impl Fn() -> anyhow::Result<f64>,
) -> anyhow::Result<Row> {
    let mut pairs = Vec::new();
    for pair in 0..settings.pairs.min(PAIRS_MAX) {
        pairs.push(if pair.is_multiple_of(2) {
            (ours()?, peer()?)
        } else {
            let peer = peer()?;
            (ours()?, peer)
        });
    }
    let quartiles = |figure: fn(&(f64, f64)) -> f64| {
        Quartiles::from_samples(pairs.iter().map(figure)).context("there are no runs")
    };
    let note = format!(
        "{:.2} s and {:.2} s for {} keys",
        quartiles(|pair| pair.0)?.median,
        quartiles(|pair| pair.1)?.median,
        settings.keys
    );
    let ratio = quartiles(|(ours, peer)| ours / peer)?;
    Ok(Row::new(name, goal, ratio, Some(note)))
}

/// The command `trandb`, and the directory for its files.
struct Cli<'a> {
    program: PathBuf,
    directory: &'a Path,
}

impl<'a> Cli<'a> {
    fn new(launcher: &ServerLauncher, directory: &'a Path) -> anyhow::Result<Self> {
        let program = std::path::absolute(launcher.trandb_path().with_file_name("trandb"))?;
        ensure!(
            program.is_file(),
            "{} does not exist: run the bench by `just bench`",
            program.display()
        );
        Ok(Self { program, directory })
    }

    /// Runs the command, and returns its time in seconds.
    fn time(&self, server: &Server, arguments: &[&str]) -> anyhow::Result<f64> {
        let mut command = Command::new(&self.program);
        command
            .arg(format!("--endpoint=http://{}", server.address()))
            .args(arguments)
            .current_dir(self.directory)
            .stdin(Stdio::null());
        pin(&[SERVER_CORE, CLIENT_CORE])?;
        let start = Instant::now();
        let output = command.output();
        let seconds = start.elapsed().as_secs_f64();
        pin(&[CLIENT_CORE])?;
        let output = output.with_context(|| format!("cannot start {command:?}"))?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{command:?} has failed: {stderr}");
        Ok(seconds)
    }
}
