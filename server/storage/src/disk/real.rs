//! The disk of the operating system.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, Permissions, TryLockError},
    io,
    os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, PermissionsExt},
    path::PathBuf,
};

use rustix::{
    fs::{FallocateFlags, fallocate, statvfs},
    io::{Errno, retry_on_intr},
};

use super::{Disk, DiskFile, RESERVE_FILE};
use crate::private::{self, DIRECTORY_MODE, sync_dir};

/// Files below a folder of the operating system. Only their owner can read them.
#[derive(Debug)]
pub struct RealDisk {
    root: PathBuf,
}

impl RealDisk {
    /// Uses the files below `root`, which must exist.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    fn full(&self, name: &str) -> PathBuf {
        if name.is_empty() {
            self.root.clone()
        } else {
            self.root.join(name)
        }
    }
}

impl Disk for RealDisk {
    fn path(&self, name: &str) -> String {
        self.full(name).display().to_string()
    }

    fn create_dir(&self, name: &str) -> io::Result<()> {
        let path = self.full(name);
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(DIRECTORY_MODE).create(&path)?;
        // Earlier releases let all users read the folder and its files, and segments are used again.
        let found = fs::symlink_metadata(&path)?;
        if found.is_dir() && found.mode() & 0o007 != 0 {
            // Only the folder's owner may do it, and not every file system has modes.
            let _ = fs::set_permissions(&path, Permissions::from_mode(DIRECTORY_MODE));
        }
        Ok(())
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let mut options = private::file();
        options.read(true).write(true).truncate(true);
        Ok(Box::new(options.open(self.full(name))?))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .open(self.full(name))?;
        Ok(Box::new(file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.full(from), self.full(to))
    }

    fn link(&self, from: &str, to: &str) -> io::Result<()> {
        fs::hard_link(self.full(from), self.full(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.full(name))
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let mut names = fs::read_dir(self.full(folder))?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect::<io::Result<Vec<_>>>()?;
        names.sort();
        Ok(names)
    }

    fn sync_dir(&self, folder: &str) -> io::Result<()> {
        sync_dir(&self.full(folder))
    }

    fn identity(&self, name: &str) -> io::Result<(u64, u64)> {
        let metadata = fs::metadata(self.full(name))?;
        Ok((metadata.dev(), metadata.ino()))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let space = statvfs(&self.root)?;
        Ok(space.f_bavail.saturating_mul(space.f_frsize))
    }

    fn reserve_bytes(&self) -> io::Result<u64> {
        match fs::metadata(self.full(RESERVE_FILE)) {
            Ok(file) if file.blocks() * 512 >= file.len() => Ok(file.len()),
            // A copy of the directory may have holes in it, which hold no space.
            Ok(_) => self.resize_reserve(0).map(|()| 0),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(error),
        }
    }

    fn resize_reserve(&self, bytes: u64) -> io::Result<()> {
        let file = private::file().write(true).open(self.full(RESERVE_FILE))?;
        let size = file.size()?;
        if bytes <= size {
            return file.set_len(bytes);
        }
        extend(&file, size, bytes - size).or_else(|error| file.set_len(size).and(Err(error)))
    }

    fn random(&self) -> u64 {
        fastrand::u64(..)
    }
}

/// Allocates `bytes` at the end of a file of `size`.
fn extend(file: &File, size: u64, bytes: u64) -> io::Result<()> {
    // On macOS, rustix allocates `size + bytes` beyond the file's end, so repeated calls take quadratic space.
    if cfg!(target_vendor = "apple") {
        return append_zeros(file, size, bytes);
    }
    match retry_on_intr(|| fallocate(file, FallocateFlags::empty(), size, bytes)) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => append_zeros(file, size, bytes),
        allocated => Ok(allocated?),
    }
}

fn append_zeros(file: &File, size: u64, bytes: u64) -> io::Result<()> {
    let zeros = vec![0; usize::try_from(bytes).map_err(io::Error::other)?];
    file.write_all_at(&zeros, size)?;
    file.sync_data()
}

impl DiskFile for File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn identity(&self) -> io::Result<(u64, u64)> {
        let metadata = self.metadata()?;
        Ok((metadata.dev(), metadata.ino()))
    }

    fn read_at(&self, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
        let mut read = 0;
        while read < bytes.len() {
            match FileExt::read_at(self, &mut bytes[read..], offset + read as u64) {
                Ok(0) => break,
                Ok(count) => read += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(read)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        File::sync_data(self)
    }

    fn try_lock(&self) -> io::Result<bool> {
        match File::try_lock(self) {
            Ok(()) => Ok(true),
            Err(TryLockError::WouldBlock) => Ok(false),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}
