//! Values to write. They identify their write, have any size, and reveal corruption.

use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::StepId;

/// A value to write.
///
/// Its name is unique within the run: `2.7` belongs to step 7 of client 2, both counted from 0.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// `name:bytes|`, padded to `bytes` with data derived from the name.
    Named {
        /// Unique name.
        name: String,
        /// Total size, unless the name is longer.
        bytes: usize,
    },
    /// `number@name`: the number last seen plus one.
    Increment {
        /// Unique name.
        name: String,
    },
    /// `number@name`: the number last seen plus `amount`. The first number is 100.
    Add {
        /// Unique name.
        name: String,
        /// Amount to add.
        amount: i64,
    },
    /// The empty value, the only one that is not unique.
    Empty,
}

/// Balance of an account without a value.
const INITIAL_BALANCE: i64 = 100;

impl Content {
    /// Creates a value of about `bytes` bytes.
    pub fn new(id: StepId, bytes: usize) -> Self {
        Self::Named {
            name: unique_name(id),
            bytes,
        }
    }

    /// Creates an increment.
    pub fn increment(id: StepId) -> Self {
        Self::Increment {
            name: unique_name(id),
        }
    }

    /// Creates a change of a balance.
    pub fn add(id: StepId, amount: i64) -> Self {
        let name = unique_name(id);
        Self::Add { name, amount }
    }

    /// Returns the content for a retry. Its name stays unique.
    #[must_use]
    pub fn for_attempt(mut self, retry: usize) -> Self {
        match &mut self {
            Self::Named { name, .. } | Self::Increment { name } | Self::Add { name, .. } => {
                if retry > 0 {
                    *name = format!("{name}.{retry}");
                }
            }
            Self::Empty => {}
        }
        self
    }

    /// Estimated size in bytes.
    pub fn size(&self) -> u64 {
        match self {
            Self::Named { bytes, name } => bytes.max(&name.len()).to_owned() as u64,
            Self::Increment { name } | Self::Add { name, .. } => name.len() as u64 + 3,
            Self::Empty => 0,
        }
    }

    /// Reduces the size to the minimum.
    pub fn shrink(&mut self) {
        if let Self::Named { bytes, .. } = self {
            *bytes = 0;
        }
    }

    /// Returns the value in the notation of histories. `seen` is the value that the client saw
    /// last.
    pub fn text(&self, seen: Option<&str>) -> String {
        match self {
            Self::Named { name, bytes } => format!("{name}:{bytes}"),
            Self::Increment { name } => {
                format!("{}@{name}", seen.and_then(parse_number).unwrap_or(0) + 1)
            }
            Self::Add { name, amount } => format!("{}@{name}", parse_balance(seen) + amount),
            Self::Empty => String::new(),
        }
    }
}

/// Prefix for bytes that no step has written.
const DAMAGED: &str = "damaged";

fn unique_name(StepId { client, step }: StepId) -> String {
    format!("{client}.{step}")
}

/// Parses the number of a counter.
fn parse_number(text: &str) -> Option<i64> {
    text.split_once('@')?.0.parse().ok()
}

/// Parses the balance of an account.
fn parse_balance(text: Option<&str>) -> i64 {
    text.and_then(parse_number).unwrap_or(INITIAL_BALANCE)
}

/// Returns the size of a value in the notation of histories, or `None` if it is corrupted.
pub fn size_of(text: &str) -> Option<u64> {
    if text.starts_with(DAMAGED) {
        return None;
    }
    let Some((_, size)) = text.split_once(':') else {
        return Some(text.len() as u64);
    };
    let size: u64 = size.parse().ok()?;
    Some(size.max(text.len() as u64 + 1))
}

/// Returns the bytes of a value in the notation of histories.
pub fn to_bytes(text: &str) -> Vec<u8> {
    let Some((_, size)) = text.split_once(':') else {
        return text.as_bytes().to_vec();
    };
    let size = size.parse().unwrap_or_default();
    let mut bytes = Vec::with_capacity(size);
    bytes.extend_from_slice(text.as_bytes());
    bytes.push(b'|');
    let mut block = XxHash3_64::oneshot(text.as_bytes());
    while bytes.len() < size {
        block = block
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        bytes.extend_from_slice(&block.to_le_bytes());
    }
    bytes.truncate(size.max(text.len() + 1));
    bytes
}

/// Returns the notation of a value. Bytes that no step has written are marked as damaged.
pub fn to_text(bytes: &[u8]) -> String {
    let head = &bytes[..bytes.len().min(64)];
    let end = head.iter().position(|byte| *byte == b'|');
    // A number has no terminator.
    let text = std::str::from_utf8(end.map_or(bytes, |end| &head[..end]));
    match text {
        Ok(text) if to_bytes(text) == bytes => text.to_owned(),
        _ => format!(
            "{DAMAGED} ({} bytes, hash {:x}: {})",
            bytes.len(),
            XxHash3_64::oneshot(bytes),
            head.escape_ascii()
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: StepId = StepId { client: 2, step: 7 };

    #[test]
    fn values_of_any_size_are_recognized() {
        for size in [0, 5, 6, 100, 4096, 4 << 20] {
            let text = Content::new(STEP, size).text(None);
            let bytes = to_bytes(&text);
            assert_eq!(bytes.len(), size.max(text.len() + 1));
            assert_eq!(to_text(&bytes), text);
        }
        assert_eq!(to_text(b""), Content::Empty.text(None));
    }

    #[test]
    fn changed_bytes_are_detected() {
        let bytes = to_bytes(&Content::new(STEP, 100).text(None));
        let changed = |at: usize| {
            let mut bytes = bytes.clone();
            bytes[at] ^= 1;
            bytes
        };
        let longer = [bytes.as_slice(), b"x"].concat();
        for damaged in [
            changed(0),
            changed(50),
            changed(99),
            bytes[..99].to_vec(),
            longer,
        ] {
            assert!(to_text(&damaged).starts_with("damaged"), "{damaged:?}");
        }
    }

    #[test]
    fn counter_continues_from_the_last_value() {
        let next = Content::increment(STEP);
        assert_eq!(next.text(None), "1@2.7");
        assert_eq!(next.text(Some("41@0.3")), "42@2.7");
        assert_eq!(to_text(&to_bytes("42@2.7")), "42@2.7");
        let more = Content::add(STEP, -5).for_attempt(1);
        assert_eq!(more.text(None), "95@2.7.1");
        assert_eq!(more.text(Some("41@0.3")), "36@2.7.1");
    }
}
