//! The state of regular backups.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use trandb_database::{
    clock::wall_clock,
    regular_backups::{BackupDirectory, BackupSchedule, latest_backup, system_time},
};

use super::measurement::Measurement;

/// The state of regular backups. The default is that of a server without any.
#[derive(Debug, Default)]
pub(crate) struct BackupStatus {
    pub(crate) interval: Duration,
    latest: Option<Measurement<SystemTime>>,
}

impl BackupStatus {
    /// Watches the directory, so that the backups of earlier processes and of other nodes count, and
    /// deleted backups do not.
    pub(super) fn watch(schedule: &BackupSchedule) -> Self {
        let directory = BackupDirectory::new(&schedule.directory);
        let latest = move || latest_backup(&directory.list().ok()?, system_time(wall_clock()));
        Self {
            interval: schedule.every,
            latest: Some(Measurement::start(latest)),
        }
    }

    /// Returns the time of the latest backup in seconds since 1970, or 0 without a backup.
    pub(crate) fn latest_timestamp(&self) -> u64 {
        let latest = self.latest.as_ref().and_then(Measurement::latest);
        let since = latest.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        since.unwrap_or_default().as_secs()
    }
}
