//! Disks: the real one, and one in memory that loses what was not synced.

use std::io;

mod real;
mod simulated;

pub use real::RealDisk;
pub use simulated::SimulatedDisk;

/// Bytes after which a file that is written in the background is synced. One large sync would delay those of the
/// journal, and keep a core from requests for milliseconds.
pub(crate) const SYNC_BYTES: usize = 2 << 20;

/// The file that holds the [reserve](crate::reserve).
pub(crate) const RESERVE_FILE: &str = "RESERVE";

/// The files below one folder. Names are relative to it.
///
/// As with POSIX, a file's content survives a crash after [`DiskFile::sync_data`], and its name
/// after [`Disk::sync_dir`].
pub trait Disk: Send + Sync + 'static {
    /// Returns the full path of a file, for messages.
    fn path(&self, name: &str) -> String;

    /// Creates a folder unless it exists.
    fn create_dir(&self, name: &str) -> io::Result<()>;

    /// Creates an empty file, or empties an existing one.
    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;

    /// Opens an existing file to read and write.
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;

    /// Renames a file, also into another folder. Replaces an existing one.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Gives a file the second name `to`, which must be free. Not every file system has such hard links.
    fn link(&self, from: &str, to: &str) -> io::Result<()>;

    /// Deletes a name of a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Returns the sorted names in a folder; `""` is the disk's own.
    fn list(&self, folder: &str) -> io::Result<Vec<String>>;

    /// Makes all names in a folder durable.
    fn sync_dir(&self, folder: &str) -> io::Result<()>;

    /// Returns the device and the number of a file or folder. No other file gets them while this one
    /// is open.
    fn identity(&self, name: &str) -> io::Result<(u64, u64)>;

    /// Returns the space that further files can take, in bytes.
    fn free_bytes(&self) -> io::Result<u64>;

    /// Returns the space that [`Disk::resize_reserve`] holds, in bytes.
    fn reserve_bytes(&self) -> io::Result<u64>;

    /// Holds `bytes` of the disk's space, which no other file can take. A failure changes nothing.
    fn resize_reserve(&self, bytes: u64) -> io::Result<()>;

    /// Returns a random number.
    fn random(&self) -> u64;

    /// Returns whether a call would block now. Only a simulated disk knows that beforehand.
    fn is_stalled(&self) -> bool {
        false
    }
}

/// An open file.
pub trait DiskFile: Send + Sync {
    /// Returns the length in bytes.
    fn size(&self) -> io::Result<u64>;

    /// Returns what [`Disk::identity`] returns for its name, as long as it has that name.
    fn identity(&self) -> io::Result<(u64, u64)>;

    /// Reads up to the end of `bytes` or of the file, and returns the number of bytes.
    fn read_at(&self, offset: u64, bytes: &mut [u8]) -> io::Result<usize>;

    /// Writes all of `bytes`.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes the content durable (`fdatasync`).
    fn sync_data(&self) -> io::Result<()>;

    /// Locks the file until it is closed. Returns `false` if another process holds the lock.
    fn try_lock(&self) -> io::Result<bool>;
}

/// Returns whether an error says that space is lacking, which may change.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Returns whether an error says that the disk is full, or that the process or the system has no free file descriptor.
pub(crate) fn is_shortage(error: &io::Error) -> bool {
    // `ENFILE` and `EMFILE`, on Linux and macOS.
    is_full(error) || matches!(error.raw_os_error(), Some(23 | 24))
}

/// Returns whether an error says that a file has been removed.
pub(crate) fn is_gone(error: &io::Error) -> bool {
    use io::ErrorKind::{NotADirectory, NotFound, StaleNetworkFileHandle};
    matches!(
        error.kind(),
        NotFound | NotADirectory | StaleNetworkFileHandle
    )
}

/// Reads a whole file.
pub(crate) fn read_all(file: &dyn DiskFile) -> io::Result<Vec<u8>> {
    let size = usize::try_from(file.size()?).map_err(io::Error::other)?;
    let mut bytes = vec![0; size];
    let read = file.read_at(0, &mut bytes)?;
    bytes.truncate(read);
    Ok(bytes)
}
