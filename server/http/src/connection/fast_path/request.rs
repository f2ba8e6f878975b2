//! Simple requests: GET, PUT or `add` of one key, and small transactions, answered from bytes to bytes.

use std::{mem::MaybeUninit, str::FromStr, sync::Arc};

use httparse::{Header, Status};
use trandb_common::{
    Key, Mutation, TransactionId, Ttl, Update, Value, mutation::parse_integer, path,
};
use trandb_database::{Shards as _, Written};
use trandb_engine::Reply;
use trandb_security::{Right, Share, TokenCache};
use trandb_telemetry::metrics::RequestLabels;

use super::{
    pending::{PendingResponse, labels_of},
    response::{
        ConnectionHeaders, VALUE_BYTES_MAX, write_value, write_version, write_with_receipt,
    },
};
use crate::{
    Service,
    commit_request::{CommitHead, Format},
    key_action,
};

/// More headers than ordinary clients and their proxies send.
const HEADERS_MAX: usize = 32;

/// Longer than the name of any known header, in bytes.
const NAME_BYTES_MAX: usize = 32;

/// Headers that do not affect the response to a simple request. Any other header makes a request not simple.
const IGNORED_HEADERS: [&str; 13] = [
    "user-agent",
    "accept",
    "accept-encoding",
    "accept-language",
    "cache-control",
    "pragma",
    "forwarded",
    "via",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    "x-real-ip",
    "tracestate",
];

/// The first request in the input.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ParsedHead<'a> {
    /// The head is incomplete.
    Partial,
    /// A complete simple request and its length in bytes.
    Simple(SimpleRequest<'a>, usize),
    /// Another request and its length in bytes. Its body may be incomplete.
    Other(u64),
    /// The end of the request is unknown, or this is no request: only hyper can tell.
    UnknownLength,
}

/// A simple request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SimpleRequest<'a> {
    /// The key, percent-encoded. Empty for a transaction.
    pub(super) segment: &'a str,
    action: Action,
    body: &'a [u8],
    /// The `Idempotency-Key`.
    id: Option<TransactionId>,
    ttl: Option<Ttl>,
    /// The only `Host` header.
    pub(super) host: &'a [u8],
    /// Whether the request has `Connection: keep-alive`.
    pub(super) wants_keep_alive: bool,
    /// The only `Authorization` header.
    authorization: Option<&'a [u8]>,
    /// The only `Trandb-Database` header.
    database: Option<&'a [u8]>,
    has_traceparent: bool,
    /// Whether the segment differs from the key.
    has_escapes: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Get,
    Put,
    Add(i64),
    Commit(Format),
}

impl<'a> ParsedHead<'a> {
    pub(super) fn parse(input: &'a [u8]) -> Self {
        // The common case after the only request in the input.
        if input.is_empty() {
            return Self::Partial;
        }
        let mut headers = [const { MaybeUninit::uninit() }; HEADERS_MAX];
        let mut head = httparse::Request::new(&mut []);
        let head_bytes = match head.parse_with_uninit_headers(input, &mut headers) {
            Ok(Status::Complete(bytes)) => bytes,
            Ok(Status::Partial) => return Self::Partial,
            Err(_) => return Self::UnknownLength,
        };
        let is_commit = head.path == Some(RequestLabels::COMMIT.route);
        let segment = match head.method {
            Some("POST") if is_commit => Some(""),
            Some("POST") => head
                .path
                .and_then(key_action)
                .and_then(|(segment, action)| (action == "add").then_some(segment)),
            // A further slash is no `pchar`, which saves the search of `key_segment`.
            _ => head
                .path
                .and_then(|path| path.strip_prefix(path::KEYS)?.strip_prefix('/')),
        };
        let classes = segment.map_or(NO_PCHAR, character_classes);
        let segment = segment.filter(|_| classes & NO_PCHAR == 0);
        let Some(headers) = ParsedHeaders::parse(head.headers, segment.is_some()) else {
            return Self::UnknownLength;
        };
        let content_length = headers.content_length;
        let (1, Some(bytes)) = (
            head.version.unwrap_or_default(),
            content_length.unwrap_or(0).checked_add(head_bytes as u64),
        ) else {
            return Self::UnknownLength;
        };
        let simple = || {
            let segment = segment?;
            let body = input.get(head_bytes..usize::try_from(bytes).ok()?)?;
            let action = match (head.method?, content_length) {
                ("GET", None) if headers.id.is_none() => Action::Get,
                ("PUT", Some(_)) => Action::Put,
                ("POST", _) if is_commit && headers.ttl.is_some() => return None,
                ("POST", _) if is_commit => Action::Commit(Format::parse(headers.content_type?)?),
                ("POST", None | Some(0)) => Action::Add(1),
                ("POST", _) => Action::Add(parse_integer(body)?),
                _ => return None,
            };
            let request = SimpleRequest {
                segment,
                action,
                body,
                id: headers.id,
                ttl: headers.ttl,
                host: headers.host?,
                wants_keep_alive: headers.wants_keep_alive,
                authorization: headers.authorization,
                database: headers.database,
                has_traceparent: headers.has_traceparent,
                has_escapes: classes & ESCAPE != 0,
            };
            Some(Self::Simple(request, head_bytes + body.len()))
        };
        let simple = if headers.is_simple { simple() } else { None };
        simple.unwrap_or(Self::Other(bytes))
    }
}

