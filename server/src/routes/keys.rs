//! `/keys/{key}`: GET, HEAD, PUT, DELETE.

use std::sync::{Arc, LazyLock};

use http::{
    HeaderMap, HeaderValue, Method, Response, StatusCode,
    header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, ETAG, X_CONTENT_TYPE_OPTIONS},
    request,
};
use trandb_common::{ErrorCode, Key, Version, path};
use trandb_database::{self as database, ReadSet, Shards};
use trandb_engine::{Mutation, Reply, Tags, Ttl, VersionedValue};
use trandb_http::{
    HandlerFuture, RequestBody, ResponseBody, etag,
    headers::{self, Preconditions},
    in_flight::Permit,
    query,
    rejection::{Rejection, with_receipt},
    results::{Demand, SMALL_RESPONSE_BYTES},
    single_write::{self, WriteOptions},
    staleness::{self, Staleness},
    upload::{self, IncomingBody},
};
use trandb_security::{Principal, Right};

use super::Inner;

/// The `Allow` header of a key.
const METHODS: &str = "GET, HEAD, PUT, DELETE";

/// Handles a request for the key in `segment`.
pub(super) fn handle<S: Shards, B: RequestBody>(
    inner: Arc<Inner<S>>,
    segment: &str,
    head: &request::Parts,
    body: IncomingBody<B>,
    principal: &Principal,
) -> Result<HandlerFuture, Rejection> {
    let headers = &head.headers;
    let target = |right| authorized_target(segment, head, principal, right);
    Ok(match head.method {
        Method::GET | Method::HEAD => {
            let (target, head_only) = (target(Right::Read)?, head.method == Method::HEAD);
            let is_gated = !headers::accepts_partial(headers);
            match query_of_read(head).map(str::to_owned) {
                None => Box::pin(get(inner, target, head_only, is_gated)),
                Some(query) => Box::pin(get_with_query(inner, query, target, head_only, is_gated)),
            }
        }
        Method::PUT => {
            let options = WriteOptions::parse(headers, principal)?;
            Box::pin(put(
                inner,
                target(Right::Write)?,
                options,
                headers::ttl(headers)?,
                keep_ttl(head) == Some(true),
                body,
            ))
        }
        Method::DELETE => {
            let options = WriteOptions::parse(headers, principal)?;
            Box::pin(delete(inner, target(Right::Write)?, options))
        }
        _ => return Err(Rejection::method_not_allowed(METHODS)),
    })
}

/// A key and the preconditions of the request.
pub(super) struct Target {
    pub(super) key: Key,
    pub(super) preconditions: Preconditions,
}

/// Parses the target, and checks the client's right to it.
pub(super) fn authorized_target(
    segment: &str,
    head: &request::Parts,
    principal: &Principal,
    right: Right,
) -> Result<Target, Rejection> {
    let key = path::decode_key(segment)?;
    if head.uri.query().is_some() && keep_ttl(head).is_none() && query_of_read(head).is_none() {
        return Err(Rejection::new(
            ErrorCode::InvalidQuery,
            "A key has no query parameters, except `snapshot`, `stale` and `max_age_ms` in a read, and \
             `keep_ttl=true` in a put. Write a `?` in a key as %3F.",
        ));
    }
    let preconditions = headers::parse_preconditions(&head.headers)?;
    match principal.key_refusal(right, &key) {
        Some(problem) => Err(problem.into()),
        None => Ok(Target { key, preconditions }),
    }
}

/// The query of a read, if it asks for a snapshot or a stale value.
fn query_of_read(head: &request::Parts) -> Option<&str> {
    let query = head.uri.query()?;
    let is_known = query.starts_with("snapshot=") || staleness::is_named_in(query);
    (is_known && matches!(head.method, Method::GET | Method::HEAD)).then_some(query)
}

/// The parameter `keep_ttl`, if it is the whole query of a put.
fn keep_ttl(head: &request::Parts) -> Option<bool> {
    let query = head.uri.query().filter(|_| head.method == Method::PUT)?;
    query.strip_prefix("keep_ttl=")?.parse().ok()
}

