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
    mode: Mode,
}

/// The use that a write makes of its time. Only writes carry a mode, and its number is a part of their encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Mode {
    /// The key expires after the time.
    Plain = 0,
    /// The time is [held](Ttl::held).
    Held = 1,
    /// The key keeps its expiry. A key without an expiry gets the time.
    KeepOrSet = 2,
    /// The key keeps its expiry, or stays without one. The time is unused.
    Keep = 3,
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

    /// The time that is left after `age`, rounded up. `None` if it has run out.
    pub fn left_after(self, age: Duration) -> Option<Self> {
        let left = Duration::from(self).saturating_sub(age);
        (!left.is_zero()).then(|| Self::rounded_up(left))
    }

    const fn new(seconds: NonZeroU32) -> Self {
        Self {
            seconds,
            mode: Mode::Plain,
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
            mode: Mode::Held,
            ..self
        }
    }

    /// Whether the time is [held](Self::held).
    pub fn is_held(self) -> bool {
        self.mode == Mode::Held
    }

    /// Creates the time of a put that keeps the expiry. `fallback` is for a key without an expiry.
    pub(crate) fn keeping(fallback: Option<Self>) -> Self {
        let (seconds, mode) = match fallback {
            Some(fallback) => (fallback.seconds, Mode::KeepOrSet),
            None => (NonZeroU32::MAX, Mode::Keep),
        };
        Self { seconds, mode }
    }

    pub(crate) fn is_keeping(self) -> bool {
        matches!(self.mode, Mode::KeepOrSet | Mode::Keep)
    }

    /// The time that a put gives to a key without an expiry.
    pub(crate) fn for_new_key(self) -> Option<Self> {
        match self.mode {
            Mode::Plain | Mode::Held => Some(self),
            Mode::KeepOrSet => Some(Self::new(self.seconds)),
            Mode::Keep => None,
        }
    }

    /// The number of seconds.
    pub fn seconds(self) -> u32 {
        self.seconds.get()
    }
}

/// Nodes of different releases compare hashes of commands. So a plain time hashes as its seconds alone.
impl Hash for Ttl {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.seconds.hash(state);
        if self.mode != Mode::Plain {
            (self.mode as u8).hash(state);
        }
    }
}

/// The encoding of a time in a write, which keeps its mode: the seconds in the lower 32 bits, and the mode above them.
pub(crate) mod in_write {
    use serde::{Deserialize, Deserializer, Serialize as _, Serializer, de::Error};

    use super::{InvalidTtl, Mode, Ttl};

    fn encode(ttl: Ttl) -> u64 {
        u64::from(ttl) | (ttl.mode as u64) << 32
    }

    fn decode<E: Error>(number: u64) -> Result<Ttl, E> {
        let ttl = Ttl::try_from(number & u64::from(u32::MAX)).map_err(E::custom)?;
        let mode = match number >> 32 {
            0 => Mode::Plain,
            1 => Mode::Held,
            2 => Mode::KeepOrSet,
            3 => Mode::Keep,
            _ => return Err(E::custom(InvalidTtl)),
        };
        Ok(Ttl { mode, ..ttl })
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
        match self.mode {
            Mode::Plain => write!(f, "Ttl({self})"),
            Mode::Held => write!(f, "Ttl({self}, held)"),
            Mode::KeepOrSet => write!(f, "Ttl(kept, or {self})"),
            Mode::Keep => f.write_str("Ttl(kept)"),
        }
    }
}

impl fmt::Display for Ttl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.seconds, f)
    }
}
