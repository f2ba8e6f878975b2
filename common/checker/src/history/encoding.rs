//! Converts a history to UTF-8: decompresses it, decodes UTF-16 and removes the byte-order mark.
//!
//! Tests: `checker-tests/tests/it/encodings.rs`.

use std::io::{self, BufRead as _, BufReader, Cursor, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};
use flate2::bufread::MultiGzDecoder;

use super::BadHistory;

pub(super) const BUFFER_BYTES: usize = 64 << 10;

/// Number of bytes that identify compression and encoding.
const MAGIC_BYTES: u64 = 6;
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
/// Magic numbers of compression formats that are rejected by name.
const UNSUPPORTED_COMPRESSION: [(&[u8], &str); 4] = [
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"\xfd7zXZ\0", "xz"),
    (b"BZh", "bzip2"),
    (b"PK\x03\x04", "zip"),
];

/// Returns a reader of UTF-8 for a source in UTF-8 or UTF-16, optionally gzipped.
pub(super) fn utf8_reader<'a>(source: impl Read + 'a) -> Result<Box<dyn Read + 'a>, BadHistory> {
    let (mark, source) = peek_start(source, MAGIC_BYTES)?;
    if mark.starts_with(GZIP_MAGIC) {
        let source = BufReader::with_capacity(BUFFER_BYTES, source);
        return transcode(MultiGzDecoder::new(source));
    }
    let mut others = UNSUPPORTED_COMPRESSION.iter();
    if let Some((_, name)) = others.find(|(magic, _)| mark.starts_with(magic)) {
        let reason = format!("unsupported compression {name}: only gzip is supported");
        return Err(BadHistory::whole(reason));
    }
    transcode(source)
}

fn transcode<'a>(source: impl Read + 'a) -> Result<Box<dyn Read + 'a>, BadHistory> {
    let (mark, mut source) = peek_start(source, MAGIC_BYTES)?;
    let encoding = match (Encoding::for_bom(&mark), &mark[..]) {
        (Some((encoding, _)), _) => encoding,
        // A history starts with ASCII, and text contains no zero bytes.
        (None, [0, 1..=255, ..]) => UTF_16BE,
        (None, [1..=255, 0, ..]) => UTF_16LE,
        (None, _) => return Ok(Box::new(source)),
    };
    if encoding == UTF_8 {
        // The scanner reports invalid UTF-8 with its line.
        let mut byte_order_mark = [0; 3];
        let read = source.read_exact(&mut byte_order_mark);
        read.map_err(|error| BadHistory::reading(1, &error))?;
        return Ok(Box::new(source));
    }
    Ok(Box::new(Utf16 {
        source: BufReader::with_capacity(BUFFER_BYTES, source),
        decoder: encoding.new_decoder(),
        text: String::new(),
        consumed: 0,
        is_done: false,
    }))
}

/// Returns the first bytes, and a reader that yields them again.
pub(super) fn peek_start<'a>(
    mut source: impl Read + 'a,
    bytes_max: u64,
) -> Result<(Vec<u8>, impl Read + 'a), BadHistory> {
    let mut start = Vec::new();
    let read = source.by_ref().take(bytes_max).read_to_end(&mut start);
    read.map_err(|error| BadHistory::reading(1, &error))?;
    Ok((start.clone(), Cursor::new(start).chain(source)))
}

/// A reader that converts UTF-16 to UTF-8.
struct Utf16<R> {
    source: BufReader<R>,
    decoder: Decoder,
    /// The last decoded chunk, and the number of its bytes that were read.
    text: String,
    consumed: usize,
    is_done: bool,
}

impl<R: Read> Utf16<R> {
    /// Decodes the next chunk.
    fn decode(&mut self) -> io::Result<()> {
        let bytes = self.source.fill_buf()?;
        self.is_done = bytes.is_empty();
        self.text.clear();
        self.consumed = 0;
        let room = self
            .decoder
            .max_utf8_buffer_length_without_replacement(bytes.len());
        self.text.reserve(room.unwrap_or(4 * BUFFER_BYTES));
        let (result, used) =
            self.decoder
                .decode_to_string_without_replacement(bytes, &mut self.text, self.is_done);
        self.source.consume(used);
        match result {
            DecoderResult::Malformed(..) => {
                Err(io::Error::new(io::ErrorKind::InvalidData, "not UTF-16"))
            }
            DecoderResult::InputEmpty | DecoderResult::OutputFull => Ok(()),
        }
    }
}

impl<R: Read> Read for Utf16<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.consumed == self.text.len() {
            if self.is_done {
                return Ok(0);
            }
            self.decode()?;
        }
        let count = (&self.text.as_bytes()[self.consumed..]).read(buffer)?;
        self.consumed += count;
        Ok(count)
    }
}
