//! The settings of the data directory.

use std::{
    env,
    path::{Path, PathBuf},
};

use clap::{Args, ValueEnum};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use trandb_storage::Fsync;

use super::{Config, headings};

/// The default data directory. That of a node ends with its name, so that several nodes can start in one folder.
const DIRECTORY_DEFAULT: &str = "trandb-data";

/// The variable by which the image replaces that default. Unlike `TRANDB_DATA_DIR`, it yields to `--in-memory`.
const DEFAULT_VARIABLE: &str = "_TRANDB_DEFAULT_DATA_DIR";

/// The characters of a node's name that are escaped in the name of its directory.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The settings of the data directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = headings::DATA)]
pub struct DataFlags {
    /// Directory that keeps the data when the process ends; it is created if it does not exist
    /// [default: trandb-data; for a node trandb-data-NAME; in the image /data]
    #[arg(long, env = "TRANDB_DATA_DIR", value_name = "DIRECTORY")]
    #[arg(help_heading = headings::ESSENTIALS)]
    pub data_dir: Option<PathBuf>,

    /// Keep no data on disk. The process loses its data when it stops
    #[arg(long, env = "TRANDB_IN_MEMORY", value_parser = crate::words::switch)]
    #[arg(help_heading = headings::ESSENTIALS)]
    pub in_memory: bool,

    /// Whether `data_dir` is the default, and not the operator's choice.
    #[arg(skip)]
    pub is_default: bool,

    /// When writes are synced to the disk [default: always]
    #[arg(long, env = "TRANDB_FSYNC", value_name = "WHEN")]
    pub fsync: Option<FsyncPolicy>,
}

/// When writes are synced to the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum FsyncPolicy {
    /// Before each write is acknowledged: a crash loses no acknowledged write
    Always,
    /// Once a second: a crash of the machine loses the last second
    #[value(name = "everysec")]
    EverySecond,
    /// When the kernel decides: a crash of the machine may lose half a minute
    Never,
}

impl From<FsyncPolicy> for Fsync {
    fn from(policy: FsyncPolicy) -> Self {
        match policy {
            FsyncPolicy::Always => Self::Always,
            FsyncPolicy::EverySecond => Self::EverySecond,
            FsyncPolicy::Never => Self::Never,
        }
    }
}

impl Config {
    /// Sets the default data directory, unless the flags name a directory or ask for none.
    pub(crate) fn choose_data_dir(&mut self) {
        let (data, testing) = (&mut self.data, &self.testing);
        if data.data_dir.is_some() {
            return;
        }
        data.in_memory |= testing.testing || testing.load.is_some();
        if data.in_memory {
            return;
        }
        let own = match &self.cluster.name {
            Some(name) => format!("{DIRECTORY_DEFAULT}-{}", utf8_percent_encode(name, ESCAPED)),
            None => DIRECTORY_DEFAULT.to_owned(),
        };
        data.data_dir = Some(env::var_os(DEFAULT_VARIABLE).unwrap_or(own.into()).into());
        data.is_default = true;
    }
}

impl DataFlags {
    /// Returns the data directory and when it is synced, or `None` if the data is in memory only.
    ///
    /// # Errors
    ///
    /// Fails if the flags contradict each other. The message names the remedy.
    pub fn directory(&self) -> anyhow::Result<Option<(&Path, Fsync)>> {
        let Some(path) = &self.data_dir else {
            anyhow::ensure!(
                self.fsync.is_none(),
                "--fsync configures the data directory, but this server keeps its data in memory: omit it"
            );
            return Ok(None);
        };
        anyhow::ensure!(
            !self.in_memory,
            "--in-memory and --data-dir contradict each other: omit one of them"
        );
        let fsync = self.fsync.unwrap_or(FsyncPolicy::Always);
        Ok(Some((path, fsync.into())))
    }
}

#[cfg(test)]
mod tests {
    use crate::CommandLine;

    /// Returns the data directory, `memory`, or the error.
    fn place(flags: &str) -> String {
        let arguments = ["server"].into_iter().chain(flags.split_whitespace());
        let line = CommandLine::try_from_args(arguments.map(Into::into)).expect(flags);
        match line.config.data.directory() {
            Ok(Some((path, _))) => path.display().to_string(),
            Ok(None) => "memory".to_owned(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn data_is_on_disk_unless_a_flag_says_otherwise() {
        for (flags, expected) in [
            ("", "trandb-data"),
            ("--fsync never", "trandb-data"),
            ("--name n1.a --peers n2:1", "trandb-data-n1.a"),
            ("--name ../n1 --peers n2:1", "trandb-data-..%2Fn1"),
            ("--data-dir data", "data"),
            ("--testing --data-dir data", "data"),
            ("--in-memory", "memory"),
            ("--testing", "memory"),
            ("--load keys", "memory"),
        ] {
            assert_eq!(place(flags), expected, "{flags}");
        }
    }

    #[test]
    fn contradictions_are_rejected_with_a_remedy() {
        for flags in ["--in-memory --fsync never", "--in-memory --data-dir data"] {
            assert!(place(flags).contains(": omit "), "{flags}");
        }
    }
}