#[cfg_attr(test, utoipa::path(
    get, path = "/keys/{key}", tag = "keys", operation_id = "get",
    summary = "Read a value",
    params(
        ("key" = String, Path, min_length = 1, max_length = 1024,
            pattern = r"^([^.]|\.[^.]|\.\.[\s\S])",
            description = "1 to 1,024 bytes of UTF-8, percent-encoded; not `.`, not `..`"),
        ("snapshot" = Option<String>, Query, pattern = "^[0-9a-f]{32}$", description = "Reads from this snapshot"),
        ("If-None-Match" = Option<String>, Header, description = "Versions that the client already has"),
        ("If-Match" = Option<String>, Header, description = "Versions that the client accepts"),
    ),
    responses(
        (status = 200, description = "The value", content_type = "application/octet-stream",
            body = Vec<u8>,
            headers(
                ("ETag" = String, description = "The value's version"),
                ("Cache-Control" = String, description = "`no-store`"),
                ("X-Content-Type-Options" = String, description = "`nosniff`"),
                ("TTL" = u32, description = "The seconds until the key expires, rounded up"),
            )),
        (status = 304, description = "The value has one of the versions of If-None-Match",
            headers(
                ("TTL" = u32, description = "The seconds until the key expires, rounded up"),
                ("ETag" = String, description = "The value's version"),
                ("Cache-Control" = String, description = "`no-store`"),
            )),
    ),
))]
async fn get<S: Shards>(
    inner: Arc<Inner<S>>,
    Target { key, preconditions }: Target,
    head_only: bool,
    is_gated: bool,
) -> Result<Response<ResponseBody>, Rejection> {
    let reads = is_gated.then_some(ReadSet::Keys(std::slice::from_ref(&key)));
    inner.database.check_loaded(reads).await?;
    let found = inner.database.get_with_ttl(&key).await?;
    read_response(&inner, &key, found, &preconditions, head_only)
}

/// A stale read, or a read from a snapshot.
async fn get_with_query<S: Shards>(
    inner: Arc<Inner<S>>,
    query: String,
    Target { key, preconditions }: Target,
    head_only: bool,
    is_gated: bool,
) -> Result<Response<ResponseBody>, Rejection> {
    let (database, keys) = (&inner.database, std::slice::from_ref(&key));
    let (mut staleness, query) = Staleness::parse(database, &query)?;
    let [snapshot] = query::values(&query, ["snapshot"])?;
    let rows = match query::snapshot(snapshot.as_deref())? {
        Some(snapshot) => Some(database.snapshots().get(snapshot, keys).await?),
        None => staleness.try_read(|stale| stale.get(keys))?,
    };
    let found = if let Some(mut rows) = rows {
        rows.pop().flatten().map(|row| (row.found, row.ttl))
    } else {
        let reads = is_gated.then_some(ReadSet::Keys(keys));
        database.check_loaded(reads).await?;
        database.get_with_ttl(&key).await?
    };
    let response = read_response(&inner, &key, found, &preconditions, head_only);
    Ok(staleness.mark(response.unwrap_or_else(Rejection::into_response)))
}

pub(super) fn read_response<S: Shards>(
    inner: &Inner<S>,
    key: &Key,
    found: Option<database::ValueWithTtl>,
    preconditions: &Preconditions,
    head_only: bool,
) -> Result<Response<ResponseBody>, Rejection> {
    let (found, ttl) = found.unzip();
    let mut response = value_response(inner, key, found, preconditions, head_only)?;
    if let Some(ttl) = ttl.flatten() {
        response
            .headers_mut()
            .insert(headers::TTL, ttl.seconds().into());
    }
    Ok(response)
}

