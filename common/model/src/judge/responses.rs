//! The rules for a reply that need no knowledge of the state.

use std::time::Duration;

use super::{History, Record, folders::Folders, loading};
use crate::{
    api::{Call, Claim, Page, Problem, Query, Read, ReadCondition, Reply, Rows, Token, Write},
    spec::{CLAIM_ENDED, CLAIMED},
};

/// The default limits of a listing, of a page with values, and of a deletion.
const LIST_LIMIT: usize = 100;
const PAGE_LIMIT: usize = 1_000;
pub(super) const DELETION_LIMIT: usize = 1_000;

/// The longest call in a calm period. A backup or a snapshot gives up after six seconds.
const CALM_CALL_MAX: Duration = Duration::from_secs(7);

/// The time for which writes may fail after the node that takes a backup has died.
const BACKUP_LOCK_MAX: Duration = Duration::from_secs(3);

/// Checks one reply.
pub(super) fn check(record: &Record, history: &History) -> Result<(), &'static str> {
    let (call, environment) = (&record.request.call, &history.environment);
    let (refusal, sent) = (refusal(record), record.invoked.time);
    ensure(
        record.completed.time <= sent + CALM_CALL_MAX || !environment.is_calm_at(sent),
        "a request hangs without a fault",
    )?;
    match &record.reply {
        Reply::Lost => Ok(()),
        Reply::Malformed(_) => Err("a malformed response"),
        Reply::Failed(problem) if problem.is_transient() => {
            check_transient(record, problem, history)
        }
        // The server finds the prefix of a snapshot before it checks the rights.
        Reply::Failed(problem)
            if problem.status == 410
                && matches!(call, Call::Read(_, Some(_)) | Call::RenewSnapshot(..))
                && refusal != Some(401) =>
        {
            Ok(())
        }
        Reply::Failed(problem) => ensure(
            refusal.map_or_else(
                || is_expected(call, problem),
                |status| status == problem.status,
            ),
            "an unexpected error",
        ),
        // An ended snapshot no longer has a prefix, so the server cannot check the token's rights.
        Reply::Done if refusal == Some(403) && matches!(call, Call::EndSnapshot(_)) => Ok(()),
        _ if refusal.is_some() => Err("a request that must be refused has succeeded"),
        Reply::Claims(claims) => check_claims(claims, record.request.token),
        reply => check_success(call, reply, history),
    }
}

fn check_claims(claims: &[Claim], token: Option<&Token>) -> Result<(), &'static str> {
    let may_read = |claim: &Claim| token.is_none_or(|token| token.reads(&claim.prefix));
    ensure(
        claims.iter().all(may_read),
        "a list has a claim that the token may not read",
    )?;
    ensure(
        claims.is_sorted_by_key(|claim| &claim.prefix),
        "a list of claims has the wrong order",
    )
}

/// The status of a request that must be refused in every state.
pub(super) fn refusal(record: &Record) -> Option<u16> {
    let call = &record.request.call;
    let by_token = record.request.token.and_then(|token| token.refusal(call));
    by_token.or(match call {
        Call::Read(query, Some(snapshot)) => query
            .keys()
            .iter()
            .any(|range| !range.prefix.starts_with(&snapshot.prefix))
            .then_some(400),
        Call::ReuseId(_) => Some(422),
        _ => None,
    })
}

fn ensure(holds: bool, anomaly: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(anomaly) }
}

fn check_transient(
    record: &Record,
    problem: &Problem,
    history: &History,
) -> Result<(), &'static str> {
    let (call, environment) = (&record.request.call, &history.environment);
    let only_frees = match call {
        Call::Read(query, _) => *query != Query::Backup,
        Call::Write(transaction) => {
            transaction.id.is_none() && matches!(transaction.writes[0], Write::Delete(_))
        }
        other => matches!(
            other,
            Call::DeleteMany(_) | Call::EndSnapshot(_) | Call::CloseSession(_)
        ),
    };
    let is_backup = matches!(call, Call::Read(Query::Backup, _));
    // A full budget fails the strict readiness check, whatever the parameter's value.
    let is_strict = matches!(call, Call::Probe(probe) if probe.line.contains("/readyz?strict"));
    match problem.status {
        507 if problem.code == "disk_full" => {
            ensure(environment.has_full_disks, "a disk is full without a cause")
        }
        507 => ensure(
            environment.has_small_budgets && !only_frees,
            "a request is refused for lack of memory",
        ),
        503 if loading::explains(record, problem, history) => Ok(()),
        503 if problem.code == "overloaded" && environment.has_small_budgets => Ok(()),
        503 if problem.reason == "too_many_snapshots" && environment.has_few_snapshots => Ok(()),
        503 if problem.code == "not_ready" && is_strict && environment.has_small_budgets => Ok(()),
        // A backup whose node has crashed keeps the next one out for a minute.
        503 if problem.code == "overloaded" && is_backup && environment.has_restarts => Ok(()),
        503 if problem.code == "lock_timeout" && follows_dead_backup(record, history) => Ok(()),
        // A stale read does not wait for an election.
        503 if ["too_stale", "no_replica"].contains(&&*problem.reason)
            && environment.is_cluster =>
        {
            Ok(())
        }
        // The session has ended, and an overloaded server deletes its keys later.
        504 if matches!(call, Call::CloseSession(_)) && environment.has_small_budgets => Ok(()),
        _ => ensure(
            !environment.is_calm_at(record.invoked.time),
            "a request has failed without a fault",
        ),
    }
}

