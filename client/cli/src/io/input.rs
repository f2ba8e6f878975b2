//! The records of an import: read and parsed in a thread of their own, and handed over in batches.
//!
//! Records may share a line or span several. Lines are counted for messages and for `--from-line`.
//!
//! The import itself never waits for a file or a pipe, except for its first bytes.
//!
//! Bounded: a record longer than [`export::RECORD_BYTES_MAX`] is refused without being read to its end, and
//! a few batches are held at a time.
//!
//! Tests: at the end of this file; the fuzz target `import_lines`.

use std::{
    io::{BufReader, Read},
    thread,
};

use tokio::sync::mpsc;
pub use trandb_common::export::NumberedRecord;
use trandb_common::{
    export::{self, ReadError},
    limits::TRANSACTION_OPERATIONS_MAX,
};

use super::{source::cannot_read, text::Text};
use crate::failure::{Exit, Failure};

const BATCHES_AHEAD: usize = 2;
/// An import writes each batch in one transaction, if it can.
const BATCH_RECORDS_MAX: usize = TRANSACTION_OPERATIONS_MAX;
const BATCH_BYTES_MAX: u64 = 1024 * 1024;

/// Records in their order. An error is the last.
pub type Batch = Vec<Result<NumberedRecord, Failure>>;

/// Reads records in a thread, beginning with line `from`. The thread ends with the input, with the
/// first error, or when the receiver is dropped. A thread that waits for a pipe ends with the process.
pub(crate) fn read(text: Text, from: u64) -> Result<mpsc::Receiver<Batch>, Failure> {
    let (sender, receiver) = mpsc::channel(BATCHES_AHEAD);
    let name = text.name.clone();
    thread::Builder::new()
        .name("input".to_owned())
        .spawn(move || {
            let mut records = Records::new(text.reader, text.name, from);
            while let Some(batch) = records.next_batch() {
                if sender.blocking_send(batch).is_err() {
                    return;
                }
            }
        })
        .map_err(|error| cannot_read(&name, &error))?;
    Ok(receiver)
}

/// Reader of batches of records in UTF-8 text.
#[derive(Debug)]
pub struct Records<R> {
    reader: export::Records<R>,
    name: String,
    from: u64,
}

impl<R: Read> Records<R> {
    /// Reads from `input`, called `name` in messages. Lines before `from` are skipped; the first
    /// is 1.
    pub fn new(input: BufReader<R>, name: String, from: u64) -> Self {
        let reader = export::Records::new(input, from);
        Self { reader, name, from }
    }

    /// Returns the available records, up to the limits of a batch, or `None` at the end.
    pub fn next_batch(&mut self) -> Option<Batch> {
        let mut batch = Batch::new();
        let mut bytes = 0;
        while batch.len() < BATCH_RECORDS_MAX
            && bytes < BATCH_BYTES_MAX
            && let Some(record) = self.reader.next()
        {
            bytes += record.as_ref().map_or(0, |record| record.bytes);
            batch.push(record.map_err(|error| self.failure(error)));
            // A slow pipe must not delay the records that have arrived.
            if self.reader.may_block() {
                break;
            }
        }
        (!batch.is_empty()).then_some(batch)
    }

