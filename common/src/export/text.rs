//! Text input, decoded to UTF-8 while it is read.

use std::io::{self, BufRead as _, BufReader, Cursor, Read};

use encoding_rs::{Decoder, DecoderResult, UTF_8};
use flate2::read::MultiGzDecoder;

const BUFFER_BYTES: usize = 256 * 1024;

const GZIP: [u8; 2] = [0x1f, 0x8b];
const UTF_16_MARKS: [[u8; 2]; 2] = [[0xff, 0xfe], [0xfe, 0xff]];

/// A text in UTF-8 or UTF-16, which may be compressed with gzip.
///
/// A byte-order mark selects the encoding; without one the text is UTF-8. Gzip is detected by its first
/// bytes.
#[non_exhaustive]
pub struct Text {
    /// The text in UTF-8, without a byte-order mark. Reading fails with
    /// [`io::ErrorKind::InvalidData`] at the first invalid character.
    pub reader: BufReader<Box<dyn Read + Send>>,
    /// Whether the input is compressed or in UTF-16, so that the text has another length.
    pub is_converted: bool,
}

impl Text {
    /// Reads the first bytes of `input`.
    pub fn new(mut input: impl Read + Send + 'static) -> io::Result<Self> {
        let mut start = Vec::new();
        (&mut input).take(2).read_to_end(&mut start)?;
        let is_gzip = start == GZIP;
        let is_converted = is_gzip || UTF_16_MARKS.iter().any(|mark| start == mark);
        let bytes = Cursor::new(start).chain(input);
        let text: Box<dyn Read + Send> = if is_gzip {
            Box::new(Utf8Reader::new(MultiGzDecoder::new(bytes)))
        } else {
            Box::new(Utf8Reader::new(bytes))
        };
        Ok(Self {
            reader: BufReader::with_capacity(BUFFER_BYTES, text),
            is_converted,
        })
    }
}

/// Reader that decodes to UTF-8.
struct Utf8Reader<R> {
    input: BufReader<R>,
    decoder: Decoder,
    /// Text that is decoded.
    text: String,
    /// Length of the part of `text` that was handed out.
    taken: usize,
    state: State,
}

enum State {
    Reading,
    Ended,
    Invalid,
}

impl<R: Read> Utf8Reader<R> {
    fn new(input: R) -> Self {
        Self {
            input: BufReader::with_capacity(BUFFER_BYTES, input),
            // Changes to UTF-16 if the byte-order mark says so.
            decoder: UTF_8.new_decoder(),
            text: String::with_capacity(BUFFER_BYTES),
            taken: 0,
            state: State::Reading,
        }
    }

    /// Replaces the text by the next part.
    fn decode_more(&mut self) -> io::Result<()> {
        let bytes = self.input.fill_buf()?;
        let is_end = bytes.is_empty();
        self.text.clear();
        self.taken = 0;
        let (result, read) =
            self.decoder
                .decode_to_string_without_replacement(bytes, &mut self.text, is_end);
        self.input.consume(read);
        self.state = match result {
            DecoderResult::Malformed(..) => State::Invalid,
            DecoderResult::InputEmpty if is_end => State::Ended,
            DecoderResult::InputEmpty | DecoderResult::OutputFull => State::Reading,
        };
        Ok(())
    }
}

impl<R: Read> Read for Utf8Reader<R> {
    fn read(&mut self, output: &mut [u8]) -> io::Result<usize> {
        while self.taken == self.text.len() {
            match self.state {
                State::Reading => self.decode_more()?,
                State::Ended => return Ok(0),
                State::Invalid => {
                    let message = format!("it is not valid {}", self.decoder.encoding().name());
                    return Err(io::Error::new(io::ErrorKind::InvalidData, message));
                }
            }
        }
        let read = (&self.text.as_bytes()[self.taken..]).read(output)?;
        self.taken += read;
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::{Compression, write::GzEncoder};

    use super::*;

    const TEXT: &str = "Zürich 🏔\r\n";

    /// Decodes bytes that arrive in two parts.
    fn decoded(first: &[u8], second: &[u8]) -> io::Result<String> {
        let input = Cursor::new(first.to_vec()).chain(Cursor::new(second.to_vec()));
        let mut text = String::new();
        Text::new(input)?.reader.read_to_string(&mut text)?;
        Ok(text)
    }

    fn utf_16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes).expect("memory");
        encoder.finish().expect("memory")
    }

    #[test]
    fn every_encoding_gives_the_same_text() {
        let marked = format!("\u{feff}{TEXT}");
        let (little, big) = (
            utf_16(&marked, u16::to_le_bytes),
            utf_16(&marked, u16::to_be_bytes),
        );
        let parts = [gzip(&TEXT.as_bytes()[..5]), gzip(&TEXT.as_bytes()[5..])].concat();
        for bytes in [
            TEXT.as_bytes(),
            marked.as_bytes(),
            &little,
            &big,
            &gzip(TEXT.as_bytes()),
            &gzip(&little),
            &parts,
        ] {
            for length in 0..=bytes.len() {
                let (first, second) = bytes.split_at(length);
                assert_eq!(decoded(first, second).expect("valid"), TEXT, "{bytes:?}");
            }
        }
        assert_eq!(decoded(b"", b"").expect("valid"), "");
    }

    #[test]
    fn invalid_text_is_never_replaced() {
        let lone_surrogate = b"\xff\xfea\0\x00\xd8b\0";
        for (bytes, encoding) in [(&b"ab\xfcc"[..], "UTF-8"), (lone_surrogate, "UTF-16LE")] {
            let error = decoded(bytes, b"").expect_err("invalid");
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
            assert_eq!(error.to_string(), format!("it is not valid {encoding}"));
        }
    }

    #[test]
    fn text_before_an_invalid_character_is_read() {
        let mut text = Vec::new();
        let mut reader = Text::new(&b"abc\xfcd"[..]).expect("memory").reader;
        assert!(reader.read_to_end(&mut text).is_err());
        assert_eq!(text, b"abc");
    }
}
