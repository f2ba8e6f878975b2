//! Carries out the write of one key: as a plain command, or as a transaction if it has an id, a session or a lock.

use http::HeaderMap;
use trandb_common::{
    ErrorCode, Problem, SessionId, TransactionId, limits::LOCK_WAIT_MAX, predicate::Predicates,
};
use trandb_database::{self as database, Database, Shards, transactions};
use trandb_engine::{Check, Mutation, Reply, TransactionOps, ValidTransaction};
use trandb_security::Principal;

use crate::{
    commit::session_failure,
    headers::{self, Preconditions, Unmatchable},
    held_locks,
    rejection::Rejection,
};

/// The headers that turn the write of one key into a transaction.
#[derive(Debug, Default)]
pub struct WriteOptions {
    /// The id under which the write takes effect once.
    pub id: Option<TransactionId>,
    /// The session whose end deletes the key.
    pub session: Option<SessionId>,
    /// The locks that the write needs.
    pub locks: Vec<Check>,
}

impl WriteOptions {
    /// Parses the headers of a write, and checks the client's right to its session and its locks. Returns `None` for a plain write.
    ///
    /// Boxed, so that a plain write reserves no space for them.
    pub fn parse(
        headers: &HeaderMap,
        principal: &Principal,
    ) -> Result<Option<Box<Self>>, Rejection> {
        headers::reject_unsupported(headers)?;
        let (id, session) = (
            headers::idempotency_key(headers)?,
            headers::session(headers)?,
        );
        if let Some(problem) = session.and_then(|session| principal.session_refusal(session)) {
            return Err(problem.into());
        }
        let locks = held_locks::parse(headers, principal)?;
        let is_plain = id.is_none() && session.is_none() && locks.is_empty();
        Ok((!is_plain).then(|| Box::new(Self { id, session, locks })))
    }
}

/// Carries out `mutation`. The reply is `Written`, `Updated`, or anything else for a write without a new version.
pub async fn write<S: Shards>(
    database: &Database<S>,
    options: Option<Box<WriteOptions>>,
    preconditions: Preconditions,
    mutation: Mutation,
) -> Result<Reply, Rejection> {
    match options {
        None => {
            let written = database.write(mutation, preconditions.condition).await;
            written.map_err(|error| write_rejection(error, preconditions.unmatchable))
        }
        // Boxed, so that a plain write does not reserve space for this future.
        Some(options) => Box::pin(transact(database, *options, preconditions, mutation)).await,
    }
}

/// Converts the error of a plain write. `unmatchable` describes its `If-Match`.
fn write_rejection(error: database::Error, unmatchable: Option<Unmatchable>) -> Rejection {
    match (error, unmatchable) {
        (database::Error::PreconditionFailed(current), Some(why)) => {
            Rejection::precondition_failed(current)
                .with_detail("This request changed nothing.")
                .with_detail(why.advice())
        }
        _ => error.into(),
    }
}

/// Like [`write`](fn@write), for a write with options.
pub async fn transact<S: Shards>(
    database: &Database<S>,
    options: WriteOptions,
    preconditions: Preconditions,
    write: Mutation,
) -> Result<Reply, Rejection> {
    let (key, id) = (write.key().clone(), options.id);
    let body = to_transaction(options, preconditions, write)?;
    let transaction = transactions::TransactionSpec {
        id,
        body: body.clone(),
        timeout: LOCK_WAIT_MAX,
    };
    let result = database.transact(transaction).await;
    if let Err(error) = &result
        && let Some(lost) = held_locks::loss(&body, error)
    {
        return Err(lost);
    }
    let (failed, unmet) = match result {
        Ok(transactions::Committed {
            versions, reads, ..
        }) => {
            return Ok(
                match (reads.and_then(|mut reads| reads.pop()?), &versions[..]) {
                    (Some(result), _) => Reply::Updated(result),
                    (None, [Some(version)]) => Reply::Written(*version),
                    (None, _) => Reply::Ack,
                },
            );
        }
        Err(transactions::Error::Inapplicable { error, .. }) => {
            return Err(database::Error::Inapplicable(error).into());
        }
        Err(transactions::Error::Conflict(failed, unmet)) => (failed, unmet),
        Err(error) => return Err(error.into()),
    };
    if let Some((reason, advice)) = body
        .predicates()
        .and_then(|all| session_failure(all, &unmet))
    {
        let detail = format!("{advice} This request changed nothing.");
        return Err(Rejection::new(ErrorCode::Conflict, detail).with_reason(reason));
    }
    if let Some(failed) = failed.first() {
        return Err(Rejection::precondition_failed(failed.actual)
            .with_detail("This request changed nothing. Read the key again."));
    }
    if id.is_none() {
        // The reply with the failed check was lost.
        return Err(transactions::Error::ShardUnavailable.into());
    }
    let found = database.get(&key).await?;
    let detail = "An earlier request with this Idempotency-Key failed, and the key cannot be used again. \
        Send this request with a new one.";
    Err(Problem::new(ErrorCode::PreconditionFailed, detail)
        .with_current_version(found.map(|found| found.version))
        .into())
}

/// Converts a write into a transaction of that write, its condition, its session and its locks.
fn to_transaction(
    options: WriteOptions,
    preconditions: Preconditions,
    write: Mutation,
) -> Result<ValidTransaction, Rejection> {
    let key = write.key().clone();
    let version = headers::single_version(preconditions)?;
    let check = version.map(|version| Check {
        key: key.clone(),
        version,
    });
    let mut predicates = Predicates::default();
    match options.session {
        Some(session) if write.sets_value() => predicates.join_session(0, key, session),
        Some(_) => return Err(headers::session_unsupported()),
        None => {}
    }
    let operations = TransactionOps {
        checks: check.into_iter().collect(),
        reads: Vec::new(),
        writes: vec![write],
    };
    let body = ValidTransaction::with_predicates(operations, predicates);
    Ok(body
        .map_err(|error| Problem::from(&error))?
        .guarded_by(options.locks))
}
