//! Writes backups into a directory at regular times, and deletes the oldest ones.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    num::NonZeroUsize,
    path::PathBuf,
    pin::pin,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::Context as _;
use futures_util::TryStreamExt as _;
use tokio::{task::spawn_blocking, time::sleep};
use tracing::{error, info};

use super::{
    reader::{BackupError, BackupReader},
    stream::encode,
};
use crate::{local::wall_clock, shards::Shards};

/// The name of a backup until it is complete. The next attempt overwrites a leftover.
const PARTIAL_NAME: &str = ".trandb-backup.partial";

/// The longest delay after a failed backup.
const RETRY_DELAY: Duration = Duration::from_mins(1);

/// Regular backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSchedule {
    /// The directory, which belongs to one server.
    pub directory: PathBuf,
    /// The time between two backups.
    pub every: Duration,
    /// The number of backups to keep.
    pub keep: NonZeroUsize,
}

impl BackupSchedule {
    /// Creates the directory, and checks that it is writable. Blocks for the disk.
    pub fn prepare(&self) -> anyhow::Result<()> {
        let partial = self.directory.join(PARTIAL_NAME);
        let checked = fs::create_dir_all(&self.directory)
            .and_then(|()| File::create(&partial))
            .and_then(|_| fs::remove_file(&partial));
        checked
            .with_context(|| format!("cannot write to --backup-dir {}", self.directory.display()))
    }

    /// Writes the backups that `begin` starts, until the future is dropped. The interval counts from the
    /// newest file, so that restarts neither add nor skip backups.
    pub async fn run<S: Shards, F>(&self, begin: impl Fn() -> F)
    where
        F: Future<Output = Result<BackupReader<S>, BackupError>>,
    {
        let newest = self.backups().ok().and_then(|mut all| all.pop());
        let age = newest.and_then(|(time, _)| system_time(wall_clock()).duration_since(time).ok());
        let mut delay = self.every.saturating_sub(age.unwrap_or_default());
        loop {
            sleep(delay).await;
            let began = tokio::time::Instant::now();
            delay = match async { self.write(begin().await?).await }.await {
                Ok(()) => self.every.saturating_sub(began.elapsed()),
                Err(error) => {
                    error!(error = format!("{error:#}"), "no backup was written");
                    let _ = fs::remove_file(self.directory.join(PARTIAL_NAME));
                    RETRY_DELAY.min(self.every)
                }
            };
        }
    }

    async fn write<S: Shards>(&self, reader: BackupReader<S>) -> anyhow::Result<()> {
        /// The frames of a backup without keys: its header and its end.
        const EMPTY_FRAMES: usize = 2;
        let taken_at_ms = wall_clock();
        let partial = self.directory.join(PARTIAL_NAME);
        let mut file = spawn_blocking(move || File::create(partial)).await??;
        let (mut frames, mut count) = (pin!(encode(reader, taken_at_ms)), 0);
        while let Some(frame) = frames.try_next().await? {
            file = spawn_blocking(move || file.write_all(&frame).map(|()| file)).await??;
            count += 1;
        }
        if count == EMPTY_FRAMES {
            // A server that has lost its data must not displace the backups that hold it.
            info!("no backup was written: the database is empty");
            return Ok(fs::remove_file(self.directory.join(PARTIAL_NAME))?);
        }
        let schedule = self.clone();
        Ok(spawn_blocking(move || schedule.publish(&file, taken_at_ms)).await??)
    }

    /// Gives the complete file its name, durably, and only then deletes old ones.
    fn publish(&self, file: &File, taken_at_ms: u64) -> io::Result<()> {
        let path = self.directory.join(file_name(system_time(taken_at_ms)));
        file.sync_all()?;
        fs::rename(self.directory.join(PARTIAL_NAME), &path)?;
        File::open(&self.directory)?.sync_all()?;
        info!(path = %path.display(), bytes = file.metadata()?.len(), "backup written");
        // The new file stays even if the clock was set back.
        let others = self
            .backups()?
            .into_iter()
            .rev()
            .filter(|(_, other)| *other != path);
        others
            .skip(self.keep.get() - 1)
            .try_for_each(|(_, old)| fs::remove_file(old))
    }

    /// Lists the files with the names of this schedule, oldest first.
    fn backups(&self) -> io::Result<Vec<(SystemTime, PathBuf)>> {
        let mut backups = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            let time = entry.file_name().to_str().and_then(parse_file_name);
            backups.extend(time.map(|time| (time, entry.path())));
        }
        backups.sort();
        Ok(backups)
    }
}

fn system_time(milliseconds: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(milliseconds)
}

/// Returns a name such as `trandb-2030-01-31T12.00.00Z.backup`. Some file systems allow no colons.
fn file_name(time: SystemTime) -> String {
    format!("trandb-{}.backup", humantime::format_rfc3339_seconds(time)).replace(':', ".")
}

fn parse_file_name(name: &str) -> Option<SystemTime> {
    let time = name.strip_prefix("trandb-")?.strip_suffix(".backup")?;
    humantime::parse_rfc3339(&time.replace('.', ":")).ok()
}
