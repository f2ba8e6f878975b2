//! The key or the prefix of the operation that the server has refused.

use trandb_common::{predicate::Predicates, wire::transaction::TransactionRequest};

use crate::{Error, TransactionOps};

/// Adds the operation's key to an error in which the server names only a place, such as `writes[2]`.
pub(super) fn name_subject(
    error: Error,
    operations: &TransactionOps,
    predicates: &Predicates,
) -> Error {
    let problem = error.problem().filter(|problem| problem.failed.is_none());
    let place = problem.and_then(|problem| problem.at.as_deref());
    let subject = place.and_then(|place| {
        subject_at(place, &TransactionRequest::new(None, operations, predicates))
    });
    error.with_subject(subject)
}

fn subject_at(place: &str, request: &TransactionRequest) -> Option<String> {
    let (list, rest) = place.split_once('[')?;
    let index = rest.split_once(']')?.0.parse().ok()?;
    let row = match list {
        "checks" => serde_json::to_value(request.checks.iter().nth(index)?),
        "reads" => serde_json::to_value(request.reads.iter().nth(index)?),
        "writes" => serde_json::to_value(request.writes.iter().nth(index)?),
        _ => return None,
    };
    let row = row.ok()?;
    let named = |kind| Some(format!("{kind} {:?}", row.get(kind)?.as_str()?));
    named("key").or_else(|| named("prefix"))
}
