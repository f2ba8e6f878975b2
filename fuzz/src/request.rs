//! Arbitrary sequences of requests with slow and broken bodies, sent directly to the service. Exactly the
//! acknowledged writes take effect. The targets `version_and_etag` and `program` predict conditions and pages.

use std::{
    collections::{BTreeMap, VecDeque},
    future::Future,
    num::NonZeroU16,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use arbitrary::{Arbitrary, Unstructured};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, Request, Uri, header};
use http_body::{Frame, SizeHint};
use tokio::time::{Instant, Sleep};
use trandb_common::{InvalidKey, Key, Version, limits::VALUE_BYTES_MAX, path, wire::ListPage};
use trandb_server::{App, http::ServerShards};

use super::{BODY_TIMEOUT, key::expected_of_segment, response::CheckedResponse};

const STEPS_MAX: usize = 24;
const PIECES_MAX: usize = 24;
const MEMORY_BYTES_MAX: u64 = 8 << 20;
/// Upper bound of an entry's memory beside its value.
const ENTRY_BYTES_MAX: u64 = 2048;
const LARGE_PIECE: &[u8] = &[b'x'; 1 << 20];

#[derive(Debug, Arbitrary)]
struct Step<'a> {
    verb: Verb<'a>,
    target: Target<'a>,
    headers: Vec<Header<'a>>,
    payload: Payload<'a>,
}

#[derive(Debug, Arbitrary)]
enum Verb<'a> {
    Get,
    Head,
    Put,
    Delete,
    Other(&'a str),
}

#[derive(Debug, Arbitrary)]
enum Target<'a> {
    /// One of a few keys, so that steps affect each other.
    Key(u8),
    Segment(&'a str),
    KeyAndQuery(u8, &'a str),
    List(&'a str),
    /// The prefix, the key before it and the limit of a page.
    Page([Option<u8>; 3]),
    Operation(u8),
    Raw(&'a str),
}

const OPERATIONS: [&str; 5] = ["/livez", "/readyz", "/limits", "/metrics", "/openapi.json"];

#[derive(Debug, Arbitrary)]
enum Header<'a> {
    Deciding(u8, &'a [u8]),
    Any(&'a str, &'a [u8]),
    /// `If-Match` or `If-None-Match` with the current version of the key.
    Current {
        is_match: bool,
    },
}

/// The headers whose value can cause a refusal.
const DECIDING: [HeaderName; 7] = [
    header::IF_MATCH,
    header::IF_NONE_MATCH,
    header::IF_MODIFIED_SINCE,
    header::IF_UNMODIFIED_SINCE,
    header::CONTENT_RANGE,
    header::CONTENT_ENCODING,
    HeaderName::from_static("idempotency-key"),
];

#[derive(Debug, Arbitrary)]
struct Payload<'a> {
    pieces: Vec<Piece<'a>>,
    end: End,
    length: Length,
}

#[derive(Debug, Arbitrary)]
enum Piece<'a> {
    Bytes(&'a [u8]),
    Large,
    Trailers,
    /// The client pauses for this many seconds.
    Pause(u8),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Arbitrary)]
enum End {
    Whole,
    /// The connection is lost.
    Cut,
    /// The client never sends the rest.
    Stall,
}

#[derive(Debug, Clone, Copy, Arbitrary)]
enum Length {
    Chunked,
    /// The size of the pieces, plus this many bytes if the body is incomplete.
    Announced(u32),
}

/// Keys as path segments.
const KEYS: [&str; 5] = ["a", "a%2Fb", "%C3%A4", "%00", "b"];

impl Target<'_> {
    /// The URI; `None` if it cannot be sent.
    fn uri(&self) -> Option<Uri> {
        let key = |index: &u8| KEYS[usize::from(*index) % KEYS.len()];
        let text = match self {
            Self::Key(index) => format!("/keys/{}", key(index)),
            Self::Segment(segment) => format!("/keys/{segment}"),
            Self::KeyAndQuery(index, query) => format!("/keys/{}?{query}", key(index)),
            Self::List(query) => format!("/keys?{query}"),
            Self::Page([prefix, after, limit]) => {
                let parameters = [
                    prefix.map(|index| format!("prefix={}", key(&index))),
                    after.map(|index| format!("after={}", key(&index))),
                    limit.map(|limit| format!("limit={limit}")),
                ];
                let parameters: Vec<_> = parameters.into_iter().flatten().collect();
                format!("/keys?{}", parameters.join("&"))
            }
            Self::Operation(index) => OPERATIONS[usize::from(*index) % OPERATIONS.len()].to_owned(),
            Self::Raw(text) => (*text).to_owned(),
        };
        text.parse().ok()
    }
}

