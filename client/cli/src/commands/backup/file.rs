//! Reads a backup from a file or from standard input.

use std::{io::Read as _, path::Path};

use trandb_backup::{Block, Decoder, InvalidBackup};

use super::summary::{Summary, count_block};
use crate::{
    failure::{Exit, Failure},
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
}

/// Reads a whole backup.
pub(super) fn verify(path: &Path) -> Result<Summary, Failure> {
    let mut file = BackupFile::open(path)?;
    while file.next_block()?.is_some() {}
    file.finish()
}

impl BackupFile {
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let source = Source::open(Some(path))?;
        let metadata = source
            .file
            .metadata()
            .ok()
            .filter(std::fs::Metadata::is_file);
        let progress = KeyProgress::new(metadata.map(|metadata| metadata.len()), false);
        Ok(Self {
            source,
            decoder: Decoder::default(),
            progress,
        })
    }

    /// Returns the next block, or `None` at the end of the input. Blocks for the input.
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
                return Ok(None);
            }
            self.decoder.push(&buffer[..read]);
            self.progress.advance_bar(read as u64);
        }
    }

    /// Checks that the input was complete.
    pub(super) fn finish(&self) -> Result<Summary, Failure> {
        let taken_at_ms = self.decoder.finish().map_err(|error| self.invalid(error))?;
        Ok(Summary::new(&self.progress, taken_at_ms))
    }

    fn invalid(&self, error: InvalidBackup) -> Failure {
        Failure::new(Exit::Refused, format!("{} {error}", self.source.name))
    }
}
