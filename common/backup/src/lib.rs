//! The file formats of backups and of their [`changes`]. Both are written and read as streams. Does no I/O.
//!
//! ```text
//! backup    "trandb backup 2\n", frames: a header, any number of blocks, the end
//! frame     length u32, checksum u64 (both little-endian), payload
//! payload   a `Frame` in postcard's format, compressed by deflate
//! checksum  XXH3 (64 bits) of the payload; its seed is the previous checksum, 0 for the first one
//! ```
//!
//! The chained checksums and the end reveal damaged, missing and reordered frames.
//! Format 1 differs only in its blocks, which have no times to live.
//!
//! The header of a regular backup is followed by its [`Series`], within the same payload. A [`Decoder`] skips it.

use std::io::Read as _;

use flate2::read::GzDecoder;
use serde::{Deserialize, Deserializer, Serialize};
use trandb_common::{
    Key, Ttl, Value,
    limits::{TRANSACTION_BYTES_MAX, TRANSACTION_OPERATIONS_MAX},
};

use self::frames::{FrameReader, FrameWriter, bounded};
pub use self::{
    contents::{Contents, MIRROR_KEY, RESTORE_KEY, SHRINKAGE_MAX, memory_bytes, mirror_is_loading},
    invalid::InvalidBackup,
};

pub mod changes;
mod contents;
mod frames;
mod invalid;
#[cfg(test)]
mod tests;

/// The beginning of each log line that says why regular backups have stopped. `trandb doctor` repeats the line.
pub const NO_NEW_STATE: &str = "no new state was backed up";

/// A new shard has epoch 1. After a recovery of the members group it has that epoch plus a multiple of this number.
const FIRST_EPOCHS_STEP: u64 = 500_000;

const MAGIC: &[u8] = b"trandb backup 2\n";
const MAGIC_PREFIX: &[u8] = b"trandb backup ";

/// The largest payload, compressed or not.
const PAYLOAD_BYTES_MAX: usize = TRANSACTION_BYTES_MAX;

/// The entries of one range of keys in one shard, each with the time that it had left. They fit into a single transaction.
pub type Block = Vec<(Key, Value, Option<Ttl>)>;

#[derive(Serialize, Deserialize)]
enum Frame {
    Header {
        taken_at_ms: u64,
    },
    /// A block of format 1.
    PermanentBlock(#[serde(deserialize_with = "bounded_block")] Vec<(Key, Value)>),
    End,
    Block(#[serde(deserialize_with = "bounded_block")] Block),
}

fn bounded_block<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Vec<T>, D::Error> {
    bounded(from, TRANSACTION_OPERATIONS_MAX, |_| 1)
}

/// Names the consecutive regular backups between which their database has lost nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Series {
    /// The id that the backups share.
    pub id: u64,
    /// The database that has written this backup, with its recoveries and its process.
    pub writer: String,
}

impl Series {
    /// Returns the series that the first bytes of a backup name, if they do.
    pub fn of(start: &[u8]) -> Option<Self> {
        let mut frames = FrameReader::default();
        frames.push(start.strip_prefix(MAGIC)?);
        let (_, series): (Frame, _) = frames.next(PAYLOAD_BYTES_MAX).ok()??;
        Some(series)
    }
}

/// Counts the recoveries of the Raft groups with these epochs. Each recovery may have lost writes.
pub fn count_recoveries(epochs: impl Iterator<Item = u64>) -> u64 {
    epochs
        .map(|epoch| epoch.saturating_sub(1) % FIRST_EPOCHS_STEP)
        .sum()
}

/// Encodes a backup.
#[derive(Debug)]
pub struct Encoder {
    frames: FrameWriter,
}

impl Encoder {
    /// Begins a backup of the moment `taken_at_ms`, in milliseconds since 1970. Returns its first bytes.
    pub fn begin(taken_at_ms: u64) -> (Self, Vec<u8>) {
        Self::with_header(&Frame::Header { taken_at_ms })
    }

    /// Like [`begin`](Self::begin), for a regular backup.
    pub fn begin_in(series: &Series, taken_at_ms: u64) -> (Self, Vec<u8>) {
        Self::with_header(&(Frame::Header { taken_at_ms }, series))
    }

    fn with_header(header: &impl Serialize) -> (Self, Vec<u8>) {
        let mut frames = FrameWriter::default();
        let header = frames.encode(header);
        (Self { frames }, [MAGIC, &header].concat())
    }

