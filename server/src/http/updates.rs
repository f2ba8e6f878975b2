//! `/keys/{key}/add`, `/append`, `/max` and `/ttl`: the writes that depend on the key's value.

use std::sync::Arc;

use http::{Method, request};
use trandb_common::{ErrorCode, Key, Mutation, Ttl, Update, Value, mutation::parse_integer, path};
use utoipa::{IntoParams, IntoResponses};

use super::{
    HandlerFuture, Inner, RequestBody, headers,
    keys::{self, Target},
    rejection::Rejection,
    upload::{self, IncomingBody},
};
use crate::{
    Shards,
    access::{Principal, Right},
};

/// Splits `/keys/{key}/{action}`. Returns `None` for every other path.
pub(crate) fn key_action(path: &str) -> Option<(&str, &str)> {
    let split = path
        .strip_prefix(path::KEYS)?
        .strip_prefix('/')?
        .split_once('/');
    split.filter(|(_, action)| matches!(*action, "add" | "append" | "max" | "ttl"))
}

/// The parts of a request that determine its write.
struct Operands {
    key: Key,
    body: Value,
    ttl: Option<Ttl>,
}

impl Operands {
    fn update(self, update: Update) -> Mutation {
        Mutation::Update {
            key: self.key,
            update,
            ttl: self.ttl,
        }
    }

    fn integer(&self) -> Result<i64, Rejection> {
        parse_integer(self.body.as_bytes()).ok_or_else(|| {
            malformed("The body must be a decimal integer of 64 bits, such as 5 or -1.")
        })
    }
}

fn malformed(reason: &str) -> Rejection {
    Rejection::new(ErrorCode::MalformedBody, reason).with_detail("This request changed nothing.")
}

/// Handles a request for the path that [`key_action`] has split.
pub(super) fn handle<S: Shards, B: RequestBody>(
    inner: Arc<Inner<S>>,
    (segment, action): (&str, &str),
    head: &request::Parts,
    mut body: IncomingBody<B>,
    principal: &Principal,
) -> Result<HandlerFuture, Rejection> {
    let to_mutation: fn(Operands) -> Result<Mutation, Rejection> = match (&head.method, action) {
        (&Method::POST, "add") => add,
        (&Method::POST, "append") => |operands| Ok(append(operands)),
        (&Method::POST, "max") => max,
        (&Method::POST, "ttl") => set_ttl,
        (&Method::DELETE, "ttl") => |operands| Ok(persist(operands)),
        (_, action) => {
            let allow = if action == "ttl" {
                "POST, DELETE"
            } else {
                "POST"
            };
            return Err(
                Rejection::method_not_allowed(allow).with_detail("Write a `/` in a key as %2F.")
            );
        }
    };
    let right = if action == "ttl" {
        Right::Write
    } else {
        Right::Update
    };
    headers::reject_unsupported(&head.headers)?;
    let (id, ttl) = (
        headers::idempotency_key(&head.headers)?,
        headers::ttl(&head.headers)?,
    );
    let Target { key, preconditions } = keys::authorized_target(segment, head, principal, right)?;
    Ok(Box::pin(async move {
        let upload =
            upload::read_value(&mut body, &inner.in_flight, inner.settings.body_timeout).await?;
        let mutation = to_mutation(Operands {
            key,
            body: upload.value,
            ttl,
        })?;
        keys::write(&inner, id, preconditions, mutation).await
    }))
}

#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "it only describes the interface")]
struct KeyParameters {
    /// 1 to 1,024 bytes of UTF-8, percent-encoded; not `.`, not `..`
    #[param(
        min_length = 1,
        max_length = 1024,
        pattern = r"^([^.]|\.[^.]|\.\.[\s\S])"
    )]
    key: String,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "it only describes the interface")]
