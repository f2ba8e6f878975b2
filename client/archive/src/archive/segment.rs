//! Reads one file of changes. All functions block for the disk.

use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _},
    path::{Path, PathBuf},
};

use trandb_backup::{
    InvalidBackup,
    changes::{Batch, Decoder, Position, Start},
};

use crate::{
    error::Error,
    files::{GrowingFile, hidden, read_some, read_up_to},
};

/// The first read of a file. It holds the start, unless the database has very many shards.
const START_BYTES: u64 = 4 * 1024;

/// A segment that is being read.
pub(crate) struct Segment {
    file: File,
    path: PathBuf,
    /// Whether the segment is still open. If so, its first defect is treated as its end.
    is_open: bool,
    decoder: Decoder,
    /// The first batch, if it was decoded together with the start.
    first: Option<Batch>,
}

impl Segment {
    /// Only the last segment may be open. A follower may complete it meanwhile.
    pub(crate) fn open(path: PathBuf, is_last: bool) -> Result<Self, Error> {
        for is_open in [false, is_last, false] {
            let name = if is_open { hidden(&path) } else { path.clone() };
            match File::open(&name) {
                Ok(file) => return Self::read_start(file, name, is_open),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(Error::at(name)(error)),
            }
        }
        Err(Error::Missing(path))
    }

    fn read_start(file: File, path: PathBuf, is_open: bool) -> Result<Self, Error> {
        let mut decoder = Decoder::default();
        decoder.push(&read_up_to(START_BYTES, &file, &path)?);
        // An error can be ignored here: the next call returns it again.
        let first = decoder.next_batch().ok().flatten();
        let mut segment = Self {
            file,
            path,
            is_open,
            decoder,
            first,
        };
        if segment.start().is_none() {
            segment.first = segment.next_batch()?;
        }
        Ok(segment)
    }

    /// Returns `None` if an open segment lacks even its beginning.
    pub(crate) fn start(&self) -> Option<&Start> {
        self.decoder.start()
    }

    pub(crate) fn next_batch(&mut self) -> Result<Option<Batch>, Error> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        let ended = loop {
            match self.decoder.next_batch() {
                Ok(Some(batch)) => return Ok(Some(batch)),
                Ok(None) => {}
                Err(defect) => break Err(defect),
            }
            let bytes = read_some(&self.file, &self.path)?;
            if bytes.is_empty() {
                break self.decoder.finish();
            }
            self.decoder.push(&bytes);
        };
        match ended {
            Ok(()) => Ok(None),
            Err(InvalidBackup::Damaged(_) | InvalidBackup::Incomplete(_)) if self.is_open => {
                Ok(None)
            }
            Err(defect) => {
                let path = self.path.clone();
                Err(Error::Invalid { path, defect })
            }
        }
    }

    /// Returns the last position, or `None` if an open segment lacks even its beginning.
    pub(crate) fn read_to_end(&mut self) -> Result<Option<Position>, Error> {
        let mut end = None;
        while let Some(batch) = self.next_batch()? {
            end = Some(batch.end);
        }
        Ok(end.or_else(|| self.start().map(|start| start.position().clone())))
    }

    /// Completes the open segment whose final name is `path`. An empty segment is removed.
    ///
    /// Its intact part is written anew. After a failed sync the kernel may still show bytes that it will never write.
    pub(crate) fn seal(path: &Path) -> Result<(), Error> {
        let (mut segment, open) = (Self::open(path.to_owned(), true)?, hidden(path));
        if segment.is_open && segment.read_to_end()?.is_some() {
            let (intact, end) = segment.decoder.repair();
            segment.file.rewind().map_err(Error::at(&open))?;
            let temporary = open.with_added_extension("new");
            let copy = || {
                let mut copy = GrowingFile::create_as(temporary.clone(), path.to_owned())?;
                copy.append_from(segment.file.take(intact))?;
                copy.publish(&end)
            };
            copy().inspect_err(|_| drop(fs::remove_file(&temporary)))?;
        }
        match fs::remove_file(&open) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::at(open)(error)),
            _ => Ok(()),
        }
    }
}