impl Verb<'_> {
    fn method(&self) -> Option<Method> {
        match self {
            Self::Get => Some(Method::GET),
            Self::Head => Some(Method::HEAD),
            Self::Put => Some(Method::PUT),
            Self::Delete => Some(Method::DELETE),
            Self::Other(name) => Method::from_bytes(name.as_bytes()).ok(),
        }
    }
}

/// Sends requests one after another, then checks that the server contains exactly the expected
/// entries.
pub fn request(data: &[u8]) {
    let Ok(steps) = Vec::<Step<'_>>::arbitrary_take_rest(Unstructured::new(data)) else {
        return;
    };
    super::run(async {
        let mut run = Run {
            app: super::app(NonZeroU16::new(3).expect("not 0"), MEMORY_BYTES_MAX),
            stored: BTreeMap::new(),
        };
        for step in steps.iter().take(STEPS_MAX) {
            // Requests that are not valid HTTP cannot reach the service.
            if let (Some(method), Some(uri)) = (step.verb.method(), step.target.uri()) {
                run.step(method, &uri, step).await;
            }
        }
        run.check_all_entries().await;
        assert_eq!(run.app.in_flight().used(), 0, "no bytes are in flight");
    });
}

/// A server and its expected contents.
struct Run {
    app: App<ServerShards>,
    stored: BTreeMap<Key, (Vec<u8>, Version)>,
}

/// The expected response.
#[derive(Debug, PartialEq, Eq)]
enum Expected {
    /// A status, with a code if it is an error.
    Exactly(u16, Option<&'static str>),
    /// Any well-formed response. Its outcome is accepted.
    Anything,
}

fn error(status: u16, code: &'static str) -> Expected {
    Expected::Exactly(status, Some(code))
}

impl Run {
    async fn step(&mut self, method: Method, uri: &Uri, step: &Step<'_>) {
        let mut request = Request::new(ScriptedBody::new(&step.payload));
        *request.method_mut() = method.clone();
        *request.uri_mut() = uri.clone();
        for header in &step.headers {
            let current = key_of(uri).and_then(|key| self.version_of(&key.ok()?));
            if let Some((name, value)) = header.pair(current) {
                request.headers_mut().append(name, value);
            }
        }
        if is_beyond_model(&request) {
            return;
        }
        let expected = if DECIDING
            .iter()
            .any(|name| request.headers().contains_key(name))
        {
            Expected::Anything
        } else {
            self.expected(&method, uri, &step.payload)
        };

        let begun = Instant::now();
        let response =
            CheckedResponse::from_response(&method, self.app.handle(request).await).await;
        let slack = Duration::from_secs(1);
        let restarts = step
            .payload
            .pieces()
            .filter(|piece| piece.restarts_timeout());
        let extension: Duration = restarts.map(|_| BODY_TIMEOUT).sum();
        assert!(
            begun.elapsed() < BODY_TIMEOUT + extension + slack,
            "the server waited too long"
        );
        if let Expected::Exactly(status, code) = expected {
            let found = (response.status, response.code().or(code));
            let memory_full = found == (507, Some("memory_full"))
                && method == Method::PUT
                && status == 200
                && self.may_be_full(&step.payload);
            assert!(
                found == (status, code) || memory_full,
                "{method} {uri}: {response:?} instead of {status} {code:?} after {step:?}"
            );
        }
        if let Some(Ok(key)) = key_of(uri) {
            self.track(&method, key, &step.payload, &response);
        }
    }

