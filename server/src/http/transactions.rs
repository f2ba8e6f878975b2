//! `POST /transactions`, `GET /transactions/{id}`, `POST /transactions/{id}/abort`.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use axum::{
    Extension,
    extract::{Request, State},
};
use http::{
    HeaderMap, HeaderValue, Response,
    header::{CACHE_CONTROL, CONTENT_TYPE},
    request,
};
use serde::Serialize;
use trandb_common::{
    ErrorCode, Problem, TransactionId,
    limits::{TRANSACTION_TIMEOUT_DEFAULT, TRANSACTION_TIMEOUT_MAX},
    wire::transaction::{
        CBOR_CONTENT_TYPE, Decision, JSON_CONTENT_TYPE, Status, TransactionRequest,
        TransactionResponse,
    },
};
use trandb_database::{
    Shards,
    transactions::{self, Error},
};
use trandb_engine::ValidTransaction;
use trandb_http::{
    RequestBody, ResponseBody, headers, in_flight::Permit, json, rejection::Rejection, upload,
};
use trandb_security::{Principal, Right};

use super::Inner;

/// The format of a request body and of its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Json,
    Cbor,
}

/// Parsed headers of a commit request.
#[derive(Debug, Clone, Copy)]
pub(super) struct CommitHead {
    format: Format,
    /// The `Idempotency-Key`.
    id: Option<TransactionId>,
}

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

pub(super) fn parse_commit_head(headers: &HeaderMap) -> Result<CommitHead, Rejection> {
    let format = match headers::media_type(headers) {
        Some(sent) if sent.eq_ignore_ascii_case(JSON_CONTENT_TYPE) => Format::Json,
        Some(sent) if sent.eq_ignore_ascii_case(CBOR_CONTENT_TYPE) => Format::Cbor,
        _ => {
            return Err(Rejection::new(
                ErrorCode::UnsupportedMediaType,
                "A transaction needs Content-Type: application/json or application/cbor. This request \
                 changed nothing.",
            ));
        }
    };
    headers::reject_unsupported_in_transaction(headers)?;
    let id = headers::idempotency_key(headers)?;
    Ok(CommitHead { format, id })
}

