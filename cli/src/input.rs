//! The records of an import: read and parsed in a thread of their own, and handed over in batches.
//!
//! Records may share a line or span several. Lines are counted for messages and for `--from-line`.
//!
//! The import itself never waits for a file or a pipe, except for its first bytes.
//!
//! Bounded: a record longer than [`RECORD_BYTES_MAX`] is refused without being read to its end, and
//! a few batches are held at a time.
//!
//! Tests: at the end of this file; the fuzz target `import_lines`.

use std::{
    io::{BufRead, BufReader, Read},
    thread,
};

use tokio::sync::mpsc;

use crate::{
    export_format::{self, InvalidRecord, RECORD_BYTES_MAX, Record},
    failure::{Exit, Failure},
    source::cannot_read,
    text::Text,
};

const BATCHES_AHEAD: usize = 2;
const BATCH_RECORDS_MAX: usize = 256;
const BATCH_BYTES_MAX: u64 = 1024 * 1024;

/// A byte-order mark in UTF-8. Joined files have them in the middle, too.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// A record and its place in the input.
#[derive(Debug)]
pub struct NumberedRecord {
    /// Line that the record begins in; the first is 1.
    pub line: u64,
    /// Line to resume from while the record is not written. It is an earlier one than `line` if
    /// the record begins in a line that another record ends in.
    pub resume_line: u64,
    /// Line to resume from once the record is written.
    pub next_line: u64,
    /// Bytes of text read for the record, white space and skipped lines around it included.
    pub bytes: u64,
    /// The record itself.
    pub record: Record,
}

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

/// Reader of records in UTF-8 text.
#[derive(Debug)]
pub struct Records<R> {
    input: BufReader<R>,
    name: String,
    /// Lines before this one are skipped.
    from: u64,
    /// Text that is read. It ends with a line, except for very long ones.
    buffer: Vec<u8>,
    /// Length of the part of `buffer` that is parsed.
    parsed: usize,
    /// Line of the first byte that is not parsed; the first is 1.
    line: u64,
    /// Bytes before it in its line.
    column: usize,
    /// The last line that begins outside of a record.
    resume_line: u64,
    /// Bytes passed since the last record.
    bytes: u64,
    ended: bool,
}

impl<R: Read> Records<R> {
    /// Reads from `input`, called `name` in messages. Lines before `from` are skipped; the first
    /// is 1.
    pub fn new(input: BufReader<R>, name: String, from: u64) -> Self {
        Self {
            input,
            name,
            from,
            buffer: Vec::new(),
            parsed: 0,
            line: 1,
            column: 0,
            resume_line: from,
            bytes: 0,
            ended: false,
        }
    }

    /// Returns the records that are there, up to the limits of a batch, or `None` at the end.
    pub fn next_batch(&mut self) -> Option<Batch> {
        let mut batch = Batch::new();
        let mut bytes = 0;
        while !self.ended && batch.len() < BATCH_RECORDS_MAX && bytes < BATCH_BYTES_MAX {
            let Some(record) = self.next().transpose() else {
                self.ended = true;
                break;
            };
            self.ended = record.is_err();
            bytes += record.as_ref().map_or(0, |record| record.bytes);
            batch.push(record);
            // A slow pipe must not delay the records that have arrived.
            if self.input.buffer().is_empty() {
                break;
            }
        }
        (!batch.is_empty()).then_some(batch)
    }

    fn next(&mut self) -> Result<Option<NumberedRecord>, Failure> {
        self.skip_lines()?;
        loop {
            self.skip_white_space();
            if self.unparsed().is_empty() {
                if self.read_more()? {
                    continue;
                }
                return Ok(None);
            }
            match export_format::parse(self.unparsed()) {
                Ok((record, length)) => return Ok(Some(self.take(record, length))),
                Err(InvalidRecord::Truncated) if self.unparsed().len() > RECORD_BYTES_MAX => {
                    let message = format!(
                        "the object is longer than {RECORD_BYTES_MAX} bytes, more than any key and value need"
                    );
                    return Err(Failure::new(Exit::Refused, message).at_line(self.line));
                }
                Err(InvalidRecord::Truncated) if self.read_more()? => {}
                Err(error) => return Err(self.refuse(error)),
            }
        }
    }

    fn skip_lines(&mut self) -> Result<(), Failure> {
        while self.line < self.from {
            let skipped = self.input.skip_until(b'\n');
            match skipped.map_err(|error| self.cannot_read(&error))? {
                // To resume directly after the last line is legal: everything is done.
                0 => {
                    let (lines, from) = (self.line - 1, self.from);
                    let message = format!("{} has {lines} lines, and no line {from}", self.name);
                    return Err(Failure::new(Exit::Refused, message));
                }
                bytes => self.bytes += bytes as u64,
            }
            self.line += 1;
        }
        Ok(())
    }

    fn unparsed(&self) -> &[u8] {
        &self.buffer[self.parsed..]
    }

    /// Appends the rest of the line to the buffer, or the part of it that a record may need.
    /// Returns whether there was any.
    fn read_more(&mut self) -> Result<bool, Failure> {
        self.buffer.drain(..self.parsed);
        self.parsed = 0;
        let read = (&mut self.input)
            .take(RECORD_BYTES_MAX as u64 + 1)
            .read_until(b'\n', &mut self.buffer)
            .map_err(|error| self.cannot_read(&error))?;
        Ok(read > 0)
    }

    fn skip_white_space(&mut self) {
        let mut text = self.unparsed().trim_ascii_start();
        while let Some(marked) = text.strip_prefix(BYTE_ORDER_MARK) {
            text = marked.trim_ascii_start();
        }
        let line = self.line;
        self.advance(self.unparsed().len() - text.len());
        if self.line > line {
            self.resume_line = self.line;
        }
    }

    fn take(&mut self, record: Record, length: usize) -> NumberedRecord {
        let (line, resume_line) = (self.line, self.resume_line);
        self.advance(length);
        self.skip_white_space();
        NumberedRecord {
            line,
            resume_line,
            next_line: self.resume_line,
            bytes: std::mem::take(&mut self.bytes),
            record,
        }
    }

    fn advance(&mut self, length: usize) {
        let passed = &self.unparsed()[..length];
        let (lines, column) = match passed.iter().rposition(|byte| *byte == b'\n') {
            Some(newline) => (newlines(passed), length - newline - 1),
            None => (0, self.column + length),
        };
        self.line += lines;
        self.column = column;
        self.parsed += length;
        self.bytes += length as u64;
    }

    fn refuse(&self, mut error: InvalidRecord) -> Failure {
        let mut lines_before = 0;
        if let InvalidRecord::Syntax { line, column, .. } = &mut error {
            lines_before = *line as u64 - 1;
            if lines_before == 0 {
                *column += self.column;
            }
        }
        let failure = Failure::new(Exit::Refused, error.to_string());
        let failure = failure.at_line(self.line + lines_before);
        if lines_before == 0 {
            return failure;
        }
        failure.with_hint(format!("the object begins in line {}", self.line))
    }

    fn cannot_read(&self, error: &std::io::Error) -> Failure {
        cannot_read(&self.name, error).at_line(self.line + newlines(self.unparsed()))
    }
}

fn newlines(text: &[u8]) -> u64 {
    text.iter().filter(|byte| **byte == b'\n').count() as u64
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
