//! The data directory: its lock, and its properties.

use std::{
    fmt,
    fs::{self, File, TryLockError},
    io,
    path::{self, Path},
    sync::{Arc, Mutex, PoisonError},
};

use crate::{
    OpenError,
    disk::{Disk, DiskFile, RESERVE_FILE, RealDisk, is_full, is_gone, read_all},
    format_file::{self, FORMAT_FILE, FORMAT_TEMPORARY, Properties},
    private::{create_directory, explain},
    reserve::Reserve,
};

const LOCK_FILE: &str = "LOCK";
pub(crate) const FOLDERS: [&str; 2] = ["log", "snapshots"];
pub(crate) const CHECKPOINTS_FOLDER: &str = "checkpoints";

/// The property that only a checkpoint has.
const CHECKPOINT_PROPERTY: &str = "checkpoint";

/// The usual size of the file `FORMAT`.
pub(crate) const FORMAT_BYTES: u64 = 128;

/// Files that may stand in a directory without data, beside hidden ones. `lost+found` is in the root of
/// each ext4 volume.
const IGNORED: &[&str] = &[
    LOCK_FILE,
    FORMAT_TEMPORARY,
    RESERVE_FILE,
    CHECKPOINTS_FOLDER,
    DataDir::DAMAGED_FOLDER,
    "lost+found",
];

/// A data directory that this process has locked. The lock is released when the last clone and the
/// last [`Journal`](crate::Journal) on it are dropped, or the process ends.
///
/// ```text
/// LOCK                    process id of the holder
/// FORMAT                  the format, a checksum, and the properties
/// RESERVE                 space for snapshots on a full disk, without content
/// log/<number>.segment    segments of the journal
/// snapshots/<stream>-<position>.snapshot
/// checkpoints/<number>/   earlier states of the directory
/// damaged/<number>/       files that were set aside
/// ```
#[derive(Clone)]
pub struct DataDir {
    inner: Arc<Inner>,
}

struct Inner {
    disk: Arc<dyn Disk>,
    properties: Mutex<Properties>,
    reserve: Reserve,
    lock_identity: (u64, u64),
    /// Locked while it is open.
    _lock: Box<dyn DiskFile>,
    /// The directory itself, locked too: the file `LOCK` can be removed.
    _root_lock: Option<File>,
}

impl DataDir {
    /// The folder for files that are set aside, or that a salvage replaces.
    pub const DAMAGED_FOLDER: &str = "damaged";

    /// The files and folders that hold the data.
    pub const CONTENTS: [&str; 3] = [FORMAT_FILE, FOLDERS[0], FOLDERS[1]];

