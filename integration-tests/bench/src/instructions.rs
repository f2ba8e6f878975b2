//! User instructions per request, counted by valgrind.
//!
//! Instruction counts repeat to about 1 %, so they reveal small regressions that time measurements
//! do not. The remaining variation comes from the number of requests that the server receives per
//! wake-up.
//!
//! The server runs twice under callgrind, with different numbers of requests. The difference of the
//! counts excludes startup, shutdown and the initial writes.

use std::{ffi::OsString, path::Path, process::Command, time::Duration};

use anyhow::Context;
use trandb_processes::free_address;

use crate::{
    compare::Settings,
    load::{self, Load},
    process::Process,
    protocol::Codec,
    workload::Mix,
};

const FEW_REQUESTS: u64 = 1_000;
const MANY_REQUESTS: u64 = 11_000;
const LOAD_TIMEOUT: Duration = Duration::from_mins(3);

/// A server to run under valgrind.
pub struct ProfiledServer<'a> {
    /// The program and its arguments, without the listen address.
    pub command: &'a [OsString],
    /// The codec of the requests.
    pub codec: &'a dyn Codec,
    /// Whether all keys are written before the measurement.
    pub needs_fill: bool,
}

/// Returns the user instructions of `server` per request of `mix`.
///
/// # Errors
///
/// valgrind or the server does not start, a request fails, or the server does not stop after
/// SIGTERM.
pub fn per_request(
    valgrind: &Path,
    server: &ProfiledServer<'_>,
    mix: Mix,
    settings: &Settings,
) -> anyhow::Result<f64> {
    let count = |requests| count_instructions(valgrind, server, mix.with_limit(requests), settings);
    let difference = count(MANY_REQUESTS)?.saturating_sub(count(FEW_REQUESTS)?);
    Ok(difference as f64 / (MANY_REQUESTS - FEW_REQUESTS) as f64)
}

/// Returns the user instructions of a server from start to exit.
fn count_instructions(
    valgrind: &Path,
    server: &ProfiledServer<'_>,
    mix: Mix,
    settings: &Settings,
) -> anyhow::Result<u64> {
    let output = tempfile::NamedTempFile::new()?;
    let address = free_address();
    let mut command = Command::new(valgrind);
    command
        .arg("--tool=callgrind")
        .arg(format!("--callgrind-out-file={}", output.path().display()))
        .args(server.command)
        .args(["--listen", &address.to_string()]);
    let process = Process::start("callgrind", command, address)?;
    let fill = server.needs_fill.then(|| Mix::fill(mix.keys));
    for mix in fill.into_iter().chain([mix]) {
        let load = Load {
            duration: LOAD_TIMEOUT,
            ..settings.load(mix, 1)
        };
        load::run(&address, server.codec, &load)?.ensure_success()?;
    }
    process.stop()?;
    let text = std::fs::read_to_string(output.path())?;
    parse_total(&text)
        .with_context(|| format!("callgrind's output of {} bytes has no total", text.len()))
}

/// Parses the `totals:` line of callgrind's output.
fn parse_total(output: &str) -> Option<u64> {
    let line = output
        .lines()
        .find_map(|line| line.strip_prefix("totals:"))?;
    line.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn total_is_parsed() {
        let output = "version: 1\nevents: Ir\nsummary: 12\n\nfn=(1)\n1 2\n\ntotals: 123456\n";
        assert_eq!(parse_total(output), Some(123_456));
        assert_eq!(parse_total("summary: 12\n"), None);
    }
}
