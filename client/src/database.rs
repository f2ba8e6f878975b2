//! A client stays with one database, by the header `Trandb-Database`.
//!
//! Requests ask for the database's id until a response has told it. Later requests name that id, and a server of another
//! database refuses them. A write that may be sent twice must name the id, or its copies could reach two databases. So a
//! client that knows no id reads it first.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

use http::{HeaderMap, HeaderName, HeaderValue};
use trandb_common::{ErrorCode, Problem};

use crate::{Error, error::Kind};

const HEADER: HeaderName = HeaderName::from_static("trandb-database");

/// The value of a request that asks for the id.
const ASK: &str = "?";

/// The setting that allows any database.
const ANY: &str = "any";

const ID_DIGITS: usize = 16;

/// The database of a client. Clones share the id that one of them learns.
#[derive(Debug, Clone)]
pub(crate) enum Database {
    Any,
    Fixed(HeaderValue),
    Learned(Arc<Learned>),
}

/// The knowledge of a client that was given no id.
#[derive(Debug, Default)]
pub(crate) struct Learned {
    id: OnceLock<HeaderValue>,
    /// Whether a request for the id has succeeded. A proxy may have removed the id from its response.
    has_asked: AtomicBool,
}

impl Database {
    /// Parses the builder's setting.
    pub(crate) fn new(setting: Option<&str>) -> Result<Self, Error> {
        let reason = "the database must be `any`, or an id of 16 hexadecimal digits in lower case";
        match setting {
            None => Ok(Self::Learned(Arc::default())),
            Some(ANY) => Ok(Self::Any),
            Some(id) => (id.parse().ok().filter(is_id).map(Self::Fixed))
                .ok_or_else(|| Error::configuration(reason, None)),
        }
    }

    /// Returns the condition of the next attempt.
    pub(crate) fn condition(&self) -> Condition {
        match self {
            Self::Any => Condition::None,
            Self::Fixed(id) => Condition::Named(id.clone()),
            Self::Learned(known) => known
                .id
                .get()
                .cloned()
                .map_or(Condition::Ask, Condition::Named),
        }
    }

    pub(crate) fn id(&self) -> Option<String> {
        match self.condition() {
            Condition::Named(id) => id.to_str().ok().map(str::to_owned),
            Condition::None | Condition::Ask => None,
        }
    }

    /// Returns whether the client has to ask for the id, before it sends a write that it may repeat.
    pub(crate) fn must_ask(&self) -> bool {
        matches!(self, Self::Learned(known)
            if known.id.get().is_none() && !known.has_asked.load(Ordering::Relaxed))
    }

    /// Records that a request for the id has succeeded.
    pub(crate) fn record_asked(&self) {
        if let Self::Learned(known) = self {
            known.has_asked.store(true, Ordering::Relaxed);
        }
    }

    /// Keeps the id in the headers of a response, if it is the first one. Returns `false` if it differs from the first.
    pub(crate) fn learn(&self, headers: &HeaderMap) -> bool {
        let (Self::Learned(known), Some(id)) = (self, headers.get(HEADER).filter(|it| is_id(it)))
        else {
            return true;
        };
        // A copy, since the value shares the connection's buffer.
        let copy = || HeaderValue::from_bytes(id.as_bytes()).expect("the bytes of a header");
        known.id.get_or_init(copy) == id
    }
}

/// What one attempt requires of the server's database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Condition {
    None,
    /// Any database may answer, and tells its id.
    Ask,
    /// Only the database with this id may answer.
    Named(HeaderValue),
}

impl Condition {
    pub(crate) fn add_to(&self, headers: &mut HeaderMap) {
        match self {
            Self::None => None,
            Self::Ask => headers.insert(HEADER, HeaderValue::from_static(ASK)),
            Self::Named(value) => headers.insert(HEADER, value.clone()),
        };
    }
}

fn is_id(value: &HeaderValue) -> bool {
    let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    value.len() == ID_DIGITS && value.as_bytes().iter().all(is_digit)
}

/// Returns the error of another database, for a response without the server's own text.
pub(crate) fn wrong_database() -> Kind {
    let detail = "The server has another database than this client has used: its data was lost, or the endpoints \
        belong to several databases. Correct the endpoints and create a new client, or allow any database.";
    let problem = Problem::new(ErrorCode::WrongDatabase, detail);
    Kind::Problem(problem.into(), Box::default())
}
