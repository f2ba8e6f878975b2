//! The header `Trandb-Database`, by which a client stays with one database.
//!
//! Its value is the id of that database, and any other database refuses the request. The value `?` asks for the id, which
//! the response then has in the same header.

use http::{HeaderName, HeaderValue, request};
use trandb_common::ErrorCode;
use trandb_database::{Database, Shards};
use trandb_http::rejection::Rejection;
use trandb_security::Audience;

use super::table::is_health_path;

pub(super) const HEADER: HeaderName = HeaderName::from_static("trandb-database");

/// Refuses a request that is meant for another database. Returns the id if the response must name it.
pub(super) fn check<S: Shards>(
    database: &Database<S>,
    head: &request::Parts,
    audience: Audience,
) -> Result<Option<HeaderValue>, Rejection> {
    let mut values = head.headers.iter().filter(|(name, _)| **name == HEADER);
    let Some((_, value)) = values.next().filter(|_| audience != Audience::Public) else {
        return Ok(None);
    };
    let wanted = value.to_str().ok().filter(|_| values.next().is_none());
    let wanted = wanted.ok_or_else(invalid)?;
    let Some(id) = database.id() else {
        return is_health_path(head.uri.path())
            .then_some(None)
            .ok_or_else(not_joined);
    };
    match wanted {
        "?" => Ok(HeaderValue::from_str(id).ok()),
        _ if wanted == id => Ok(None),
        _ if is_id(wanted) => Err(other_database(id, wanted)),
        _ => Err(invalid()),
    }
}

fn is_id(text: &str) -> bool {
    text.len() == 16 && (text.bytes()).all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

fn other_database(id: &str, wanted: &str) -> Rejection {
    let detail = format!(
        "This server has the database {id}, and the client uses {wanted}. This request changed nothing. Either the \
         server has lost its data, or the client's endpoints belong to several databases. Correct the endpoints, or \
         create a new client to go on with this database. For a cache, set the client's option `database` to `any`."
    );
    Rejection::new(ErrorCode::WrongDatabase, detail)
}

fn not_joined() -> Rejection {
    Rejection::new(
        ErrorCode::NotReady,
        "The node has not joined its cluster yet. Send the request to another node, or retry.",
    )
}

fn invalid() -> Rejection {
    Rejection::new(
        ErrorCode::InvalidHeader,
        "Trandb-Database must appear once, with the 16 hexadecimal digits of a database's id, or `?`.",
    )
}
