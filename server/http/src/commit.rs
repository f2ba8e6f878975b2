//! The responses to a transaction, with results and failures at their places in the request.

use std::collections::BTreeMap;

use trandb_common::{
    Key, Reason, Version,
    limits::SESSION_KEYS_MAX,
    predicate::{Predicates, RangeTest, ValueTest},
    transaction::{List, Place},
    wire::{
        keys::KeyValue,
        ranges::{RangeEntry, RangePage, VersionedRange},
        transaction::{CheckFailure, Found, Octets, ReadResult, TransactionResponse},
    },
};
use trandb_database::transactions::{Committed, Error};
use trandb_engine::{
    FailedCheck, FailedPredicate, Page, RangeRow, ValidTransaction, VersionedValue,
};

use crate::{conflict, errors::too_many_keys, rejection::Rejection};

/// Converts the result of a read or an update.
pub fn key_value((key, found): (&Key, Option<VersionedValue>)) -> KeyValue {
    KeyValue::new(key.clone(), found.map(|found| (found.version, found.value)))
}

/// Converts the result of reading a range.
pub fn range_page(page: Page) -> RangePage {
    let last = page.rows.last().filter(|_| page.has_more);
    let next = last.map(|last| last.key.clone());
    let entry =
        |RangeRow { key, found, ttl }| RangeEntry::new(key, found.version, found.value, ttl);
    let values = page.rows.into_iter().map(entry).collect();
    RangePage::new(
        values,
        next,
        VersionedRange::new(page.covered, page.version),
    )
}

/// The size of the keys and values that a transaction returns, in bytes.
pub fn result_bytes(committed: &Committed) -> u64 {
    read_bytes(
        committed.reads.as_deref().unwrap_or_default(),
        &committed.ranges.pages,
    )
}

/// The size of the values that a read has `found`, and of the keys and values of its `pages`, in bytes.
pub fn read_bytes(found: &[Option<VersionedValue>], pages: &[Page]) -> u64 {
    let reads = found.iter().flatten().map(|found| found.value.len());
    let rows = pages.iter().flat_map(|page| &page.rows);
    let rows = rows.map(|row| row.key.as_bytes().len() + row.found.value.len());
    reads.chain(rows).sum::<usize>() as u64
}

/// The response to the committed transaction `body`.
pub fn response(body: &ValidTransaction, committed: Committed) -> TransactionResponse {
    let operations = body.operations();
    let versions = operations.writes.iter().zip(committed.versions);
    let versions = versions.filter_map(|(write, version)| Some((write.key().clone(), version?)));
    let mut response = TransactionResponse::new(committed.id, BTreeMap::new());
    // `collect` would sort a vector first.
    response.versions.extend(versions);
    let Some(mut found) = committed.reads.map(Vec::into_iter) else {
        response.results_omitted = true;
        return response;
    };
    let read = |(key, found): (&Key, Option<VersionedValue>)| {
        ReadResult::Key(Found {
            key: key.clone(),
            version: found.as_ref().map(|found| found.version),
            value: found.map(|found| Octets::from(found.value)),
        })
    };
    let mut reads: Vec<_> = operations.reads.iter().zip(&mut found).map(read).collect();
    let range_reads = body
        .predicates()
        .into_iter()
        .flat_map(|all| &all.range_reads);
    for (read, page) in range_reads.zip(committed.ranges.pages) {
        reads.insert(
            read.at.min(reads.len()),
            ReadResult::Range(range_page(page)),
        );
    }
    response.reads = Some(reads);
    response.results = operations.updated().zip(found).map(key_value).collect();
    response.deleted = committed.ranges.deleted;
    response
}