    /// Returns the bytes of the next block, which must not be empty.
    pub fn block(&mut self, block: Block) -> Vec<u8> {
        self.frames.encode(&Frame::Block(block))
    }

    /// Returns the last bytes.
    pub fn end(mut self) -> Vec<u8> {
        self.frames.encode(&Frame::End)
    }
}

/// Decodes and verifies a backup as its bytes arrive.
#[derive(Debug, Default)]
pub struct Decoder {
    frames: FrameReader,
    taken_at_ms: Option<u64>,
    has_ended: bool,
}

impl Decoder {
    /// Adds the next bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.frames.push(bytes);
    }

    /// Returns the next block, or `None` if more bytes are needed.
    pub fn next_block(&mut self) -> Result<Option<Block>, InvalidBackup> {
        if self.frames.offset() == 0 {
            if self.frames.pending().len() < MAGIC.len() {
                return Ok(None);
            }
            check_magic(&self.frames.pending()[..MAGIC.len()])?;
            self.frames.consume(MAGIC.len());
        }
        loop {
            let damaged = InvalidBackup::Damaged(self.frames.offset());
            if self.has_ended && !self.frames.pending().is_empty() {
                return Err(damaged);
            }
            match (self.frames.next(PAYLOAD_BYTES_MAX)?, self.taken_at_ms) {
                (None, _) => return Ok(None),
                (Some(Frame::Header { taken_at_ms }), None) => self.taken_at_ms = Some(taken_at_ms),
                (Some(Frame::Block(block)), Some(_)) if !block.is_empty() => {
                    return Ok(Some(block));
                }
                (Some(Frame::PermanentBlock(block)), Some(_)) if !block.is_empty() => {
                    let entries = block.into_iter().map(|(key, value)| (key, value, None));
                    return Ok(Some(entries.collect()));
                }
                (Some(Frame::End), Some(_)) => self.has_ended = true,
                _ => return Err(damaged),
            }
        }
    }

    /// The moment of the backup in milliseconds since 1970, once its header is decoded.
    pub fn taken_at_ms(&self) -> Option<u64> {
        self.taken_at_ms
    }

    /// Checks that the backup is complete. Returns its moment, in milliseconds since 1970.
    pub fn finish(&self) -> Result<u64, InvalidBackup> {
        if self.frames.offset() == 0 {
            check_magic(self.frames.pending())?;
        }
        let taken_at_ms = self.taken_at_ms.filter(|_| self.has_ended);
        taken_at_ms.ok_or(self.frames.incomplete())
    }
}

/// Whether a file with these first bytes may hold a backup. Any binary file may be a damaged, packed or encrypted
/// backup. Plain text and files of changes are none, also within gzip.
pub fn may_hold_backup(start: &[u8]) -> bool {
    let mut unpacked = [0; 256];
    let length = GzDecoder::new(start).read(&mut unpacked).unwrap_or(0);
    let start = if length > 0 {
        &unpacked[..length]
    } else {
        start
    };
    let is_binary = start.iter().any(|byte| *byte < b'\t');
    start.starts_with(MAGIC_PREFIX) || is_binary && !start.starts_with(b"trandb changes")
}

/// Checks the first bytes, and names the cause if they are those of another file.
fn check_magic(start: &[u8]) -> Result<(), InvalidBackup> {
    const AS_TEXT: &str = "a shell or a transfer has converted it as text; copy it as binary";
    let cause = match (start, start.strip_prefix(MAGIC_PREFIX)) {
        ([], _) => "it is empty",
        _ if MAGIC.starts_with(start) => return Ok(()),
        (_, Some(b"1" | b"1\n")) => return Ok(()),
        (_, Some([b'1' | b'2', b'\r', ..]))
        | ([0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0xef, 0xbb, 0xbf, ..], _) => AS_TEXT,
        (_, Some([b'1'..=b'9', b'0'..=b'9' | b'\n', ..])) => {
            return Err(InvalidBackup::NewerFormat);
        }
        ([0x1f, 0x8b, ..], _) => "it is compressed by gzip; unpack it with gunzip",
        _ if start.starts_with(b"trandb changes") => {
            "it holds changes; restore its directory instead"
        }
        ([b'{', ..], _) => "it is JSON; `trandb import` reads exports",
        _ => "it does not begin with `trandb backup`",
    };
    Err(InvalidBackup::OtherFile(cause))
}
