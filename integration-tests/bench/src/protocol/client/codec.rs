//! The codec for a client's calls of one key.

use super::{Client, Library};
use crate::{
    protocol::{Codec, Response, parse_response},
    workload::{Operation, Request, Values, key_text},
};

/// Encodes requests as the calls of a [`Client`].
pub(crate) struct ClientCodec {
    client: Client,
    /// `None` turns every request into an addition to one key.
    values: Option<Values>,
}

impl ClientCodec {
    /// Creates a codec for `get` and `put`.
    pub(crate) fn new(client: Client, values: Values) -> Self {
        let values = Some(values);
        Self { client, values }
    }

    /// Creates a codec that turns every request into an addition to one key.
    pub(crate) fn for_additions(library: Library) -> Self {
        Self {
            client: Client::new(library),
            values: None,
        }
    }

    fn is_commit(&self, body: &[u8]) -> bool {
        match self.values {
            Some(_) => body.is_empty(),
            None => trandb_common::mutation::parse_integer(body).is_some(),
        }
    }
}

impl Codec for ClientCodec {
    fn client(&self) -> Option<&Client> {
        Some(&self.client)
    }

    fn encode(&self, request: Request, out: &mut Vec<u8>) {
        let key = key_text(request.key);
        let key = String::from_utf8_lossy(&key);
        match (&self.values, request.operation) {
            (None, _) => self.client.increment("hot", out),
            (Some(_), Operation::Get) => self.client.get(&key, out),
            (Some(values), Operation::Put) => {
                self.client.put(&key, &values.value(request.key), out);
            }
        }
    }

    fn decode(&self, request: Request, input: &[u8]) -> anyhow::Result<Option<Response>> {
        let Some(response) = parse_response(input)? else {
            return Ok(None);
        };
        self.client.note_response(&response);
        let is_correct = |body: &[u8]| match (&self.values, request.operation) {
            (Some(values), Operation::Get) => values.matches(request.key, body),
            _ => response.receipt.is_some() && self.is_commit(body),
        };
        Ok(Some(response.check(is_correct)))
    }
}