fn value_response<S: Shards>(
    inner: &Inner<S>,
    key: &Key,
    found: Option<VersionedValue>,
    preconditions: &Preconditions,
    head_only: bool,
) -> Result<Response<ResponseBody>, Rejection> {
    let Some(VersionedValue { value, version }) = found else {
        return Err(Rejection::new(
            ErrorCode::KeyNotFound,
            format!("{key:?} has no value."),
        ));
    };
    let condition = &preconditions.condition;
    if !condition.holds(Some(version)) {
        let wanted = condition
            .if_match
            .as_ref()
            .is_none_or(|tags| tags.contain(Some(version)));
        return if wanted {
            Ok(versioned_response(
                StatusCode::NOT_MODIFIED,
                version,
                ResponseBody::empty(),
            ))
        } else {
            let rejection = Rejection::precondition_failed(Some(version));
            Err(match preconditions.unmatchable {
                Some(why) => rejection.with_detail(why.advice()),
                None => rejection,
            })
        };
    }
    let length = value.len();
    let body = if head_only {
        ResponseBody::empty()
    } else {
        let (mut permit, bytes) = (inner.in_flight.empty_permit(), length as u64);
        // A value from another node is a copy. A single server shares its large values.
        let is_copy = bytes > SMALL_RESPONSE_BYTES && inner.database.shards().is_replicated();
        let fits = if is_copy {
            permit.resize_for_result(bytes) && permit.resize_for_read(bytes)
        } else {
            permit.try_grow(bytes)
        };
        if !fits {
            return Err(upload::overloaded());
        }
        ResponseBody::buffered(value.into_bytes(), permit)
    };
    let mut response = response_with_headers(&VALUE_HEADERS, version, body);
    if head_only {
        // hyper derives the length only from a body.
        let length = HeaderValue::from(length);
        response.headers_mut().insert(CONTENT_LENGTH, length);
    }
    Ok(response)
}

#[cfg_attr(test, utoipa::path(
    put, path = "/keys/{key}", tag = "keys", operation_id = "put",
    summary = "Write a value",
    description = "With a UUID as Idempotency-Key the request may be repeated and takes effect once. Its \
        condition must then be If-Match with one version, or If-None-Match: *.",
    request_body(content = Vec<u8>, content_type = "application/octet-stream",
        description = "0 to 4,194,304 bytes, stored unchanged"),
    params(
        ("key" = String, Path, min_length = 1, max_length = 1024,
            pattern = r"^([^.]|\.[^.]|\.\.[\s\S])",
            description = "1 to 1,024 bytes of UTF-8, percent-encoded; not `.`, not `..`"),
        ("keep_ttl" = Option<bool>, Query, description = "Keeps the key's expiry. `TTL` is then for a key without \
            an expiry. A key of a session needs its `Trandb-Session` too"),
        ("If-Match" = Option<String>, Header, description = "Replace only one of these versions"),
        ("If-None-Match" = Option<String>, Header, description = "`*`: write only if the key has no value"),
        ("TTL" = Option<u64>, Header, description = "The seconds until the key expires. Without it the key stays"),
        ("Trandb-Session" = Option<String>, Header, pattern = "^[0-9a-f]{32}$",
            description = "The session whose end deletes the key"),
    ),
    responses(
        (status = 200, description = "The value was written",
            headers(
                ("Trandb-Fencing-Token" = String, description = "After `If-None-Match: *` or under a session: a \
                    decimal number that is greater than that of every earlier value of the key"),
                ("ETag" = String, description = "The value's version"),
                ("Cache-Control" = String, description = "`no-store`"),
            )),
    ),
))]
async fn put<S: Shards, B: RequestBody>(
    inner: Arc<Inner<S>>,
    Target { key, preconditions }: Target,
    options: Option<Box<WriteOptions>>,
    ttl: Option<Ttl>,
    keeps_ttl: bool,
    mut body: IncomingBody<B>,
) -> Result<Response<ResponseBody>, Rejection> {
    let (value, permit) = inner.read_value(&mut body).await?;
    let put = if keeps_ttl {
        Mutation::put_keeping_ttl
    } else {
        Mutation::put
    };
    write(&inner, permit, options, preconditions, put(key, value, ttl)).await
}

