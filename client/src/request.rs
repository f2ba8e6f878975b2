//! Builds HTTP requests, without I/O.

use bytes::Bytes;
use http::{HeaderName, Method, Request, header::CONTENT_TYPE, request};
use trandb_common::wire::transaction::JSON_CONTENT_TYPE;

use crate::{Error, effect::Effect, error::Kind};

/// The header with a key's time to live, in requests and responses.
pub(crate) const TTL: HeaderName = HeaderName::from_static("ttl");

/// Builds a read request without headers or a body.
pub(crate) fn read_request(method: Method, path_and_query: &str) -> Result<Request<Bytes>, Error> {
    let request = Request::builder().method(method).uri(path_and_query);
    build_request(request, Bytes::new(), Effect::Read)
}

/// Builds a request that changes the cluster. The body is empty, but its content type is JSON:
/// servers reject requests that a web page could send without a preflight.
pub(crate) fn admin_request(path_and_query: &str, effect: Effect) -> Result<Request<Bytes>, Error> {
    let request = Request::builder().method(Method::POST).uri(path_and_query);
    let request = request.header(CONTENT_TYPE, JSON_CONTENT_TYPE);
    build_request(request, Bytes::new(), effect)
}

/// Finishes a request. Keys and versions are valid at this point, so this does not fail in
/// practice.
pub(crate) fn build_request(
    request: request::Builder,
    body: Bytes,
    effect: Effect,
) -> Result<Request<Bytes>, Error> {
    request.body(body).map_err(|error| {
        let kind = Kind::Configuration {
            reason: "the request cannot be encoded as HTTP",
            source: Some(error.into()),
        };
        Error::not_sent(kind, effect)
    })
}
