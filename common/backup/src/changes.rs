//! The file format of the changes that follow a backup.
//!
//! ```text
//! file    "trandb changes 2\n", frames: its start, any number of batches, the end
//! ```
//!
//! Times are milliseconds since 1970 by the wall clock of the database. They never fall within a file. A step of that
//! clock lies between two files.
//!
//! Format 1 differs in its positions, which have only a cursor and a time, and it has no steps.

use serde::{Deserialize, Deserializer, Serialize};
use trandb_common::{Key, Value, limits::TRANSACTION_BYTES_MAX};

use crate::{
    frames::{FrameReader, FrameWriter, bounded},
    invalid::InvalidBackup,
};

const MAGIC: &[u8] = b"trandb changes 2\n";
const MAGIC_1: &[u8] = b"trandb changes 1\n";
const MAGIC_PREFIX: &[u8] = b"trandb changes ";

/// The largest payload. One transaction can write 16 MiB, append to as much again, and delete ranges of long keys.
const PAYLOAD_BYTES_MAX: usize = 16 * TRANSACTION_BYTES_MAX;

/// The most changes and transactions of a batch together.
const BATCH_ITEMS_MAX: usize = 1 << 20;

fn bounded_changes<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<(Key, Change)>, D::Error> {
    bounded(from, BATCH_ITEMS_MAX, |_| 1)
}

fn bounded_transactions<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Transaction>, D::Error> {
    bounded(from, BATCH_ITEMS_MAX, |it: &Transaction| {
        1 + it.changes.len()
    })
}

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A new value, with the time at which it expires.
    Put(Value, Option<u64>),
    /// The value was deleted or has expired.
    Delete,
    /// The value stays, and expires at this time or never.
    Deadline(Option<u64>),
}

/// A committed transaction or write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The time of the commit. Commit times never decrease from one transaction to the next.
    pub time: u64,
    /// One change for each key.
    #[serde(deserialize_with = "bounded_changes")]
    pub changes: Vec<(Key, Change)>,
}

impl Transaction {
    /// Converts the deadlines of all changes to another clock.
    pub fn move_deadlines(&mut self, convert: impl Fn(u64) -> u64) {
        for (_, change) in &mut self.changes {
            if let Change::Put(_, Some(deadline)) | Change::Deadline(Some(deadline)) = change {
                *deadline = convert(*deadline);
            }
        }
    }
}

/// A place in the serial order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The id after which a watch continues.
    pub cursor: String,
    /// A lower bound for the times of all later transactions, unless the clock steps.
    pub time: u64,
    /// The same instant on the clock by which the database's keys expire; `None` if the database does not tell it.
    pub steady_time: Option<u64>,
    /// The milliseconds for which followers have recorded into the archive so far, by their monotonic clocks.
    pub followed_ms: u64,
}

impl Position {
    /// The time minus the steady time. When it changes, the deadlines of all earlier changes move by as much.
    pub fn offset(&self) -> Option<i64> {
        Some(self.time.wrapping_sub(self.steady_time?).cast_signed())
    }
}

/// The beginning of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// The position at which the previous file has ended.
    pub previous: Position,
    /// The same position with its new time, if the clock has stepped there.
    pub after_step: Option<Position>,
}

impl Start {
    /// The position before the first batch.
    pub fn position(&self) -> &Position {
        self.after_step.as_ref().unwrap_or(&self.previous)
    }
}

/// A position of format 1: its cursor and its time.
#[derive(Serialize, Deserialize)]
struct Position1(String, u64);

impl From<Position1> for Position {
    fn from(Position1(cursor, time): Position1) -> Self {
        Self {
            cursor,
            time,
            ..Self::default()
        }
    }
}

/// Consecutive transactions, or none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The transactions.
    #[serde(deserialize_with = "bounded_transactions")]
    pub transactions: Vec<Transaction>,
    /// The position after them.
    pub end: Position,
}

impl Batch {
    /// The changes of all transactions, in their order.
    pub fn changes(&self) -> impl Iterator<Item = &(Key, Change)> {
        self.transactions.iter().flat_map(|it| &it.changes)
    }
}

#[derive(Serialize, Deserialize)]
enum Frame {
    Start1(Position1),
    Batch1(
        #[serde(deserialize_with = "bounded_transactions")] Vec<Transaction>,
        Position1,
    ),
    End,
    Start(Start),
    Batch(Batch),
}

/// Encodes a file of changes.
#[derive(Debug)]
pub struct Encoder {
    frames: FrameWriter,
}

impl Encoder {
    /// Begins a file with the changes after `start`. Returns its first bytes.
    pub fn begin(start: Start) -> (Self, Vec<u8>) {
        let mut frames = FrameWriter::default();
        let header = frames.encode(&Frame::Start(start));
        (Self { frames }, [MAGIC, &header].concat())
    }

    /// Returns the bytes of the next batch.
    pub fn batch(&mut self, batch: Batch) -> Vec<u8> {
        self.frames.encode(&Frame::Batch(batch))
    }

    /// Returns the last bytes.
    pub fn end(mut self) -> Vec<u8> {
        self.frames.encode(&Frame::End)
    }
}

/// Decodes and verifies a file of changes as its bytes arrive.
#[derive(Debug, Default)]
pub struct Decoder {
    frames: FrameReader,
    start: Option<Start>,
    has_ended: bool,
}