#[cfg_attr(test, utoipa::path(
    delete, path = "/keys/{key}", tag = "keys", operation_id = "delete",
    summary = "Delete a value",
    description = "With a UUID as Idempotency-Key the request may be repeated and takes effect once. Its \
        condition must then be If-Match with one version, or If-None-Match: *.",
    params(
        ("key" = String, Path, min_length = 1, max_length = 1024,
            pattern = r"^([^.]|\.[^.]|\.\.[\s\S])",
            description = "1 to 1,024 bytes of UTF-8, percent-encoded; not `.`, not `..`"),
        ("If-Match" = Option<String>, Header, description = "Delete only one of these versions"),
        ("If-None-Match" = Option<String>, Header, description = "Do not delete these versions"),
    ),
    responses(
        (status = 204, description = "The key has no value now, whether it had one before or not"),
    ),
))]
async fn delete<S: Shards>(
    inner: Arc<Inner<S>>,
    Target { key, preconditions }: Target,
    options: Option<Box<WriteOptions>>,
) -> Result<Response<ResponseBody>, Rejection> {
    let permit = inner.in_flight.empty_permit();
    write(
        &inner,
        permit,
        options,
        preconditions,
        Mutation::Delete { key },
    )
    .await
}

/// Carries out any write of one key. The response has the new version, and the result of an update.
pub(super) async fn write<S: Shards>(
    inner: &Inner<S>,
    mut permit: Permit,
    options: Option<Box<WriteOptions>>,
    preconditions: Preconditions,
    mutation: Mutation,
) -> Result<Response<ResponseBody>, Rejection> {
    let (sets_value, is_update) = (mutation.sets_value(), mutation.is_update());
    let may_take_lock = preconditions.condition.if_none_match == Some(Tags::Any)
        || options
            .as_ref()
            .is_some_and(|options| options.session.is_some());
    let id = options.as_ref().and_then(|options| options.id);
    // Boxed, so that a plain write reserves no space for it.
    let receipt = id.map(|id| Box::new(inner.database.receipt(id, mutation.key())));
    inner
        .in_flight
        .check_leaders(&inner.database, [mutation.key()].into_iter(), None)?;
    let _places = inner
        .in_flight
        .admit(&mut permit, &inner.database, Demand::of_write(&mutation))
        .await?;
    let reply = match single_write::write(&inner.database, options, preconditions, mutation).await {
        Ok(reply) => reply,
        Err(rejection) => return with_receipt(Err(rejection), receipt.map(|boxed| *boxed)),
    };
    let response = match reply {
        Reply::Updated(VersionedValue { value, version }) => {
            permit.resize_for_write(value.len() as u64);
            let body = ResponseBody::buffered(value.into_bytes(), permit);
            response_with_headers(&VALUE_HEADERS, version, body)
        }
        // A repeated append, whose result is not retained.
        Reply::Written(version) if is_update => {
            versioned_response(StatusCode::NO_CONTENT, version, ResponseBody::empty())
        }
        Reply::Written(version) if sets_value => {
            let mut response = versioned_response(StatusCode::OK, version, ResponseBody::empty());
            if may_take_lock && let Ok(token) = version.fencing_token().to_string().try_into() {
                response.headers_mut().insert(headers::FENCING_TOKEN, token);
            }
            response
        }
        _ => {
            let mut response = Response::new(ResponseBody::empty());
            *response.status_mut() = StatusCode::NO_CONTENT;
            response
        }
    };
    with_receipt(Ok(response), receipt.map(|boxed| *boxed))
}

/// The headers of every response with a version. `ETag` is a placeholder.
static VERSIONED_HEADERS: LazyLock<HeaderMap> = LazyLock::new(|| {
    let mut headers = HeaderMap::new();
    headers.insert(ETAG, HeaderValue::from_static(""));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers
});

/// The headers of a response with a value.
static VALUE_HEADERS: LazyLock<HeaderMap> = LazyLock::new(|| {
    let mut headers = VERSIONED_HEADERS.clone();
    let octets = HeaderValue::from_static("application/octet-stream");
    headers.insert(CONTENT_TYPE, octets);
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers
});

fn versioned_response(
    status: StatusCode,
    version: Version,
    body: ResponseBody,
) -> Response<ResponseBody> {
    let mut response = response_with_headers(&VERSIONED_HEADERS, version, body);
    *response.status_mut() = status;
    response
}

/// Builds a response from a header template: cloning costs half as much as inserting.
fn response_with_headers(
    headers: &HeaderMap,
    version: Version,
    body: ResponseBody,
) -> Response<ResponseBody> {
    let mut response = Response::new(body);
    *response.headers_mut() = headers.clone();
    if let Some(tag) = response.headers_mut().get_mut(ETAG) {
        *tag = etag(version);
    }
    response
}