    fn failure(&self, error: ReadError) -> Failure {
        let refused = |message| Failure::new(Exit::Refused, message);
        match error {
            ReadError::Io { line, error } => cannot_read(&self.name, &error).at_line(line),
            ReadError::Invalid {
                line,
                first_line,
                error,
            } => {
                let failure = refused(error.to_string()).at_line(line);
                if line == first_line {
                    return failure;
                }
                failure.with_hint(format!("the object begins in line {first_line}"))
            }
            ReadError::TooLong { line } => refused(format!(
                "the object is longer than {} bytes, more than any key and value need",
                export::RECORD_BYTES_MAX
            ))
            .at_line(line),
            ReadError::NoSuchLine { lines } => refused(format!(
                "{} has {lines} lines, and no line {}",
                self.name, self.from
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    fn records(text: &str, from: u64) -> Vec<Result<NumberedRecord, Failure>> {
        let input = BufReader::new(text.as_bytes());
        let mut records = Records::new(input, "x".to_owned(), from);
        std::iter::from_fn(|| records.next_batch())
            .flatten()
            .collect()
    }

    /// Key, line, line to resume from, and next line of each record.
    fn places(text: &str, from: u64) -> Vec<(String, u64, u64, u64)> {
        let place = |read: Result<NumberedRecord, Failure>| {
            let read = read.expect("a record");
            let key = read.record.key.to_string();
            (key, read.line, read.resume_line, read.next_line)
        };
        records(text, from).into_iter().map(place).collect()
    }

    fn lines(text: &str, from: u64) -> Vec<u64> {
        let places = places(text, from).into_iter();
        places.map(|(_key, line, ..)| line).collect()
    }

    /// The failure that the records end with.
    fn failure(text: &str, from: u64) -> Failure {
        let last = records(text, from).pop().expect("a failure");
        last.expect_err("a failure")
    }

    fn object(key: &str) -> String {
        format!("{{\"key\":\"{key}\",\"text\":\"\"}}")
    }

    #[test]
    fn skipped_lines_are_counted() {
        let (a, b, c) = (object("a"), object("b"), object("c"));
        let text = format!("{a}\n\n  \r\n{b}\r\n{c}");
        assert_eq!(lines(&text, 1), [1, 4, 5]);
        assert_eq!(lines(&text, 3), [4, 5]);
        assert_eq!(lines(&text, 6), [0; 0]);
        assert_eq!(lines("", 1), [0; 0]);
    }

    #[test]
    fn starting_far_beyond_the_end_fails() {
        let text = object("a") + "\n";
        assert_eq!(lines(&text, 2), [0; 0]);
        let failure = format!("{:?}", failure(&text, 99));
        assert!(
            failure.contains("x has 1 lines, and no line 99"),
            "{failure}"
        );
    }

    #[test]
    fn records_share_lines_and_span_them() {
        let indented = |key| format!("{{\n  \"key\": \"{key}\",\n\n  \"text\": \"1\"\n}}");
        let (a, b, c, d) = (object("a"), object("b"), indented("c"), indented("d"));
        let text = format!("{a} {b}\n{c}{d}\n{a}\n");
        let expected = [
            ("a", 1, 1, 1),
            ("b", 1, 1, 2),
            ("c", 2, 2, 2),
            ("d", 6, 2, 11),
            ("a", 11, 11, 12),
        ];
        let expected = expected.map(|(key, a, b, c)| (key.to_owned(), a, b, c));
        assert_eq!(places(&text, 1), expected);
        assert_eq!(places(&text, 2), expected[2..]);
    }

    #[test]
    fn joined_files_keep_their_marks() {
        let text = format!("{}\n\u{feff}{}\n\u{feff}", object("a"), object("b"));
        assert_eq!(lines(&text, 1), [1, 2]);
    }

    #[test]
    fn bytes_add_up_to_the_input() {
        let (a, b, c) = (object("a"), object("b"), object("c"));
        let text = format!("{a}\n\n{b} {b}\n{c}\n");
        let records = records(&text, 2).into_iter();
        let bytes = records.map(|record| record.expect("a record").bytes);
        assert_eq!(bytes.sum::<u64>(), text.len() as u64);
    }

    #[test]
    fn errors_name_their_line_and_column() {
        let object = object("a");
        for (text, line, part) in [
            (format!("{object}\n\n x\n{object}"), 3, "line 3: column 2: "),
            (format!("{object} x"), 1, "line 1: column 23: "),
            (format!("\n{{\n{object}"), 3, "the object begins in line 2"),
            (format!("{object}\n{{\n"), 2, "is the input complete?"),
        ] {
            let failure = failure(&text, 1);
            assert_eq!(failure.line(), Some(line), "{text}");
            let shown = format!("{failure:?}");
            assert!(shown.contains(part), "{part} in {shown}");
        }
    }

    #[test]
    fn nothing_is_read_after_an_error() {
        let text = format!("{}\nx\n{}", object("a"), object("b"));
        let records = records(&text, 1);
        assert!(matches!(records[..], [Ok(_), Err(_)]), "{records:?}");
    }

    #[test]
    fn endless_records_are_refused_at_the_limit() {
        let input = b"{\"key\":\"".chain(io::repeat(b'x'));
        let mut records = Records::new(BufReader::new(input), "x".to_owned(), 1);
        let batch = records.next_batch().expect("a batch");
        let failure = format!("{:?}", batch[0].as_ref().expect_err("too long"));
        assert!(
            failure.contains("line 1: the object is longer than"),
            "{failure}"
        );
        assert!(records.next_batch().is_none());
    }

    #[test]
    fn batches_end_where_the_input_pauses() {
        let (first, second) = (object("a") + "\n", object("b") + "\n");
        let input = first.as_bytes().chain(second.as_bytes());
        let mut records = Records::new(BufReader::new(input), "x".to_owned(), 1);
        assert_eq!(records.next_batch().expect("the first part").len(), 1);
        assert_eq!(records.next_batch().expect("the rest").len(), 1);
        assert!(records.next_batch().is_none());
    }
}
