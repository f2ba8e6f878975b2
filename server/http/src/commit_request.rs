//! Parses the request of `POST /transactions`.

use std::time::Duration;

use http::HeaderMap;
use trandb_common::{
    ErrorCode, Problem, TransactionId,
    limits::{TRANSACTION_TIMEOUT_DEFAULT, TRANSACTION_TIMEOUT_MAX},
    wire::{
        receipt::Receipt,
        transaction::{CBOR_CONTENT_TYPE, JSON_CONTENT_TYPE, TransactionRequest},
    },
};
use trandb_database::transactions;
use trandb_engine::ValidTransaction;

use crate::{headers, json, query, rejection::Rejection};

/// The format of a request body and of its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// `application/json`
    Json,
    /// `application/cbor`
    Cbor,
}

impl Format {
    /// Parses a media type without parameters.
    pub(crate) fn parse(media_type: &[u8]) -> Option<Self> {
        let is = |known: &str| media_type.eq_ignore_ascii_case(known.as_bytes());
        if is(JSON_CONTENT_TYPE) {
            Some(Self::Json)
        } else {
            is(CBOR_CONTENT_TYPE).then_some(Self::Cbor)
        }
    }
}

/// Parsed headers of a commit request.
#[derive(Debug, Clone, Copy)]
pub struct CommitHead {
    /// The format of the body.
    pub format: Format,
    /// The `Idempotency-Key`.
    pub(crate) id: Option<TransactionId>,
    /// See [`headers::accepts_partial`].
    pub accepts_partial: bool,
}

/// Rejects the parameters that change the meaning of other requests. A transaction would run without them.
pub fn reject_query(query: Option<&str>) -> Result<(), Rejection> {
    let mut names = query
        .unwrap_or_default()
        .split('&')
        .filter_map(|pair| pair.split('=').next());
    match names.find(|name| ["dry_run", "snapshot"].contains(name)) {
        Some(name) => Err(query::invalid_query(format!(
            "A transaction has no parameter `{name}`: it always runs on the present keys. This request changed nothing."
        ))),
        None => Ok(()),
    }
}

/// Parses the headers of a commit.
pub fn parse_commit_head(headers: &HeaderMap) -> Result<CommitHead, Rejection> {
    let Some(format) = headers::media_type(headers).and_then(|sent| Format::parse(sent.as_bytes()))
    else {
        return Err(Rejection::new(
            ErrorCode::UnsupportedMediaType,
            "A transaction needs Content-Type: application/json or application/cbor. This request \
             changed nothing.",
        ));
    };
    headers::reject_unsupported_in_transaction(headers)?;
    let id = headers::idempotency_key(headers)?;
    Ok(CommitHead {
        format,
        id,
        accepts_partial: headers::accepts_partial(headers),
    })
}

/// Earlier transactions whose responses have arrived.
#[derive(Debug)]
pub struct Acknowledged {
    /// The transactions that the client names by their id and the key of their home.
    pub by_key: Vec<(TransactionId, trandb_common::Key)>,
    /// The transactions that the client names by their receipt.
    pub receipts: Vec<Receipt>,
}

/// Parses the body of a commit.
pub fn parse_body(
    head: CommitHead,
    bytes: &[u8],
) -> Result<(transactions::TransactionSpec, Acknowledged), Rejection> {
    let malformed = |error: String| {
        let error = crate::rejection::excerpt(error);
        Rejection::new(
            ErrorCode::MalformedBody,
            format!("The body is not a valid transaction: {error}. This request changed nothing."),
        )
    };
    let request: TransactionRequest = match head.format {
        // One UTF-8 check of the whole body is faster than one per string.
        Format::Json => json::decode_utf8(bytes)
            .map_err(|reason| malformed(reason.to_owned()))
            .and_then(|text| match json::misplaced_long_string(text) {
                Some(at) => Err(malformed(format!(
                    "the string at byte {at} is too long for anything but a `value` or a `text`"
                ))),
                None => serde_json::from_str(text).map_err(|error| malformed(error.to_string())),
            })?,
        Format::Cbor => parse_cbor(bytes).map_err(malformed)?,
    };
    let invalid = |error| Rejection::from(Problem::from(&error));
    let body = request
        .check()
        .and_then(|(keys, predicates)| ValidTransaction::with_predicates(keys, predicates))
        .map_err(invalid)?;
    let acknowledged = Acknowledged {
        by_key: request.check_acknowledged().map_err(invalid)?,
        receipts: request.check_receipts().map_err(invalid)?,
    };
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

/// Returns a transaction that the server has made of another request.
pub fn without_id(body: ValidTransaction) -> transactions::TransactionSpec {
    transactions::TransactionSpec {
        id: None,
        body,
        timeout: TRANSACTION_TIMEOUT_DEFAULT,
    }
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
