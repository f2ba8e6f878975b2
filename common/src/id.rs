//! The ids of snapshots and sessions. Their text has 32 hexadecimal digits, and is opaque to clients.

use std::time::Duration;

use twox_hash::XxHash3_64;

use crate::{Key, Ttl, hexadecimal::hexadecimal_text};

/// The id of a snapshot. Every node knows it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotId(u128);

/// The id of a session. Every node knows it.
///
/// It consists of a random number, the tag of its owner and its time to live. So a node needs no request to a shard to
/// check a client's right to the session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(u128);

/// The text is not the id of a snapshot or a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an id has 32 hexadecimal digits: send it as the server returned it")]
#[non_exhaustive]
pub struct InvalidId;

/// The creator of a session or a snapshot: a hash of the name of its token. The default stands for a server without tokens.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SessionOwner(u32);

impl SessionOwner {
    /// The owner that has the token `name`.
    pub fn named(name: &str) -> Self {
        Self(low_bits(XxHash3_64::oneshot(name.as_bytes()).into()))
    }
}

#[expect(clippy::cast_possible_truncation, reason = "that is its purpose")]
fn low_bits(number: u128) -> u32 {
    number as u32
}

impl SessionId {
    /// Creates an id. No other session may have `number`.
    pub fn new(number: u64, owner: SessionOwner, ttl: Ttl) -> Self {
        Self(u128::from(number) << 64 | u128::from(owner.0) << 32 | u128::from(ttl.seconds()))
    }

    /// The creator of the session.
    pub fn owner(self) -> SessionOwner {
        SessionOwner(low_bits(self.0 >> 32))
    }

    /// The time after its last renewal at which the session ends.
    pub fn ttl(self) -> Ttl {
        Ttl::rounded_up(Duration::from_secs(low_bits(self.0).into()))
    }

    /// The name under which the session is assigned to a shard and locked. A value of that key is unrelated to it.
    pub fn key(self) -> Key {
        Key::new(&format!("\0session/{self}")).expect("a valid key")
    }
}

impl SnapshotId {
    /// Puts `owner` into the id. Its upper half, which tells the processes apart, is folded into 32 bits.
    #[must_use]
    pub fn owned_by(self, owner: SessionOwner) -> Self {
        let process = low_bits(self.0 >> 96 ^ self.0 >> 64);
        Self(u128::from(owner.0) << 96 | u128::from(process) << 64 | self.0 & u128::from(u64::MAX))
    }

    /// Whether the id was made [for `owner`](Self::owned_by).
    pub fn is_owned_by(self, owner: SessionOwner) -> bool {
        low_bits(self.0 >> 96) == owner.0
    }
}

impl From<SnapshotId> for u128 {
    fn from(id: SnapshotId) -> Self {
        id.0
    }
}

impl From<SessionId> for u128 {
    fn from(id: SessionId) -> Self {
        id.0
    }
}

hexadecimal_text!(SnapshotId(u128), "", "{:032x}", InvalidId);
hexadecimal_text!(SessionId(u128), "", "{:032x}", InvalidId);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_id_keeps_its_owner_and_its_time_to_live() {
        let (owner, ttl) = (
            SessionOwner::named("app"),
            Ttl::try_from(30).expect("legal"),
        );
        let text = SessionId::new(u64::MAX, owner, ttl).to_string();
        let id: SessionId = text.parse().expect("an id");
        assert_eq!((id.owner(), id.ttl()), (owner, ttl));
        assert_ne!(owner, SessionOwner::named("other"));
    }

    #[test]
    fn only_the_canonical_text_is_an_id() {
        let id = "0".repeat(31) + "a";
        assert_eq!(id.parse(), Ok(SnapshotId(10)));
        for text in ["", "a", &id.to_uppercase(), &format!("+{}", &id[1..])] {
            assert_eq!(text.parse::<SnapshotId>(), Err(InvalidId), "{text}");
        }
    }
}
