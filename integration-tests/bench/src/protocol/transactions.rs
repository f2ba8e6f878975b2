//! The codec for `POST /transactions`, with a prepared request for every transaction.
//!
//! The key of a [`Request`] is the index of a transaction. A `Put` writes all keys of the
//! transaction, a `Get` reads them. A response must contain exactly these keys, and reads must
//! return their values.

use anyhow::Context;
use serde::{Serialize, de::DeserializeOwned};
use trandb_common::{
    Key, TransactionBody, TransactionId, Value,
    transaction::{Operations, Write},
    wire::transaction::{
        CBOR_CONTENT_TYPE, Committed, Decision, JSON_CONTENT_TYPE, Octets, Request as Body,
    },
};

use super::{
    Codec, Response,
    client::{Client, Commit, Library},
    http,
};
use crate::workload::{Operation, Request, Values, key_text};

/// The format of request and response bodies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyFormat {
    /// JSON, with values in base64.
    Json,
    /// CBOR, with values as byte strings.
    Cbor,
}

/// The id in prepared requests. Encoding replaces its last digits.
const PLACEHOLDER_ID: TransactionId = TransactionId(0);

/// Number of digits by which ids differ: the last group of a UUID.
const ID_DIGITS: usize = 12;

/// The codec for transactions.
pub struct TransactionCodec {
    format: BodyFormat,
    values: Values,
    prepared: Vec<PreparedTransaction>,
    /// The client that encodes the writes. `None` if they are sent as prepared.
    client: Option<Client>,
}

struct PreparedTransaction {
    keys: Vec<u64>,
    /// The writes of the keys, for a client.
    commit: Commit,
    /// The encoded request that writes the keys.
    write: Vec<u8>,
    /// The encoded request that reads the keys.
    read: Vec<u8>,
    /// Position of the replaceable digits of the id in `write`.
    id_offset: Option<usize>,
}

impl TransactionCodec {
    /// Creates a codec that writes like the Python client, with ids and receipts.
    pub fn as_python(values: Values, transactions: &[Vec<u64>]) -> anyhow::Result<Self> {
        Ok(Self {
            client: Some(Client::new(Library::Python)),
            ..Self::new(BodyFormat::Json, values, transactions)?
        })
    }

    /// Creates a codec for transactions without an id, so that the server keeps no outcomes.
    /// `transactions` contains the numbers of their keys.
    pub fn new(
        format: BodyFormat,
        values: Values,
        transactions: &[Vec<u64>],
    ) -> anyhow::Result<Self> {
        Self::prepare(format, values, transactions, None)
    }

    /// Creates a codec that gives each write its own id, and never acknowledges its outcome.
    /// Indices beyond the last transaction repeat the transactions with new ids.
    pub fn with_ids(values: Values, transactions: &[Vec<u64>]) -> anyhow::Result<Self> {
        Self::prepare(BodyFormat::Json, values, transactions, Some(PLACEHOLDER_ID))
    }

    fn prepare(
        format: BodyFormat,
        values: Values,
        transactions: &[Vec<u64>],
        id: Option<TransactionId>,
    ) -> anyhow::Result<Self> {
        let prepared = transactions
            .iter()
            .map(|keys| PreparedTransaction::new(format, &values, keys, id))
            .collect::<anyhow::Result<Vec<_>>>()?;
        anyhow::ensure!(!prepared.is_empty(), "there are no transactions");
        Ok(Self {
            format,
            values,
            prepared,
            client: None,
        })
    }

    fn prepared(&self, index: u64) -> &PreparedTransaction {
        let count = self.prepared.len() as u64;
        &self.prepared[usize::try_from(index % count).unwrap_or_default()]
    }

    /// Returns whether `body` is the expected response to `request`.
    fn is_expected(&self, request: Request, body: &[u8]) -> bool {
        let keys = &self.prepared(request.key).keys;
        let Some(committed) = self.format.decode::<Committed>(body) else {
            return false;
        };
        let has_expected_keys = match request.operation {
            Operation::Put => {
                committed.versions.len() == keys.len()
                    && keys.iter().all(|&number| {
                        key(number).is_ok_and(|key| committed.versions.contains_key(&key))
                    })
            }
            Operation::Get => committed.reads.is_some_and(|reads| {
                reads.len() == keys.len()
                    && reads.into_iter().zip(keys).all(|(found, &number)| {
                        let value = found.value.map(Octets::into_bytes);
                        found.key.as_bytes() == key_text(number)
                            && value.is_some_and(|value| self.values.matches(number, &value))
                    })
            }),
        };
        has_expected_keys && committed.outcome == Decision::Committed
    }
}