impl Decoder {
    /// Adds the next bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.frames.push(bytes);
    }

    /// Returns the next batch, or `None` if more bytes are needed.
    pub fn next_batch(&mut self) -> Result<Option<Batch>, InvalidBackup> {
        if self.frames.offset() == 0 {
            match self.frames.pending().get(..MAGIC.len()) {
                None => return Ok(None),
                Some(MAGIC | MAGIC_1) => self.frames.consume(MAGIC.len()),
                Some(other) => {
                    return Err(match other.strip_prefix(MAGIC_PREFIX) {
                        Some([b'3'..=b'9', b'\n'] | [b'1'..=b'9', b'0'..=b'9']) => {
                            InvalidBackup::NewerFormat
                        }
                        _ => InvalidBackup::Damaged(0),
                    });
                }
            }
        }
        loop {
            let damaged = InvalidBackup::Damaged(self.frames.offset());
            if self.has_ended && !self.frames.pending().is_empty() {
                return Err(damaged);
            }
            match (self.frames.next(PAYLOAD_BYTES_MAX)?, &self.start) {
                (None, _) => return Ok(None),
                (Some(Frame::Start(start)), None) => self.start = Some(start),
                (Some(Frame::Batch(batch)), Some(_)) => return Ok(Some(batch)),
                (Some(Frame::Start1(position)), None) => {
                    self.start = Some(Start {
                        previous: position.into(),
                        after_step: None,
                    });
                }
                (Some(Frame::Batch1(transactions, end)), Some(_)) => {
                    let end = end.into();
                    return Ok(Some(Batch { transactions, end }));
                }
                (Some(Frame::End), Some(_)) => self.has_ended = true,
                _ => return Err(damaged),
            }
        }
    }

    /// The beginning of the file, once it is decoded.
    pub fn start(&self) -> Option<&Start> {
        self.start.as_ref()
    }

    /// Checks that the file is complete.
    pub fn finish(&self) -> Result<(), InvalidBackup> {
        self.has_ended.then_some(()).ok_or(self.frames.incomplete())
    }

    /// Returns the length of the intact part of a file, and the bytes that complete that part.
    pub fn repair(&self) -> (u64, Vec<u8>) {
        let frames = self.frames.to_writer();
        let end = (!self.has_ended).then(|| Encoder { frames }.end());
        (self.frames.offset(), end.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batches() -> Vec<Batch> {
        let key = |name| Key::new(name).unwrap();
        let value = Value::copy_from(&[0, 255]).unwrap();
        let changes = vec![
            (key("a"), Change::Put(value, Some(9_000))),
            (key("ä/b"), Change::Delete),
            (key("c"), Change::Deadline(None)),
        ];
        let batch = |transactions, cursor: &str, time| Batch {
            transactions,
            end: Position {
                cursor: cursor.to_owned(),
                time,
                steady_time: Some(time + 1),
                followed_ms: time + 2,
            },
        };
        vec![
            batch(vec![Transaction { time: 7, changes }], "one", 8),
            batch(Vec::new(), "two", 500),
        ]
    }

    fn start() -> Start {
        Start {
            previous: batches().remove(1).end,
            after_step: Some(Position::default()),
        }
    }

    fn file() -> Vec<u8> {
        let (mut encoder, mut bytes) = Encoder::begin(start());
        bytes.extend(batches().into_iter().flat_map(|batch| encoder.batch(batch)));
        bytes.extend(encoder.end());
        bytes
    }

    /// Returns the batches before the first defect, and that defect.
    fn decode(bytes: &[u8]) -> (Decoder, Vec<Batch>, Result<(), InvalidBackup>) {
        let (mut decoder, mut batches) = (Decoder::default(), Vec::new());
        decoder.push(bytes);
        let result = loop {
            match decoder.next_batch() {
                Ok(Some(batch)) => batches.push(batch),
                Ok(None) => break decoder.finish(),
                Err(error) => break Err(error),
            }
        };
        (decoder, batches, result)
    }

    #[test]
    fn stored_format_1_opens() {
        let (_, stored, result) = decode(include_bytes!("../formats/1.changes"));
        let mut expected = batches();
        for batch in &mut expected {
            (batch.end.steady_time, batch.end.followed_ms) = (None, 0);
        }
        assert_eq!((stored, result), (expected, Ok(())));
    }

    #[test]
    fn stored_format_2_opens() {
        let (decoder, stored, result) = decode(include_bytes!("../formats/2.changes"));
        assert_eq!((stored, result), (batches(), Ok(())));
        assert_eq!(decoder.start(), Some(&start()));
    }

    #[test]
    fn every_flipped_bit_is_found() {
        for bit in 0..8 * file().len() {
            let mut bytes = file();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&bytes).2.is_err(), "{bit}");
        }
    }

    #[test]
    fn torn_file_is_repaired_to_its_whole_batches() {
        let whole = file();
        let mut kept = Vec::new();
        for length in 0..=whole.len() {
            let torn = [&whole[..length], &[0; 20]].concat();
            let (decoder, batches, _) = decode(&torn);
            if decoder.start().is_some() {
                let (intact, end) = decoder.repair();
                let repaired = [&torn[..usize::try_from(intact).unwrap()], &end].concat();
                let (_, again, result) = decode(&repaired);
                assert_eq!((&again, result), (&batches, Ok(())), "{length}");
                kept.push(again.len());
            }
        }
        kept.dedup();
        assert_eq!(kept, [0, 1, 2]);
    }

    #[test]
    fn later_format_is_named() {
        let (.., result) = decode(b"trandb changes 3\n");
        assert_eq!(result, Err(InvalidBackup::NewerFormat));
    }
}
