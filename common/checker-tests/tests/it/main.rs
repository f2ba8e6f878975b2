//! Integration tests of readers, decoders, checks, pictures and the command.
//!
//! All tests share one binary, so that the generic checks are compiled only once.

mod bad_input;
mod command;
mod decode;
mod encodings;
mod ignored_forms;
mod independent;
mod linearizability;
mod log;
mod picture;
mod recorded;
mod round_trip;
mod serializability;
mod verdicts;
mod workload;

use std::{env, process::Command};

use trandb_checker::history::{BadHistory, Completed, Event, Events, Operations};

/// The program `trandb-check`, which `cargo test --workspace` has built into `target/PROFILE`.
fn trandb_check() -> Command {
    let test = env::current_exe().expect("a test knows its own file");
    let folder = test.ancestors().nth(5).expect("a target folder");
    Command::new(folder.join("trandb-check"))
}

/// Reads the events of a history.
fn events(history: &str) -> Result<Vec<Event>, BadHistory> {
    Events::new(history.as_bytes(), None)?.collect()
}

/// Reads the operations of a history.
fn completed(history: &str) -> impl Iterator<Item = Result<Completed, BadHistory>> {
    let history = history.to_owned().into_bytes();
    Operations::new(Events::new(std::io::Cursor::new(history), None).expect("a format"))
}