impl PreparedTransaction {
    fn new(
        format: BodyFormat,
        values: &Values,
        key_numbers: &[u64],
        id: Option<TransactionId>,
    ) -> anyhow::Result<Self> {
        let keys = key_numbers.iter().copied().map(key);
        let keys = keys.collect::<anyhow::Result<Vec<Key>>>()?;
        let writes = keys.iter().zip(key_numbers).map(|(key, &number)| {
            Ok(Write::Put {
                key: key.clone(),
                value: Value::try_from(values.value(number))?,
            })
        });
        let write = Operations {
            writes: writes.collect::<anyhow::Result<_>>()?,
            ..Operations::default()
        };
        let read = Operations {
            reads: keys,
            ..Operations::default()
        };
        let write = format.encode_request(write, id)?;
        let id_offset = id.and_then(|id| {
            let id = id.to_string();
            let start = super::find(&write, id.as_bytes())?;
            Some(start + id.len() - ID_DIGITS)
        });
        let mut commit = Commit::default();
        for &number in key_numbers {
            commit.put(str::from_utf8(&key_text(number))?, &values.value(number));
        }
        Ok(Self {
            keys: key_numbers.to_vec(),
            commit,
            write,
            read: format.encode_request(read, None)?,
            id_offset,
        })
    }
}

impl BodyFormat {
    /// Encodes a request with head and body.
    fn encode_request(
        self,
        operations: Operations,
        id: Option<TransactionId>,
    ) -> anyhow::Result<Vec<u8>> {
        let body = TransactionBody::new(operations).context("invalid transaction")?;
        let mut body = Body::new(PLACEHOLDER_ID, &body);
        body.id = id;
        let (content_type, body) = match self {
            Self::Json => (JSON_CONTENT_TYPE, serde_json::to_vec(&body)?),
            Self::Cbor => (CBOR_CONTENT_TYPE, to_cbor(&body)?),
        };
        let length = body.len();
        let head = format!(
            "POST /transactions HTTP/1.1\r\nhost: localhost\r\ncontent-type: {content_type}\r\n\
             content-length: {length}\r\n\r\n"
        );
        Ok([head.as_bytes(), &body].concat())
    }

    fn decode<T: DeserializeOwned>(self, body: &[u8]) -> Option<T> {
        match self {
            Self::Json => serde_json::from_slice(body).ok(),
            Self::Cbor => minicbor_serde::from_slice(body).ok(),
        }
    }
}

fn to_cbor(value: &impl Serialize) -> anyhow::Result<Vec<u8>> {
    minicbor_serde::to_vec(value).map_err(|error| anyhow::anyhow!("cannot encode CBOR: {error}"))
}

fn key(number: u64) -> anyhow::Result<Key> {
    Ok(Key::try_from(&key_text(number)[..])?)
}

impl Codec for TransactionCodec {
    fn client(&self) -> Option<&Client> {
        self.client.as_ref()
    }

    fn first_key(&self, request: Request) -> u64 {
        self.prepared(request.key).keys[0]
    }

    fn encode(&self, request: Request, out: &mut Vec<u8>) {
        let prepared = self.prepared(request.key);
        match (request.operation, &self.client) {
            (Operation::Get, _) => out.extend_from_slice(&prepared.read),
            (Operation::Put, Some(client)) => client.commit(&prepared.commit, out),
            (Operation::Put, None) => {
                let start = out.len();
                out.extend_from_slice(&prepared.write);
                if let Some(offset) = prepared.id_offset {
                    let text = key_text(request.key);
                    out[start + offset..][..ID_DIGITS]
                        .copy_from_slice(&text[text.len() - ID_DIGITS..]);
                }
            }
        }
    }