    /// Opens a data directory, or creates one. An existing folder must hold TranDB's data, or be
    /// empty but for hidden files. Blocks for the disk.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, OpenError> {
        Self::open_beside(path.as_ref(), &[])
    }

    /// Like [`open`](Self::open), but a folder without data may hold `own_paths`: other files and
    /// directories of this process, such as its backups.
    pub fn open_beside(path: &Path, own_paths: &[&Path]) -> Result<Self, OpenError> {
        Self::load_path(path, own_paths).and_then(Self::refuse_damage)
    }

    /// Like [`open`](Self::open), but returns the damage of `FORMAT` beside the directory, which then has no properties.
    pub fn open_damaged(path: &Path) -> Result<(Self, Option<OpenError>), OpenError> {
        Self::load_path(path, &[])
    }

    /// Opens the data directory on any disk, e.g. a simulated one.
    pub fn on_disk(disk: Arc<dyn Disk>) -> Result<Self, OpenError> {
        Self::load(disk, |_| false, None).and_then(Self::refuse_damage)
    }

    fn refuse_damage((directory, damage): (Self, Option<OpenError>)) -> Result<Self, OpenError> {
        damage.map_or(Ok(directory), Err)
    }

    fn load_path(path: &Path, own_paths: &[&Path]) -> Result<(Self, Option<OpenError>), OpenError> {
        create_directory(path)?;
        let root_lock = lock_root(path)?;
        let is_own = |entry: &str| own_paths.iter().any(|own| holds(&path.join(entry), own));
        Self::load(Arc::new(RealDisk::new(path)), is_own, root_lock).map_err(|error| match error {
            OpenError::Io {
                action,
                path: file,
                cause,
            } => explain(path, Path::new(&file), action, cause),
            other => other,
        })
    }

    fn load(
        disk: Arc<dyn Disk>,
        is_own: impl Fn(&str) -> bool,
        root_lock: Option<File>,
    ) -> Result<(Self, Option<OpenError>), OpenError> {
        let entries = disk.list("");
        let entries = entries.map_err(|e| OpenError::io("list", disk.path(""), e))?;
        let has_format = entries.iter().any(|entry| entry == FORMAT_FILE);
        let segments = disk.list("log").unwrap_or_default();
        let has_log = segments.iter().any(|name| name.ends_with(".segment"));
        let is_ignored = |name: &str| {
            name.starts_with('.')
                || IGNORED.contains(&name)
                || (!FOLDERS.contains(&name) && is_own(name))
        };
        let other = entries.iter().find(|name| !is_ignored(name));
        if let Some(entry) = other.filter(|_| !has_format && !has_log) {
            return Err(OpenError::NotEmpty {
                path: disk.path(""),
                entry: entry.clone(),
            });
        }
        let lock = lock(&*disk)?;
        let lock_identity = disk.identity(LOCK_FILE);
        let lock_identity =
            lock_identity.map_err(|e| OpenError::io("lock", disk.path(LOCK_FILE), e))?;
        let reserve = Reserve::open(Arc::clone(&disk));
        let reserve = reserve.map_err(|e| OpenError::io("open", disk.path(RESERVE_FILE), e))?;
        if !has_format && !has_log {
            let written = format_file::write(&*disk, "", &Properties::new());
            written.map_err(|e| OpenError::io("write", disk.path(FORMAT_FILE), e))?;
        }
        let (properties, damage) = match format_file::read(&*disk, has_log) {
            Ok(properties) => (properties, None),
            Err(error) => (Properties::new(), Some(error.into_damage()?)),
        };
        for folder in FOLDERS {
            // A killed process may have left names that a crash of the machine would undo.
            let created = disk.create_dir(folder).and_then(|()| disk.sync_dir(folder));
            created.map_err(|e| OpenError::io("create", disk.path(folder), e))?;
        }
        let synced = disk.sync_dir("");
        synced.map_err(|e| OpenError::io("sync", disk.path(""), e))?;
        let inner = Arc::new(Inner {
            disk,
            properties: Mutex::new(properties),
            reserve,
            lock_identity,
            _lock: lock,
            _root_lock: root_lock,
        });
        Ok((Self { inner }, damage))
    }

    /// Returns the path, for messages.
    pub fn path(&self) -> String {
        self.disk().path("")
    }

    /// Returns a property of the directory, e.g. the id of its cluster.
    pub fn property(&self, name: &str) -> Option<String> {
        self.properties().get(name).cloned()
    }

    /// Whether this directory is a [`Checkpoint`](crate::Checkpoint) of another one.
    pub fn is_checkpoint(&self) -> bool {
        self.property(CHECKPOINT_PROPERTY).is_some()
    }

    /// The properties of a checkpoint of this directory.
    pub(crate) fn properties_of_checkpoint(&self) -> Properties {
        let mut properties = self.properties().clone();
        properties.insert(CHECKPOINT_PROPERTY.to_owned(), "yes".to_owned());
        properties
    }

    /// Stores a property durably. A name has small letters and hyphens, and a value is one line. Blocks for the disk.
    pub fn set_property(&self, name: &str, value: &str) -> io::Result<()> {
        self.change_properties(&[(name, Some(value))])
    }

    /// Like [`set_property`](Self::set_property), for several properties in one atomic step. `None` removes one.
    pub fn change_properties(&self, changes: &[(&str, Option<&str>)]) -> io::Result<()> {
        self.replace_properties(|mut changed| {
            for &(name, value) in changes {
                let has_lines = value.is_some_and(|value| value.contains('\n'));
                if !format_file::is_name(name) || has_lines {
                    return Err(io::ErrorKind::InvalidInput.into());
                }
                match value {
                    Some(value) => changed.insert(name.to_owned(), value.to_owned()),
                    None => changed.remove(name),
                };
            }
            Ok(changed)
        })
    }

    pub(crate) fn replace_properties(
        &self,
        change: impl FnOnce(Properties) -> io::Result<Properties>,
    ) -> io::Result<()> {
        let mut properties = self.properties();
        let changed = change(properties.clone())?;
        if changed == *properties {
            // A start on a full disk may have no space for the file.
            return Ok(());
        }
        let write = || format_file::write(&*self.inner.disk, "", &changed);
        self.reserve().lend_to(FORMAT_BYTES, write)?;
        *properties = changed;
        Ok(())
    }

    /// Returns a file that a restart needs and would not find, if there is one: the directory has
    /// been removed, moved or replaced. Blocks for the disk.
    pub(crate) fn find_missing(&self) -> Option<&'static str> {
        if self.has_lost(LOCK_FILE, self.inner.lock_identity) {
            return Some(LOCK_FILE);
        }
        [FORMAT_FILE, "snapshots"]
            .into_iter()
            .find(|name| self.lacks(name))
    }

    /// Returns whether a file is certainly absent. Blocks for the disk.
    pub(crate) fn lacks(&self, name: &str) -> bool {
        self.disk().identity(name).is_err_and(|e| is_gone(&e))
    }

    /// Returns whether `name` is certainly absent, or another file than the open one with `identity`.
    /// Blocks for the disk.
    pub(crate) fn has_lost(&self, name: &str, identity: (u64, u64)) -> bool {
        match self.disk().identity(name) {
            Ok(found) => found != identity,
            Err(error) => is_gone(&error),
        }
    }

    pub(crate) fn reserve(&self) -> &Reserve {
        &self.inner.reserve
    }

    pub(crate) fn disk(&self) -> &Arc<dyn Disk> {
        &self.inner.disk
    }

    fn properties(&self) -> std::sync::MutexGuard<'_, Properties> {
        let properties = self.inner.properties.lock();
        properties.unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for DataDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DataDir")
            .field(&self.disk().path(""))
            .finish()
    }
}