    fn version_of(&self, key: &Key) -> Option<Version> {
        self.stored.get(key).map(|(_, version)| *version)
    }

    /// Records a successful write, or checks the result of a read.
    fn track(
        &mut self,
        method: &Method,
        key: Key,
        payload: &Payload<'_>,
        response: &CheckedResponse,
    ) {
        let stored = self.stored.get(&key);
        match (method, response.status) {
            (&Method::PUT, 200) => {
                let version = response.version().expect("a version");
                self.stored.insert(key, (payload.bytes(), version));
                let values = self.stored.values().map(|(value, _)| value.len() as u64);
                let bytes: u64 = values.sum();
                assert!(bytes <= MEMORY_BYTES_MAX, "{bytes} bytes are stored");
            }
            (_, 304) => assert_eq!(response.version(), self.version_of(&key)),
            (_, 412) => {
                let current = self.version_of(&key);
                assert_eq!(response.version(), current);
                if let Some(problem) = &response.problem {
                    assert_eq!(problem.current_version, Some(current));
                }
            }
            (&Method::DELETE, 204) => {
                self.stored.remove(&key);
            }
            (&Method::GET | &Method::HEAD, 200) => {
                let (value, version) = stored.expect("a value that was written");
                assert_eq!(response.version(), Some(*version));
                // A response with a body may leave the length to the connection.
                let content_length = response.headers.get(header::CONTENT_LENGTH);
                let length = content_length
                    .and_then(|content_length| content_length.to_str().ok()?.parse().ok());
                if method == Method::HEAD || content_length.is_some() {
                    assert_eq!(length, Some(value.len()));
                }
                assert!(method == Method::HEAD || response.body == value);
            }
            _ => {}
        }
    }

    fn expected(&self, method: &Method, uri: &Uri, payload: &Payload<'_>) -> Expected {
        let Some(key) = key_of(uri) else {
            return expected_for_other_path(method, uri);
        };
        if ![Method::GET, Method::HEAD, Method::PUT, Method::DELETE].contains(method) {
            return error(405, "method_not_allowed");
        }
        let key = match key {
            Ok(key) => key,
            Err(InvalidKey::TooLong { .. }) => return error(414, "key_too_long"),
            Err(InvalidKey::NotUtf8) => return error(400, "invalid_utf8"),
            Err(_) => return error(400, "invalid_key"),
        };
        if uri.query().is_some() {
            return error(400, "invalid_query");
        }
        match *method {
            Method::PUT => payload.expected(),
            Method::DELETE => Expected::Exactly(204, None),
            _ if self.stored.contains_key(&key) => Expected::Exactly(200, None),
            _ => error(404, "key_not_found"),
        }
    }

    fn may_be_full(&self, payload: &Payload<'_>) -> bool {
        let stored: usize = self.stored.values().map(|(value, _)| value.len()).sum();
        let entries = self.stored.len() + 1;
        (stored + payload.size()) as u64 + ENTRY_BYTES_MAX * entries as u64 > MEMORY_BYTES_MAX
    }

    async fn check_all_entries(&mut self) {
        let mut rows = Vec::new();
        let mut next = String::new();
        loop {
            let list = self.get(&format!("{}?limit=2{next}", path::KEYS)).await;
            let page: ListPage = serde_json::from_slice(&list.body).expect("a page");
            rows.extend(page.keys);
            let Some(last) = page.next else { break };
            next = format!("&after={}", path::encode(last.as_str()));
        }
        let listed = rows.into_iter();
        let listed = listed.map(|row| (row.key, row.version, row.size));
        let stored = self.stored.iter();
        let stored =
            stored.map(|(key, (value, version))| (key.clone(), *version, value.len() as u64));
        assert!(listed.eq(stored), "the listing matches the map");
        let keys: Vec<Key> = self.stored.keys().cloned().collect();
        for key in keys {
            let response = self.get(&path::of_key(&key)).await;
            assert_eq!(response.status, 200);
            self.track(&Method::GET, key, &Payload::NONE, &response);
        }
    }

