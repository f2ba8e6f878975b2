//! HTTP/1.1 codecs for TranDB, webdis and servers with a constant response.
//!
//! Only responses with a `Content-Length` are supported. Chunked and interim responses are errors.

use anyhow::{Context, bail};

use super::{Codec, Response, ResponseError, first_line};
use crate::workload::{Operation, Request, Values, key_text};

/// The response body of servers with a constant response: 128 bytes.
pub const CONSTANT_BODY: &str = "vvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvv\
                                 vvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvv";

const HEADERS_MAX: usize = 32;

/// An HTTP response whose body is still in the receive buffer.
pub(crate) struct HttpResponse<'a> {
    /// Length of head and body in bytes.
    pub(crate) length: usize,
    pub(crate) status: u16,
    /// The header `Trandb-Receipt`.
    pub(crate) receipt: Option<&'a str>,
    /// The header `Trandb-Database`.
    pub(crate) database: Option<&'a str>,
    pub(crate) body: &'a [u8],
}

/// Parses the HTTP response at the front of `input`. Returns `None` if it is incomplete.
pub(crate) fn parse_response(input: &[u8]) -> anyhow::Result<Option<HttpResponse<'_>>> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(head_bytes) = head
        .parse(input)
        .with_context(|| format!("invalid HTTP: {}", first_line(input)))?
    else {
        return Ok(None);
    };
    let status = head.code.unwrap_or_default();
    if status < 200 {
        bail!("unexpected interim response with status {status}");
    }
    let header = |name| {
        let header = head
            .headers
            .iter()
            .find(|header| header.name.eq_ignore_ascii_case(name))?;
        std::str::from_utf8(header.value).ok()
    };
    let length = header("content-length").and_then(|length| length.parse().ok());
    let body_bytes: usize = match (length, status) {
        (Some(length), _) => length,
        (None, 204 | 304) => 0,
        (None, _) => bail!("no Content-Length in a response with status {status}"),
    };
    let Some(body) = input[head_bytes..].get(..body_bytes) else {
        return Ok(None);
    };
    Ok(Some(HttpResponse {
        length: head_bytes + body_bytes,
        status,
        receipt: header("trandb-receipt"),
        database: header("trandb-database"),
        body,
    }))
}

impl HttpResponse<'_> {
    /// Checks that the status is 200 and that `is_correct` accepts the body.
    pub(super) fn check(&self, is_correct: impl FnOnce(&[u8]) -> bool) -> Response {
        let error = if self.status != 200 {
            Some(ResponseError::Rejected(format!(
                "{} {}",
                self.status,
                first_line(self.body)
            )))
        } else if !is_correct(self.body) {
            Some(ResponseError::WrongValue(self.body.len()))
        } else {
            None
        };
        Response {
            length: self.length,
            error,
        }
    }
}

/// The codec for TranDB and webdis: keys in the path, and values as bodies.
pub(crate) struct KeyValueCodec {
    values: Values,
    get_prefix: &'static [u8],
    get_suffix: Vec<u8>,
    put_prefix: &'static [u8],
    put_suffix: Vec<u8>,
    /// The expected response body of a PUT.
    put_response: &'static [u8],
}

impl KeyValueCodec {
    pub(super) fn trandb(values: Values) -> Self {
        Self {
            get_prefix: b"GET /keys/",
            get_suffix: b" HTTP/1.1\r\nhost: localhost\r\n\r\n".into(),
            put_prefix: b"PUT /keys/",
            put_suffix: put_suffix(&values),
            put_response: b"",
            values,
        }
    }

    /// Adds a header to each request.
    pub(crate) fn trandb_with_header(values: Values, header: &str) -> Self {
        let head = format!(" HTTP/1.1\r\nhost: localhost\r\n{header}\r\n");
        Self {
            get_suffix: format!("{head}\r\n").into(),
            put_suffix: format!("{head}content-length: {}\r\n\r\n", values.size()).into(),
            ..Self::trandb(values)
        }
    }

    pub(super) fn webdis(values: Values) -> Self {
        Self {
            get_prefix: b"GET /GET/",
            get_suffix: b".txt HTTP/1.1\r\nhost: localhost\r\n\r\n".into(),
            put_prefix: b"PUT /SET/",
            put_suffix: put_suffix(&values),
            put_response: br#"{"SET":[true,"OK"]}"#,
            values,
        }
    }
}

fn put_suffix(values: &Values) -> Vec<u8> {
    let size = values.size();
    format!(" HTTP/1.1\r\nhost: localhost\r\ncontent-length: {size}\r\n\r\n").into_bytes()
}

impl Codec for KeyValueCodec {
    fn encode(&self, request: Request, out: &mut Vec<u8>) {
        match request.operation {
            Operation::Get => {
                out.extend_from_slice(self.get_prefix);
                out.extend_from_slice(&key_text(request.key));
                out.extend_from_slice(&self.get_suffix);
            }
            Operation::Put => {
                out.extend_from_slice(self.put_prefix);
                out.extend_from_slice(&key_text(request.key));
                out.extend_from_slice(&self.put_suffix);
                self.values.write(request.key, out);
            }
        }
    }

