//! Writes the changes of a chain into its segments. All functions block for the disk.

use trandb_backup::changes::{Batch, Encoder, Position, Start};

use super::chain::Chain;
use crate::{error::Error, files::GrowingFile};

/// The time of changes and the size at which a segment is completed, and can be copied.
const SEGMENT_MS: u64 = 60_000;
const SEGMENT_BYTES: usize = 64 * 1024 * 1024;

/// The end of a chain. After an error it must not be used again.
#[derive(Debug)]
pub(crate) struct SegmentWriter {
    chain: Chain,
    /// The number of the open segment, or of the next one.
    number: u64,
    end: Position,
    open: Option<OpenSegment>,
}

#[derive(Debug)]
struct OpenSegment {
    file: GrowingFile,
    encoder: Encoder,
    /// The age of the archive at the beginning of this segment.
    began_at: u64,
    bytes: usize,
}

impl SegmentWriter {
    /// Continues a chain at `end`, with the segment `number`.
    pub(crate) fn new(chain: Chain, number: u64, end: Position) -> Self {
        Self {
            chain,
            number,
            end,
            open: None,
        }
    }

    /// Writes and syncs batches.
    pub(crate) fn append(&mut self, batches: Vec<Batch>) -> Result<(), Error> {
        let mut open = match self.open.take() {
            Some(open) => open,
            None => self.begin(None)?,
        };
        for batch in batches {
            self.end = batch.end.clone();
            let bytes = open.encoder.batch(batch);
            open.bytes += bytes.len();
            open.file.append(&bytes)?;
        }
        open.file.sync()?;
        let is_full =
            open.bytes >= SEGMENT_BYTES || self.end.followed_ms >= open.began_at + SEGMENT_MS;
        self.open = Some(open);
        if is_full { self.seal() } else { Ok(()) }
    }

    /// Records a step of the database's clock, after which the end of the chain is `after_step`.
    pub(crate) fn step(&mut self, after_step: Position) -> Result<(), Error> {
        self.seal()?;
        self.open = Some(self.begin(Some(after_step.clone()))?);
        self.end = after_step;
        Ok(())
    }

    /// Completes the open segment, if there is one.
    pub(crate) fn seal(&mut self) -> Result<(), Error> {
        let Some(OpenSegment { file, encoder, .. }) = self.open.take() else {
            return Ok(());
        };
        self.number += 1;
        file.publish(&encoder.end())
    }

    fn begin(&self, after_step: Option<Position>) -> Result<OpenSegment, Error> {
        let previous = self.end.clone();
        let (encoder, header) = Encoder::begin(Start {
            previous,
            after_step,
        });
        let mut file = GrowingFile::create(self.chain.segment(self.number))?;
        file.append(&header)?;
        Ok(OpenSegment {
            file,
            encoder,
            began_at: self.end.followed_ms,
            bytes: 0,
        })
    }
}
