//! `POST /transactions`, `GET /transactions/{id}`, `POST /transactions/{id}/abort`.

use std::sync::Arc;

use axum::{
    Extension,
    extract::{Request, State},
};
use http::{Response, request};
#[cfg(test)]
use trandb_common::wire::transaction::{TransactionRequest, TransactionResponse};
use trandb_common::{
    ErrorCode, Problem, Reason, TransactionId,
    claim::{Claim, ClaimAction},
    wire::transaction::{Decision, Status},
};
use trandb_database::{
    ReadSet, Shards,
    transactions::{self, Error, TransactionSpec},
};
use trandb_engine::ValidTransaction;
use trandb_http::{
    HandlerFuture, RequestBody, ResponseBody,
    commit::{rejection, response, result_bytes},
    commit_request::{Acknowledged, CommitHead, parse_body, parse_commit_head, reject_query},
    encode::{encode_read_response, encode_response, encode_write_response},
    headers, held_locks,
    in_flight::Permit,
    rejection::{Rejection, with_receipt},
    results::Demand,
    upload,
};
use trandb_security::{AuditedClaim, Principal, Right, Unfinished};

use super::{Call, Inner};

/// Parses the id in the path of a request for one transaction, which has no conditions.
pub(super) fn parse_id(head: &request::Parts) -> Result<TransactionId, Rejection> {
    let id = head.uri.path().split('/').nth(2).unwrap_or_default();
    let id = id.parse().map_err(|error| {
        Rejection::new(
            ErrorCode::TransactionNotFound,
            format!("{id:?} is not a transaction id: {error}."),
        )
    })?;
    headers::reject_conditions(&head.method, &head.headers)?;
    Ok(id)
}

#[cfg_attr(test, utoipa::path(
    post, path = "/transactions", tag = "transactions", operation_id = "commit",
    summary = "Change several keys atomically",
    description = "Reads and checks of keys and ranges see the state at the commit, before its writes. \
        With an id, in the body \
        or as Idempotency-Key, the transaction may be repeated and takes effect once. The response has the \
        format of the request. That may also be application/cbor, in which values are byte strings.",
    // Generators of clients refuse a request body in CBOR.
    request_body(content = TransactionRequest, content_type = "application/json"),
    responses(
        (status = 200, description = "The transaction was committed",
            content((TransactionResponse = "application/json"), (TransactionResponse = "application/cbor")),
            headers(("Cache-Control" = String, description = "`no-store`"))),
    ),
))]
pub(super) async fn commit<S: Shards>(
    State(inner): State<Arc<Inner<S>>>,
    Extension(principal): Extension<Principal>,
    request: Request,
) -> Result<Response<ResponseBody>, Rejection> {
    reject_query(request.uri().query())?;
    let head = parse_commit_head(request.headers())?;
    let locks = held_locks::parse(request.headers(), &principal)?;
    let audited = request.extensions().get::<AuditedClaim>().cloned();
    let mut body = request.into_body();
    let (bytes, permit) = read_body(&inner, &mut body).await?;
    let mut parsed = parse_body(head, &bytes)?;
    drop(bytes);
    parsed.0.body = parsed.0.body.guarded_by(locks);
    if let Some((audited, (claim, action))) = audited.zip(claim_change(&parsed.0)) {
        audited.get_or_init(|| (claim.clone(), action));
    }
    begin(inner, head, parsed, permit, &principal)?.await
}

/// The claim that a transaction takes or ends.
pub(super) fn claim_change(transaction: &TransactionSpec) -> Option<(&Claim, ClaimAction)> {
    let predicates = transaction.body.predicates();
    predicates.filter(|all| all.changes_claim())?.claim()
}

/// Authorizes a transaction, takes its acknowledgements, and returns its handler. After an error nothing has happened.
pub(super) fn begin<S: Shards>(
    inner: Arc<Inner<S>>,
    head: CommitHead,
    (transaction, mut acknowledged): (TransactionSpec, Acknowledged),
    permit: Permit,
    principal: &Principal,
) -> Result<HandlerFuture, Rejection> {
    if let Some(problem) = refusal(principal, &transaction.body) {
        return Err(problem.into());
    }
    // Ignore forbidden keys instead of refusing the request: a client also acknowledges its refused transactions.
    acknowledged
        .by_key
        .retain(|(_, key)| principal.has_right(Right::Check, key));
    if !acknowledged.by_key.is_empty() {
        inner.database.acknowledge(acknowledged.by_key);
    }
    if !acknowledged.receipts.is_empty() {
        inner.database.hand_back(acknowledged.receipts);
    }
    let unfinished = principal
        .share()
        .map(|share| share.begin_operations(transaction.body.keys().count()));
    Ok(Box::pin(run(inner, transaction, head, permit, unfinished)))
}

