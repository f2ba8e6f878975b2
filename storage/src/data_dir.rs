//! The data directory: its lock, and the file `FORMAT`.

use std::{
    collections::BTreeMap,
    fmt, fs, io,
    os::unix::fs::MetadataExt,
    path::{self, Path},
    sync::{Arc, Mutex, PoisonError},
};

use crate::{
    OpenError,
    disk::{Disk, DiskFile, RESERVE_FILE, RealDisk, is_full, is_gone, read_all, sync_dir},
    reserve::Reserve,
};

/// Latest format that this version reads, and the one that it writes.
const FORMAT: u64 = 1;

const LOCK_FILE: &str = "LOCK";
const FORMAT_FILE: &str = "FORMAT";
const FORMAT_TEMPORARY: &str = "FORMAT.new";
const FORMAT_PREFIX: &str = "trandb data ";

/// The usual size of the file `FORMAT`.
const FORMAT_BYTES: u64 = 64;

/// Files that may stand in a directory without data. `lost+found` is in the root of each ext4 volume.
const IGNORED: &[&str] = &[LOCK_FILE, FORMAT_TEMPORARY, RESERVE_FILE, "lost+found"];

/// A data directory that this process has locked. The lock is released when the last clone and the
/// last [`Journal`](crate::Journal) on it are dropped, or the process ends.
///
/// ```text
/// LOCK                    process id of the holder
/// FORMAT                  `trandb data 1`, then lines `name value`
/// RESERVE                 space for snapshots on a full disk, without content
/// log/<number>.segment    segments of the journal
/// snapshots/<stream>-<position>.snapshot
/// ```
#[derive(Clone)]
pub struct DataDir {
    inner: Arc<Inner>,
}

struct Inner {
    disk: Arc<dyn Disk>,
    properties: Mutex<BTreeMap<String, String>>,
    reserve: Reserve,
    lock_identity: (u64, u64),
    /// Locked while it is open.
    _lock: Box<dyn DiskFile>,
}

