//! A client stays with one database, by the header `Trandb-Database`.
//!
//! Requests ask for the database's id until a response has told it. Later requests name that id, and a server of another
//! database refuses them. A write that has asked, and has got no response, may be in a database whose id is unknown.
//! Its further copies therefore name the endpoint of that attempt, and only a node of the same cluster accepts them.

use std::sync::{Arc, OnceLock};

use http::{HeaderMap, HeaderName, HeaderValue};
use trandb_common::{ErrorCode, Problem};

use crate::{Client, Endpoint, Error, error::Kind};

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
    Learned(Arc<OnceLock<HeaderValue>>),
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

    pub(crate) fn id(&self) -> Option<&HeaderValue> {
        match self {
            Self::Any => None,
            Self::Fixed(id) => Some(id),
            Self::Learned(id) => id.get(),
        }
    }

    /// Returns the condition of an attempt at `endpoint`. `unanswered_at` may have an earlier copy of the write.
    pub(crate) fn condition(
        &self,
        endpoint: &Endpoint,
        unanswered_at: Option<&Endpoint>,
    ) -> Condition {
        match (self, unanswered_at.filter(|it| *it != endpoint), self.id()) {
            (Self::Any, ..) => Condition::None,
            (_, Some(other), _) => {
                let value = HeaderValue::try_from(format!("at {}", other.host_and_port()));
                Condition::Named(value.expect("the host of a URL is visible ASCII"))
            }
            (_, None, Some(id)) => Condition::Named(id.clone()),
            (_, None, None) => Condition::Ask,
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
        known.get_or_init(copy) == id
    }
}

/// What one attempt requires of the server's database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Condition {
    None,
    /// Any database may answer, and tells its id.
    Ask,
    /// An id, or `at HOST:PORT`.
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

impl Client {
    /// Makes this clone accept any database, unless the [builder](crate::ClientBuilder::database) has named one.
    /// It serves programs that notice a replaced database themselves.
    #[doc(hidden)]
    #[must_use]
    pub fn across_databases(mut self) -> Self {
        if let Database::Learned(_) = self.database {
            self.database = Database::Any;
        }
        self
    }
}
