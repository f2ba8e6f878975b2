//! Reads the base of a chain. All functions block for the disk.

use std::{
    fs::File,
    io::{self, Seek as _},
    path::{Path, PathBuf},
};

use trandb_backup::{Block, Decoder};

use crate::{
    error::Error,
    files::{check_name, read_some},
    time::Time,
};

/// Returns the time of the backup at `path`. Reads only its beginning.
pub fn backup_time(path: &Path) -> Result<Time, Error> {
    let mut reader = BaseReader::open(path.to_owned(), Time::default())?;
    let first = reader.next_block();
    match reader.decoder.taken_at_ms() {
        Some(time) => Ok(Time(time)),
        None => Err(first.expect_err("a backup begins with its time")),
    }
}

/// An open base. No follower deletes its chain meanwhile.
#[derive(Debug)]
pub(crate) struct BaseReader {
    file: File,
    path: PathBuf,
    time: Time,
    decoder: Decoder,
}

impl BaseReader {
    /// Opens the base at `path`, which must be that of `time`.
    pub(super) fn open(path: PathBuf, time: Time) -> Result<Self, Error> {
        let opened = File::open(&path).and_then(|file| {
            // A failure is ignored: on a file system without locks no follower writes.
            let _ = file.lock_shared();
            check_name(&file, &path).map(|()| file)
        });
        match opened {
            Ok(file) => Ok(Self {
                file,
                path,
                time,
                decoder: Decoder::default(),
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(Error::Missing(path)),
            Err(error) => Err(Error::at(path)(error)),
        }
    }

    /// Returns the next block, or `None` at the end of a complete base.
    pub(crate) fn next_block(&mut self) -> Result<Option<Block>, Error> {
        let invalid = |defect| Error::Invalid {
            path: self.path.clone(),
            defect,
        };
        loop {
            if let Some(block) = self.decoder.next_block().map_err(invalid)? {
                return Ok(Some(block));
            }
            let bytes = read_some(&self.file, &self.path)?;
            if bytes.is_empty() {
                let is_ours = self.decoder.finish().map_err(invalid)? == self.time.0;
                return is_ours
                    .then_some(None)
                    .ok_or_else(|| Error::Missing(self.path.clone()));
            }
            self.decoder.push(&bytes);
        }
    }

    /// Reads the whole base, and returns to its first block.
    pub(crate) fn verify(&mut self) -> Result<(), Error> {
        while self.next_block()?.is_some() {}
        self.rewind()
    }

    pub(crate) fn rewind(&mut self) -> Result<(), Error> {
        self.decoder = Decoder::default();
        self.file.rewind().map_err(Error::at(&self.path))
    }
}
