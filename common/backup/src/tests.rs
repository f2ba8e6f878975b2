//! Round trips, every kind of damage, and the files of released formats.

use super::*;

fn blocks() -> Vec<Block> {
    let entry = |key, value: &[u8]| {
        (
            Key::new(key).unwrap(),
            Value::copy_from(value).unwrap(),
            Ttl::try_from(value.len() as u64).ok(),
        )
    };
    vec![
        vec![entry("a", b""), entry("ä/b", &[0, 255])],
        vec![entry("c", &[7; 1_000])],
    ]
}

fn frames() -> Vec<Vec<u8>> {
    let (mut encoder, header) = Encoder::begin(42);
    let mut frames = vec![header];
    frames.extend(blocks().into_iter().map(|block| encoder.block(block)));
    frames.push(encoder.end());
    frames
}

fn decode(bytes: &[u8], at_once: usize) -> Result<(u64, Vec<Block>), InvalidBackup> {
    let (mut decoder, mut blocks) = (Decoder::default(), Vec::new());
    for piece in bytes.chunks(at_once) {
        decoder.push(piece);
        while let Some(block) = decoder.next_block()? {
            blocks.push(block);
        }
    }
    Ok((decoder.finish()?, blocks))
}

#[test]
fn any_split_gives_the_same_blocks() {
    for at_once in [1, 2, 13, 4_096] {
        assert_eq!(decode(&frames().concat(), at_once), Ok((42, blocks())));
    }
}

#[test]
fn block_with_too_many_keys_is_refused() {
    for (keys, is_valid) in [(1_024, true), (1_025, false)] {
        let (mut encoder, header) = Encoder::begin(42);
        let block = encoder.block(vec![blocks()[0][0].clone(); keys]);
        let bytes = [header, block, encoder.end()].concat();
        assert_eq!(decode(&bytes, 4_096).is_ok(), is_valid);
    }
}

#[test]
fn stored_format_1_opens() {
    let (_, stored) = decode(include_bytes!("../formats/1.backup"), 64).unwrap();
    let mut expected = blocks().concat();
    expected.sort_by(|a, b| a.0.cmp(&b.0));
    for (.., ttl) in &mut expected {
        *ttl = None;
    }
    assert_eq!(stored.concat(), expected);
}

#[test]
fn stored_format_2_opens() {
    let (_, stored) = decode(include_bytes!("../formats/2.backup"), 64).unwrap();
    let ttls: Vec<_> = stored[0]
        .iter()
        .map(|(key, _, ttl)| (key.as_str(), ttl.map(Ttl::seconds)))
        .collect();
    assert_eq!(ttls, [("a", None), ("b", Some(3600))]);
}

#[test]
fn every_cut_and_flipped_bit_is_noticed() {
    let bytes = frames().concat();
    for offset in 1..bytes.len() {
        assert_eq!(
            decode(&bytes[..offset], 64),
            Err(InvalidBackup::Incomplete(offset as u64))
        );
        for bit in 0..8 {
            let mut damaged = bytes.clone();
            damaged[offset] ^= 1 << bit;
            assert!(decode(&damaged, 64).is_err(), "bit {bit} at {offset}");
        }
    }
}

#[test]
fn misplaced_frames_are_noticed() {
    let frames = frames();
    for order in [
        &[0, 2, 3][..],
        &[0, 2, 1, 3],
        &[0, 1, 1, 2, 3],
        &[0, 1, 2, 3, 0],
    ] {
        let bytes: Vec<u8> = order
            .iter()
            .flat_map(|&frame| Vec::clone(&frames[frame]))
            .collect();
        assert!(
            matches!(decode(&bytes, 64), Err(InvalidBackup::Damaged(_))),
            "{order:?}"
        );
    }
}

#[test]
fn other_files_are_named() {
    for (bytes, cause) in [
        (&b""[..], "empty"),
        (b"\x1f\x8b\x08", "gunzip"),
        (b"{\"key\":\"a\",\"text\":\"1\"}", "trandb import"),
        (b"trandb backup 1\r\n", "as binary"),
        (b"\xff\xfet\0r\0", "as binary"),
        (b"trandb backup 3\n", "newer format"),
    ] {
        let message = decode(bytes, 64).unwrap_err().to_string();
        assert!(message.contains(cause), "{message}");
    }
}

#[test]
fn copy_has_the_time_of_its_mirror_unless_it_has_other_keys() {
    for (prefix, other_key, time) in [
        ("", "x", 7),
        ("a/", "a/2", 7),
        ("a/", "a", 9),
        ("a/", "b/1", 9),
    ] {
        let state = format!(r#"{{"key_prefix":"{prefix}","cursor":"any","time":7}}"#);
        let entry = |key| {
            (
                Key::new(key).unwrap(),
                Value::try_from(&*state).unwrap(),
                None,
            )
        };
        let mut contents = Contents::default();
        contents.add(&["a/1", MIRROR_KEY, other_key].map(entry).into());
        assert_eq!(contents.time_ms(9), time, "{prefix} {other_key}");
    }
}
