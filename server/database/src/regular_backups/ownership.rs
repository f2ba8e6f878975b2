//! A database's ownership of a backup directory, so that no other database deletes its backups.

use std::{
    fs::File,
    io::{self, Read as _},
    os::unix::fs::FileExt as _,
};

use super::directory::{BackupDirectory, is_held_by_another};

/// The file that names the owner. All processes of the owner hold a shared lock on it.
const OWNER_NAME: &str = ".trandb-backup.owner";

/// The digits of a cluster's id that name its database. A recovery changes the others.
const DATABASE_DIGITS: usize = 16;

/// The owner of a directory.
pub(super) enum Owner {
    /// A single server with this name.
    Server(String),
    /// The cluster with this id, and its successors.
    Cluster(String),
}

/// The ownership, which lasts until the owner's last process drops it or ends.
pub(super) struct Ownership {
    _lock: File,
}

impl Ownership {
    /// Takes the directory for `owner`, or joins its other processes. Returns `None` if
    /// a running process has taken it for another owner. Blocks for the disk.
    pub(super) fn take(directory: &BackupDirectory, owner: &Owner) -> anyhow::Result<Option<Self>> {
        let mut file = directory.open(OWNER_NAME)?;
        let (Owner::Server(name) | Owner::Cluster(name)) = owner;
        // The spaces overwrite a longer name.
        let line = format!("{name:<63}\n").into_bytes();
        let found = share(&mut file, &line)?;
        let is_ours = match owner {
            Owner::Server(_) => found == line,
            Owner::Cluster(_) => found[..DATABASE_DIGITS] == line[..DATABASE_DIGITS],
        };
        Ok(is_ours.then_some(Self { _lock: file }))
    }
}

/// Takes a shared lock, and returns the file's line. Only a sole holder writes its own `line`.
fn share(file: &mut File, line: &[u8]) -> io::Result<Vec<u8>> {
    // Unlocking and locking fail only on a file system without locks.
    if !is_held_by_another(&file.try_lock()) {
        file.write_all_at(line, 0)?;
        let _ = file.unlock();
    }
    let _ = file.lock_shared();
    let mut found = vec![0; line.len()];
    file.read_exact(&mut found)?;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ownership_lasts_until_its_last_holder_ends() {
        let folder = tempfile::tempdir().unwrap();
        let directory = BackupDirectory::new(folder.path());
        let take = |name: &str| Ownership::take(&directory, &Owner::Server(name.into())).unwrap();
        let (first, second) = (take("long name"), take("long name"));
        assert!(first.is_some() && second.is_some());
        drop(first);
        assert!(take("other").is_none());
        drop(second);
        assert!(take("other").is_some());
    }

    #[test]
    fn successor_shares_the_directory_of_its_cluster() {
        let folder = tempfile::tempdir().unwrap();
        let take = |database: u64, rest: u64| {
            let owner = Owner::Cluster(format!("{database:016x}{rest:016x}"));
            Ownership::take(&BackupDirectory::new(folder.path()), &owner).unwrap()
        };
        let _first = take(7, 1).unwrap();
        assert!(take(7, 2).is_some());
        assert!(take(8, 1).is_none());
    }
}
