//! Times to live.

use std::{
    fmt,
    hash::{Hash, Hasher},
    num::NonZeroU32,
    str::FromStr,
    time::Duration,
};

use serde::{Deserialize, Serialize};

/// The time after which a key expires, in whole seconds. It is at least one second.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u64", into = "u64")]
pub struct Ttl {
    seconds: NonZeroU32,
    is_held: bool,
}

/// The time is zero, too long, or not a number of seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a time to live is a whole number of seconds from 1 to {}", u32::MAX)]
pub struct InvalidTtl;

impl Ttl {
    /// Rounds `time` up to whole seconds, and into the valid range.
    pub fn rounded_up(time: Duration) -> Self {
        let seconds = time
            .as_secs()
            .saturating_add((time.subsec_nanos() > 0).into());
        let seconds = u32::try_from(seconds).unwrap_or(u32::MAX);
        Self::new(NonZeroU32::new(seconds).unwrap_or(NonZeroU32::MIN))
    }

    const fn new(seconds: NonZeroU32) -> Self {
        Self {
            seconds,
            is_held: false,
        }
    }

    /// Returns a time that counts down to one second, and then stays there: the key is not deleted. A mirror holds its
    /// keys until their source reports the expiry.
    ///
    /// Only a put or a change of the expiry in a transaction can hold a key. No read tells a held time from another
    /// one, so every copy of the key expires.
    #[must_use]
    pub fn held(self) -> Self {
        Self {
            is_held: true,
            ..self
        }
    }

    /// Whether the time is [held](Self::held).
    pub fn is_held(self) -> bool {
        self.is_held
    }

    /// The number of seconds.
    pub fn seconds(self) -> u32 {
        self.seconds.get()
    }
}

/// Nodes of different releases compare hashes of commands. So a time that is not held hashes as its seconds alone.
impl Hash for Ttl {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.seconds.hash(state);
        if self.is_held {
            self.is_held.hash(state);
        }
    }
}

/// The encoding of a time in a write, which keeps its hold: the seconds, plus [`HELD`](in_write::HELD).
pub(crate) mod in_write {
    use serde::{Deserialize, Deserializer, Serialize as _, Serializer, de::Error};

    use super::Ttl;

    pub(super) const HELD: u64 = 1 << 32;

    fn encode(ttl: Ttl) -> u64 {
        u64::from(ttl) + if ttl.is_held { HELD } else { 0 }
    }

    fn decode<E: Error>(number: u64) -> Result<Ttl, E> {
        let ttl = Ttl::try_from(number & !HELD).map_err(E::custom)?;
        Ok(if number & HELD == 0 { ttl } else { ttl.held() })
    }

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
    pub(crate) fn serialize<S: Serializer>(ttl: &Ttl, to: S) -> Result<S::Ok, S::Error> {
        encode(*ttl).serialize(to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Ttl, D::Error> {
        decode(u64::deserialize(from)?)
    }

    /// The same for a time that may be absent.
    pub(crate) mod optional {
        use super::{Deserialize, Deserializer, Serializer, Ttl, decode, encode};

        #[expect(
            clippy::ref_option,
            clippy::trivially_copy_pass_by_ref,
            reason = "serde's signature"
        )]
        pub(crate) fn serialize<S: Serializer>(
            ttl: &Option<Ttl>,
            to: S,
        ) -> Result<S::Ok, S::Error> {
            serde::Serialize::serialize(&ttl.map(encode), to)
        }

        pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
            from: D,
        ) -> Result<Option<Ttl>, D::Error> {
            Option::deserialize(from)?.map(decode).transpose()
        }
    }
}

impl TryFrom<u64> for Ttl {
    type Error = InvalidTtl;

    fn try_from(seconds: u64) -> Result<Self, InvalidTtl> {
        let seconds = u32::try_from(seconds).ok().and_then(NonZeroU32::new);
        seconds.map(Self::new).ok_or(InvalidTtl)
    }
}

impl From<Ttl> for u64 {
    fn from(ttl: Ttl) -> Self {
        ttl.seconds().into()
    }
}

impl From<Ttl> for Duration {
    fn from(ttl: Ttl) -> Self {
        Self::from_secs(ttl.into())
    }
}

/// Accepts digits only, as the header `TTL` does (RFC 8030, section 5.2).
impl FromStr for Ttl {
    type Err = InvalidTtl;

    fn from_str(text: &str) -> Result<Self, InvalidTtl> {
        let seconds = text.parse().ok().filter(|_| !text.starts_with('+'));
        seconds.map(Self::new).ok_or(InvalidTtl)
    }
}

impl fmt::Debug for Ttl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hold = if self.is_held { ", held" } else { "" };
        write!(f, "Ttl({}{hold})", self.seconds)
    }
}

impl fmt::Display for Ttl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.seconds, f)
    }
}