impl DataDir {
    /// Opens a data directory, or creates one. An existing folder must be empty or hold TranDB's
    /// data. Blocks for the disk.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, OpenError> {
        let path = path.as_ref();
        create_root(path).map_err(|error| explain(path, path, "create", error))?;
        Self::on_disk(Arc::new(RealDisk::new(path))).map_err(|error| match error {
            OpenError::Io {
                action,
                path: file,
                cause,
            } => explain(path, Path::new(&file), action, cause),
            other => other,
        })
    }

    /// Opens the data directory on any disk, e.g. a simulated one.
    pub fn on_disk(disk: Arc<dyn Disk>) -> Result<Self, OpenError> {
        let entries = disk.list("");
        let entries = entries.map_err(|e| OpenError::io("list", disk.path(""), e))?;
        let has_data = entries.iter().any(|entry| entry == FORMAT_FILE);
        let other = entries
            .iter()
            .find(|name| !IGNORED.contains(&name.as_str()));
        if let Some(entry) = other.filter(|_| !has_data) {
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
        let properties = if has_data {
            read_format(&*disk)?
        } else {
            BTreeMap::new()
        };
        if !has_data {
            let written = write_format(&*disk, &properties);
            written.map_err(|e| OpenError::io("write", disk.path(FORMAT_FILE), e))?;
        }
        for folder in ["log", "snapshots"] {
            // A killed process may have left names that a crash of the machine would undo.
            let created = disk.create_dir(folder).and_then(|()| disk.sync_dir(folder));
            created.map_err(|e| OpenError::io("create", disk.path(folder), e))?;
        }
        let synced = disk.sync_dir("");
        synced.map_err(|e| OpenError::io("sync", disk.path(""), e))?;
        Ok(Self {
            inner: Arc::new(Inner {
                disk,
                properties: Mutex::new(properties),
                reserve,
                lock_identity,
                _lock: lock,
            }),
        })
    }

    /// Returns the path, for messages.
    pub fn path(&self) -> String {
        self.disk().path("")
    }

    /// Returns a property of the directory, e.g. the id of its cluster.
    pub fn property(&self, name: &str) -> Option<String> {
        self.properties().get(name).cloned()
    }

    /// Stores a property durably. A name is one word, a value one line. Blocks for the disk.
    pub fn set_property(&self, name: &str, value: &str) -> io::Result<()> {
        if name.is_empty() || name.contains(char::is_whitespace) || value.contains('\n') {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let mut properties = self.properties();
        if properties.get(name).is_some_and(|stored| stored == value) {
            // A start on a full disk may have no space for the file.
            return Ok(());
        }
        let mut changed = properties.clone();
        changed.insert(name.to_owned(), value.to_owned());
        let write = || write_format(&*self.inner.disk, &changed);
        self.reserve().lend_to(FORMAT_BYTES, write)?;
        *properties = changed;
        Ok(())
    }

    /// Returns a file that a restart needs and would not find, if there is one: the directory has
    /// been removed, moved or replaced. Blocks for the disk.
    pub(crate) fn find_missing(&self) -> Option<&'static str> {
        match self.disk().identity(LOCK_FILE) {
            Ok(identity) if identity != self.inner.lock_identity => Some(LOCK_FILE),
            _ => [LOCK_FILE, FORMAT_FILE, "snapshots"]
                .into_iter()
                .find(|name| self.lacks(name)),
        }
    }

    /// Returns whether a file is certainly absent. Blocks for the disk.
    pub(crate) fn lacks(&self, name: &str) -> bool {
        self.disk().identity(name).is_err_and(|e| is_gone(&e))
    }

    pub(crate) fn reserve(&self) -> &Reserve {
        &self.inner.reserve
    }

    pub(crate) fn disk(&self) -> &Arc<dyn Disk> {
        &self.inner.disk
    }

    fn properties(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, String>> {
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
    match lock().map_err(|e| OpenError::io("lock", disk.path(LOCK_FILE), e))? {
        Ok(file) => Ok(file),
        Err(holder) => {
            let process = String::from_utf8_lossy(&holder).trim().to_owned();
            Err(OpenError::InUse {
                path: disk.path(""),
                process: if process.is_empty() {
                    "unknown".to_owned()
                } else {
                    process
                },
            })
        }
    }
}

fn read_format(disk: &dyn Disk) -> Result<BTreeMap<String, String>, OpenError> {
    let path = || disk.path(FORMAT_FILE);
    let bytes = disk.open(FORMAT_FILE).and_then(|file| read_all(&*file));
    let bytes = bytes.map_err(|e| OpenError::io("read", path(), e))?;
    let text = String::from_utf8_lossy(&bytes);
    let mut lines = text.lines();
    let format = lines
        .next()
        .and_then(|line| line.strip_prefix(FORMAT_PREFIX));
    match format.and_then(|format| format.parse::<u64>().ok()) {
        Some(FORMAT) => {}
        Some(found) if found > FORMAT => {
            return Err(OpenError::NewerFormat {
                path: disk.path(""),
                found,
                known: FORMAT,
            });
        }
        _ => {
            return Err(OpenError::Damaged {
                path: path(),
                offset: 0,
                detail: format!("it does not begin with `{FORMAT_PREFIX}{FORMAT}`"),
            });
        }
    }
    let properties = lines.filter_map(|line| line.split_once(' '));
    Ok(properties
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect())
}

fn write_format(disk: &dyn Disk, properties: &BTreeMap<String, String>) -> io::Result<()> {
    let mut text = format!("{FORMAT_PREFIX}{FORMAT}\n");
    for (name, value) in properties {
        text.extend([name, " ", value, "\n"]);
    }
    let file = disk.create(FORMAT_TEMPORARY)?;
    file.write_at(0, text.as_bytes())?;
    file.sync_data()?;
    disk.rename(FORMAT_TEMPORARY, FORMAT_FILE)?;
    disk.sync_dir("")
}

/// Creates the directory with its parents, durably.
fn create_root(path: &Path) -> io::Result<()> {
    let path = path::absolute(path)?;
    if path.is_dir() {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        create_root(parent)?;
        // Unlike `create_dir`, it succeeds if another process has just created the same parent.
        fs::create_dir_all(&path)?;
        sync_dir(parent)?;
    }
    Ok(())
}

/// Says what an operator can do about an error of the system, which `file` in the directory `path` has
/// caused.
fn explain(path: &Path, file: &Path, action: &'static str, error: io::Error) -> OpenError {
    // The nearest folder that exists, named as the operator did.
    let ancestors = path.ancestors().map(|ancestor| match ancestor {
        empty if empty.as_os_str().is_empty() => Path::new("."),
        named => named,
    });
    let mut existing = ancestors.filter_map(|path| Some((path, path.metadata().ok()?)));
    let Some((existing, metadata)) = existing.next() else {
        return OpenError::io(action, path.display().to_string(), error);
    };
    let existing = existing.display().to_string();
    let reason = match error.kind() {
        io::ErrorKind::PermissionDenied => {
            // Linux only; elsewhere the owner alone has to do.
            let process = fs::metadata("/proc/self").map(|process| process.uid());
            let (owner, mode) = (metadata.uid(), metadata.mode() & 0o777);
            // Another one than the directory's if the first process ran as root.
            let file_owner = file.metadata().map_or(owner, |file| file.uid());
            match process {
                // Never the advice to give a whole parent away.
                Ok(user) if existing != path.display().to_string() => {
                    let path = path.display();
                    return OpenError::NotWritable {
                        path: existing,
                        reason: format!(
                            "user {user}, which runs this process, cannot create {path}. Run \
                             `install -d -o {user} {path}` as root"
                        ),
                    };
                }
                Ok(user) if user != owner => format!(
                    "it belongs to user {owner}, and this process runs as user {user}. Run \
                     `chown -R {user} {existing}` as root"
                ),
                Ok(user) if user != file_owner => format!(
                    "{} belongs to user {file_owner}, and this process runs as user {user}. Run \
                     `chown -R {user} {existing}` as root",
                    file.display()
                ),
                _ => format!("its permissions are {mode:03o}. Run `chmod -R u+rwX {existing}`"),
            }
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            "its file system is mounted read-only. Mount it writable, or choose another directory"
                .to_owned()
        }
        io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists if !metadata.is_dir() => {
            return OpenError::NotADirectory { path: existing };
        }
        _ => return OpenError::io(action, existing, error),
    };
    OpenError::NotWritable {
        path: existing,
        reason,
    }
}