    async fn get(&self, target: &str) -> CheckedResponse {
        let mut request = Request::new(ScriptedBody::new(&Payload::NONE));
        *request.uri_mut() = target.parse().expect("a URI");
        CheckedResponse::from_response(&Method::GET, self.app.handle(request).await).await
    }
}

/// The key in a path; `None` for other paths.
fn key_of(uri: &Uri) -> Option<Result<Key, InvalidKey>> {
    let mut segments = uri.path().split('/');
    let names_a_key = segments.next() == Some("") && segments.next() == Some("keys");
    let segment = segments.next().filter(|_| names_a_key)?;
    segments
        .next()
        .is_none()
        .then(|| expected_of_segment(segment))
}

/// Whether the model of a request is that of the target `program`.
fn is_beyond_model<B>(request: &Request<B>) -> bool {
    let (path, headers) = (request.uri().path(), request.headers());
    let query = request.uri().query().unwrap_or_default();
    headers.contains_key("ttl")
        || headers.contains_key("trandb-session")
        || (path, request.method()) == (path::KEYS, &Method::DELETE)
        || path.starts_with("/snapshots")
        || path.starts_with("/sessions")
        || query.contains("snapshot=")
        || ["/add", "/append", "/max", "/ttl", "/watch"]
            .iter()
            .any(|end| path.ends_with(end))
}

fn expected_for_other_path(method: &Method, uri: &Uri) -> Expected {
    let reads = method == Method::GET || method == Method::HEAD;
    match uri.path() {
        "/count" | "/values" => Expected::Anything,
        "/cluster/remove" | "/cluster/transfer" if method == Method::POST => Expected::Anything,
        "/cluster/remove" | "/cluster/transfer" => error(405, "method_not_allowed"),
        path if path != path::KEYS && !OPERATIONS.contains(&path) => error(404, "route_not_found"),
        _ if !reads => error(405, "method_not_allowed"),
        path::KEYS if uri.query().is_some() => Expected::Anything,
        _ => Expected::Exactly(200, None),
    }
}

impl Header<'_> {
    /// The name and value of the header. `current` is the version of the requested key.
    fn pair(&self, current: Option<Version>) -> Option<(HeaderName, HeaderValue)> {
        let deciding = |index: usize| DECIDING[index % DECIDING.len()].clone();
        let (name, value) = match self {
            Self::Deciding(index, value) => (deciding(usize::from(*index)), value.to_vec()),
            Self::Any(name, value) => (name.parse().ok()?, value.to_vec()),
            Self::Current { is_match } => (
                deciding(usize::from(!is_match)),
                format!("\"{}\"", current?).into(),
            ),
        };
        Some((name, HeaderValue::from_bytes(&value).ok()?))
    }
}

impl Piece<'_> {
    /// Whether the piece is enough progress to restart the timeout of the body.
    fn restarts_timeout(&self) -> bool {
        matches!(self, Self::Large)
    }

    fn size(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Large => LARGE_PIECE.len(),
            Self::Trailers | Self::Pause(_) => 0,
        }
    }
}

