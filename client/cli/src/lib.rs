//! The `trandb` command: keys, transactions, backups, export and import from a shell.
//!
//! It adds arguments, text and exit codes to the client library, which decides about retries and
//! outcomes.
//!
//! Invariants:
//!
//! - The exit code alone tells a script the result; `--help` has the table.
//! - Results go to standard output, everything else to standard error.
//! - No control character of a key, a value or a server reaches a terminal, except with `--raw`.
//! - Memory is bounded: a few pages of keys, and about 64 MiB of values with their lines.
//!
//! This is a library only for its tests and fuzzers. Rust programs use `trandb-client`.
//!
//! Tests: beside each module; `tests/it`, which runs the binary against a small server of its own;
//! and the fuzz target `import_lines`.

mod args;
mod backup;
mod bank;
mod certs;
mod cluster;
mod concurrency;
mod context;
mod credentials;
mod doctor;
mod escape;
mod export;
pub mod export_format;
mod failure;
mod global;
mod import;
pub mod input;
mod interrupt;
mod json;
mod keys;
mod output;
mod print;
mod progress;
mod ranges;
mod server;
mod session;
mod shrink;
mod slow;
mod snapshot;
mod source;
mod text;
mod times;
mod token;
mod txn;
mod updates;
mod verify;
mod watch;

use std::process::ExitCode;

pub use crate::failure::Failure;
use crate::{
    args::{Arguments, Cluster, Command},
    context::Context,
    global::Global,
};

/// Runs the command with the arguments of the process, and reports a failure on standard error.
pub fn main() -> ExitCode {
    let Arguments { global, command } = Arguments::read();
    match run(&global, command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            failure.report(global.json);
            failure.exit.into()
        }
    }
}

fn run(global: &Global, command: Command) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::local("cannot start", &error))?;
    let result = runtime.block_on(async {
        // Lazy, since some commands create the files that the credentials name.
        let context = || Context::new(global);
        match command {
            Command::Get(get) => keys::get(&context()?, &get).await,
            Command::Put(put) => keys::put(&context()?, put).await,
            Command::Delete(delete) => keys::delete(&context()?, &delete).await,
            Command::List(list) => keys::list(&context()?, &list).await,
            Command::GetMany(options) => ranges::get_many(&context()?, options).await,
            Command::Count(options) => ranges::count(&context()?, options).await,
            Command::Add(options) => updates::add(&context()?, options).await,
            Command::Append(options) => updates::append(&context()?, options).await,
            Command::Max(options) => updates::max(&context()?, options).await,
            Command::Ttl(options) => updates::ttl(&context()?, options).await,
            Command::Watch(options) => watch::watch(&context()?, options).await,
            Command::Snapshot(command) => snapshot::run(&context()?, command).await,
            Command::Session(command) => session::run(&context()?, command).await,
            Command::Export(options) => export::export(&context()?, &options).await,
            Command::Import(options) => import::import(&context()?, &options).await,
            Command::Backup(options) => backup::run(global, &options).await,
            Command::Restore(options) => backup::restore(&context()?, &options).await,
            Command::Txn(options) => txn::txn(&context()?, &options).await,
            Command::Bank(options) => bank::bank(&context()?, &options).await,
            Command::Cluster(Cluster::Status) => cluster::status(&context()?).await,
            Command::Cluster(Cluster::Members) => cluster::members(&context()?).await,
            Command::Cluster(Cluster::Remove(remove)) => {
                cluster::remove(&context()?, &remove).await
            }
            Command::Cluster(Cluster::Shrink(to)) => shrink::shrink(&context()?, global, &to).await,
            Command::Cluster(Cluster::Recover(dead)) => cluster::recover(&context()?, &dead).await,
            Command::Cluster(Cluster::Transfer(to)) => cluster::transfer(&context()?, &to).await,
            Command::Doctor(options) => doctor::doctor(global, &options).await,
            Command::Verify(options) => verify::verify(global, &options).await,
            Command::Slow(options) => slow::run(&context()?, &options).await,
            Command::Token(command) => token::run(command, global.json),
            Command::Certs(options) => certs::run(&options, global.json),
            Command::Limits => server::limits(&context()?).await,
            Command::Status => server::status(&context()?).await,
        }
    });
    // A DNS lookup may still run in a thread.
    runtime.shutdown_background();
    result
}
