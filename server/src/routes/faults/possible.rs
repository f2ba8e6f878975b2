//! The faults that can happen to a request, and the errors that it would really get.

use bytes::Bytes;
use http::{Method, request};
use trandb_common::{TransactionId, Value, path};
use trandb_config::faults::Failure;
use trandb_database::{self as database, Shards, transactions};
use trandb_engine::Tags;
use trandb_http::{
    RequestBody,
    commit_request::{CommitHead, parse_body, parse_commit_head},
    faults::CompetingWrite,
    headers,
    in_flight::Permit,
    key_action, key_segment,
    range_deletion::deletion_unknown,
    rejection::Rejection,
    upload::IncomingBody,
};
use trandb_security::{Principal, Right};

use crate::routes::{
    Inner,
    keys::{Target, authorized_target},
    sessions::closing_unknown,
    table, transactions as handlers,
};

/// The body of a request. Its bytes count as in flight.
pub(super) type ReceivedBody = (Bytes, Option<Permit>);

/// Reads the body as the request's handler would.
pub(super) async fn read_body<S: Shards, B: RequestBody>(
    inner: &Inner<S>,
    head: &request::Parts,
    body: &mut IncomingBody<B>,
) -> Result<ReceivedBody, Rejection> {
    if is_commit(head) && parse_commit_head(&head.headers).is_ok() {
        let (bytes, permit) = handlers::read_body(inner, body).await?;
        return Ok((bytes.into(), Some(permit)));
    }
    let has_options =
        head.method == Method::POST && matches!(head.uri.path(), "/snapshots" | "/sessions");
    if written_key(head).is_none() && !has_options {
        return Ok((Bytes::new(), None));
    }
    let (value, permit) = inner.read_value(body).await?;
    Ok((value.into_bytes(), Some(permit)))
}

fn is_commit(head: &request::Parts) -> bool {
    head.method == Method::POST && head.uri.path() == "/transactions"
}

/// Returns the key's segment and the required right, if the request writes one key.
fn written_key(head: &request::Parts) -> Option<(&str, Right)> {
    let path = head.uri.path();
    match (&head.method, key_action(path)) {
        (&Method::POST | &Method::DELETE, Some((segment, "ttl"))) => Some((segment, Right::Write)),
        (&Method::POST, Some((segment, _))) => Some((segment, Right::Update)),
        (&Method::PUT | &Method::DELETE, None) => Some((key_segment(path)?, Right::Write)),
        _ => None,
    }
}

/// The faults that can happen to one request.
pub(super) struct PossibleFaults {
    /// Its error if a shard has no leader.
    pub(super) unavailable: Rejection,
    /// Its error if the reply of a shard is lost. `None` for a read.
    pub(super) unknown: Option<Rejection>,
    /// `None` if no write lets the request conflict.
    pub(super) competing_write: Option<CompetingWrite>,
}

impl PossibleFaults {
    /// Returns `None` for a write that is invalid or forbidden.
    pub(super) fn of(head: &request::Parts, body: &Bytes, principal: &Principal) -> Option<Self> {
        if let Some((segment, right)) = written_key(head) {
            let target = authorized_target(segment, head, principal, right).ok()?;
            return Self::of_key_write(head, target, body);
        }
        if is_commit(head) {
            let head = parse_commit_head(&head.headers).ok()?;
            return Self::of_commit(head, body, principal);
        }
        let unavailable = match (table::path_template(head.uri.path()), &head.method) {
            ("/transactions/{id}", &Method::GET | &Method::HEAD)
            | ("/transactions/{id}/abort", &Method::POST) => {
                handlers::parse_id(head).ok()?;
                handlers::status_unknown(&transactions::Error::ShardUnavailable)
            }
            (route, _) if route.starts_with("/transactions") => return None,
            _ => database::Error::ShardUnavailable.into(),
        };
        let unknown = match (table::path_template(head.uri.path()), &head.method) {
            (path::KEYS, &Method::DELETE) => Some(deletion_unknown()),
            ("/sessions/{id}", &Method::DELETE) => Some(closing_unknown()),
            _ => None,
        };
        Some(Self {
            unavailable,
            unknown,
            competing_write: None,
        })
    }

    fn of_key_write(head: &request::Parts, target: Target, body: &Bytes) -> Option<Self> {
        let Target { key, preconditions } = target;
        let ttl = headers::ttl(&head.headers).ok()?;
        let condition = preconditions.condition;
        let competing_write = match (condition.if_match, condition.if_none_match) {
            (Some(versions @ Tags::OneOf(_)), _) => Some(CompetingWrite::Rewrite(key, versions)),
            (None, Some(Tags::Any)) => Some(CompetingWrite::Create(
                key,
                Value::copy_from(body).ok()?,
                ttl,
            )),
            _ => None,
        };
        Some(match headers::idempotency_key(&head.headers).ok()? {
            Some(id) => Self::of_transaction(Some(id), competing_write),
            None => Self {
                unavailable: database::Error::ShardUnavailable.into(),
                unknown: Some(database::Error::Unknown.into()),
                competing_write,
            },
        })
    }

    fn of_commit(head: CommitHead, body: &[u8], principal: &Principal) -> Option<Self> {
        let (transaction, _) = parse_body(head, body).ok()?;
        if handlers::refusal(principal, &transaction.body).is_some() {
            return None;
        }
        let competing_write = CompetingWrite::of_transaction(&transaction.body, principal);
        Some(Self::of_transaction(transaction.id, competing_write))
    }

    fn of_transaction(id: Option<TransactionId>, competing_write: Option<CompetingWrite>) -> Self {
        let unknown = transactions::Error::Unknown {
            // No outcome is kept under an id of the server, so any new one is as good.
            id: id.unwrap_or_else(|| TransactionId(fastrand::u128(..))),
            has_client_id: id.is_some(),
        };
        Self {
            unavailable: transactions::Error::ShardUnavailable.into(),
            unknown: Some(unknown.into()),
            competing_write,
        }
    }

    /// Returns the reason why `failure` cannot happen to the request, or `None` if it can.
    pub(super) fn obstacle(&self, failure: Failure) -> Option<&'static str> {
        match failure {
            Failure::Unknown(_) if self.unknown.is_none() => {
                Some("only a write of keys has an unknown outcome. Use timeout, cut or 503")
            }
            Failure::Conflict if self.competing_write.is_none() => Some(
                "only a write with a version in If-Match or with If-None-Match: *, and a transaction that \
                 checks the version of a key or range which its client may write, can conflict",
            ),
            _ => None,
        }
    }

    /// Returns whether the rates may give `failure` to the request. They never change a value.
    pub(super) fn allows_unasked(&self, failure: Failure) -> bool {
        let creates_key = failure == Failure::Conflict
            && matches!(self.competing_write, Some(CompetingWrite::Create(..)));
        self.obstacle(failure).is_none() && !creates_key
    }
}
