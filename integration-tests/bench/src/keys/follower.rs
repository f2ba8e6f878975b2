//! The cost of `trandb backup --follow` to writers, and its lag.

use std::{fs, process::Command, time::Duration};

use anyhow::{Context as _, ensure};
use trandb_processes::ChildProcess;

use super::writers;
use crate::{
    compare::{Ratio, Row, Settings, evaluate, measure_window},
    process::{CLIENT_CORE, SERVER_CORE, pin, sleep},
    protocol::Protocol,
    servers::ServerLauncher,
    stats::{Goal, Quartiles},
};

/// The pause after a window, in which the follower catches up.
const PAUSE: Duration = Duration::from_secs(1);

/// The follower is a process of its own, on whichever core has room.
pub(super) fn cost(launcher: &ServerLauncher, settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let codec = Protocol::Trandb.codec(settings.value_size);
    let (followed, plain) = (launcher.trandb(&[])?, launcher.trandb(&[])?);
    let reports = launcher.scratch_path().join("follower.jsonl");
    let mut command = Command::new(launcher.trandb_path().with_file_name("trandb"));
    command
        .arg(format!("--endpoint=http://{}", followed.address()))
        .args(["--json", "backup", "--report-every=1ms", "--follow"])
        .arg(launcher.scratch_path().join("followed"))
        .stderr(fs::File::create(&reports)?);
    pin(&[SERVER_CORE, CLIENT_CORE])?;
    let follower = ChildProcess::spawn(&mut command);
    pin(&[CLIENT_CORE])?;
    let follower = follower.context("cannot start `trandb`: run the bench by `just bench`")?;

    let (mut with, mut without) = (Vec::new(), Vec::new());
    for _ in 0..settings.pairs {
        sleep(PAUSE);
        without.push(measure_window(&writers(&plain, &*codec, settings))?);
        with.push(measure_window(&writers(&followed, &*codec, settings))?);
    }
    sleep(PAUSE);
    drop(follower);
    let lag = longest_lag(&fs::read_to_string(reports)?)?;
    Ok(vec![
        evaluate(
            "PUT with a follower vs none",
            Goal::AtLeast(0.65),
            Ratio::Throughput,
            &with,
            &without,
        ),
        Row::new(
            "longest lag of the follower, s",
            Goal::AtMost(1.0),
            Quartiles::exact(lag),
            None,
        ),
    ])
}

/// Fails if the follower has reported anything but its base and its lags.
fn longest_lag(reports: &str) -> anyhow::Result<f64> {
    let mut lags = Vec::new();
    for line in reports.lines() {
        let report: serde_json::Value = serde_json::from_str(line)?;
        lags.extend(report["lag_seconds"].as_f64());
        let is_expected = report["event"] == "reached" || report["event"] == "began";
        ensure!(is_expected, "the follower has reported {line}");
    }
    lags.into_iter()
        .reduce(f64::max)
        .context("the follower has saved nothing")
}
