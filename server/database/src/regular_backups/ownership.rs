//! A database's ownership of a backup directory, so that no other database deletes its backups.

use std::{
    fs::File,
    io::{self, Read as _},
    os::unix::fs::FileExt as _,
};

use super::directory::{BackupDirectory, is_held_by_another};

/// The file that names the owner. All processes of the owner hold a shared lock on it.
const OWNER_NAME: &str = ".trandb-backup.owner";

/// The ownership, which lasts until the owner's last process drops it or ends.
pub(super) struct Ownership {
    _lock: File,
}

impl Ownership {
    /// Takes the directory for `owner`, or joins its other processes. Returns `None` if
    /// a running process has taken it for another owner. Blocks for the disk.
    pub(super) fn take(directory: &BackupDirectory, owner: &str) -> anyhow::Result<Option<Self>> {
        let mut file = directory.open(OWNER_NAME)?;
        // The spaces overwrite a longer name.
        let line = format!("{owner:<63}\n");
        let is_ours = share(&mut file, line.as_bytes())?;
        Ok(is_ours.then_some(Self { _lock: file }))
    }
}

/// Takes a shared lock, and returns whether the file holds `line`. Only a sole holder writes the file.
fn share(file: &mut File, line: &[u8]) -> io::Result<bool> {
    // Unlocking and locking fail only on a file system without locks.
    if !is_held_by_another(&file.try_lock()) {
        file.write_all_at(line, 0)?;
        let _ = file.unlock();
    }
    let _ = file.lock_shared();
    let mut found = vec![0; line.len()];
    file.read_exact(&mut found)?;
    Ok(found == line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ownership_lasts_until_its_last_holder_ends() {
        let folder = tempfile::tempdir().unwrap();
        let take = |owner| Ownership::take(&BackupDirectory::new(folder.path()), owner).unwrap();
        let (first, second) = (take("long name"), take("long name"));
        assert!(first.is_some() && second.is_some());
        drop(first);
        assert!(take("other").is_none());
        drop(second);
        assert!(take("other").is_some());
    }
}