    fn decode(&self, request: Request, input: &[u8]) -> anyhow::Result<Option<Response>> {
        let Some(response) = parse_response(input)? else {
            return Ok(None);
        };
        Ok(Some(response.check(|body| match request.operation {
            Operation::Get => self.values.matches(request.key, body),
            Operation::Put => body == self.put_response,
        })))
    }
}

/// The codec that turns every request into a bare addition to one key of TranDB.
pub(crate) struct AdditionCodec;

impl Codec for AdditionCodec {
    fn encode(&self, _request: Request, out: &mut Vec<u8>) {
        out.extend_from_slice(
            b"POST /keys/hot/add HTTP/1.1\r\nhost: localhost\r\ncontent-length: 1\r\n\r\n1",
        );
    }

    fn decode(&self, _request: Request, input: &[u8]) -> anyhow::Result<Option<Response>> {
        let is_sum = |body: &[u8]| trandb_common::mutation::parse_integer(body).is_some();
        Ok(parse_response(input)?.map(|response| response.check(is_sum)))
    }
}

/// The codec for servers that return [`CONSTANT_BODY`] for a GET of `/`.
pub(super) struct ConstantCodec;

impl Codec for ConstantCodec {
    fn encode(&self, _request: Request, out: &mut Vec<u8>) {
        out.extend_from_slice(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n");
    }

    fn decode(&self, _request: Request, input: &[u8]) -> anyhow::Result<Option<Response>> {
        let Some(response) = parse_response(input)? else {
            return Ok(None);
        };
        Ok(Some(
            response.check(|body| body == CONSTANT_BODY.as_bytes()),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::decode_split;

    const GET: Request = Request {
        operation: Operation::Get,
        key: 7,
    };
    const PUT: Request = Request {
        operation: Operation::Put,
        key: 7,
    };

    fn response(status: &str, body: &str) -> Vec<u8> {
        let length = body.len();
        format!("HTTP/1.1 {status}\r\nETag: \"x\"\r\nContent-Length: {length}\r\n\r\n{body}")
            .into_bytes()
    }

    fn trandb() -> KeyValueCodec {
        KeyValueCodec::trandb(Values::new(20))
    }

    #[test]
    fn requests_are_encoded_as_http() {
        let mut out = Vec::new();
        trandb().encode(GET, &mut out);
        assert_eq!(
            out,
            b"GET /keys/k000000000000007 HTTP/1.1\r\nhost: localhost\r\n\r\n"
        );
        out.clear();
        trandb().encode(PUT, &mut out);
        assert_eq!(
            out,
            b"PUT /keys/k000000000000007 HTTP/1.1\r\nhost: localhost\r\ncontent-length: 20\r\n\r\n\
              k000000000000007vvvv"
        );
        out.clear();
        KeyValueCodec::webdis(Values::new(20)).encode(GET, &mut out);
        assert_eq!(
            out,
            b"GET /GET/k000000000000007.txt HTTP/1.1\r\nhost: localhost\r\n\r\n"
        );
    }

    #[test]
    fn expected_responses_are_accepted() {
        let found = decode_split(&trandb(), GET, &response("200 OK", "k000000000000007vvvv"));
        assert_eq!(found.error, None);
        assert_eq!(
            decode_split(&trandb(), PUT, &response("200 OK", "")).error,
            None
        );
        let webdis = KeyValueCodec::webdis(Values::new(20));
        let stored = response("200 OK", r#"{"SET":[true,"OK"]}"#);
        assert_eq!(decode_split(&webdis, PUT, &stored).error, None);
        let constant = response("200 OK", CONSTANT_BODY);
        assert_eq!(decode_split(&ConstantCodec, GET, &constant).error, None);
    }

    #[test]
    fn unexpected_responses_are_reported() {
        let other = decode_split(&trandb(), GET, &response("200 OK", "k000000000000008vvvv"));
        assert_eq!(other.error, Some(ResponseError::WrongValue(20)));
        let short = decode_split(&trandb(), GET, &response("200 OK", "k000000000000007vvv"));
        assert_eq!(short.error, Some(ResponseError::WrongValue(19)));
        let missing = decode_split(&trandb(), GET, &response("404 Not Found", "no such key"));
        assert_eq!(
            missing.error,
            Some(ResponseError::Rejected("404 no such key".to_owned()))
        );
        let chatty = decode_split(&trandb(), PUT, &response("200 OK", "stored"));
        assert_eq!(chatty.error, Some(ResponseError::WrongValue(6)));
    }

    #[test]
    fn unsupported_http_is_an_error() {
        assert!(trandb().decode(GET, b"+OK\r\n").is_err());
        let chunked = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
        assert!(trandb().decode(GET, chunked).is_err());
        assert!(
            trandb()
                .decode(GET, b"HTTP/1.1 100 Continue\r\n\r\n")
                .is_err()
        );
    }
}