struct Conditions {
    /// Writes only if the key has one of these versions
    #[param(rename = "If-Match")]
    if_match: Option<String>,
    /// `*`: writes only if the key has no value
    #[param(rename = "If-None-Match")]
    if_none_match: Option<String>,
}

/// The new value
#[derive(IntoResponses)]
#[response(status = 200, content_type = "application/octet-stream", headers(
    ("ETag" = String, description = "The value's version"),
    ("Cache-Control" = String, description = "`no-store`"),
    ("X-Content-Type-Options" = String, description = "`nosniff`"),
))]
#[expect(dead_code, reason = "it only describes the interface")]
struct NewValue(Vec<u8>);

#[utoipa::path(
    post, path = "/keys/{key}/add", tag = "keys", operation_id = "add",
    summary = "Add to a decimal integer",
    description = "An empty body adds 1. A key without a value counts as 0. With a UUID as Idempotency-Key the \
        request may be repeated, takes effect once, and returns the same sum.",
    request_body(content = i64, content_type = "text/plain"),
    params(KeyParameters, Conditions,
        ("TTL" = Option<u64>, Header, description = "The seconds until the key expires, unless it has an expiry")),
    responses(NewValue),
)]
fn add(operands: Operands) -> Result<Mutation, Rejection> {
    let amount = if operands.body.is_empty() {
        1
    } else {
        operands.integer()?
    };
    Ok(operands.update(Update::Add(amount)))
}

#[utoipa::path(
    post, path = "/keys/{key}/append", tag = "keys", operation_id = "append",
    summary = "Append bytes to a value",
    description = "A key without a value counts as empty.",
    request_body(content = Vec<u8>, content_type = "application/octet-stream"),
    params(KeyParameters, Conditions,
        ("TTL" = Option<u64>, Header, description = "The seconds until the key expires, unless it has an expiry")),
    responses(NewValue, (status = 204, description = "An earlier request with this Idempotency-Key has appended the bytes",
        headers(("ETag" = String, description = "The version of that write"), ("Cache-Control" = String, description = "`no-store`")))),
)]
fn append(operands: Operands) -> Mutation {
    let suffix = operands.body.clone();
    operands.update(Update::Append(suffix))
}

#[utoipa::path(
    post, path = "/keys/{key}/max", tag = "keys", operation_id = "max",
    summary = "Keep the greater of two decimal integers",
    description = "A key without a value gets the integer of the body.",
    request_body(content = i64, content_type = "text/plain"),
    params(KeyParameters, Conditions,
        ("TTL" = Option<u64>, Header, description = "The seconds until the key expires, unless it has an expiry")),
    responses(NewValue),
)]
fn max(operands: Operands) -> Result<Mutation, Rejection> {
    let least = operands.integer()?;
    Ok(operands.update(Update::Max(least)))
}

#[utoipa::path(
    post, path = "/keys/{key}/ttl", tag = "keys", operation_id = "set_ttl",
    summary = "Set the time to live of a key",
    description = "Value and version stay.",
    params(KeyParameters, Conditions,
        ("TTL" = u64, Header, description = "The seconds from now until the key expires")),
    responses((status = 204, description = "The expiry was changed")),
)]
fn set_ttl(Operands { key, ttl, .. }: Operands) -> Result<Mutation, Rejection> {
    if ttl.is_none() {
        let detail = "Send the seconds as a header, such as `TTL: 30`. DELETE removes the expiry. This request changed nothing.";
        return Err(Rejection::new(ErrorCode::InvalidHeader, detail));
    }
    Ok(Mutation::SetTtl { key, ttl })
}

#[utoipa::path(
    delete, path = "/keys/{key}/ttl", tag = "keys", operation_id = "persist",
    summary = "Remove the expiry of a key",
    description = "Value and version stay.",
    params(KeyParameters, Conditions),
    responses((status = 204, description = "The expiry was changed")),
)]
fn persist(Operands { key, .. }: Operands) -> Mutation {
    Mutation::SetTtl { key, ttl: None }
}
