//! Responses in JSON or CBOR, whose bytes count as in flight.

use std::sync::{Arc, LazyLock};

use http::{
    HeaderMap, HeaderValue, Response,
    header::{CACHE_CONTROL, CONTENT_TYPE},
};
use serde::Serialize;
use trandb_common::wire::transaction::{CBOR_CONTENT_TYPE, JSON_CONTENT_TYPE};

use crate::{
    body::ResponseBody,
    commit_request::Format,
    in_flight::{InFlightBytes, Permit},
    rejection::Rejection,
    results::SMALL_RESPONSE_BYTES,
    upload,
};

/// Serializes the small response to a request that has taken effect, in JSON. Its bytes count as in flight, even above
/// the limit.
pub fn encode_response(
    in_flight: &Arc<InFlightBytes>,
    body: &impl Serialize,
) -> Response<ResponseBody> {
    let bytes = serialize(Format::Json, body);
    let permit = in_flight.force_acquire(bytes.len() as u64);
    buffered_response(Format::Json, bytes, permit)
}

/// Serializes the response to a write, whose result has at least `bytes_min`.
pub async fn encode_write_response<T: Serialize>(
    in_flight: &InFlightBytes,
    mut permit: Permit,
    format: Format,
    bytes_min: u64,
    make_body: impl FnOnce() -> T,
) -> Response<ResponseBody> {
    let bytes = in_flight
        .in_turn(bytes_min, || serialize(format, &make_body()))
        .await;
    permit.resize_for_write(bytes.len() as u64);
    buffered_response(format, bytes, permit)
}

/// Serializes the response to a read, if the limit of bytes in flight has room for it. A result of `bytes_min` that does
/// not fit is refused before its response is built.
pub fn encode_read_response<T: Serialize>(
    mut permit: Permit,
    format: Format,
    bytes_min: u64,
    make_body: impl FnOnce() -> T,
) -> Result<Response<ResponseBody>, Rejection> {
    if bytes_min > SMALL_RESPONSE_BYTES && !permit.resize_for_result(bytes_min) {
        return Err(upload::overloaded());
    }
    let bytes = serialize(format, &make_body());
    if !permit.resize_for_read(bytes.len() as u64) {
        return Err(upload::overloaded());
    }
    Ok(buffered_response(format, bytes, permit))
}

fn serialize(format: Format, body: &impl Serialize) -> Vec<u8> {
    // Keys, numbers and bytes: serialization cannot fail.
    match format {
        Format::Json => {
            let mut bytes = Vec::with_capacity(RESPONSE_CAPACITY);
            let _ = serde_json::to_writer(&mut bytes, body);
            bytes
        }
        Format::Cbor => minicbor_serde::to_vec(body).unwrap_or_default(),
    }
}

fn buffered_response(format: Format, bytes: Vec<u8>, permit: Permit) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::buffered(bytes, permit));
    *response.headers_mut() = HeaderMap::clone(match format {
        Format::Json => &JSON_HEADERS,
        Format::Cbor => &CBOR_HEADERS,
    });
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