fn lock(disk: &dyn Disk) -> Result<Box<dyn DiskFile>, OpenError> {
    let lock = || {
        let file = match disk.open(LOCK_FILE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => disk.create(LOCK_FILE)?,
            opened => opened?,
        };
        if !file.try_lock()? {
            return Ok(Err(read_all(&*file)?));
        }
        // The spaces overwrite a longer number.
        let process = format!("{:<10}\n", std::process::id());
        match file.write_at(0, process.as_bytes()) {
            // The number serves only a message, and must not prevent a start on a full disk.
            Err(error) if !is_full(&error) => Err(error),
            _ => Ok(Ok(file)),
        }
    };
    let locked = lock().map_err(|e| OpenError::io("lock", disk.path(LOCK_FILE), e))?;
    locked.map_err(|holder| in_use(disk.path(""), &holder))
}

/// Locks the directory itself. Returns `None` if its file system cannot, like NFS.
fn lock_root(path: &Path) -> Result<Option<File>, OpenError> {
    let root = File::open(path).map_err(|error| explain(path, path, "open", error))?;
    match root.try_lock() {
        Ok(()) => Ok(Some(root)),
        Err(TryLockError::Error(_)) => Ok(None),
        Err(TryLockError::WouldBlock) => {
            let holder = fs::read(path.join(LOCK_FILE)).unwrap_or_default();
            Err(in_use(path.display().to_string(), &holder))
        }
    }
}

/// Returns the error for a locked directory. `holder` is the content of its file `LOCK`.
fn in_use(path: String, holder: &[u8]) -> OpenError {
    let process = match String::from_utf8_lossy(holder).trim() {
        "" => "unknown".to_owned(),
        process => process.to_owned(),
    };
    OpenError::InUse { path, process }
}

/// Whether `path`, which need not exist yet, is `entry` or lies in it. `audit.jsonl.1` and
/// `audit.jsonl-20300131` count as rotated copies of `audit.jsonl`.
fn holds(entry: &Path, path: &Path) -> bool {
    let is_copy_of = |original: &Path| {
        let (name, original) = (
            entry.file_name()?.to_str()?,
            original.file_name()?.to_str()?,
        );
        let suffix = name.strip_prefix(original)?;
        Some(suffix.is_empty() || suffix.starts_with(['.', '-']))
    };
    let folder_of = |path: &Path| path.parent()?.canonicalize().ok();
    let (Some(folder), Ok(path)) = (folder_of(entry), path::absolute(path)) else {
        return false;
    };
    path.ancestors()
        .any(|part| is_copy_of(part) == Some(true) && folder_of(part).as_ref() == Some(&folder))
}
