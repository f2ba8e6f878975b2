//! Reads of a prefix, as the Python client sends them.

use super::{Client, Codec, Library, Response, holds_prefix, http::parse_response};
use crate::workload::{KeyPrefix, Request, Values};

/// The codec that reads a prefix of TranDB with its values. The key of a request is the number of a [`KeyPrefix`].
pub(crate) struct PrefixCodec {
    client: Client,
    values: Values,
}

impl PrefixCodec {
    pub(crate) fn new(values: Values) -> Self {
        let client = Client::new(Library::Python);
        Self { client, values }
    }
}

impl Codec for PrefixCodec {
    fn client(&self) -> Option<&Client> {
        Some(&self.client)
    }

    fn encode(&self, request: Request, out: &mut Vec<u8>) {
        let prefix = KeyPrefix(request.key).text();
        self.client.page(&String::from_utf8_lossy(&prefix), out);
    }

    fn decode(&self, request: Request, input: &[u8]) -> anyhow::Result<Option<Response>> {
        let is_correct = |body: &[u8]| holds_prefix(body, KeyPrefix(request.key), &self.values);
        let response = parse_response(input)?.inspect(|it| self.client.note_response(it));
        Ok(response.map(|response| response.check(is_correct)))
    }
}
