//! The latest state of a backup directory, for the metrics.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use tokio::{task::spawn_blocking, time::sleep};

use super::directory::{BackupDirectory, now};

const MEASURE_INTERVAL: Duration = Duration::from_secs(2);

/// The state of regular backups. The default is that of a server without any.
#[derive(Debug, Default)]
pub struct BackupStatus {
    /// The time between two backups.
    pub interval: Duration,
    pub(super) latest_ms: AtomicU64,
    /// Whether another database owns the directory. The backups still belong to that database after it has
    /// stopped.
    pub(super) is_refused: AtomicBool,
}

impl BackupStatus {
    /// Returns the time of the data in the latest intact backup in seconds since 1970, or 0 without one.
    pub fn latest_timestamp(&self) -> u64 {
        self.latest_ms.load(Relaxed) / 1_000
    }

    /// Watches the directory, so that the backups of earlier processes and of other nodes count, and deleted or damaged
    /// backups do not.
    pub(super) async fn measure(&self, directory: &BackupDirectory) {
        loop {
            let directory = directory.clone();
            let latest = spawn_blocking(move || directory.time_of_data(directory.latest(now())?));
            let latest = latest.await.ok().flatten();
            let own = latest.filter(|_| !self.is_refused.load(Relaxed));
            self.latest_ms.store(own.unwrap_or(0), Relaxed);
            sleep(MEASURE_INTERVAL).await;
        }
    }
}