/// Whether a backup may have lost its node just before a request, while it had locked the shards.
fn follows_dead_backup(record: &Record, history: &History) -> bool {
    let may_hold_locks = |backup: &Record| {
        matches!(backup.request.call, Call::Read(Query::Backup, _))
            && backup.reply == Reply::Lost
            && backup.invoked < record.completed
            && record.invoked.time < backup.completed.time + BACKUP_LOCK_MAX
    };
    history.environment.has_restarts && history.records.iter().any(may_hold_locks)
}

/// Whether some state gives a legal request this error.
fn is_expected(call: &Call, problem: &Problem) -> bool {
    let codes: &[&str] = match call {
        Call::Read(
            Query::Get(_, Some(ReadCondition::Is(sent)))
            | Query::Head(_, Some(ReadCondition::Is(sent))),
            _,
        ) if problem
            .failed
            .iter()
            .any(|(_, current)| current.as_ref() == Some(sent)) =>
        {
            &[]
        }
        Call::Read(Query::Head(_, condition), _) => {
            return problem.status == 404
                || (problem.status == 412 && matches!(condition, Some(ReadCondition::Is(_))));
        }
        Call::Read(Query::Get(_, Some(ReadCondition::Is(_))), _) => {
            &["key_not_found", "precondition_failed"]
        }
        Call::Read(Query::Get(..), _) => &["key_not_found"],
        // One backup runs at a time.
        Call::Read(Query::Backup, _) => &["conflict", "cluster_conflict"],
        Call::Write(_) | Call::Commit(_) | Call::DeleteMany(_) if problem.reason == CLAIMED => {
            &["forbidden"]
        }
        Call::Commit(_) if problem.reason == CLAIM_ENDED => &["forbidden"],
        Call::Write(transaction) | Call::Commit(transaction)
            if transaction.lock().is_some()
                && problem
                    .failed
                    .iter()
                    .any(|(index, _)| index + 1 == transaction.checks.len())
                && !problem.names_earlier_request =>
        {
            &["lock_lost"]
        }
        Call::Write(_) if problem.code == "conflict" => {
            return matches!(
                &*problem.reason,
                "session_ended" | "session_full" | "session_required"
            );
        }
        Call::Write(_) => &[
            "precondition_failed",
            "key_not_found",
            "not_an_integer",
            "integer_overflow",
            "value_too_large",
        ],
        Call::Commit(_) => &[
            "conflict",
            "transaction_too_large",
            "key_not_found",
            "not_an_integer",
            "integer_overflow",
            "value_too_large",
        ],
        Call::Status(_) => &["transaction_not_found"],
        Call::RenewSession(_) => return problem.reason == "session_ended",
        Call::Probe(probe) => probe.errors,
        _ => &[],
    };
    codes.contains(&problem.code.as_str())
}

