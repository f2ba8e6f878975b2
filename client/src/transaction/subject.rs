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
        subject_at(
            place,
            &TransactionRequest::new(None, operations, predicates),
        )
    });
    error.with_subject(subject)
}

fn subject_at(place: &str, request: &TransactionRequest) -> Option<String> {
    let (list, rest) = place.split_once('[')?;
    let index: usize = rest.split_once(']')?.0.parse().ok()?;
    let request = serde_json::to_value(request).ok()?;
    let row = request.get(list)?.get(index)?;
    let named = |kind| Some(format!("{kind} {:?}", row.get(kind)?.as_str()?));
    named("key").or_else(|| named("prefix"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Key, Mutation};

    #[test]
    fn place_yields_its_key() {
        let key = |text| Key::new(text).unwrap();
        let operations = TransactionOps {
            reads: vec![key("a"), key("b")],
            writes: vec![Mutation::Delete { key: key("c") }],
            ..TransactionOps::default()
        };
        let request = TransactionRequest::new(None, &operations, &Predicates::default());
        let subject = |place| subject_at(place, &request);
        assert_eq!(subject("reads[1]").unwrap(), r#"key "b""#);
        assert_eq!(subject("writes[0].key").unwrap(), r#"key "c""#);
        assert_eq!(subject("writes[1]"), None);
    }
}
