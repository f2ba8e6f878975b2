//! Times to live.

use std::{fmt, num::NonZeroU32, str::FromStr, time::Duration};

use serde::{Deserialize, Serialize};

/// The time after which a key expires, in whole seconds. It is at least one second.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u64", into = "u64")]
pub struct Ttl(NonZeroU32);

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
        Self(NonZeroU32::new(seconds).unwrap_or(NonZeroU32::MIN))
    }

    /// The number of seconds.
    pub fn seconds(self) -> u32 {
        self.0.get()
    }
}

impl TryFrom<u64> for Ttl {
    type Error = InvalidTtl;

    fn try_from(seconds: u64) -> Result<Self, InvalidTtl> {
        let seconds = u32::try_from(seconds).ok().and_then(NonZeroU32::new);
        seconds.map(Self).ok_or(InvalidTtl)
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
        seconds.map(Self).ok_or(InvalidTtl)
    }
}

impl fmt::Display for Ttl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
