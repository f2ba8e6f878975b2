//! Arbitrary bodies of transactions: accepted ones mean the same in both formats.

use serde::de::DeserializeOwned;
use trandb_common::{
    Key, Mutation, TransactionOps, Value,
    limits::{
        RANGE_KEYS_MAX, TRANSACTION_BYTES_MAX, TRANSACTION_OPERATIONS_MAX, TRANSACTION_RANGES_MAX,
    },
    predicate::{Predicates, ValueTest},
    wire::transaction::{CommitRequest, TransactionRequest},
};

/// The first byte selects the format. The rest is the body.
pub fn transaction_body(data: &[u8]) {
    let Some((format, body)) = data.split_first() else {
        return;
    };
    let is_json = format.is_multiple_of(2);
    let request = parse::<TransactionRequest>(is_json, body);
    // The type without conditions and ranges accepts a subset, with the same meaning.
    if let Some(Ok(operations)) = parse::<CommitRequest>(is_json, body).map(|keys| keys.check()) {
        let checked = request.as_ref().map(TransactionRequest::check);
        assert_eq!(checked, Some(Ok((operations, Predicates::default()))));
    }
    let Some(request) = request else { return };
    let checked = request.check().and_then(|(operations, predicates)| {
        predicates.validate(&operations)?;
        Ok((operations, predicates))
    });
    let acknowledged = request.check_acknowledged();
    if let Ok(acknowledged) = &acknowledged {
        assert!(acknowledged.len() <= TRANSACTION_OPERATIONS_MAX);
        assert_eq!(acknowledged.len(), request.acknowledged.len());
    }
    if let Err(error) = &checked {
        // Errors report the amount that exceeds a limit, and start with the invalid element.
        if let Some((limit, actual)) = error.limit() {
            assert!(actual > limit, "{error}");
        }
        let place = error.place().map(|place| place.to_string());
        assert!(place.is_none_or(|place| error.to_string().starts_with(&place)));
    }
    if let Ok((operations, predicates)) = &checked {
        assert_is_legal(operations, predicates);
        assert_ranges_are_legal(operations, predicates);
        let again = TransactionRequest::new(None, operations, predicates);
        assert_eq!(again.check(), checked);
    }
    // Excess elements are counted, but not stored.
    let lists = [
        request.checks.len(),
        request.reads.len(),
        request.writes.len(),
        request.acknowledged.len(),
    ];
    if lists
        .iter()
        .any(|length| *length > TRANSACTION_OPERATIONS_MAX)
    {
        assert!(checked.is_err() || acknowledged.is_err());
        return;
    }
    let json = serde_json::to_vec(&request).expect("JSON");
    let cbor = minicbor_serde::to_vec(&request).expect("CBOR");
    for again in [
        serde_json::from_slice::<TransactionRequest>(&json).expect("its own JSON"),
        minicbor_serde::from_slice(&cbor).expect("its own CBOR"),
    ] {
        assert_eq!(again, request);
        assert_eq!(again.check(), request.check());
    }
}

fn parse<T: DeserializeOwned>(is_json: bool, body: &[u8]) -> Option<T> {
    if is_json {
        serde_json::from_slice(body).ok()
    } else {
        minicbor_serde::from_slice(body).ok()
    }
}

fn assert_ranges_are_legal(operations: &TransactionOps, predicates: &Predicates) {
    assert!(predicates.ranges().count() <= TRANSACTION_RANGES_MAX);
    let mut limits = predicates.range_reads.iter().filter_map(|read| read.limit);
    assert!(limits.all(|limit| (1..=RANGE_KEYS_MAX).contains(&limit)));
    for (earlier_deletes, delete) in predicates.range_deletes.iter().enumerate() {
        assert!(delete.range.bytes() > 0, "a deletion of all keys");
        let (before, after) = operations.writes.split_at(delete.at - earlier_deletes);
        let is_deleted = |write: &&Mutation| delete.range.contains(write.key());
        assert_eq!(before.iter().find(is_deleted), None);
        for write in after.iter().filter(is_deleted) {
            assert!(matches!(
                write,
                Mutation::Put { .. } | Mutation::PutExpiring { .. }
            ));
        }
    }
}

fn assert_is_legal(operations: &TransactionOps, predicates: &Predicates) {
    let keys = |keys: Vec<&str>| -> usize {
        let mut sorted = keys.clone();
        sorted.sort_unstable();
        sorted.dedup();
        assert_eq!(sorted.len(), keys.len(), "a key twice in one list");
        for key in &keys {
            assert!((1..=1024).contains(&key.len()) && !matches!(*key, "." | ".."));
        }
        keys.iter().map(|key| key.len()).sum()
    };
    let count = operations.checks.len() + operations.reads.len() + operations.writes.len();
    let implied = predicates.conditions.iter().filter(|one| one.is_implied());
    assert!(
        (1..=TRANSACTION_OPERATIONS_MAX).contains(&(count + predicates.len() - implied.count()))
    );
    for (key, session) in predicates.joins() {
        let mut writes = operations.writes.iter();
        assert!(writes.any(|write| write.key() == key && write.sets_value()));
        let mut tests = predicates.conditions.iter().map(|one| &one.test);
        assert!(tests.any(|test| *test == ValueTest::SessionAlive(session)));
    }
    let values = operations.writes.iter().filter_map(|write| write.value());
    let bytes = keys(operations.checks.iter().map(|c| c.key.as_str()).collect())
        + keys(operations.reads.iter().map(Key::as_str).collect())
        + keys(operations.writes.iter().map(|w| w.key().as_str()).collect())
        + values.map(Value::len).sum::<usize>();
    assert!(bytes + predicates.bytes() <= TRANSACTION_BYTES_MAX);
}
