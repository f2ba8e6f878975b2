//! Encodings, byte-order marks and compression do not change a history. Unsupported ones are named.

use std::io::Write as _;

use flate2::{Compression, write::GzEncoder};
use trandb_checker::history::{BadHistory, Event, Events};

const HISTORIES: [&str; 4] = [
    "{\"process\":0,\"type\":\"invoke\",\"f\":\"write\",\"value\":\"\u{e9}\u{1f600}\"}\n",
    "[{\"process\":0,\"type\":\"invoke\",\"f\":\"write\",\"value\":\"\u{e9}\u{1f600}\"}]\n",
    "{:process 0, :type :invoke, :f :write, :value \"\u{e9}\u{1f600}\"}\n",
    "0\t:invoke\t:write\t\"\u{e9}\u{1f600}\"\n",
];

fn read(bytes: &[u8]) -> Result<Vec<Event>, BadHistory> {
    Events::new(bytes, None)?.collect()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes).expect("memory");
    encoder.finish().expect("memory")
}

#[test]
fn encodings_do_not_change_the_history() {
    for history in HISTORIES {
        let clean = read(history.as_bytes()).expect(history);
        let marked = format!("\u{feff}{history}");
        let lines = format!("\u{feff}{}", history.replace('\n', "\r\n\r\n"));
        let little = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big = |text: &str| text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        let saved: [Vec<u8>; 7] = [
            marked.clone().into(),
            lines.into(),
            little(&marked),
            big(&marked),
            little(history),
            big(history),
            gzip(&little(&marked)),
        ];
        for bytes in saved {
            assert_eq!(read(&bytes).as_ref(), Ok(&clean), "{bytes:?}");
        }
    }
}

#[test]
fn unsupported_compression_is_named() {
    let cases: [(&[u8], &str); 4] = [
        (b"\x28\xb5\x2f\xfd rest", "zstd"),
        (b"\xfd7zXZ\0rest", "xz"),
        (b"BZh9rest", "bzip2"),
        (b"PK\x03\x04rest", "zip"),
    ];
    for (bytes, name) in cases {
        let error = read(bytes).expect_err(name).to_string();
        assert_eq!(
            error,
            format!("unsupported compression {name}: only gzip is supported")
        );
    }
}

#[test]
fn truncated_utf16_is_rejected() {
    let mut bytes: Vec<u8> = "\u{feff}{:process 0, :type :invoke}"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    bytes.pop();
    let error = read(&bytes).expect_err("half a character").to_string();
    assert!(error.ends_with("cannot be read: not UTF-16"), "{error}");
}
