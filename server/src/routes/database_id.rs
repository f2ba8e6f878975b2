//! The header `Trandb-Database`, by which a client stays with one database.
//!
//! | value | accepted if | the response names the database |
//! |---|---|---|
//! | an id | this is that database | no |
//! | `?` | always | yes |
//! | `at HOST:PORT` | a member of this cluster advertises that address | yes |
//!
//! A client sends the last form if its first write may have reached that address, which has not told its database.

use http::{HeaderMap, HeaderName, HeaderValue};
use trandb_common::ErrorCode;
use trandb_database::{Database, Shards};
use trandb_http::rejection::Rejection;
use trandb_security::Audience;

pub(super) const HEADER: HeaderName = HeaderName::from_static("trandb-database");

/// Refuses a request that is meant for another database. Returns the id if the response must name it.
pub(super) fn check<S: Shards>(
    database: &Database<S>,
    headers: &HeaderMap,
    audience: Audience,
) -> Result<Option<HeaderValue>, Rejection> {
    let mut values = headers.iter().filter(|(name, _)| **name == HEADER);
    let Some((_, value)) = values.next().filter(|_| audience != Audience::Public) else {
        return Ok(None);
    };
    let wanted = value.to_str().ok().filter(|_| values.next().is_none());
    let wanted = wanted.ok_or_else(invalid)?;
    let Some(id) = database.id() else {
        // The node can report its state, but it has no data and changes no cluster.
        return match audience {
            Audience::KeyUsers => Err(not_joined()),
            _ => Ok(None),
        };
    };
    match wanted.strip_prefix("at ") {
        None if wanted == id => return Ok(None),
        None if wanted == "?" => {}
        None if is_id(wanted) => return Err(other_database(id, wanted)),
        None => return Err(invalid()),
        Some(address) if has_member_at(database, address) => {}
        Some(_) => return Err(no_such_member()),
    }
    Ok(HeaderValue::from_str(id).ok())
}

fn is_id(text: &str) -> bool {
    text.len() == 16 && (text.bytes()).all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

fn has_member_at<S: Shards>(database: &Database<S>, address: &str) -> bool {
    let normalize = |address: &str| {
        address
            .to_ascii_lowercase()
            .replace("localhost:", "127.0.0.1:")
    };
    let cluster = database.cluster_report();
    let mut members = cluster.report.status.members.iter().chain(&cluster.removed);
    members.any(|member| normalize(&member.address) == normalize(address))
}

fn other_database(id: &str, wanted: &str) -> Rejection {
    let detail = format!(
        "This server has the database {id}, and the client uses {wanted}. This request changed nothing. Either the \
         server has lost its data, or the client's endpoints belong to several databases. Correct the endpoints, or \
         create a new client to go on with this database. For a cache, set the client's option `database` to `any`."
    );
    Rejection::new(ErrorCode::WrongDatabase, detail)
}

fn no_such_member() -> Rejection {
    Rejection::new(
        ErrorCode::WrongDatabase,
        "The write may have reached another endpoint, and no node of this database advertises that address. This \
         request changed nothing. If both endpoints belong to this database, set the client's option `database` to its id.",
    )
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
        "Trandb-Database must appear once, with the 16 hexadecimal digits of a database's id, `?`, or `at HOST:PORT`.",
    )
}
