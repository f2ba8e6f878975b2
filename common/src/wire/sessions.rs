//! The bodies and headers of sessions.

use serde::{Deserialize, Serialize};

use crate::{Key, SessionId, Ttl};

/// The header of a write whose key is to be deleted when the session ends.
pub const SESSION_HEADER: &str = "trandb-session";

/// The request header with the locks that a write needs: `KEY=VERSION, …`, with percent-encoded keys.
pub const LOCK_HEADER: &str = "trandb-lock";

/// The header with the [fencing token](crate::Version::fencing_token) of a write, as a decimal number.
pub const FENCING_TOKEN_HEADER: &str = "trandb-fencing-token";

/// The body of `POST /sessions`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct SessionRequest {
    /// The seconds after its last renewal at which the session ends; 30 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::whole_number::optional")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 1, maximum = 86_400))]
    pub ttl: Option<Ttl>,
    /// A partition, or any key or prefix in it. The session then lives in the shard of that partition. A text that lies
    /// in no partition has no effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<String>,
}

impl SessionRequest {
    /// Creates the request.
    pub fn new(ttl: Option<Ttl>) -> Self {
        Self {
            ttl,
            partition: None,
        }
    }
}

/// A session that was just opened or renewed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct LiveSession {
    /// The id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^[0-9a-f]{32}$"))]
    pub session: SessionId,
    /// The seconds until the session ends, unless it is renewed.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub ttl: Ttl,
}

impl From<SessionId> for LiveSession {
    fn from(session: SessionId) -> Self {
        Self {
            session,
            ttl: session.ttl(),
        }
    }
}

/// A page of `GET /sessions`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct SessionPage {
    /// The sessions, ascending by id.
    pub sessions: Vec<ListedSession>,
    /// The last session of this page if there may be more. Pass it as `after` to get the next page.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, required))]
    pub next: Option<SessionId>,
}

impl SessionPage {
    /// Creates a page of at most `limit` sessions.
    pub fn new(sessions: Vec<ListedSession>, limit: usize) -> Self {
        let last = sessions.last().filter(|_| sessions.len() == limit);
        let next = last.map(|last| last.session);
        Self { sessions, next }
    }
}

/// A session in a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ListedSession {
    /// The id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^[0-9a-f]{32}$"))]
    pub session: SessionId,
    /// The seconds after its last renewal at which it ends.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub ttl: Ttl,
    /// The seconds until it ends, unless it is renewed. With 0 it has ended, and its keys are about to be deleted.
    pub remaining: u64,
    /// The number of its keys.
    pub keys: u64,
    /// One of its keys, if it has any.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, required))]
    pub key: Option<Key>,
}

impl ListedSession {
    /// Creates the row of a session without keys.
    pub fn new(session: SessionId, remaining: u64) -> Self {
        Self {
            session,
            ttl: session.ttl(),
            remaining,
            keys: 0,
            key: None,
        }
    }
}
