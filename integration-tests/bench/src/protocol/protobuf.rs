//! The part of the wire format of protobuf that etcd's messages need: varints, bytes and nested messages.

use anyhow::{Context, bail};

// Wire types.
const VARINT: u8 = 0;
const LENGTH_DELIMITED: u8 = 2;

/// The bit of a byte in a varint that announces another byte.
const CONTINUATION: u8 = 0x80;

/// A field of a message.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Field<'a> {
    /// The number, at most 15.
    pub(super) number: u8,
    /// The bytes, the nested message, or the encoded varint.
    pub(super) value: &'a [u8],
}

/// Writes the tag and the length of a field of type `bytes`.
pub(super) fn write_field_prefix(number: u8, length: usize, out: &mut Vec<u8>) {
    out.push(number << 3 | LENGTH_DELIMITED);
    let mut rest = length;
    while rest >= 0x80 {
        out.push(CONTINUATION | u8::try_from(rest & 0x7f).unwrap_or_default());
        rest >>= 7;
    }
    out.push(u8::try_from(rest).unwrap_or_default());
}

/// Writes a field of type `bytes`.
pub(super) fn write_bytes(number: u8, bytes: &[u8], out: &mut Vec<u8>) {
    write_field_prefix(number, bytes.len(), out);
    out.extend_from_slice(bytes);
}

/// Writes a field with an integer that is already encoded.
pub(super) fn write_varint(number: u8, varint: &[u8], out: &mut Vec<u8>) {
    out.push(number << 3 | VARINT);
    out.extend_from_slice(varint);
}

/// Writes a field with a nested message.
pub(super) fn write_message(
    number: u8,
    out: &mut Vec<u8>,
    write_fields: impl FnOnce(&mut Vec<u8>),
) {
    let mut message = Vec::with_capacity(64);
    write_fields(&mut message);
    write_bytes(number, &message, out);
}

/// Parses the fields of `message`, without descending into nested messages.
pub(super) fn parse_fields(mut message: &[u8]) -> anyhow::Result<Vec<Field<'_>>> {
    let mut fields = Vec::new();
    while let Some((&tag, rest)) = message.split_first() {
        let last = rest.iter().position(|byte| byte & CONTINUATION == 0);
        let (varint, rest) = rest.split_at(last.context("a varint is incomplete")? + 1);
        let (value, rest) = match tag & (CONTINUATION | 7) {
            VARINT => (varint, rest),
            LENGTH_DELIMITED => {
                let length = varint.iter().rev().fold(0_usize, |length, byte| {
                    length.saturating_mul(0x80) | usize::from(byte & !CONTINUATION)
                });
                let parts = rest.split_at_checked(length);
                parts.context("a field is incomplete")?
            }
            _ => bail!("unsupported tag {tag:#x}"),
        };
        let number = tag >> 3;
        fields.push(Field { number, value });
        message = rest;
    }
    Ok(fields)
}

/// Returns the [value](Field::value) of the first field with `number`.
pub(super) fn find_field(message: &[u8], number: u8) -> anyhow::Result<&[u8]> {
    let mut fields = parse_fields(message)?.into_iter();
    let field = fields.find(|field| field.number == number);
    let field = field.with_context(|| format!("field {number} is missing"))?;
    Ok(field.value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_fields_are_parsed() {
        let long = [7; 300];
        let mut message = Vec::new();
        write_bytes(1, &long, &mut message);
        assert_eq!(message[..3], *b"\x0a\xac\x02");
        write_varint(15, b"\x96\x01", &mut message);
        write_message(3, &mut message, |nested| write_bytes(2, b"x", nested));
        let expected = [(1, &long[..]), (15, b"\x96\x01"), (3, b"\x12\x01x")];
        let expected = expected.map(|(number, value)| Field { number, value });
        assert_eq!(parse_fields(&message).unwrap(), expected);
        assert_eq!(find_field(&message, 15).unwrap(), b"\x96\x01");
        assert!(find_field(&message, 2).is_err());
    }

    #[test]
    fn incomplete_and_unsupported_fields_are_errors() {
        for message in [
            &b"\x08"[..],
            b"\x08\x96",
            b"\x0a\x02x",
            b"\x0a\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\x7f",
            b"\x0d\0\0\0\0",
            b"\x80\x01\x01",
        ] {
            assert!(parse_fields(message).is_err(), "{message:?}");
        }
    }
}