/// The response to the failed transaction `body`.
pub fn rejection(body: &ValidTransaction, has_id: bool, error: Error) -> Rejection {
    match (error, body.predicates()) {
        // Without an id a second copy of the request runs as well, and conflicts with the first.
        (Error::Conflict(failed, _), None) if !has_id && !failed.is_empty() => conflict(
            "The versions of some keys do not match the checks. This request changed nothing, but an earlier \
             copy of it may have, if a proxy or client sent one. Read the keys again. With an `id` a \
             transaction takes effect once, however often it is sent.",
            failed,
        ),
        (Error::Conflict(failed, unmet), Some(predicates))
            if !(failed.is_empty() && unmet.is_empty()) =>
        {
            let copy = if has_id {
                ""
            } else {
                ", but an earlier copy of it may have, if a proxy or client sent one"
            };
            let detail =
                format!("The checks in `failed` do not hold. This request changed nothing{copy}.");
            let of_session = session_failure(predicates, &unmet);
            let failed = failed
                .into_iter()
                .map(|one| version_failure(body, predicates, one));
            let unmet = unmet
                .into_iter()
                .filter_map(|one| predicate_failure(predicates, one));
            let mut all: Vec<_> = failed.chain(unmet).collect();
            all.sort_by_key(|(at, _)| *at);
            let conflict =
                Rejection::conflict(detail, all.into_iter().map(|(_, row)| row).collect());
            match of_session {
                Some((reason, advice)) => conflict.with_reason(reason).with_detail(&advice),
                None => conflict,
            }
        }
        (Error::TooManyKeys { range }, Some(all)) => {
            let checks = all.range_checks.iter().map(|one| (List::Checks, one.at));
            let reads = all.range_reads.iter().map(|one| (List::Reads, one.at));
            let deletes = all.range_deletes.iter().map(|one| (List::Writes, one.at));
            let place = checks.chain(reads).chain(deletes).nth(range);
            too_many_keys(place.map(|(list, index)| Place { list, index })).into()
        }
        (Error::Inapplicable { write, error }, Some(predicates)) => {
            let write = predicates.place_of_key_operation(List::Writes, write).index;
            Error::Inapplicable { write, error }.into()
        }
        (error, _) => error.into(),
    }
}

/// The reason and the advice for a conflict, if a session has caused it.
pub fn session_failure(
    predicates: &Predicates,
    unmet: &[FailedPredicate],
) -> Option<(Reason, String)> {
    let has_failed = |at| {
        unmet.iter().any(
            |one| matches!(one, FailedPredicate::Condition { at: failed, .. } if *failed == at),
        )
    };
    let mut failed = predicates
        .conditions
        .iter()
        .filter(|one| has_failed(one.at));
    if failed
        .clone()
        .any(|one| matches!(one.test, ValueTest::SessionAlive(_)))
    {
        let advice =
            "The session has ended, and its keys are deleted or about to be. Open a new one.";
        return Some((Reason::SessionEnded, advice.to_owned()));
    }
    let advice =
        format!("A session may have {SESSION_KEYS_MAX} keys in each shard. Use several sessions.");
    failed
        .any(|one| matches!(one.test, ValueTest::JoinsSession(_)))
        .then_some((Reason::SessionFull, advice))
}

/// The index and the row of a failed check of a key's version.
fn version_failure(
    body: &ValidTransaction,
    predicates: &Predicates,
    failed: FailedCheck,
) -> (usize, CheckFailure) {
    let mut checks = body.operations().checks.iter();
    let index = checks.position(|check| check.key == failed.key);
    let at = predicates
        .place_of_key_operation(List::Checks, index.unwrap_or(0))
        .index;
    let mut row = CheckFailure::of_key(at, failed.key);
    row.expected = failed.expected.as_ref().map(Version::to_string);
    row.actual = failed.actual.as_ref().map(Version::to_string);
    (at, row)
}

/// The index and the row of a failed condition or check of a range.
fn predicate_failure(
    predicates: &Predicates,
    failed: FailedPredicate,
) -> Option<(usize, CheckFailure)> {
    Some(match failed {
        FailedPredicate::Condition { at, actual } => {
            let condition = predicates.conditions.iter().find(|one| one.at == at)?;
            if let Some(session) = condition.test.session() {
                let mut row = CheckFailure::of_session(condition.place(), session);
                row.key = matches!(condition.test, ValueTest::JoinsSession(_))
                    .then(|| condition.key.clone());
                return Some((at, row));
            }
            let mut row = CheckFailure::of_key(at, condition.key.clone());
            row.actual = actual.as_ref().map(Version::to_string);
            (at, row)
        }
        FailedPredicate::Range { at, count, actual } => {
            let check = predicates.range_checks.iter().find(|one| one.at == at)?;
            let mut row = CheckFailure::of_range(at, &check.range, count);
            if let RangeTest::Version(expected) = check.test {
                row.expected = expected.map(|version| version.to_string());
            }
            row.actual = actual.map(|version| version.to_string());
            (at, row)
        }
        FailedPredicate::Claim(_) => return None,
    })
}
