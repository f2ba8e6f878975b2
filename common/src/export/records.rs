//! The records of a text, with their lines.

use std::io::{self, BufRead as _, BufReader, Read};

use super::{InvalidRecord, RECORD_BYTES_MAX, Record, parse};

/// A byte-order mark in UTF-8. Joined files have them in the middle, too.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// A record and its place in the input.
#[derive(Debug)]
#[non_exhaustive]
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

/// The reason why the records of a text end early. The first line is 1.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The text cannot be read, or is not valid in its encoding.
    #[error("line {line}: {error}")]
    Io {
        /// The line that was being read.
        line: u64,
        /// The error of the input.
        error: io::Error,
    },
    /// The text holds something other than a record.
    #[error("line {line}: {error}")]
    Invalid {
        /// The line of the error.
        line: u64,
        /// The line that the record begins in.
        first_line: u64,
        /// The reason.
        error: InvalidRecord,
    },
    /// A record exceeds [`RECORD_BYTES_MAX`].
    #[error(
        "line {line}: the object is longer than {RECORD_BYTES_MAX} bytes, more than any key and value need"
    )]
    TooLong {
        /// The line that the record begins in.
        line: u64,
    },
    /// The text ends before the line to begin with.
    #[error("the text has only {lines} lines")]
    NoSuchLine {
        /// The number of lines.
        lines: u64,
    },
}

/// Reader of records in UTF-8 text. Records may share a line or span several. An error is the last item.
#[derive(Debug)]
pub struct Records<R> {
    input: BufReader<R>,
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
    /// Reads from `input`. Lines before `from` are skipped; the first is 1.
    pub fn new(input: BufReader<R>, from: u64) -> Self {
        Self {
            input,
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

    /// Returns whether the next record may have to wait for the input.
    pub fn may_block(&self) -> bool {
        self.input.buffer().is_empty()
    }

    fn read_record(&mut self) -> Result<Option<NumberedRecord>, ReadError> {
        self.skip_lines()?;
        loop {
            self.skip_white_space();
            if self.unparsed().is_empty() {
                if self.read_more()? {
                    continue;
                }
                return Ok(None);
            }
            match parse(self.unparsed()) {
                Ok((record, length)) => return Ok(Some(self.take(record, length))),
                Err(InvalidRecord::Truncated) if self.unparsed().len() > RECORD_BYTES_MAX => {
                    return Err(ReadError::TooLong { line: self.line });
                }
                Err(InvalidRecord::Truncated) if self.read_more()? => {}
                Err(error) => return Err(self.refuse(error)),
            }
        }
    }

    fn skip_lines(&mut self) -> Result<(), ReadError> {
        while self.line < self.from {
            let skipped = self.input.skip_until(b'\n');
            match skipped.map_err(|error| self.cannot_read(error))? {
                // To resume directly after the last line is legal: everything is done.
                0 => {
                    return Err(ReadError::NoSuchLine {
                        lines: self.line - 1,
                    });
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
    fn read_more(&mut self) -> Result<bool, ReadError> {
        self.buffer.drain(..self.parsed);
        self.parsed = 0;
        let read = (&mut self.input)
            .take(RECORD_BYTES_MAX as u64 + 1)
            .read_until(b'\n', &mut self.buffer)
            .map_err(|error| self.cannot_read(error))?;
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

    fn refuse(&self, mut error: InvalidRecord) -> ReadError {
        let mut lines_before = 0;
        if let InvalidRecord::Syntax { line, column, .. } = &mut error {
            lines_before = *line as u64 - 1;
            if lines_before == 0 {
                *column += self.column;
            }
        }
        ReadError::Invalid {
            line: self.line + lines_before,
            first_line: self.line,
            error,
        }
    }

    fn cannot_read(&self, error: io::Error) -> ReadError {
        let line = self.line + newlines(self.unparsed());
        ReadError::Io { line, error }
    }
}

impl<R: Read> Iterator for Records<R> {
    type Item = Result<NumberedRecord, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let record = self.read_record().transpose();
        self.ended = !matches!(record, Some(Ok(_)));
        record
    }
}

fn newlines(text: &[u8]) -> u64 {
    text.iter().filter(|byte| **byte == b'\n').count() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = r#"{"key":"a","text":""}"#;

    fn read(text: &str, from: u64) -> Vec<Result<u64, String>> {
        let records = Records::new(BufReader::new(text.as_bytes()), from);
        let line = |read: Result<NumberedRecord, ReadError>| {
            read.map(|read| read.line)
                .map_err(|error| error.to_string())
        };
        records.map(line).collect()
    }

    #[test]
    fn records_know_their_lines() {
        let text = format!("{A} {A}\r\n\n\u{feff}{{\n\"key\":\"b\",\"text\":\"\"\n}}\n{A}");
        assert_eq!(read(&text, 1), [1, 1, 3, 6].map(Ok));
        assert_eq!(read(&text, 2), [3, 6].map(Ok));
        assert_eq!(
            read(&text, 9),
            [Err("the text has only 6 lines".to_owned())]
        );
    }

    #[test]
    fn an_error_ends_the_records() {
        let error = "line 2: column 2: expected value".to_owned();
        assert_eq!(read(&format!("{A}\n x\n{A}"), 1), [Ok(1), Err(error)]);
    }
}