#[utoipa::path(
    post, path = "/transactions", tag = "transactions", operation_id = "commit",
    summary = "Change several keys atomically",
    description = "Reads and checks of keys and ranges see the state at the commit, before its writes. \
        With an id, in the body \
        or as Idempotency-Key, the transaction may be repeated and takes effect once. The response has the \
        format of the request. In application/cbor values are byte strings.",
    request_body(content(
        (TransactionRequest = "application/json"),
        (TransactionRequest = "application/cbor"),
    )),
    responses(
        (status = 200, description = "The transaction was committed",
            content((TransactionResponse = "application/json"), (TransactionResponse = "application/cbor")),
            headers(("Cache-Control" = String, description = "`no-store`"))),
    ),
)]
pub(super) async fn commit<S: Shards>(
    State(inner): State<Arc<Inner<S>>>,
    Extension(principal): Extension<Principal>,
    request: Request,
) -> Result<Response<ResponseBody>, Rejection> {
    let head = parse_commit_head(request.headers())?;
    let mut body = request.into_body();
    let (bytes, permit) = read_body(&inner, &mut body).await?;
    let (transaction, mut acknowledged) = parse_body(head, &bytes)?;
    drop(bytes);
    let body = transaction.body.clone();
    if let Some(problem) = refusal(&principal, &body) {
        return Err(problem.into());
    }
    // No refusal: a client also acknowledges its refused transactions.
    acknowledged.retain(|(_, key)| principal.has_right(Right::Check, key));
    inner.database.acknowledge(acknowledged);
    let has_id = transaction.id.is_some();
    let committed = inner.database.transact(transaction).await;
    drop(permit);
    match committed {
        Ok(committed) => {
            let response = trandb_http::commit::response(&body, committed);
            Ok(encode_response(&inner, head.format, &response))
        }
        Err(error) => Err(trandb_http::commit::rejection(&body, has_id, error)),
    }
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

type Acknowledged = Vec<(TransactionId, trandb_common::Key)>;

pub(super) fn parse_body(
    head: CommitHead,
    bytes: &[u8],
) -> Result<(transactions::TransactionSpec, Acknowledged), Rejection> {
    let malformed = |error: String| {
        Rejection::new(
            ErrorCode::MalformedBody,
            format!("The body is not a valid transaction: {error}. This request changed nothing."),
        )
    };
    let request: TransactionRequest = match head.format {
        // One UTF-8 check of the whole body is faster than one per string.
        Format::Json => json::decode_utf8(bytes)
            .map_err(|reason| malformed(reason.to_owned()))
            .and_then(|text| {
                serde_json::from_str(text).map_err(|error| malformed(error.to_string()))
            })?,
        Format::Cbor => parse_cbor(bytes).map_err(malformed)?,
    };
    let invalid = |error| Rejection::from(Problem::from(&error));
    let body = request
        .check()
        .and_then(|(keys, predicates)| ValidTransaction::with_predicates(keys, predicates))
        .map_err(invalid)?;
    let acknowledged = request.check_acknowledged().map_err(invalid)?;
    let timeout = request
        .timeout_ms
        .map_or(TRANSACTION_TIMEOUT_DEFAULT, Duration::from_millis);
    let transaction = transactions::TransactionSpec {
        id: reconcile_ids(head.id, request.id)?,
        body,
        timeout: timeout.min(TRANSACTION_TIMEOUT_MAX),
    };
    Ok((transaction, acknowledged))
}

/// The id of a transaction, which may be in the head, in the body or in both.
fn reconcile_ids(
    of_head: Option<TransactionId>,
    of_body: Option<TransactionId>,
) -> Result<Option<TransactionId>, Rejection> {
    match (of_head, of_body) {
        (Some(head), Some(body)) if head != body => Err(Rejection::new(
            ErrorCode::InvalidHeader,
            format!(
                "The Idempotency-Key {head} differs from the `id` {body} in the body. Send only one of them, \
                 or the same id twice. This request changed nothing."
            ),
        )),
        _ => Ok(of_head.or(of_body)),
    }
}

/// Parses one CBOR item without trailing bytes.
fn parse_cbor(bytes: &[u8]) -> Result<TransactionRequest, String> {
    let mut deserializer = minicbor_serde::Deserializer::new(bytes);
    let request = serde::Deserialize::deserialize(&mut deserializer)
        .map_err(|error: minicbor_serde::error::DecodeError| error.to_string())?;
    if deserializer.decoder().position() != bytes.len() {
        return Err("it has trailing bytes".to_owned());
    }
    Ok(request)
}

/// Serializes a response. Its bytes count as in flight.
pub(super) fn encode_response<S>(
    inner: &Inner<S>,
    format: Format,
    body: &impl Serialize,
) -> Response<ResponseBody> {
    // Keys, numbers and bytes: serialization cannot fail.
    let (headers, bytes) = match format {
        Format::Json => {
            let mut bytes = Vec::with_capacity(RESPONSE_CAPACITY);
            let _ = serde_json::to_writer(&mut bytes, body);
            (&JSON_HEADERS, bytes)
        }
        Format::Cbor => (
            &CBOR_HEADERS,
            minicbor_serde::to_vec(body).unwrap_or_default(),
        ),
    };
    // The transaction is already decided, so its response counts even above the limit.
    let permit = inner.in_flight.force_acquire(bytes.len() as u64);
    let mut response = Response::new(ResponseBody::buffered(bytes, permit));
    *response.headers_mut() = HeaderMap::clone(headers);
    response
}

/// Typical size of a JSON response to a small transaction, in bytes.
const RESPONSE_CAPACITY: usize = 512;

// Header templates: cloning is faster than inserting.
static JSON_HEADERS: LazyLock<HeaderMap> = LazyLock::new(|| response_headers(JSON_CONTENT_TYPE));
static CBOR_HEADERS: LazyLock<HeaderMap> = LazyLock::new(|| response_headers(CBOR_CONTENT_TYPE));

fn response_headers(content_type: &'static str) -> HeaderMap {
    HeaderMap::from_iter([
        (CONTENT_TYPE, HeaderValue::from_static(content_type)),
        (CACHE_CONTROL, HeaderValue::from_static("no-store")),
    ])
}

#[utoipa::path(
    get, path = "/transactions/{id}", tag = "transactions", operation_id = "transaction_status",
    summary = "Outcome of a transaction",
    params(("id" = String, Path, format = "uuid", description = "Id of the transaction")),
    responses(
        (status = 200, description = "The outcome, as far as it is known", body = Status,
            headers(("Cache-Control" = String, description = "`no-store`"))),
    ),
)]
pub(super) async fn status<S: Shards>(
    State(inner): State<Arc<Inner<S>>>,
    head: request::Parts,
) -> Result<Response<ResponseBody>, Rejection> {
    let id = parse_id(&head)?;
    let status = inner.database.transaction_status(id).await;
    let outcome = match status.map_err(|error| status_unknown(&error))? {
        Some(status) => decision(status),
        None => {
            return Err(Rejection::new(
                ErrorCode::TransactionNotFound,
                "No transaction with this id is known. Outcomes are kept for a limited time.",
            ));
        }
    };
    Ok(encode_response(&inner, Format::Json, &Status { outcome }))
}

#[utoipa::path(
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
)]
pub(super) async fn abort<S: Shards>(
    State(inner): State<Arc<Inner<S>>>,
    head: request::Parts,
) -> Result<Response<ResponseBody>, Rejection> {
    let id = parse_id(&head)?;
    let status = inner.database.abort_transaction(id).await;
    let outcome = decision(status.map_err(|error| status_unknown(&error))?);
    Ok(encode_response(&inner, Format::Json, &Status { outcome }))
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
    Rejection::new(code, detail).with_outcome_unknown()
}

fn decision(status: transactions::Status) -> Decision {
    match status {
        transactions::Status::Committed => Decision::Committed,
        transactions::Status::NotCommitted => Decision::NotCommitted,
        transactions::Status::InProgress => Decision::InProgress,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idempotency_key_and_body_id_must_agree() {
        let [one, two] = [1, 2].map(|n| Some(TransactionId(n)));
        assert_eq!(reconcile_ids(None, None).ok(), Some(None));
        for (head, body) in [(one, None), (None, one), (one, one)] {
            assert_eq!(reconcile_ids(head, body).ok(), Some(one));
        }
        assert!(reconcile_ids(one, two).is_err());
    }

    #[test]
    fn trailing_bytes_after_cbor_are_rejected() {
        assert!(parse_cbor(b"\xa0").is_ok());
        assert!(parse_cbor(b"\xa0\x00").is_err());
        assert!(parse_cbor(b"").is_err());
    }
}
