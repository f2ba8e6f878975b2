//! The commands `backup`, `backup verify` and `restore`.
//!
//! Tests: `tests/it/backup.rs` and `integration-tests/tests/cluster/backups.rs`.

mod download;
mod file;
mod restore;
mod summary;

use std::path::PathBuf;

use clap::{Args, Subcommand};

pub(crate) use self::restore::{Restore, restore};
use crate::{failure::Failure, global::Global};

pub(crate) const AFTER_HELP: &str = "\
Examples:
  trandb backup monday.backup                the file appears when it is complete and verified
  trandb backup - | aws s3 cp - s3://bucket/monday.backup
  trandb backup verify monday.backup         needs no server";

#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true, disable_help_subcommand = true)]
pub(crate) struct Backup {
    /// File to write, or - for standard output
    #[arg(required = true)]
    file: Option<PathBuf>,
    #[command(subcommand)]
    command: Option<BackupCommand>,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Check that a backup is complete and undamaged: exit code 0 or 4
    Verify {
        /// File to read, or - for standard input
        file: PathBuf,
    },
}

pub(crate) async fn run(global: &Global, options: &Backup) -> Result<(), Failure> {
    match &options.command {
        Some(BackupCommand::Verify { file }) => file::verify(file)?.say("verified", global.json),
        None => {
            let path = options
                .file
                .as_deref()
                .filter(|path| path.as_os_str() != "-");
            download::download(global, path)
                .await?
                .say("saved", global.json)
        }
    }
}