/// Runs a transaction once there is room for its results, and encodes them.
async fn run<S: Shards>(
    inner: Arc<Inner<S>>,
    transaction: TransactionSpec,
    head: CommitHead,
    mut permit: Permit,
    _unfinished: Option<Unfinished>,
) -> Result<Response<ResponseBody>, Rejection> {
    let body = transaction.body.clone();
    let (has_id, format) = (transaction.id.is_some(), head.format);
    let claim_action = body.predicates().and_then(|all| Some(all.claim()?.1));
    let is_gated = claim_action.is_none() && !head.accepts_partial;
    let reads = is_gated.then_some(ReadSet::Transaction(&body));
    let receipt = transaction
        .id
        .map(|id| inner.database.receipt(id, &body.home_key()));
    let in_flight = &inner.in_flight;
    let room = async {
        permit.book_work(body.keys())?;
        in_flight.check_leaders(&inner.database, body.keys(), Some(&body))?;
        inner.database.check_loaded(reads).await?;
        let demand = Demand::of_transaction(&body, has_id);
        let places = in_flight.admit(&mut permit, &inner.database, demand);
        Ok::<_, Rejection>(places.await?)
    };
    let committed = match room.await {
        Ok(_places) => inner.database.transact(transaction).await,
        // The results of a repeat are small, and need no room.
        Err(refusal) => Box::pin(inner.database.recall(transaction))
            .await
            .ok_or(refusal)?,
    };
    if claim_action == Some(ClaimAction::Take) && committed.is_ok() {
        Box::pin(inner.database.announce_claim()).await;
    } else if !has_id && !body.has_writes() {
        inner.database.check_loaded(reads).await?;
    }
    let response = match committed {
        Ok(committed) if has_id || body.has_writes() => {
            let bytes = result_bytes(&committed);
            let make_body = || response(&body, committed);
            Ok(encode_write_response(in_flight, permit, format, bytes, make_body).await)
        }
        Ok(committed) => {
            let bytes = result_bytes(&committed);
            encode_read_response(permit, format, bytes, || response(&body, committed))
        }
        Err(error) => {
            let lost = held_locks::loss(&body, &error);
            Err(lost.unwrap_or_else(|| rejection(&body, has_id, error).counted(in_flight)))
        }
    };
    with_receipt(response, receipt)
}

/// Returns the error for the first operation to which the client lacks the right.
pub(super) fn refusal(principal: &Principal, body: &ValidTransaction) -> Option<Problem> {
    match body.predicates() {
        Some(predicates) => principal.body_refusal(body.operations(), predicates),
        None => principal.transaction_refusal(body.operations()),
    }
}

/// Reads a whole body within the limits on size and time.
pub(super) async fn read_body<S: Shards>(
    inner: &Inner<S>,
    body: &mut impl RequestBody,
) -> Result<(Vec<u8>, Permit), Rejection> {
    let limit = inner.settings.limits.transaction_body_bytes_max;
    let timeout = inner.settings.body_timeout;
    let too_large = |actual| body_too_large(limit, actual);
    upload::read_bytes(body, &inner.in_flight, timeout, limit, too_large).await
}

fn body_too_large(limit: u64, actual: Option<u64>) -> Rejection {
    let detail = format!(
        "The body of a transaction may have at most {limit} bytes. This request changed nothing."
    );
    let mut problem = Problem::new(ErrorCode::TransactionTooLarge, detail);
    (problem.limit, problem.actual) = (Some(limit), actual);
    problem.into()
}

#[cfg_attr(test, utoipa::path(
    get, path = "/transactions/{id}", tag = "transactions", operation_id = "transaction_status",
    summary = "Outcome of a transaction",
    params(("id" = String, Path, format = "uuid", description = "Id of the transaction")),
    responses(
        (status = 200, description = "The outcome, as far as it is known", body = Status,
            headers(("Cache-Control" = String, description = "`no-store`"))),
    ),
))]
pub(super) async fn status<S: Shards>(call: Call<S>) -> Result<Response<ResponseBody>, Rejection> {
    let id = parse_id(&call.head)?;
    let status = call.inner.database.transaction_status(id).await;
    let outcome = match status.map_err(|error| status_unknown(&error))? {
        Some(status) => decision(status),
        None => {
            return Err(Rejection::new(
                ErrorCode::TransactionNotFound,
                "No transaction with this id is known. Outcomes are kept for a limited time.",
            ));
        }
    };
    Ok(encode_response(&call.inner.in_flight, &Status { outcome }))
}

#[cfg_attr(test, utoipa::path(
    post, path = "/transactions/{id}/abort", tag = "transactions",
    operation_id = "abort_transaction",
    summary = "Abort a transaction",
    description = "Aborts the transaction unless it is committed. The response is final: after not_committed \
        the transaction is never committed, even if its request arrives later.",
    params(("id" = String, Path, format = "uuid", description = "Id of the transaction")),
    responses(
        (status = 200, description = "committed or not_committed", body = Status,
            headers(("Cache-Control" = String, description = "`no-store`"))),
    ),
))]
pub(super) async fn abort<S: Shards>(call: Call<S>) -> Result<Response<ResponseBody>, Rejection> {
    let id = parse_id(&call.head)?;
    let status = call.inner.database.abort_transaction(id).await;
    let outcome = decision(status.map_err(|error| status_unknown(&error))?);
    Ok(encode_response(&call.inner.in_flight, &Status { outcome }))
}

/// The error for a transaction whose outcome the reachable shards do not know.
pub(super) fn status_unknown(error: &Error) -> Rejection {
    let no_response =
        "Some shards did not respond, so the outcome of the transaction is unknown. Try again.";
    let (code, detail) = match error {
        Error::Overloaded => (
            ErrorCode::Overloaded,
            "A shard has no room for another outcome, so the transaction could not be aborted, and its outcome \
             is unknown. Try again later: outcomes are kept for ten minutes.",
        ),
        Error::LockTimeout => (ErrorCode::LockTimeout, no_response),
        Error::DiskFull => (
            ErrorCode::DiskFull,
            "The server's disk is full, so the transaction could not be aborted, and its outcome is unknown. \
             Free space on the disk that holds the data directory, then try again.",
        ),
        _ => (ErrorCode::ShardUnavailable, no_response),
    };
    let rejection = Rejection::new(code, detail).with_outcome_unknown();
    match error {
        Error::Overloaded => rejection.with_reason(Reason::OutcomesFull),
        _ => rejection,
    }
}

fn decision(status: transactions::Status) -> Decision {
    match status {
        transactions::Status::Committed => Decision::Committed,
        transactions::Status::NotCommitted => Decision::NotCommitted,
        transactions::Status::InProgress => Decision::InProgress,
    }
}