impl Payload<'_> {
    const NONE: Payload<'static> = Payload {
        pieces: Vec::new(),
        end: End::Whole,
        length: Length::Announced(0),
    };

    fn pieces(&self) -> impl Iterator<Item = &Piece<'_>> {
        self.pieces.iter().take(PIECES_MAX)
    }

    /// The complete body.
    fn bytes(&self) -> Vec<u8> {
        let pieces = self.pieces().map(|piece| match piece {
            Piece::Bytes(bytes) => bytes,
            Piece::Large => LARGE_PIECE,
            Piece::Trailers | Piece::Pause(_) => &[],
        });
        pieces.collect::<Vec<_>>().concat()
    }

    fn size(&self) -> usize {
        self.pieces().map(Piece::size).sum()
    }

    fn announced(&self) -> Option<u64> {
        let Length::Announced(more) = self.length else {
            return None;
        };
        // HTTP libraries report a body as complete exactly when all announced bytes have arrived.
        let missing = if self.end == End::Whole {
            0
        } else {
            more.max(1)
        };
        Some(self.size() as u64 + u64::from(missing))
    }

    /// The response to an unconditional PUT of a valid key.
    fn expected(&self) -> Expected {
        if self
            .announced()
            .is_some_and(|bytes| bytes > VALUE_BYTES_MAX as u64)
        {
            return error(413, "value_too_large");
        }
        let pauses = self.pieces().any(|piece| matches!(piece, Piece::Pause(_)));
        let (mut bytes, mut seconds) = (0, 0);
        for piece in self.pieces() {
            bytes += piece.size();
            if piece.restarts_timeout() {
                seconds = 0;
            }
            if let Piece::Pause(pause) = piece {
                seconds += u64::from(*pause);
            }
            if seconds == BODY_TIMEOUT.as_secs() {
                // Either of two simultaneous events may come first.
                return Expected::Anything;
            }
            if seconds > BODY_TIMEOUT.as_secs() {
                return error(408, "request_timeout");
            }
            if bytes > VALUE_BYTES_MAX {
                return error(413, "value_too_large");
            }
            // The server need not wait for anything after the announced bytes.
            if pauses && self.announced() == Some(bytes as u64) {
                return Expected::Anything;
            }
        }
        match self.end {
            End::Whole => Expected::Exactly(200, None),
            End::Cut => error(400, "malformed_body"),
            End::Stall => error(408, "request_timeout"),
        }
    }
}

/// A body that arrives as described by a [`Payload`].
struct ScriptedBody {
    pieces: VecDeque<Scripted>,
    end: End,
    announced: Option<u64>,
    pause: Option<Pin<Box<Sleep>>>,
}

enum Scripted {
    Bytes(Bytes),
    Trailers,
    Pause(u8),
}

impl ScriptedBody {
    fn new(payload: &Payload<'_>) -> Self {
        let scripted = |piece: &Piece<'_>| match piece {
            Piece::Bytes(bytes) => Scripted::Bytes(Bytes::copy_from_slice(bytes)),
            Piece::Large => Scripted::Bytes(Bytes::from_static(LARGE_PIECE)),
            Piece::Trailers => Scripted::Trailers,
            Piece::Pause(seconds) => Scripted::Pause(*seconds),
        };
        Self {
            pieces: payload.pieces().map(scripted).collect(),
            end: payload.end,
            announced: payload.announced(),
            pause: None,
        }
    }
}

impl http_body::Body for ScriptedBody {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        loop {
            if let Some(pause) = &mut self.pause {
                std::task::ready!(pause.as_mut().poll(cx));
                self.pause = None;
            }
            return match (self.pieces.pop_front(), self.end) {
                (Some(Scripted::Bytes(bytes)), _) => Poll::Ready(Some(Ok(Frame::data(bytes)))),
                (Some(Scripted::Trailers), _) => {
                    Poll::Ready(Some(Ok(Frame::trailers(http::HeaderMap::new()))))
                }
                (Some(Scripted::Pause(seconds)), _) => {
                    let pause = Duration::from_secs(seconds.into());
                    self.pause = Some(Box::pin(tokio::time::sleep(pause)));
                    continue;
                }
                (None, End::Whole) => Poll::Ready(None),
                (None, End::Cut) => Poll::Ready(Some(Err("the connection is lost".into()))),
                (None, End::Stall) => Poll::Pending,
            };
        }
    }

    fn is_end_stream(&self) -> bool {
        self.pieces.is_empty() && self.pause.is_none() && self.end == End::Whole
    }

    fn size_hint(&self) -> SizeHint {
        self.announced
            .map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
