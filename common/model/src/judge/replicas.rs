//! The rule of a stale read whose replicas are known: it shows exactly their keys, and the age of the oldest replica.

use std::time::Duration;

use bytes::Bytes;
use http::Response;

use crate::api::{Call, Query, Range, Reply, Row};

/// The replicas that a stale read needs, at the moment of the read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replicas {
    /// Their keys that have not expired by the node's clock, as a listing shows them, in any order.
    pub rows: Vec<Row>,
    /// The greatest of their ages. `None` if an age is unknown.
    pub age: Option<Duration>,
}

impl Replicas {
    /// Judges the response to a stale read without a condition, delimiters or a greatest age.
    ///
    /// # Errors
    ///
    /// The anomaly.
    pub fn check(&self, call: &Call, response: &Response<Bytes>) -> Result<(), String> {
        let Call::StaleRead(query, None) = call else {
            unreachable!("{call:?} may go to a leader");
        };
        let reply = call.decode(response);
        let age = self.age.map_or("unknown".to_owned(), |age| {
            age.as_nanos().div_ceil(1_000_000).to_string()
        });
        let reported = response.headers().get("trandb-stale");
        let anomaly = if !self.agree_with(query, &reply) {
            "a stale read differs from its replicas"
        } else if reported.is_none_or(|reported| *reported != age) {
            "a stale read does not report the age of its oldest replica"
        } else {
            return Ok(());
        };
        let (reply, replicas) = (format!("{reply:?}"), format!("{self:?}"));
        Err(format!(
            "{anomaly}: {query:?} -> {reply:.900} with the age {reported:?}, from {replicas:.2000}"
        ))
    }

    fn agree_with(&self, query: &Query, reply: &Reply) -> bool {
        let ranges = match (query, reply) {
            (Query::Page(page) | Query::List { page, .. }, Reply::Rows(found)) => {
                vec![page.covered(found.next.as_ref())]
            }
            _ => query.keys(),
        };
        let is_read = |row: &&Row| ranges.iter().any(|it: &Range| it.includes(&row.key));
        let stored: Vec<&Row> = self.rows.iter().filter(is_read).collect();
        // The other routes may show the time to live of a session, or none.
        let shows_own_ttl = !matches!(query, Query::Page(_) | Query::Values(_));
        let shows = |shown: &Row, stored: &Row| {
            (&shown.key, &shown.version) == (&stored.key, &stored.version)
                && shown.value.as_ref().map(Bytes::len).or(shown.size) == stored.size
                && (shown.ttl == stored.ttl || !shows_own_ttl)
        };
        match reply {
            Reply::Count(count) => *count == stored.len(),
            Reply::Failed(problem) => problem.status == 404 && stored.is_empty(),
            Reply::Rows(found) => {
                found.rows.len() == stored.len()
                    && (stored.iter()).all(|row| found.rows.iter().any(|it| shows(it, row)))
            }
            _ => false,
        }
    }
}
