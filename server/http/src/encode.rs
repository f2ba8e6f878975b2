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

/// Serializes the small response to a request that has taken effect. Its bytes count as in flight, even above the limit.
pub fn encode_response(
    in_flight: &Arc<InFlightBytes>,
    format: Format,
    body: &impl Serialize,
) -> Response<ResponseBody> {
    let bytes = serialize(format, body);
    let permit = in_flight.force_acquire(bytes.len() as u64);
    buffered_response(format, bytes, permit)
}

/// Serializes the response to a write. A large response waits for [its turn](InFlightBytes::in_turn). `bytes_min` is a
/// lower bound of its size. Small rows and escapes can make it ten times as large, so the serialized size is checked
/// too.
pub async fn encode_write_response<T: Serialize>(
    in_flight: &Arc<InFlightBytes>,
    format: Format,
    bytes_min: u64,
    make_body: impl FnOnce() -> T,
) -> Response<ResponseBody> {
    if bytes_min > SMALL_RESPONSE_BYTES {
        let encode = || encode_response(in_flight, format, &make_body());
        return in_flight.in_turn(bytes_min, encode).await;
    }
    let body = make_body();
    let bytes = serialize(format, &body);
    let size = bytes.len() as u64;
    if size <= SMALL_RESPONSE_BYTES || in_flight.has_room(bytes.len()) {
        in_flight.results().record(bytes_min);
        return buffered_response(format, bytes, in_flight.force_acquire(size));
    }
    // Free the bytes during the wait, since no budget counts them.
    drop(bytes);
    in_flight
        .in_turn(size, move || encode_response(in_flight, format, &body))
        .await
}

/// Refuses a read before its response is built, if there is no room for `bytes_min`, the response's minimum size.
pub fn check_room_for_read(
    in_flight: &Arc<InFlightBytes>,
    bytes_min: u64,
) -> Result<(), Rejection> {
    if in_flight.used() <= in_flight.limit() / 2
        || in_flight.try_acquire_any_size(bytes_min).is_some()
    {
        return Ok(());
    }
    in_flight.results().record(bytes_min);
    Err(upload::overloaded())
}

/// Serializes the response to a read, if the limit of bytes in flight has room for it.
pub fn encode_read_response(
    in_flight: &Arc<InFlightBytes>,
    format: Format,
    body: &impl Serialize,
) -> Result<Response<ResponseBody>, Rejection> {
    let bytes = serialize(format, body);
    in_flight.results().record(bytes.len() as u64);
    let permit = in_flight.try_acquire_any_size(bytes.len() as u64);
    let permit = permit.ok_or_else(upload::overloaded)?;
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
