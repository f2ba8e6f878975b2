//! Reads a backup from a file or from standard input.

use std::{
    io::{Read as _, Seek as _},
    path::Path,
};

use trandb_backup::{Block, Decoder, InvalidBackup};

use super::summary::{Contents, Summary, count_block};
use crate::{
    failure::{Failure, Refusal},
    io::{
        progress::KeyProgress,
        source::{Source, cannot_read},
    },
};

const READ_BYTES: usize = 64 * 1024;

/// A backup that is being read, with its progress bar.
pub(super) struct BackupFile {
    source: Source,
    decoder: Decoder,
    progress: KeyProgress,
    /// The size of a file that can be read again.
    bytes: Option<u64>,
}

/// Reads a whole backup.
pub(super) fn verify(path: &Path) -> Result<Summary, Failure> {
    let mut file = BackupFile::open(path)?;
    let mut contents = Contents::default();
    while let Some(block) = file.next_block()? {
        contents.add(&block);
    }
    let mut summary = file.summary();
    summary.contents = contents;
    Ok(summary)
}

impl BackupFile {
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let source = Source::open(Some(path))?;
        let metadata = source
            .file
            .metadata()
            .ok()
            .filter(std::fs::Metadata::is_file);
        let size = metadata.map(|metadata| metadata.len());
        Ok(Self {
            source,
            decoder: Decoder::default(),
            progress: KeyProgress::new(size, false),
            // Standard input may begin in the middle of a file.
            bytes: size.filter(|_| path.as_os_str() != "-"),
        })
    }

    pub(super) fn can_rewind(&self) -> bool {
        self.bytes.is_some()
    }

    /// Returns to the first block.
    pub(super) fn rewind(&mut self) -> Result<(), Failure> {
        self.progress.clear();
        (self.decoder, self.progress) = (Decoder::default(), KeyProgress::new(self.bytes, false));
        self.source
            .file
            .rewind()
            .map_err(|error| cannot_read(&self.source.name, &error))
    }

    /// The moment of the backup in milliseconds since 1970, once a block was read.
    pub(super) fn taken_at_ms(&self) -> u64 {
        self.decoder.taken_at_ms().unwrap_or(0)
    }

    /// Returns the next block, or `None` at the end of a complete input. Blocks for the input.
    pub(super) fn next_block(&mut self) -> Result<Option<Block>, Failure> {
        let mut buffer = vec![0; READ_BYTES];
        loop {
            if let Some(block) = self
                .decoder
                .next_block()
                .map_err(|error| self.invalid(error))?
            {
                count_block(&mut self.progress, &block);
                return Ok(Some(block));
            }
            let read = self.source.file.read(&mut buffer);
            let read = read.map_err(|error| cannot_read(&self.source.name, &error))?;
            if read == 0 {
                return self
                    .decoder
                    .finish()
                    .map(|_| None)
                    .map_err(|error| self.invalid(error));
            }
            self.decoder.push(&buffer[..read]);
            self.progress.advance_bar(read as u64);
        }
    }

    pub(super) fn summary(&self) -> Summary {
        Summary::new(&self.progress, self.taken_at_ms())
    }

    fn invalid(&self, error: InvalidBackup) -> Failure {
        Failure::refused(
            Refusal::InvalidBackup,
            format!("{} {error}", self.source.name),
        )
    }
}