fn check_success(call: &Call, reply: &Reply, history: &History) -> Result<(), &'static str> {
    if let Reply::Rows(rows @ Rows { age: None, .. }) = reply {
        let is_held = call.hold().is_some() && rows.next.is_some();
        ensure(
            rows.snapshot.is_some() == is_held,
            "a page has a needless snapshot, or lacks one",
        )?;
    }
    match (call, reply) {
        (Call::Read(Query::Get(_, condition) | Query::Head(_, condition), _), reply) => {
            let fits = match (condition, reply) {
                (Some(ReadCondition::IsNot(sent)), Reply::NotModified(version)) => sent == version,
                (Some(ReadCondition::IsNot(sent)), Reply::Rows(found)) => {
                    found.rows[0].version.as_ref() != Some(sent)
                }
                (Some(ReadCondition::Is(sent)), Reply::Rows(found)) => {
                    found.rows[0].version.as_ref() == Some(sent)
                }
                (_, reply) => matches!(reply, Reply::Rows(_)),
            };
            ensure(fits, "a read ignores its condition")
        }
        (Call::Read(Query::Page(page), _), Reply::Rows(rows)) => {
            check_page(page, PAGE_LIMIT, rows, history)
        }
        (
            Call::Read(
                Query::List {
                    page, delimiters, ..
                },
                _,
            ),
            Reply::Rows(rows),
        ) => {
            if delimiters.is_empty() && rows.folders.is_empty() {
                return check_page(page, LIST_LIMIT, rows, history);
            }
            Folders { page, delimiters }.check(rows, LIST_LIMIT)
        }
        (Call::Write(transaction) | Call::Commit(transaction), Reply::Committed(committed)) => {
            ensure(
                may_omit_results(call, history) || !committed.are_results_omitted,
                "small results were omitted",
            )?;
            ensure(
                committed.receipt.is_some() == transaction.id.is_some(),
                "a response has a receipt without an id, or an id without a receipt",
            )?;
            transaction
                .reads
                .iter()
                .zip(&committed.reads)
                .try_for_each(|(read, rows)| match read {
                    Read::Key(_) => Ok(()),
                    Read::Page(page) => check_page(page, usize::MAX, rows, history),
                })
        }
        (Call::DeleteMany(page), Reply::Deleted(deleted, remaining, next)) => {
            let fits = *deleted <= page.limit.unwrap_or(DELETION_LIMIT)
                && next.is_some() == (*deleted > 0 && *remaining > 0);
            ensure(fits, "a deletion has the wrong length")
        }
        (Call::OpenSession(ttl, _), Reply::Session(_, granted)) => {
            ensure(ttl == granted, "a session has another time to live")
        }
        (Call::RenewSession(session), Reply::Session(id, _)) => {
            ensure(session.id == *id, "another session is renewed")
        }
        (Call::Abort(_), Reply::Outcome(outcome)) => {
            ensure(outcome.is_some(), "an abort has no outcome")
        }
        (Call::Probe(probe), _) => ensure(
            probe.errors.is_empty(),
            "a request that must be refused has succeeded",
        ),
        _ => Ok(()),
    }
}

/// Whether the response to a committed call may lack its results.
fn may_omit_results(call: &Call, history: &History) -> bool {
    let environment = &history.environment;
    let copies = history
        .records
        .iter()
        .filter(|other| other.request.call == *call);
    match call.id() {
        Some(_) if !environment.has_faults && copies.count() == 1 => false,
        Some(_) => {
            environment.has_large_results
                || environment.retains_few_results
                || environment.has_small_budgets
        }
        None => environment.has_faults,
    }
}

/// Checks the order, the length and the bounds of a page.
fn check_page(
    page: &Page,
    default_limit: usize,
    found: &Rows,
    history: &History,
) -> Result<(), &'static str> {
    let (rows, limit) = (&found.rows, page.limit.unwrap_or(default_limit));
    let is_sorted = rows.is_sorted_by(|one, next| {
        if page.is_reverse {
            one.key > next.key
        } else {
            one.key < next.key
        }
    });
    let has_values = rows.iter().all(|row| row.value.is_some());
    let may_end_early = history.environment.has_short_pages && has_values && limit != usize::MAX;
    let ends_well = match &found.next {
        Some(next) => {
            (rows.len() == limit || (rows.len() < limit && may_end_early))
                && rows.last().is_some_and(|last| last.key == *next)
        }
        None => rows.len() <= limit,
    };
    ensure(is_sorted, "a page has the wrong order")?;
    ensure(ends_well, "a page has the wrong length")?;
    let covered = page.covered(found.next.as_ref());
    ensure(
        rows.iter().all(|row| page.covered(None).includes(&row.key)),
        "a page has a key outside its range",
    )?;
    let names_its_range = found.covered.as_ref().is_none_or(|(named, version)| {
        version.is_none() == rows.is_empty()
            && history
                .keys()
                .all(|key| named.includes(key) == covered.includes(key))
    });
    ensure(
        names_its_range,
        "the `range` of a page is not the range that it covers",
    )
}