    fn decode(&self, request: Request, input: &[u8]) -> anyhow::Result<Option<Response>> {
        let Some(response) = http::parse_response(input)? else {
            return Ok(None);
        };
        if let Some(client) = &self.client {
            client.note_response(&response);
        }
        Ok(Some(response.check(|body| self.is_expected(request, body))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{ResponseError, testing::decode_split};

    const PUT: Request = Request {
        operation: Operation::Put,
        key: 1,
    };
    const GET: Request = Request {
        operation: Operation::Get,
        key: 1,
    };

    fn values() -> Values {
        Values::new(20)
    }

    fn json() -> TransactionCodec {
        TransactionCodec::new(BodyFormat::Json, values(), &[vec![7], vec![3, 4]]).unwrap()
    }

    fn encoded(codec: &TransactionCodec, request: Request) -> String {
        let mut out = Vec::new();
        codec.encode(request, &mut out);
        String::from_utf8(out).unwrap()
    }

    fn response(body: &[u8]) -> Vec<u8> {
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
        [head.as_bytes(), body].concat()
    }

    const COMMITTED: &str = r#"{"id":"00000000-0000-0000-0000-000000000009","outcome":"committed",
        "versions":{"k000000000000003":"e1-1","k000000000000004":"e1-2"},"reads":[]}"#;

    fn error(request: Request, body: &str) -> Option<ResponseError> {
        decode_split(&json(), request, &response(body.as_bytes())).error
    }

    #[test]
    fn requests_contain_all_keys() {
        let put = encoded(&json(), PUT);
        assert!(put.starts_with("POST /transactions HTTP/1.1\r\n"), "{put}");
        assert!(put.contains("content-type: application/json\r\n"), "{put}");
        let (_, body) = put.split_once("\r\n\r\n").unwrap();
        assert_eq!(
            body,
            r#"{"writes":[{"op":"put","key":"k000000000000003","value":"azAwMDAwMDAwMDAwMDAwM3Z2dnY="},{"op":"put","key":"k000000000000004","value":"azAwMDAwMDAwMDAwMDAwNHZ2dnY="}]}"#
        );
        let get = encoded(&json(), GET);
        let (_, body) = get.split_once("\r\n\r\n").unwrap();
        assert_eq!(
            body,
            r#"{"reads":[{"key":"k000000000000003"},{"key":"k000000000000004"}]}"#
        );
    }

    #[test]
    fn expected_responses_are_accepted() {
        assert_eq!(error(PUT, COMMITTED), None);
        let read = r#"{"id":"00000000-0000-0000-0000-000000000009","outcome":"committed",
            "versions":{},"reads":[
            {"key":"k000000000000003","version":"e1-1","value":"azAwMDAwMDAwMDAwMDAwM3Z2dnY="},
            {"key":"k000000000000004","version":"e1-2","value":"azAwMDAwMDAwMDAwMDAwNHZ2dnY="}]}"#;
        assert_eq!(error(GET, read), None);
        let other_value = read.replace("NHZ2dnY=", "NXZ2dnY=");
        assert!(error(GET, &other_value).is_some());
        let absent = read.replace("\"azAwMDAwMDAwMDAwMDAwM3Z2dnY=\"", "null");
        assert!(error(GET, &absent).is_some());
    }

    #[test]
    fn unexpected_responses_are_reported() {
        let one_key = COMMITTED.replace(r#","k000000000000004":"e1-2""#, "");
        let another_key = COMMITTED.replace("0004", "0005");
        let undecided = COMMITTED.replace("committed", "in_progress");
        for body in ["", "{}", &one_key, &another_key, &undecided] {
            let expected = Some(ResponseError::WrongValue(body.len()));
            assert_eq!(error(PUT, body), expected, "{body}");
        }
    }

    #[test]
    fn cbor_bodies_are_supported() {
        let codec = TransactionCodec::new(BodyFormat::Cbor, values(), &[vec![3, 4]]).unwrap();
        let mut out = Vec::new();
        codec.encode(PUT, &mut out);
        assert!(
            out.windows(20)
                .any(|bytes| bytes == b"k000000000000003vvvv")
        );
        let committed: Committed = serde_json::from_str(COMMITTED).unwrap();
        let body = minicbor_serde::to_vec(&committed).unwrap();
        assert_eq!(decode_split(&codec, PUT, &response(&body)).error, None);
    }

    #[test]
    fn repeated_transactions_get_new_ids() {
        let codec = TransactionCodec::with_ids(values(), &[vec![7], vec![3, 4]]).unwrap();
        let put = |key| encoded(&codec, Request { key, ..PUT });
        assert!(put(17).contains(r#""id":"00000000-0000-0000-0000-000000000017""#));
        // Indices 17 and 19 select the same transaction.
        assert_eq!(put(17).replace("017\"", "019\""), put(19));
        assert!(!encoded(&json(), PUT).contains(r#""id""#));
    }
}
