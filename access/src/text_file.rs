//! Small text files as editors save them: UTF-8, or UTF-16 with a byte-order mark, with any line ends.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

const BYTES_MAX: u64 = 4 << 20;

/// Reads a file. Its lines then end with `\n`.
///
/// # Errors
///
/// The message names the file and the cause.
pub fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes))
        .and_then(|_| decode(&bytes).map_err(io::Error::other))
        .map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("cannot read {}: {error}", path.display()),
            )
        })
}

fn decode(bytes: &[u8]) -> Result<String, &'static str> {
    match bytes {
        _ if bytes.len() as u64 > BYTES_MAX => return Err("it is larger than 4 MiB"),
        [0x1f, 0x8b, ..] => return Err("it is compressed by gzip: unpack it"),
        [0x30, 0x81..=0x83, ..] => {
            return Err("it is DER or PKCS #12: convert it to PEM with openssl");
        }
        _ => {}
    }
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed || text.contains('\0') {
        return Err("its encoding is unknown: save it as UTF-8");
    }
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_variants_read_alike() {
        let variants: [&[u8]; 4] = [
            b"a\nb",
            b"\xef\xbb\xbfa\r\nb",
            b"a\rb",
            b"\xff\xfea\0\r\0\n\0b\0",
        ];
        for bytes in variants {
            assert_eq!(decode(bytes).unwrap(), "a\nb");
        }
    }

    #[test]
    fn other_formats_are_named() {
        for (bytes, cause) in [
            (b"\x1f\x8b", "gzip"),
            (b"\x30\x82", "DER"),
            (b"a\0", "UTF-8"),
            (b"\xe4b", "UTF-8"),
        ] {
            assert!(decode(bytes).unwrap_err().contains(cause));
        }
    }
}