/// The headers of a request that matter here.
struct ParsedHeaders<'a> {
    content_length: Option<u64>,
    /// The first `Content-Type` header.
    content_type: Option<&'a [u8]>,
    id: Option<TransactionId>,
    ttl: Option<Ttl>,
    host: Option<&'a [u8]>,
    authorization: Option<&'a [u8]>,
    database: Option<&'a [u8]>,
    has_traceparent: bool,
    /// Whether the request has `Connection: keep-alive`.
    wants_keep_alive: bool,
    /// Whether all other headers can be ignored.
    is_simple: bool,
}

impl<'a> ParsedHeaders<'a> {
    /// Returns `None` if the end of the request or of the connection depends on more than a length.
    fn parse(headers: &[Header<'a>], may_be_simple: bool) -> Option<Self> {
        const FRAMING: [&str; 3] = ["transfer-encoding", "expect", "upgrade"];
        let mut parsed = Self {
            content_length: None,
            content_type: None,
            id: None,
            ttl: None,
            host: None,
            authorization: None,
            database: None,
            has_traceparent: false,
            wants_keep_alive: false,
            is_simple: may_be_simple,
        };
        for Header { name, value } in headers {
            let mut buffer = [0; NAME_BYTES_MAX];
            let name = fold_case(name, &mut buffer);
            let is = |known: &&str| name == known.as_bytes();
            if is(&"content-length") {
                if parsed.content_length.is_some() {
                    return None;
                }
                parsed.content_length = Some(parse_decimal(value)?);
            } else if is(&"connection") {
                if !value.eq_ignore_ascii_case(b"keep-alive") {
                    return None;
                }
                parsed.wants_keep_alive = true;
            } else if is(&"host") {
                // A second Host is an error, which the regular path reports.
                parsed.is_simple &= parsed.host.is_none();
                parsed.host = Some(value);
            } else if is(&"authorization") {
                parsed.is_simple &= parsed.authorization.is_none();
                parsed.authorization = Some(value);
            } else if is(&"trandb-database") {
                parsed.is_simple &= parsed.database.is_none();
                parsed.database = Some(value);
            } else if is(&"ttl") {
                parsed.is_simple &= parse_once(&mut parsed.ttl, value);
            } else if is(&"idempotency-key") {
                parsed.is_simple &= parse_once(&mut parsed.id, value);
            } else if is(&"content-type") {
                parsed.content_type.get_or_insert(value);
            } else if is(&"traceparent") {
                parsed.has_traceparent = true;
            } else if FRAMING.iter().any(is) {
                return None;
            } else if parsed.is_simple && !IGNORED_HEADERS.iter().any(is) {
                parsed.is_simple = false;
            }
        }
        Some(parsed)
    }
}

/// Converts the beginning of a header's name to lower case, all bytes at once. No other character of a valid name becomes
/// a letter or a dash.
fn fold_case<'a>(name: &str, buffer: &'a mut [u8; NAME_BYTES_MAX]) -> &'a [u8] {
    let length = name.len().min(NAME_BYTES_MAX);
    buffer[..length].copy_from_slice(&name.as_bytes()[..length]);
    for byte in &mut *buffer {
        *byte |= b'a' ^ b'A';
    }
    &buffer[..length]
}

