//! The directory of regular backups: the names of its files, and their replacement.
//!
//! All functions block for the disk.

use std::{
    fs::{self, File, TryLockError},
    io::{self, Write as _},
    num::NonZeroUsize,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use tracing::{info, warn};
use trandb_storage::{OpenError, private};

/// The name of a backup until it is complete. The next attempt replaces a leftover.
const PARTIAL_NAME: &str = ".trandb-backup.partial";

/// The file that a process locks while it writes or deletes backups.
const WRITER_LOCK_NAME: &str = ".trandb-backup.lock";

/// A backup may be this far ahead of the wall clock and still count as written just now. The clocks of nodes
/// differ.
const CLOCK_SKEW_MAX: Duration = Duration::from_mins(1);

/// An old backup is kept if it is larger than every later backup by more than this factor.
const SHRINKAGE_MAX: u64 = 2;

/// A directory of backups, each of which is named by its time.
#[derive(Debug, Clone)]
pub struct BackupDirectory {
    path: PathBuf,
}

/// A backup that is being written. No other process begins one meanwhile. Dropping it removes its file.
pub(super) struct PartialBackup {
    directory: BackupDirectory,
    file: File,
    _lock: File,
}

impl BackupDirectory {
    /// Names the directory, without creating it.
    pub fn new(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
        }
    }

    /// Returns the times of the backups, oldest first. A removed directory has none.
    pub fn list(&self) -> io::Result<Vec<SystemTime>> {
        let entries = match fs::read_dir(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut times = Vec::new();
        for entry in entries {
            times.extend(entry?.file_name().to_str().and_then(parse_file_name));
        }
        times.sort();
        Ok(times)
    }

    /// Begins a backup. Returns `None` while another process writes one.
    pub(super) fn begin(&self) -> Result<Option<PartialBackup>, OpenError> {
        let lock = self.open(WRITER_LOCK_NAME)?;
        if is_held_by_another(&lock.try_lock()) {
            return Ok(None);
        }
        // A leftover of an earlier release is readable by all users.
        let _ = fs::remove_file(self.path.join(PARTIAL_NAME));
        Ok(Some(PartialBackup {
            directory: self.clone(),
            file: self.open(PARTIAL_NAME)?,
            _lock: lock,
        }))
    }

    /// Opens a file to read and write. Creates it if it is missing, and the directory too.
    pub(super) fn open(&self, name: &str) -> Result<File, OpenError> {
        private::create_directory(&self.path)?;
        let path = self.path.join(name);
        let opened = private::file().read(true).write(true).open(&path);
        opened.map_err(|error| private::explain(&self.path, &path, "create", error))
    }

    fn path_of(&self, time: SystemTime) -> PathBuf {
        self.path.join(file_name(time))
    }

    /// Deletes all backups but the latest `keep`, of which `written` is the newest.
    ///
    /// Backups with later names were written before the wall clock was set back. Their age is unknown,
    /// so they are counted apart: they neither displace the others, nor are they displaced.
    ///
    /// A backup also stays while it is much larger than each later one. The database has lost most of its data since,
    /// so it may be the last copy.
    fn prune(&self, written: SystemTime, keep: NonZeroUsize) -> io::Result<()> {
        let times = self.list()?;
        let (earlier, later) = times.split_at(times.partition_point(|time| *time <= written));
        for times in [earlier, later] {
            let mut largest_later = 0;
            for (rank, time) in times.iter().rev().enumerate() {
                let path = self.path_of(*time);
                let bytes = fs::metadata(&path)?.len();
                if rank >= keep.get() && bytes / SHRINKAGE_MAX <= largest_later {
                    fs::remove_file(path)?;
                    continue;
                } else if rank >= keep.get() {
                    warn!(path = %path.display(), "keeping an expired backup: all later ones are much smaller");
                }
                largest_later = largest_later.max(bytes);
            }
        }
        Ok(())
    }
}

impl PartialBackup {
    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    /// Gives the complete file its name, durably, and only then deletes old backups.
    pub(super) fn publish(self, taken_at: SystemTime, keep: NonZeroUsize) -> io::Result<()> {
        let directory = &self.directory;
        let mut time = taken_at;
        // A wall clock that was set back repeats names.
        while directory.path_of(time).exists() {
            time += Duration::from_secs(1);
        }
        let path = directory.path_of(time);
        self.file.sync_all()?;
        fs::rename(directory.path.join(PARTIAL_NAME), &path)?;
        File::open(&directory.path)?.sync_all()?;
        info!(path = %path.display(), bytes = self.file.metadata()?.len(), "backup written");
        directory.prune(time, keep)
    }
}

impl Drop for PartialBackup {
    fn drop(&mut self) {
        // A published file no longer has this name.
        let _ = fs::remove_file(self.directory.path.join(PARTIAL_NAME));
    }
}

/// Whether an attempt to lock a file has met another holder. Returns `false` on a file system without locks.
pub(super) fn is_held_by_another(attempt: &Result<(), TryLockError>) -> bool {
    matches!(attempt, Err(TryLockError::WouldBlock))
}

/// Returns the latest of the backups' `times` that does not lie in the future.
pub fn latest_backup(times: &[SystemTime], now: SystemTime) -> Option<SystemTime> {
    let past = times.iter().filter(|time| **time <= now + CLOCK_SKEW_MAX);
    past.max().copied()
}

/// Returns a name such as `trandb-2030-01-31T12.00.00Z.backup`. Some file systems allow no colons.
fn file_name(time: SystemTime) -> String {
    format!("trandb-{}.backup", humantime::format_rfc3339_seconds(time)).replace(':', ".")
}

/// Accepts only the results of [`file_name`].
fn parse_file_name(name: &str) -> Option<SystemTime> {
    let time = name.strip_prefix("trandb-")?.strip_suffix(".backup")?;
    let time = humantime::parse_rfc3339(&time.replace('.', ":")).ok()?;
    (file_name(time) == name).then_some(time)
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    /// Publishes a backup for each time, and returns the times of those that remain.
    fn remaining(written: &[u64], keep: usize) -> Vec<SystemTime> {
        let folder = tempfile::tempdir().unwrap();
        let directory = BackupDirectory::new(folder.path());
        for seconds in written {
            let backup = directory.begin().unwrap().expect("no other writer");
            let keep = NonZeroUsize::new(keep).unwrap();
            backup.publish(at(*seconds), keep).unwrap();
        }
        directory.list().unwrap()
    }

    #[test]
    fn backups_of_the_future_displace_no_others() {
        let remaining = remaining(&[9_000, 9_100, 100, 200, 300], 2);
        assert_eq!(remaining, [200, 300, 9_000, 9_100].map(at));
    }

    #[test]
    fn last_backup_before_a_loss_stays_until_the_database_has_grown_again() {
        let folder = tempfile::tempdir().unwrap();
        let directory = BackupDirectory::new(folder.path());
        let publish = |seconds, bytes| {
            let mut backup = directory.begin().unwrap().expect("no other writer");
            backup.write(&vec![0; bytes]).unwrap();
            backup.publish(at(seconds), NonZeroUsize::MIN).unwrap();
            directory.list().unwrap()
        };
        publish(1, 1_000);
        publish(2, 900);
        publish(3, 100);
        assert_eq!(publish(4, 400), [2, 4].map(at));
        assert_eq!(publish(5, 450), [at(5)]);
    }

    #[test]
    fn repeated_time_overwrites_no_backup() {
        assert_eq!(remaining(&[100, 100], 2), [100, 101].map(at));
    }

    #[test]
    fn one_backup_is_written_at_a_time() {
        let folder = tempfile::tempdir().unwrap();
        let directory = BackupDirectory::new(folder.path());
        let mut first = directory.begin().unwrap().expect("no other writer");
        first.write(b"first").unwrap();
        assert!(directory.begin().unwrap().is_none());
        first.publish(at(100), NonZeroUsize::MIN).unwrap();
        assert_eq!(fs::read(directory.path_of(at(100))).unwrap(), b"first");
    }
}
