//! `/keys/{key}/add`, `/append`, `/max` and `/ttl`: the writes that depend on the key's value.

use std::sync::Arc;

use axum::{
    Extension,
    extract::{Request, State},
};
use http::Response;
use trandb_common::{ErrorCode, Key, Mutation, Ttl, Update, Value, mutation::parse_integer};
use trandb_database::Shards;
use trandb_http::{
    ResponseBody, headers, key_action, rejection::Rejection, single_write::WriteOptions,
};
use trandb_security::{Principal, Right};

#[cfg(test)]
use super::tests::openapi_types::{Conditions, KeyParameters, NewValue};
use super::{
    Inner,
    keys::{self, Target},
};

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

/// Checks the head of a request, reads its body, and carries out the write that `to_mutation` makes of them.
async fn write<S: Shards>(
    inner: &Inner<S>,
    principal: &Principal,
    right: Right,
    request: Request,
    to_mutation: fn(Operands) -> Result<Mutation, Rejection>,
) -> Result<Response<ResponseBody>, Rejection> {
    let (head, mut body) = request.into_parts();
    let options = WriteOptions::parse(&head.headers, principal)?;
    let ttl = headers::ttl(&head.headers)?;
    let (segment, action) = key_action(head.uri.path()).unwrap_or_default();
    let takes_value = action == "append";
    let Target { key, preconditions } = keys::authorized_target(segment, &head, principal, right)?;
    // It would keep the buffer of the connection alive.
    drop(head);
    let (body, permit) = if takes_value {
        inner.read_value(&mut body).await?
    } else {
        let (bytes, permit) = inner.read_small(&mut body).await?;
        (Value::copy_from(&bytes)?, permit)
    };
    let mutation = to_mutation(Operands { key, body, ttl })?;
    keys::write(inner, permit, options, preconditions, mutation).await
}

#[cfg_attr(test, utoipa::path(
    post, path = "/keys/{key}/add", tag = "keys", operation_id = "add",
    summary = "Add to a decimal integer",
    description = "An empty body adds 1. A key without a value counts as 0. With a UUID as Idempotency-Key the \
        request may be repeated, takes effect once, and returns the same sum.",
    request_body(content = i64, content_type = "application/json", description = "The content type is not checked"),
    params(KeyParameters, Conditions,
        ("TTL" = Option<u64>, Header, description = "The seconds until the key expires, unless it has an expiry"),
        ("Trandb-Session" = Option<String>, Header, pattern = "^[0-9a-f]{32}$", description = "The session whose end deletes the key")),
    responses(NewValue),
))]
pub(super) async fn add<S: Shards>(
    State(inner): State<Arc<Inner<S>>>,
    Extension(principal): Extension<Principal>,
    request: Request,
) -> Result<Response<ResponseBody>, Rejection> {
    let to_mutation = |operands: Operands| {
        let amount = if operands.body.is_empty() {
            1
        } else {
            operands.integer()?
        };
        Ok(operands.update(Update::Add(amount)))
    };
    write(&inner, &principal, Right::Update, request, to_mutation).await
}

#[cfg_attr(test, utoipa::path(
    post, path = "/keys/{key}/append", tag = "keys", operation_id = "append",
    summary = "Append bytes to a value",
    description = "A key without a value counts as empty.",
    request_body(content = Vec<u8>, content_type = "application/octet-stream"),
    params(KeyParameters, Conditions,
        ("TTL" = Option<u64>, Header, description = "The seconds until the key expires, unless it has an expiry"),
        ("Trandb-Session" = Option<String>, Header, pattern = "^[0-9a-f]{32}$", description = "The session whose end deletes the key")),
    responses(NewValue, (status = 204, description = "An earlier request with this Idempotency-Key has appended the bytes",
        headers(("ETag" = String, description = "The version of that write"), ("Cache-Control" = String, description = "`no-store`")))),
))]
pub(super) async fn append<S: Shards>(
    State(inner): State<Arc<Inner<S>>>,
    Extension(principal): Extension<Principal>,
    request: Request,
) -> Result<Response<ResponseBody>, Rejection> {
    let to_mutation = |operands: Operands| {
        let suffix = operands.body.clone();
        Ok(operands.update(Update::Append(suffix)))
    };
    write(&inner, &principal, Right::Update, request, to_mutation).await
}

#[cfg_attr(test, utoipa::path(
    post, path = "/keys/{key}/max", tag = "keys", operation_id = "max",
    summary = "Keep the greater of two decimal integers",
    description = "A key without a value gets the integer of the body.",
    request_body(content = i64, content_type = "application/json", description = "The content type is not checked"),
    params(KeyParameters, Conditions,
        ("TTL" = Option<u64>, Header, description = "The seconds until the key expires, unless it has an expiry"),
        ("Trandb-Session" = Option<String>, Header, pattern = "^[0-9a-f]{32}$", description = "The session whose end deletes the key")),
    responses(NewValue),
))]
pub(super) async fn max<S: Shards>(
    State(inner): State<Arc<Inner<S>>>,
    Extension(principal): Extension<Principal>,
    request: Request,
) -> Result<Response<ResponseBody>, Rejection> {
    let to_mutation = |operands: Operands| {
        let least = operands.integer()?;
        Ok(operands.update(Update::Max(least)))
    };
    write(&inner, &principal, Right::Update, request, to_mutation).await
}

#[cfg_attr(test, utoipa::path(
    post, path = "/keys/{key}/ttl", tag = "keys", operation_id = "set_ttl",
    summary = "Set the time to live of a key",
    description = "Value and version stay.",
    params(KeyParameters, Conditions,
        ("TTL" = u64, Header, description = "The seconds from now until the key expires")),
    responses((status = 204, description = "The expiry was changed")),
))]
pub(super) async fn set_ttl<S: Shards>(
    State(inner): State<Arc<Inner<S>>>,
    Extension(principal): Extension<Principal>,
    request: Request,
) -> Result<Response<ResponseBody>, Rejection> {
    let to_mutation = |Operands { key, ttl, .. }: Operands| {
        if ttl.is_none() {
            let detail = "Send the seconds as a header, such as `TTL: 30`. DELETE removes the expiry. This request changed nothing.";
            return Err(Rejection::new(ErrorCode::InvalidHeader, detail));
        }
        Ok(Mutation::SetTtl { key, ttl })
    };
    write(&inner, &principal, Right::Write, request, to_mutation).await
}

#[cfg_attr(test, utoipa::path(
    delete, path = "/keys/{key}/ttl", tag = "keys", operation_id = "persist",
    summary = "Remove the expiry of a key",
    description = "Value and version stay.",
    params(KeyParameters, Conditions),
    responses((status = 204, description = "The expiry was changed")),
))]
pub(super) async fn persist<S: Shards>(
    State(inner): State<Arc<Inner<S>>>,
    Extension(principal): Extension<Principal>,
    request: Request,
) -> Result<Response<ResponseBody>, Rejection> {
    let to_mutation = |Operands { key, .. }: Operands| Ok(Mutation::SetTtl { key, ttl: None });
    write(&inner, &principal, Right::Write, request, to_mutation).await
}