/// Parses a header into `field`. Returns `false` if the header is malformed or repeated.
fn parse_once<T: FromStr>(field: &mut Option<T>, value: &[u8]) -> bool {
    let parsed = str::from_utf8(value)
        .ok()
        .and_then(|text| text.parse().ok());
    parsed.is_some_and(|parsed| field.replace(parsed).is_none())
}

fn parse_decimal(digits: &[u8]) -> Option<u64> {
    let append = |number: u64, digit: &u8| {
        let digit = char::from(*digit).to_digit(10)?;
        number.checked_mul(10)?.checked_add(digit.into())
    };
    digits
        .iter()
        .try_fold(0, append)
        .filter(|_| !digits.is_empty())
}

/// A character that a segment may not contain (RFC 3986, `pchar`). hyper decides about such paths.
const NO_PCHAR: u8 = 1;
/// The percent sign.
const ESCAPE: u8 = 2;

/// Returns the union of the classes of a segment's characters.
fn character_classes(segment: &str) -> u8 {
    const CLASSES: [u8; 256] = {
        let (mut table, mut byte) = ([NO_PCHAR; 256], 0_u8);
        while byte.is_ascii() {
            table[byte as usize] = match byte {
                b'%' => ESCAPE,
                b'!'
                | b'$'..=b'.'
                | b'0'..=b';'
                | b'='
                | b'@'..=b'Z'
                | b'_'
                | b'a'..=b'z'
                | b'~' => 0,
                _ => NO_PCHAR,
            };
            byte += 1;
        }
        table
    };
    segment
        .bytes()
        .fold(0, |classes, byte| classes | CLASSES[usize::from(byte)])
}

/// The result of a simple request.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a box would cost an allocation")]
pub(super) enum Handled {
    /// Nothing was done.
    No,
    /// The response is in the output.
    Responded,
    /// The request is under way.
    Pending(PendingResponse),
}

