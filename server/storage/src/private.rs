//! Files and directories that only their owner can read, and the reasons why a path cannot be used.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::{self, Path},
};

use crate::OpenError;

pub(crate) const DIRECTORY_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

/// The mode of missing parents before the umask, as `mkdir -p` has it. Other users may need them.
const PARENT_MODE: u32 = 0o777;

/// Returns options that create a missing file with mode 0600. An existing file keeps its mode.
pub fn file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.create(true).mode(FILE_MODE);
    options
}

/// Creates a directory with mode 0700, and its parents, durably. An existing directory keeps its
/// mode. Blocks for the disk.
pub fn create_directory(path: &Path) -> Result<(), OpenError> {
    if has_unexpanded_home(path) {
        let path = path.display().to_string();
        return Err(OpenError::UnexpandedHome { path });
    }
    path::absolute(path)
        .and_then(|absolute| create_durably(&absolute, DIRECTORY_MODE))
        .map_err(|error| explain(path, path, "create", error))
}

fn create_durably(path: &Path, mode: u32) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|_| !path.is_dir()) else {
        return Ok(());
    };
    create_durably(parent, PARENT_MODE)?;
    // With `recursive` it succeeds if another process has just created the same directory.
    DirBuilder::new().recursive(true).mode(mode).create(path)?;
    sync_dir(parent)
}

/// Makes the names in a folder durable.
pub(crate) fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Whether the path begins with a `~` that no shell has replaced. An existing directory of that name
/// may hold the data of an earlier release.
fn has_unexpanded_home(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().starts_with(b"~") && !path.is_dir()
}

/// Says what an operator can do about an error of the system, which `file` in the directory `path` has
/// caused.
pub fn explain(path: &Path, file: &Path, action: &'static str, error: io::Error) -> OpenError {
    if has_unexpanded_home(path) {
        let path = file.display().to_string();
        return OpenError::UnexpandedHome { path };
    }
    if let Some(obstacle) = find_obstacle(file, &error) {
        return obstacle;
    }
    // The nearest folder that exists, named as the operator did.
    let ancestors = path.ancestors().map(|ancestor| match ancestor {
        empty if empty.as_os_str().is_empty() => Path::new("."),
        named => named,
    });
    let mut existing = ancestors.filter_map(|path| Some((path, path.metadata().ok()?)));
    let Some((existing, metadata)) = existing.next() else {
        return OpenError::io(action, path.display().to_string(), error);
    };
    let reason = match error.kind() {
        io::ErrorKind::PermissionDenied => explain_denial(path, file, existing, &metadata),
        io::ErrorKind::ReadOnlyFilesystem => {
            "its file system is mounted read-only. Mount it writable, or choose another directory"
                .to_owned()
        }
        _ => return OpenError::io(action, file.display().to_string(), error),
    };
    OpenError::NotWritable {
        path: existing.display().to_string(),
        reason,
    }
}

/// Finds the part of `file` that is a dangling link, or of the wrong type.
fn find_obstacle(file: &Path, error: &io::Error) -> Option<OpenError> {
    // Without a trailing slash, which would make the system follow a link.
    let mut parts = file.ancestors().map(|part| part.components().as_path());
    let part = parts.find(|part| part.symlink_metadata().is_ok())?;
    let path = part.display().to_string();
    match (part.metadata(), error.kind()) {
        (Err(_), io::ErrorKind::PermissionDenied) => None,
        (Err(_), _) => {
            let target = fs::read_link(part).ok()?.display().to_string();
            Some(OpenError::DanglingLink { path, target })
        }
        (Ok(found), io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists) => {
            (!found.is_dir()).then_some(OpenError::NotADirectory { path })
        }
        (Ok(_), io::ErrorKind::IsADirectory) => Some(OpenError::NotAFile { path }),
        (Ok(_), _) => None,
    }
}

/// Returns cause and remedy of a denied access. `existing` is `path` or its nearest ancestor, and has
/// `metadata`.
fn explain_denial(path: &Path, file: &Path, existing: &Path, metadata: &fs::Metadata) -> String {
    // Linux only; elsewhere the owner alone has to do.
    let process = fs::metadata("/proc/self").map(|process| process.uid());
    let (owner, mode) = (metadata.uid(), metadata.mode() & 0o777);
    // Another one than the directory's if the first process ran as root.
    let file_owner = file.metadata().map_or(owner, |file| file.uid());
    let is_missing = existing != path;
    let (path, file, existing) = (path.display(), file.display(), existing.display());
    match process {
        // Never the advice to give a whole parent away.
        Ok(user) if is_missing => format!(
            "user {user}, which runs this process, cannot create {path}. Run \
             `install -d -m 700 -o {user} {path}` as root"
        ),
        Ok(user) if user != owner => format!(
            "it belongs to user {owner}, and this process runs as user {user}. Run \
             `chown -R {user} {existing}` as root"
        ),
        Ok(user) if user != file_owner => format!(
            "{file} belongs to user {file_owner}, and this process runs as user {user}. Run \
             `chown -R {user} {existing}` as root"
        ),
        _ => format!("its permissions are {mode:03o}. Run `chmod -R u+rwX {existing}`"),
    }
}
