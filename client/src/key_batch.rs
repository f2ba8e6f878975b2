//! Reads of many keys by `GET /values`, in batches that fit into a URL.

use bytes::Bytes;
use http::Response;
use trandb_common::{limits::TRANSACTION_OPERATIONS_MAX, path, wire::keys::KeyValues};

use crate::{
    Entry, Key,
    response::{self, AttemptError},
};

/// Longest path and query of a read of many keys, in bytes. Many proxies refuse more than 8 KiB.
const TARGET_BYTES_MAX: usize = 7 * 1024;

/// Adds as many of `keys` as fit to the query of `target`. Returns the target and those keys. Any one key fits.
pub(crate) fn first_batch(mut target: String, keys: &[Key]) -> (String, &[Key]) {
    let mut count = 0;
    for key in keys.iter().take(TRANSACTION_OPERATIONS_MAX) {
        let parameter = format!("&key={}", path::encode(key.as_str()));
        if target.len() + parameter.len() > TARGET_BYTES_MAX {
            break;
        }
        target.push_str(&parameter);
        count += 1;
    }
    (target, &keys[..count])
}

/// Returns the entries of the keys of `batch`, in their order.
pub(crate) fn parse_batch(
    response: &Response<Bytes>,
    batch: &[Key],
) -> Result<Vec<Option<Entry>>, AttemptError> {
    let KeyValues { values } = response::parse_json(response)?;
    if !values.iter().map(|row| &row.key).eq(batch) {
        return Err(response::invalid_response(
            response.status(),
            "has other keys than the request",
        ));
    }
    let entries = values.iter().map(|row| {
        Some(Entry {
            value: row.value()?,
            version: row.version?,
        })
    });
    Ok(entries.collect())
}
