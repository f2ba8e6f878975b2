//! The settings of the data directory.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use trandb_storage::Fsync;

use super::headings;

/// The settings of the data directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = headings::DATA)]
pub struct DataFlags {
    /// Directory that keeps the data when the process ends; it is created if it does not exist
    /// [default: none, all data is in memory only]
    #[arg(long, env = "TRANDB_DATA_DIR", value_name = "DIRECTORY")]
    #[arg(help_heading = headings::ESSENTIALS)]
    pub data_dir: Option<PathBuf>,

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
                "--fsync configures the data directory: add --data-dir, or omit it"
            );
            return Ok(None);
        };
        let fsync = self.fsync.unwrap_or(FsyncPolicy::Always);
        Ok(Some((path, fsync.into())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fsync_defaults_to_always() {
        let mut flags = DataFlags {
            data_dir: Some("data".into()),
            fsync: None,
        };
        let path = Path::new("data");
        let directory = flags.directory().expect("legal");
        assert_eq!(directory, Some((path, Fsync::Always)));
        flags.fsync = Some(FsyncPolicy::EverySecond);
        let directory = flags.directory().expect("legal");
        assert_eq!(directory, Some((path, Fsync::EverySecond)));
        assert_eq!(DataFlags::default().directory().expect("legal"), None);
    }

    #[test]
    fn contradictions_are_rejected_with_a_remedy() {
        let lonely = DataFlags {
            data_dir: None,
            fsync: Some(FsyncPolicy::Never),
        };
        let error = lonely.directory().expect_err("no directory");
        assert!(error.to_string().contains("--data-dir"), "{error}");
    }
}
