//! Data directories among the files of others: modes, leftovers, links and locks.

use std::{
    fs::{self, Permissions},
    io::ErrorKind,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink},
    path::Path,
};

use trandb_storage::{
    DataDir, Journal, JournalOptions, OpenError, SnapshotWriter, StreamId,
    disk::{Disk as _, RealDisk},
    private,
};

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("it exists").permissions().mode() & 0o777
}

fn refusal(path: impl AsRef<Path>) -> String {
    DataDir::open(path).expect_err("refused").to_string()
}

#[test]
fn only_the_owner_can_read_the_data() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("data");
    let directory = DataDir::open(&path).expect("a new directory");
    let options = JournalOptions {
        segment_bytes: 64 << 10,
        ..JournalOptions::default()
    };
    let (journal, _) = Journal::open(&directory, options).expect("a new journal");
    let snapshot = journal.begin_snapshot(StreamId(1), journal.end());
    snapshot.and_then(SnapshotWriter::finish).expect("space");
    for name in ["", "log", "snapshots"] {
        assert_eq!(mode(&path.join(name)), 0o700, "{name}");
    }
    for name in ["FORMAT", "log/00000001.segment", "snapshots/1-0.snapshot"] {
        assert_eq!(mode(&path.join(name)), 0o600, "{name}");
    }
}

#[test]
fn existing_directory_keeps_its_mode_and_hides_its_data() {
    let folder = tempfile::tempdir().expect("a folder");
    let (path, log) = (folder.path(), folder.path().join("log"));
    drop(DataDir::open(path).expect("an empty folder"));
    for open_to_all in [path, &log] {
        fs::set_permissions(open_to_all, Permissions::from_mode(0o755)).expect("own files");
    }
    DataDir::open(path).expect("an existing directory");
    assert_eq!((mode(path), mode(&log)), (0o755, 0o700));
}

#[test]
fn hidden_and_own_files_allow_a_first_start() {
    let folder = tempfile::tempdir().expect("a folder");
    let (path, link) = (folder.path().join("data"), folder.path().join("link"));
    for name in [".snapshot", "lost+found", "backups"] {
        fs::create_dir_all(path.join(name)).expect("own files");
    }
    for name in [".gitkeep", "audit", "audit.1", "auditor"] {
        fs::write(path.join(name), "").expect("own files");
    }
    symlink(&path, &link).expect("own files");
    let (audit, backups) = (link.join("audit"), path.join("backups/hourly"));
    let foreign_entry = |own_paths: &[&Path]| match DataDir::open_beside(&path, own_paths) {
        Err(OpenError::NotEmpty { entry, .. }) => Some(entry),
        other => other.map(|_| None).expect("a usable directory"),
    };
    let elsewhere = folder.path().join("audit");
    assert_eq!(foreign_entry(&[&elsewhere]).as_deref(), Some("audit"));
    let own = [&*audit, &backups];
    assert_eq!(foreign_entry(&own).as_deref(), Some("auditor"));
    fs::remove_file(path.join("auditor")).expect("own files");
    assert_eq!(foreign_entry(&own), None);
}

#[test]
fn directory_stays_locked_without_its_lock_file() {
    let folder = tempfile::tempdir().expect("a folder");
    let _held = DataDir::open(folder.path()).expect("an empty folder");
    fs::remove_file(folder.path().join("LOCK")).expect("own files");
    let message = refusal(folder.path());
    assert!(message.contains("is in use"), "{message}");
}

#[test]
fn dangling_links_are_named() {
    let folder = tempfile::tempdir().expect("a folder");
    let [link, data, log] = ["link", "data", "data/log"].map(|name| folder.path().join(name));
    drop(DataDir::open(&data).expect("a new directory"));
    fs::remove_dir(&log).expect("own files");
    for link in [&link, &log] {
        symlink("unmounted", link).expect("own files");
    }
    for (path, link) in [
        (link.clone(), &link),
        (link.join(""), &link),
        (link.join("below"), &link),
        (data, &log),
    ] {
        let expected = format!("{} is a symbolic link to unmounted, which", link.display());
        let message = refusal(path);
        assert!(message.starts_with(&expected), "{message}");
    }
}

#[test]
fn literal_tilde_is_refused() {
    let message = refusal("~/data");
    assert!(message.contains("write the full path"), "{message}");
    assert!(!Path::new("~").exists());
}

#[test]
fn reserve_is_private_and_takes_real_space() {
    const BYTES: u64 = 1 << 20;
    let folder = tempfile::tempdir().expect("a folder");
    let (disk, path) = (RealDisk::new(folder.path()), folder.path().join("RESERVE"));
    assert_eq!(disk.reserve_bytes().expect("no file"), 0);
    for bytes in [BYTES, 3 * BYTES, 2 * BYTES] {
        disk.resize_reserve(bytes).expect("space");
        let file = fs::metadata(&path).expect("it exists");
        assert!((bytes..bytes + BYTES).contains(&(file.blocks() * 512)));
        assert_eq!(file.len(), bytes);
        assert_eq!(disk.reserve_bytes().expect("a file"), bytes);
    }
    assert_eq!(mode(&path), 0o600);

    // A copy with holes holds no space.
    let sparse = fs::File::create(&path).and_then(|file| file.set_len(BYTES));
    sparse.expect("own files");
    assert_eq!(disk.reserve_bytes().expect("a file"), 0);
}

#[test]
fn both_folders_of_an_earlier_release_become_private() {
    let folder = tempfile::tempdir().expect("a folder");
    drop(DataDir::open(folder.path()).expect("an empty folder"));
    let paths = ["log", "snapshots"].map(|name| folder.path().join(name));
    for path in &paths {
        fs::set_permissions(path, Permissions::from_mode(0o755)).expect("own files");
    }
    DataDir::open(folder.path()).expect("an existing directory");
    assert_eq!(paths.map(|path| mode(&path)), [0o700; 2]);
    assert_eq!(mode(&folder.path().join("LOCK")), 0o600);
}

/// Otherwise a directory that has lost its `FORMAT` would start with another number of shards.
#[test]
fn data_without_its_format_file_is_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    drop(DataDir::open(folder.path()).expect("an empty folder"));
    fs::remove_file(folder.path().join("FORMAT")).expect("own files");
    let own = ["log", "snapshots"].map(|name| folder.path().join(name).join("audit"));
    let opened = DataDir::open_beside(folder.path(), &[&own[0], &own[1]]);
    assert!(matches!(opened, Err(OpenError::NotEmpty { .. })));
}

#[test]
fn refused_write_names_the_nearest_folder_that_exists() {
    let folder = tempfile::tempdir().expect("a folder");
    let missing = Path::new("no/such/folder");
    for (directory, nearest) in [
        (folder.path().to_owned(), folder.path()),
        (folder.path().join(missing), folder.path()),
        (missing.to_owned(), Path::new(".")),
    ] {
        for kind in [ErrorKind::PermissionDenied, ErrorKind::ReadOnlyFilesystem] {
            match private::explain(&directory, &directory.join("LOCK"), "create", kind.into()) {
                OpenError::NotWritable { path, .. } => assert_eq!(Path::new(&path), nearest),
                other => panic!("{kind}: {other}"),
            }
        }
    }
}
