//! The command `trandb-check` checks a recorded history.
//!
//! The library reads and checks histories. The command adds arguments, reports and exit codes.
//!
//! Invariants:
//!
//! - The exit code alone tells a script the result: 0 legal, 1 illegal, 2 everything else.
//! - The verdict goes to standard output, everything else to standard error.
//! - No control character of a history reaches a terminal.
//!
//! Tests: `checker-tests/tests/it/command.rs`.

mod args;
mod check;
mod report;
mod source;

use std::process::ExitCode;

use clap::Parser as _;

use crate::{args::Arguments, check::check, report::Report, source::Source};

fn main() -> ExitCode {
    let arguments = Arguments::parse().validated();
    let report = match Source::open(&arguments) {
        Ok(source) => {
            let result = check(&arguments, &source);
            Report::new(&arguments, &source, result)
        }
        Err(reason) => Report::unreadable(&arguments, reason),
    };
    report.print(arguments.json);
    report.exit_code()
}
