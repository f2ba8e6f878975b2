//! Disks: the real one, and one in memory that loses what was not synced.

use std::io;

mod real;
mod simulated;

pub use real::RealDisk;
pub(crate) use real::sync_dir;
pub use simulated::SimulatedDisk;

/// Bytes after which a file that is written in the background is synced. One large sync would delay those of the
/// journal, and keep a core from requests for milliseconds.
pub(crate) const SYNC_BYTES: usize = 2 << 20;

/// The files below one folder. Names are relative to it, with at most one `/`.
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

    /// Renames a file within its folder. Replaces an existing one.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Deletes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Returns the sorted names in a folder; `""` is the disk's own.
    fn list(&self, folder: &str) -> io::Result<Vec<String>>;

    /// Makes all names in a folder durable.
    fn sync_dir(&self, folder: &str) -> io::Result<()>;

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

    /// Reads up to the end of `bytes` or of the file, and returns the number of bytes.
    fn read_at(&self, offset: u64, bytes: &mut [u8]) -> io::Result<usize>;

    /// Writes all of `bytes`.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes the content durable (`fdatasync`).
    fn sync_data(&self) -> io::Result<()>;

    /// Locks the file until it is closed. Returns `false` if another process holds the lock.
    fn try_lock(&self) -> io::Result<bool>;
}

/// Reads a whole file.
pub(crate) fn read_all(file: &dyn DiskFile) -> io::Result<Vec<u8>> {
    let size = usize::try_from(file.size()?).map_err(io::Error::other)?;
    let mut bytes = vec![0; size];
    let read = file.read_at(0, &mut bytes)?;
    bytes.truncate(read);
    Ok(bytes)
}
