//! Versions: each identifies one value of one key forever.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::hexadecimal;

/// The version that a write gives to its key. Versions are never reused, even after a delete or
/// restart.
///
/// A version consists of an epoch, which changes whenever memory may have been lost, and the write
/// counter of the key's shard. Its text is opaque to clients: `e`, the epoch, `-` and the counter,
/// both in hexadecimal, at most [`Version::TEXT_BYTES_MAX`] bytes. HTTP uses the same text in
/// double quotes as a strong `ETag`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    /// Changes whenever memory may have been lost.
    pub epoch: u64,
    /// Grows with every write of the shard.
    pub counter: u64,
}

/// The text is not a version of TranDB.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a version: use the text of an ETag without the quotes")]
pub struct InvalidVersion;

impl Version {
    /// Longest text of a version, in bytes.
    pub const TEXT_BYTES_MAX: usize = "e-".len() + 2 * 16;

    /// The epoch times 2^64 plus the counter: a number that is greater than that of every earlier version of the key.
    /// Across a loss of all data this relies on the server's wall clock.
    pub fn fencing_token(self) -> u128 {
        u128::from(self.epoch) << u64::BITS | u128::from(self.counter)
    }

    /// Writes the text to the end of `room` and returns its start. `room` must have at least
    /// [`Self::TEXT_BYTES_MAX`] bytes.
    ///
    /// Equivalent to `Display`, whose overhead would be a tenth of the cost of a small read.
    pub fn write_text(&self, room: &mut [u8]) -> usize {
        let dash = write_hexadecimal(self.counter, room) - 1;
        room[dash] = b'-';
        let begin = write_hexadecimal(self.epoch, &mut room[..dash]) - 1;
        room[begin] = b'e';
        begin
    }

    fn with_text<T>(self, use_it: impl FnOnce(&str) -> T) -> T {
        let mut room = [0; Self::TEXT_BYTES_MAX];
        let begin = self.write_text(&mut room);
        use_it(std::str::from_utf8(&room[begin..]).expect("digits, a letter and a dash"))
    }
}

/// Writes the digits to the end of `room` and returns their start.
fn write_hexadecimal(number: u64, room: &mut [u8]) -> usize {
    let padded = hexadecimal::digits(number);
    let digits = &padded[(number | 1).leading_zeros() as usize / 4..];
    let begin = room.len() - digits.len();
    room[begin..].copy_from_slice(digits);
    begin
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.with_text(|text| f.write_str(text))
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Accepts only the canonical text, so that versions are equal exactly if their texts are.
impl FromStr for Version {
    type Err = InvalidVersion;

    fn from_str(text: &str) -> Result<Self, InvalidVersion> {
        let (epoch, counter) = text
            .strip_prefix('e')
            .and_then(|rest| rest.split_once('-'))
            .ok_or(InvalidVersion)?;
        Ok(Self {
            epoch: parse_unpadded(epoch)?,
            counter: parse_unpadded(counter)?,
        })
    }
}

fn parse_unpadded(digits: &str) -> Result<u64, InvalidVersion> {
    let is_unpadded = digits == "0" || !digits.starts_with('0');
    hexadecimal::parse(digits.as_bytes())
        .filter(|_| is_unpadded)
        .ok_or(InvalidVersion)
}

impl Serialize for Version {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.with_text(|text| serializer.serialize_str(text))
    }
}

impl<'de> Deserialize<'de> for Version {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        /// Parses the text in place, without a copy.
        struct Text;

        impl de::Visitor<'_> for Text {
            type Value = Version;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Version, E> {
                text.parse().map_err(E::custom)
            }
        }

        deserializer.deserialize_str(Text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_epoch_and_counter_in_hexadecimal() {
        let version = Version {
            epoch: 3,
            counter: 500,
        };
        assert_eq!(version.to_string(), "e3-1f4");
        assert_eq!(
            format!("{version:?}"),
            "e3-1f4",
            "logs and clients use the same text"
        );
        assert_eq!("e3-1f4".parse(), Ok(version));
    }

    #[test]
    fn longest_version_text_fits_its_maximum() {
        let version = Version {
            epoch: u64::MAX,
            counter: u64::MAX,
        };
        assert_eq!(version.to_string().len(), Version::TEXT_BYTES_MAX);
    }

    #[test]
    fn only_canonical_text_parses() {
        for text in [
            "",
            "e",
            "e-",
            "e3",
            "3-1",
            "e3-",
            "e-1",
            "e03-1",
            "e3-01",
            "E3-1",
            "e3-1F",
            "e3-+1",
            "e3-1-1",
            " e3-1",
            "\"e3-1\"",
            "e10000000000000000-1",
            "*",
        ] {
            assert_eq!(text.parse::<Version>(), Err(InvalidVersion), "{text:?}");
        }
    }
}