impl SimpleRequest<'_> {
    /// Carries out the request, or begins to. A response appended to `output` has at most
    /// [`RESPONSE_BYTES_MAX`](super::response::RESPONSE_BYTES_MAX) bytes.
    pub(super) fn handle<S: Service>(
        &self,
        app: &S,
        tokens: &mut TokenCache,
        connection: ConnectionHeaders<'_>,
        output: &mut Vec<u8>,
    ) -> Handled {
        if app.is_stopping() || app.refuses_data() {
            return Handled::No;
        }
        if self.database.is_some() && self.database != app.database().id().map(str::as_bytes) {
            return Handled::No;
        }
        if app.telemetry().may_sample(self.has_traceparent) {
            return Handled::No;
        }
        if self.id.is_some() || matches!(self.action, Action::Commit(_)) {
            let handled = self.handle_transaction(app, tokens, connection, output);
            return handled.unwrap_or(Handled::No);
        }
        let Some((key, right)) = self.target() else {
            return Handled::No;
        };
        if !app
            .access()
            .admits_unmetered(tokens, self.authorization, right, key.as_str())
        {
            return Handled::No;
        }
        let handled = match tokens.share() {
            Some(share) => self.handle_in_share(app, share, key, connection, output),
            None if app.database().shards().has_try_ops() => {
                self.try_respond(app, key, connection, output)
            }
            None => self.begin(app, key).map(Handled::Pending),
        };
        handled.unwrap_or(Handled::No)
    }

    /// The key, and the right that the request needs to it. Returns `None` without a valid key.
    #[expect(clippy::inline_always, reason = "a call would copy the key twice")]
    #[inline(always)]
    fn target(&self) -> Option<(Key, Right)> {
        let right = match self.action {
            Action::Get => Right::Read,
            Action::Put => Right::Write,
            Action::Add(_) => Right::Update,
            Action::Commit(_) => return None,
        };
        let key = if self.has_escapes {
            path::decode_key(self.segment)
        } else {
            Key::new(self.segment)
        };
        Some((key.ok()?, right))
    }

    /// Handles a commit or a write with an id, unless the regular path has to charge or to refuse it.
    #[inline(never)]
    fn handle_transaction<S: Service>(
        &self,
        app: &S,
        tokens: &mut TokenCache,
        connection: ConnectionHeaders<'_>,
        output: &mut Vec<u8>,
    ) -> Option<Handled> {
        let principal = app
            .access()
            .unmetered_key_user(tokens, self.authorization)?;
        // The regular path closes the connections of an overfull server.
        if app.is_overfull() {
            return None;
        }
        let mut permit = app.in_flight().empty_permit();
        permit.grow_upload(self.body.len() as u64).ok()?;
        if let Action::Commit(format) = self.action {
            let head = CommitHead {
                format,
                id: self.id,
                accepts_partial: false,
            };
            let handler = app.begin_commit(head, self.body, permit, &principal)?;
            return Some(Handled::Pending(PendingResponse::commit(app, handler)));
        }
        let (key, _) = self
            .target()
            .filter(|(key, right)| principal.has_right(*right, key))?;
        let (id, write, database) = (self.id?, self.mutation(key)?, app.database());
        if database.shards().has_try_ops()
            && let Some((reply, receipt)) = database.try_write_once(id, &write)
        {
            app.metrics().record_success(labels_of(&write));
            write_with_receipt(output, &reply, receipt, connection);
            return Some(Handled::Responded);
        }
        app.in_flight()
            .check_leaders(database, [write.key()].into_iter(), None)
            .ok()?;
        let pending = PendingResponse::write_with_id(app, self.segment, id, write, permit);
        Some(Handled::Pending(pending))
    }

    /// Counts the request in `share`. Never inlined, so that a server without shares does not pay for this code.
    #[inline(never)]
    fn handle_in_share<S: Service>(
        &self,
        app: &S,
        share: &Arc<Share>,
        key: Key,
        connection: ConnectionHeaders<'_>,
        output: &mut Vec<u8>,
    ) -> Option<Handled> {
        if !app.database().shards().has_try_ops() || share.has_queue() {
            let pending = self.begin(app, key)?;
            return Some(Handled::Pending(pending.in_share(share, self.body_bytes())));
        }
        let responses_end = output.len();
        let mut handled = self.try_respond(app, key, connection, output)?;
        share.charge(1, self.body_bytes() + (output.len() - responses_end) as u64);
        if let Handled::Pending(pending) = &mut handled {
            pending.count_as_unfinished(share, self.body_bytes());
        }
        Some(handled)
    }

    fn body_bytes(&self) -> u64 {
        match self.action {
            Action::Put | Action::Commit(_) => self.body.len() as u64,
            Action::Get | Action::Add(_) => 0,
        }
    }

    /// Carries out the request if it succeeds without waiting for a lock.
    fn try_respond<S: Service>(
        &self,
        app: &S,
        key: Key,
        connection: ConnectionHeaders<'_>,
        output: &mut Vec<u8>,
    ) -> Option<Handled> {
        match self.action {
            Action::Get if !app.database().is_known_loaded() => return None,
            Action::Get => {
                let shard = app.database().shard_of(&key);
                let (found, ttl) = app.database().try_get(shard, &key)??;
                let bytes = found.value.len();
                if bytes > VALUE_BYTES_MAX || !app.in_flight().has_room(bytes) {
                    return None;
                }
                app.metrics().record_success(RequestLabels::GET_KEY);
                app.database().count_read(shard);
                write_value(output, &found, ttl, connection);
            }
            Action::Commit(_) => return None,
            Action::Add(_) => {
                let Reply::Updated(sum) = app.database().try_mutate(self.mutation(key)?)? else {
                    return None;
                };
                app.metrics().record_success(RequestLabels::ADD);
                write_value(output, &sum, None, connection);
            }
            Action::Put => {
                if !app.in_flight().has_room(self.body.len()) {
                    return None;
                }
                let value = Value::copy_from(self.body).ok()?;
                let version = match app.database().try_put(key, value, self.ttl)? {
                    Written::Settled(version) => version,
                    Written::Unsynced(version) => {
                        let pending = PendingResponse::unsynced(app, self.segment, version);
                        return Some(Handled::Pending(pending));
                    }
                };
                app.metrics().record_success(RequestLabels::PUT_KEY);
                write_version(output, version, connection);
            }
        }
        Some(Handled::Responded)
    }

    /// Begins a request that waits for its shard or for its turn, unless its body exceeds a limit.
    fn begin<S: Service>(&self, app: &S, key: Key) -> Option<PendingResponse> {
        if self.action == Action::Get {
            return Some(PendingResponse::read(app, self.segment, key));
        }
        let write = self.mutation(key)?;
        let body = app.in_flight().try_acquire(self.body_bytes())?;
        Some(PendingResponse::write(app, self.segment, write, body))
    }

    /// The write of a put or an addition.
    fn mutation(&self, key: Key) -> Option<Mutation> {
        let ttl = self.ttl;
        match self.action {
            Action::Put => Some(Mutation::put(key, Value::copy_from(self.body).ok()?, ttl)),
            Action::Add(amount) => Some(Mutation::Update {
                key,
                update: Update::Add(amount),
                ttl,
            }),
            Action::Get | Action::Commit(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str, headers: &str, body: &str) -> String {
        let request = format!("{line} HTTP/1.1\r\nhost: h\r\n{headers}\r\n{body}");
        let parsed = ParsedHead::parse(request.as_bytes());
        match &parsed {
            ParsedHead::Simple(_, bytes) => assert_eq!(*bytes, request.len()),
            ParsedHead::Other(bytes) => assert_eq!(*bytes, request.len() as u64),
            _ => {}
        }
        format!("{parsed:?}")
    }

    #[test]
    fn simple_get_and_put_are_recognized() {
        let parsed = parse(
            "GET /keys/user:1",
            "Accept: */*\r\nconnection: Keep-Alive\r\n",
            "",
        );
        assert!(
            parsed.starts_with("Simple(SimpleRequest { segment: \"user:1\", action: Get, ")
                && parsed.contains("wants_keep_alive: true"),
            "{parsed}"
        );
        let parsed = parse("PUT /keys/%C3%A4", "Content-Length: 5\r\n", "value");
        let value = format!("action: Put, body: {:?}", b"value");
        assert!(
            parsed.contains("\"%C3%A4\"") && parsed.contains(&value),
            "{parsed}"
        );
    }

    #[test]
    fn other_requests_are_not_simple() {
        for (line, headers, body) in [
            ("DELETE /keys/a", "", ""),
            ("HEAD /keys/a", "", ""),
            ("GET /keys", "", ""),
            ("GET /keys/a/b", "", ""),
            ("GET /keys/a?b", "", ""),
            ("GET /keys/a\"b", "", ""),
            ("GET /keys/a", "content-length: 1\r\n", "x"),
            ("PUT /keys/a", "", ""),
            ("PUT /keys/a", "if-match: *\r\ncontent-length: 1\r\n", "x"),
            (
                "PUT /keys/a",
                "content-length: 1\r\ncontent-encoding: gzip\r\n",
                "x",
            ),
            (
                "PUT /keys/a",
                "idempotency-key: 1\r\ncontent-length: 1\r\n",
                "x",
            ),
            ("GET /keys/a", "x-request-id: 1\r\n", ""),
            ("GET /keys/a", "host: h\r\n", ""),
        ] {
            let parsed = parse(line, headers, body);
            assert!(parsed.starts_with("Other("), "{line} {headers:?}: {parsed}");
        }
    }

    #[test]
    fn request_without_host_is_not_simple() {
        let request = b"GET /keys/a HTTP/1.1\r\n\r\n";
        assert_eq!(
            ParsedHead::parse(request),
            ParsedHead::Other(request.len() as u64)
        );
    }

    /// A wrong guess would allow request smuggling.
    #[test]
    fn ambiguous_framing_is_left_to_hyper() {
        for headers in [
            "transfer-encoding: chunked\r\ncontent-length: 1\r\n",
            "content-length: 1\r\ncontent-length: 1\r\n",
            "content-length: +1\r\n",
            "content-length: 1, 1\r\n",
            "content-length: \r\n",
            "content-length: 18446744073709551615\r\n",
            "content-length : 1\r\n",
            "expect: 100-continue\r\ncontent-length: 1\r\n",
            "connection: close\r\n",
            "connection: upgrade\r\nupgrade: h2c\r\n",
        ] {
            assert_eq!(
                parse("PUT /keys/a", headers, "x"),
                "UnknownLength",
                "{headers:?}"
            );
        }
        assert_eq!(
            ParsedHead::parse(b"GET /keys/a HTTP/1.0\r\n\r\n"),
            ParsedHead::UnknownLength
        );
        assert_eq!(
            ParsedHead::parse(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
            ParsedHead::UnknownLength
        );
        let many = "a: b\r\n".repeat(HEADERS_MAX);
        assert_eq!(parse("GET /keys/a", &many, ""), "UnknownLength");
    }
}
