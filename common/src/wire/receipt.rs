//! The receipt for the outcome of a write with an id.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{TransactionId, hexadecimal};

/// The header of a response that has a [`Receipt`].
pub const RECEIPT_HEADER: &str = "trandb-receipt";

/// The length of the text: 4 hexadecimal digits of the slot, and 32 of the id.
const TEXT_BYTES: usize = 36;

/// Names a retained outcome. A client hands it back once it no longer needs that outcome. Its text is opaque.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Receipt {
    /// The transaction.
    pub id: TransactionId,
    /// A number from which a server finds the shard that keeps the outcome.
    pub slot: u16,
}

/// The text is not a receipt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this is no receipt: send the text of a Trandb-Receipt header as the server returned it")]
#[non_exhaustive]
pub struct InvalidReceipt;

impl Receipt {
    /// Creates a receipt.
    pub fn new(id: TransactionId, slot: u16) -> Self {
        Self { id, slot }
    }

    /// Returns the text as bytes. Equivalent to `Display`, and cheaper.
    pub fn to_ascii(self) -> impl AsRef<[u8]> {
        let (high, low) = uuid::Uuid::from_u128(self.id.0).as_u64_pair();
        let mut text = [0; TEXT_BYTES];
        text[..4].copy_from_slice(&hexadecimal::digits(self.slot.into())[12..]);
        text[4..20].copy_from_slice(&hexadecimal::digits(high));
        text[20..].copy_from_slice(&hexadecimal::digits(low));
        text
    }
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04x}{:032x}", self.slot, self.id.0)
    }
}

/// Accepts only the canonical text.
impl FromStr for Receipt {
    type Err = InvalidReceipt;

    fn from_str(text: &str) -> Result<Self, InvalidReceipt> {
        let parse = |text: [u8; TEXT_BYTES]| {
            let slot = hexadecimal::parse(&text[..4])?.try_into().ok()?;
            let (high, low) = (
                hexadecimal::parse(&text[4..20])?,
                hexadecimal::parse(&text[20..])?,
            );
            Some(Self::new(
                TransactionId(u128::from(high) << 64 | u128::from(low)),
                slot,
            ))
        };
        text.as_bytes()
            .try_into()
            .ok()
            .and_then(parse)
            .ok_or(InvalidReceipt)
    }
}

impl Serialize for Receipt {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_string())
    }
}

impl<'de> Deserialize<'de> for Receipt {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_canonical_text_is_a_receipt() {
        let receipt = Receipt::new(TransactionId(0x0123_4567_89ab_cdef << 64 | 0xab), 1023);
        let text = receipt.to_string();
        assert_eq!(receipt.to_ascii().as_ref(), text.as_bytes());
        assert_eq!(text.parse(), Ok(receipt));
        for other in [
            "",
            "ééé",
            &text[1..],
            &text.to_uppercase(),
            &format!("+{}", &text[1..]),
        ] {
            assert_eq!(other.parse::<Receipt>(), Err(InvalidReceipt), "{other}");
        }
    }
}
