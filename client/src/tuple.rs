//! Keys that are tuples of text and integers, in the format that all clients share.
//!
//! Keys sort as their tuples do. The key of a tuple is the prefix of its extensions, and of no other tuple. A text may
//! contain any character.
//!
//! ```
//! use trandb_client::{key, tuple};
//!
//! assert_eq!(key!("user", 42), "user#!b42#");
//! assert!(key!("user", 9) < key!("user", 10));
//! assert!(!key!("York#2", 1).starts_with(&key!("York")));
//! assert_eq!(tuple::parse_key("user#!b42#")?, ["user".into(), 42.into()]);
//! # Ok::<(), trandb_client::Error>(())
//! ```

use std::fmt::{self, Write as _};

use trandb_common::path;

use crate::Error;

/// The letters for 1 to 19 digits. More digits make a negative integer smaller.
const POSITIVE_LENGTHS: &[u8; 19] = b"abcdefghijklmnopqrs";
const NEGATIVE_LENGTHS: &[u8; 19] = b"ZYXWVUTSRQPONMLKJIH";

/// Returns the [key of a tuple](mod@crate::tuple) as a `String`, which also serves as a prefix.
#[macro_export]
macro_rules! key {
    ($($part:expr),* $(,)?) => {
        $crate::tuple::key(&[$($crate::tuple::Part::from($part)),*])
    };
}

/// A part of a tuple. Integers sort before texts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Part {
    /// An integer.
    Integer(i64),
    /// A text.
    Text(String),
}

macro_rules! convert_into {
    ($variant:ident: $($source:ty),*) => {
        $(impl From<$source> for Part {
            fn from(part: $source) -> Self {
                Self::$variant(part.into())
            }
        })*
    };
}

convert_into!(Integer: i64, i32, u32);
convert_into!(Text: &str, String, &String);

/// Returns the key of a tuple. [`key!`](crate::key!) takes the parts one by one.
pub fn key(parts: &[Part]) -> String {
    fmt::from_fn(|f| parts.iter().try_for_each(|part| encode(part, f))).to_string()
}

/// Reverses [`key()`].
///
/// # Errors
///
/// Fails for any other key.
pub fn parse_key(text: &str) -> Result<Vec<Part>, Error> {
    let parts: Option<Vec<_>> = text.split_terminator('#').map(decode).collect();
    parts.filter(|parts| key(parts) == text).ok_or_else(|| {
        Error::configuration(
            "the key is not that of a tuple",
            Some(format!("the key is {text:?}").into()),
        )
    })
}

fn encode(part: &Part, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match part {
        Part::Integer(number) => {
            let digits = number.unsigned_abs().to_string();
            let (lengths, digits) = match number {
                0.. => (POSITIVE_LENGTHS, digits),
                _ => (NEGATIVE_LENGTHS, complement(&digits)),
            };
            write!(f, "!{}{digits}", char::from(lengths[digits.len() - 1]))?;
        }
        Part::Text(text) => text.chars().try_for_each(|character| match character {
            ..='%' => write!(f, "%{:02X}", u32::from(character)),
            _ => f.write_char(character),
        })?,
    }
    f.write_char('#')
}

/// Also accepts texts that [`encode`] never writes.
fn decode(part: &str) -> Option<Part> {
    let Some(integer) = part.strip_prefix('!') else {
        return Some(Part::Text(path::decode(part).ok()?.into_owned()));
    };
    let number = match integer.split_at_checked(1)? {
        (length, digits) if length >= "a" => digits.parse(),
        (_, digits) => format!("-{}", complement(digits)).parse(),
    };
    number.ok().map(Part::Integer)
}

/// Replaces each digit d by 9 − d.
fn complement(digits: &str) -> String {
    let complement = |digit: char| char::from_digit(9 - digit.to_digit(10)?, 10);
    digits.chars().filter_map(complement).collect()
}
