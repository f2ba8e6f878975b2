//! Extracts transaction ids and outcomes from HTTP messages.

use std::collections::BTreeMap;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header::ETAG};
use trandb_client::{TransactionId, Version};
use trandb_common::{
    Problem,
    wire::transaction::{self as wire, Committed, Decision, Status},
};

/// A request with a transaction id. The server executes it once, however often it arrives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdentifiedRequest {
    /// Transaction id.
    pub id: TransactionId,
    /// Expected versions by key. `None` means absent.
    pub checks: BTreeMap<String, Option<Version>>,
    /// Earlier transactions whose response the client acknowledges.
    pub acknowledged: Vec<TransactionId>,
}

/// Final outcome of a transaction, as reported in a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionOutcome {
    /// The transaction was committed. Contains the versions of written keys if the response has
    /// them.
    Committed(Option<BTreeMap<String, Version>>),
    /// The transaction was aborted.
    NotCommitted,
}

/// Returns the id and checks of a request, if it has an id.
pub fn identified_request(request: &Request<Bytes>) -> Option<IdentifiedRequest> {
    if let Some(id) = request.headers().get("idempotency-key") {
        return Some(IdentifiedRequest {
            id: id.to_str().ok()?.parse().ok()?,
            checks: BTreeMap::new(),
            acknowledged: Vec::new(),
        });
    }
    if *request.method() != Method::POST || request.uri().path() != "/transactions" {
        return None;
    }
    let request: wire::Request = minicbor_serde::from_slice(request.body()).ok()?;
    let body = request.check().ok()?;
    let checks = body.operations().checks.iter();
    Some(IdentifiedRequest {
        id: request.id?,
        checks: checks
            .map(|check| (check.key.to_string(), check.version))
            .collect(),
        acknowledged: request
            .check_acknowledged()
            .ok()?
            .into_iter()
            .map(|(id, _)| id)
            .collect(),
    })
}

/// Returns whether a request only acknowledges outcomes.
pub fn is_acknowledgement(request: &Request<Bytes>) -> bool {
    request.uri().path() == "/transactions"
        && minicbor_serde::from_slice::<wire::Request>(request.body()).is_ok_and(|request| {
            request.id.is_none()
                && request
                    .check_acknowledged()
                    .is_ok_and(|ids| !ids.is_empty())
        })
}

/// Returns the transaction that a request aborts.
pub fn aborted_transaction(request: &Request<Bytes>) -> Option<TransactionId> {
    let rest = request.uri().path().strip_prefix("/transactions/")?;
    rest.strip_suffix("/abort")?.parse().ok()
}

/// Returns the outcome in the response to a request with a transaction id or to an abort.
pub fn reported_outcome(response: &Response<Bytes>) -> Option<TransactionOutcome> {
    let body = response.body();
    match response.status() {
        // Response to PUT.
        StatusCode::OK if response.headers().contains_key(ETAG) => {
            let tag = response.headers().get(ETAG)?.to_str().ok()?;
            let version = tag.trim_matches('"').parse().ok()?;
            Some(TransactionOutcome::Committed(Some(BTreeMap::from([(
                String::new(),
                version,
            )]))))
        }
        // Response to DELETE.
        StatusCode::NO_CONTENT => Some(TransactionOutcome::Committed(None)),
        StatusCode::OK => {
            if let Ok(status) = serde_json::from_slice::<Status>(body) {
                return match status.outcome {
                    Decision::Committed => Some(TransactionOutcome::Committed(None)),
                    Decision::NotCommitted => Some(TransactionOutcome::NotCommitted),
                    Decision::InProgress => None,
                };
            }
            let committed: Committed = minicbor_serde::from_slice(body).ok()?;
            let versions = committed.versions.into_iter();
            let versions = versions.map(|(key, version)| (key.to_string(), version));
            Some(TransactionOutcome::Committed(Some(versions.collect())))
        }
        StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED => {
            let problem: Problem = serde_json::from_slice(body).ok()?;
            (problem.outcome == trandb_client::Outcome::NotCommitted)
                .then_some(TransactionOutcome::NotCommitted)
        }
        _ => None,
    }
}
