//! Arbitrary responses to the client: it never claims more about a write than the responses prove.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};

use arbitrary::{Arbitrary, Unstructured};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode, header};
use tokio::time::Instant;
use trandb_client::{Client, Endpoint, Error, Outcome, Transport, TransportError, Value, Version};
use trandb_common::{ErrorCode, Problem};

const RESPONSES_MAX: usize = 12;
const TIMEOUT: Duration = Duration::from_secs(10);
/// Two endpoints tried at once, and 5 retries.
const ATTEMPTS_MAX: usize = 7;

#[derive(Debug, Arbitrary)]
struct Input<'a> {
    call: Call,
    endpoints: bool,
    responses: Vec<ScriptedResponse<'a>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Arbitrary)]
enum Call {
    Get,
    Stat,
    Put,
    PutIfAbsent,
    PutIfVersion,
    Delete,
    List,
    Limits,
    IsReady,
}

#[derive(Debug, Arbitrary)]
enum ScriptedResponse<'a> {
    /// A genuine error response of TranDB.
    Problem(u8),
    /// A genuine error response with some bytes overwritten or another status.
    Damaged(u8, u16, u16, &'a [u8]),
    /// A genuine success response of TranDB.
    Success(u64, &'a [u8]),
    Any(u16, Vec<(Name, &'a [u8])>, &'a [u8]),
    NotSent,
    MaybeSent,
    TooLarge,
    Silence,
}

#[derive(Debug, Clone, Copy, Arbitrary)]
enum Name {
    ContentType,
    Etag,
    ContentLength,
    RetryAfter,
}

/// The result of one attempt, as the transport saw it.
#[derive(Debug, Clone)]
enum AttemptResult {
    Response(Response<Bytes>),
    NotSent,
    Nothing,
}

/// Runs one call of the client against scripted responses.
pub fn client_answer(data: &[u8]) {
    let Ok(input) = Input::arbitrary_take_rest(Unstructured::new(data)) else {
        return;
    };
    super::run(async {
        let script = Script::new(&input.responses);
        let mut builder = Client::builder()
            .database("any")
            .transport(script.clone())
            .timeout(TIMEOUT)
            .jitter_seed(1)
            .endpoint("http://a");
        if input.endpoints {
            builder = builder.endpoint("http://b");
        }
        let client = builder.build().expect("a client");
        let begun = Instant::now();
        let call = call(&client, input.call).await;
        assert!(
            begun.elapsed() <= TIMEOUT + Duration::from_millis(10),
            "the call exceeds its timeout"
        );
        let attempts = script.attempts();
        assert!(
            (1..=ATTEMPTS_MAX).contains(&attempts.len()),
            "{} tries",
            attempts.len()
        );
        if input.call.is_write() {
            check_write(&attempts, &call);
        } else {
            check_read(input.call, &attempts, &call);
        }
    });
}

/// The result of the call: whether it found something, or an error.
type CallResult = Result<bool, Error>;

async fn call(client: &Client, call: Call) -> CallResult {
    let version = Version {
        epoch: 1,
        counter: 1,
    };
    match call {
        Call::Get => client.get("k").await.map(|entry| entry.is_some()),
        Call::Stat => client.stat("k").await.map(|stat| stat.is_some()),
        Call::Put => client.put("k", "v").without_id().await.map(|_| true),
        Call::PutIfAbsent => client
            .put("k", Value::default())
            .without_id()
            .if_absent()
            .await
            .map(|_| true),
        Call::PutIfVersion => client
            .put("k", "v")
            .without_id()
            .if_version(version)
            .await
            .map(|_| true),
        Call::Delete => client.delete("k").without_id().await.map(|()| true),
        Call::List => client.list("").await.map(|_| true),
        Call::Limits => client.limits().await.map(|_| true),
        Call::IsReady => client.is_ready().await,
    }
}

impl Call {
    fn is_write(self) -> bool {
        use Call::{Delete, Get, IsReady, Limits, List, Put, PutIfAbsent, PutIfVersion, Stat};
        match self {
            Put | PutIfAbsent | PutIfVersion | Delete => true,
            Get | Stat | List | Limits | IsReady => false,
        }
    }
}

fn check_write(attempts: &[AttemptResult], result: &CallResult) {
    let (last, before) = attempts.split_last().expect("at least one attempt");
    for attempt in before {
        let again = match attempt {
            AttemptResult::NotSent => true,
            AttemptResult::Response(response) => read_claims(response)
                .is_some_and(|p| p.not_committed && (p.retryable || p.is_of_other_database)),
            AttemptResult::Nothing => false,
        };
        assert!(again, "a write was retried after {attempt:?}");
    }
    let problem = match last {
        AttemptResult::Response(response) => read_claims(response),
        AttemptResult::NotSent | AttemptResult::Nothing => None,
    };
    match result {
        Ok(_) => match last {
            AttemptResult::Response(response) => {
                assert!(matches!(response.status().as_u16(), 200 | 204));
            }
            _ => panic!("success after {last:?}"),
        },
        Err(error) => {
            check_printable(error);
            let not_committed = match last {
                AttemptResult::NotSent => true,
                _ => problem
                    .as_ref()
                    .is_some_and(|problem| problem.not_committed),
            };
            if error.outcome() == Outcome::NotCommitted {
                assert!(not_committed, "{error} after {last:?}");
            }
            assert_eq!(error.is_connect(), matches!(last, AttemptResult::NotSent));
        }
    }
    if let AttemptResult::Response(response) = last {
        check_genuine_problem(response, result);
    }
}

fn check_read(call: Call, attempts: &[AttemptResult], result: &CallResult) {
    let last = attempts.last().expect("at least one attempt");
    match (result, last) {
        (Err(error), _) => {
            check_printable(error);
            assert_eq!(
                error.outcome(),
                Outcome::NotCommitted,
                "reads never have an unknown outcome"
            );
        }
        (Ok(there), AttemptResult::Response(response)) => match response.status().as_u16() {
            200 => assert!(*there),
            404 => assert!(!*there && matches!(call, Call::Get | Call::Stat)),
            503 => assert!(!*there && call == Call::IsReady),
            other => panic!("success after status {other}"),
        },
        (Ok(_), _) => panic!("success after {last:?}"),
    }
}

/// The claims of a problem about a write.
#[derive(Debug)]
struct ProblemClaims {
    not_committed: bool,
    retryable: bool,
    /// Another endpoint may have the right database.
    is_of_other_database: bool,
}

/// Parses a problem without TranDB's code. Returns `None` unless it is complete and consistent.
fn read_claims(response: &Response<Bytes>) -> Option<ProblemClaims> {
    let media_type = response
        .headers()
        .get(header::CONTENT_TYPE)?
        .to_str()
        .ok()?;
    let essence = media_type.split(';').next()?.trim().to_ascii_lowercase();
    let json: serde_json::Value = serde_json::from_slice(response.body()).ok()?;
    let texts = ["type", "title", "detail", "code"].map(|name| json.get(name));
    let whole = essence == "application/problem+json"
        && texts
            .iter()
            .all(|text| text.is_some_and(serde_json::Value::is_string))
        && json.get("status")?.as_u64()? == u64::from(response.status().as_u16())
        && !response.status().is_success();
    whole.then_some(ProblemClaims {
        not_committed: json.get("outcome")?.as_str()? == "not_committed",
        retryable: json.get("retryable")?.as_bool()?,
        is_of_other_database: json["code"] == "wrong_database",
    })
}

/// Checks that the client recognises a genuine error response.
fn check_genuine_problem(response: &Response<Bytes>, result: &CallResult) {
    let genuine = ErrorCode::ALL.into_iter().find(|code| {
        let same = genuine(*code);
        same.status() == response.status()
            && same.body() == response.body()
            && same.headers() == response.headers()
    });
    if let (Some(code), Err(error)) = (genuine, result) {
        assert_eq!(error.code(), Some(code.as_str()));
        assert_eq!(error.outcome(), code.outcome());
        assert_eq!(
            error.status().map(|status| status.as_u16()),
            Some(code.status())
        );
        assert_eq!(error.is_conflict(), matches!(code.status(), 409 | 412));
    } else {
        assert!(
            genuine.is_none(),
            "{genuine:?} was not reported as an error"
        );
    }
}

/// Error texts must not contain control characters, which could move a terminal's cursor.
fn check_printable(error: &Error) {
    let text = error.to_string();
    assert!(
        !text.is_empty() && !text.chars().any(char::is_control),
        "{text:?}"
    );
}

/// The error response that a server sends for `code`.
fn genuine(code: ErrorCode) -> Response<Bytes> {
    let problem = Problem::new(code, "As the server says it.");
    let body = serde_json::to_vec(&problem).expect("JSON");
    let headers = vec![(header::CONTENT_TYPE, &b"application/problem+json"[..])];
    response(problem.status, headers, body)
}

fn response(
    status: u16,
    headers: Vec<(HeaderName, &[u8])>,
    body: impl Into<Bytes>,
) -> Response<Bytes> {
    let mut response = Response::new(body.into());
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or_default();
    for (name, value) in headers {
        if let Ok(value) = HeaderValue::from_bytes(value) {
            response.headers_mut().append(name, value);
        }
    }
    response
}

/// A transport that returns scripted responses, and none after the last.
#[derive(Clone)]
struct Script(Arc<Mutex<State>>);

struct State {
    /// The remaining responses; `None` stands for no response.
    left: VecDeque<Option<Result<Response<Bytes>, TransportError>>>,
    attempts: Vec<AttemptResult>,
}

impl Script {
    fn new(responses: &[ScriptedResponse<'_>]) -> Self {
        let left = responses
            .iter()
            .take(RESPONSES_MAX)
            .map(ScriptedResponse::response);
        Self(Arc::new(Mutex::new(State {
            left: left.collect(),
            attempts: Vec::new(),
        })))
    }

    fn attempts(&self) -> Vec<AttemptResult> {
        self.0.lock().expect("lock").attempts.clone()
    }
}

impl Transport for Script {
    async fn send(
        &self,
        _endpoint: &Endpoint,
        _request: Request<Bytes>,
    ) -> Result<Response<Bytes>, TransportError> {
        let next = {
            let mut state = self.0.lock().expect("lock");
            let next = state.left.pop_front().flatten();
            state.attempts.push(match &next {
                Some(Ok(response)) => AttemptResult::Response(response.clone()),
                Some(Err(error)) if error.to_string() == NOT_SENT => AttemptResult::NotSent,
                Some(Err(_)) | None => AttemptResult::Nothing,
            });
            next
        };
        match next {
            Some(response) => response,
            None => std::future::pending().await,
        }
    }
}

/// The text of the error for a request that was not sent.
const NOT_SENT: &str = "no connection to the server";

impl ScriptedResponse<'_> {
    fn response(&self) -> Option<Result<Response<Bytes>, TransportError>> {
        let code = |index: &u8| ErrorCode::ALL[usize::from(*index) % ErrorCode::ALL.len()];
        Some(match self {
            Self::Problem(index) => Ok(genuine(code(index))),
            Self::Damaged(index, status, at, bytes) => {
                let mut damaged = genuine(code(index));
                let mut body = damaged.body().to_vec();
                let at = usize::from(*at) % body.len();
                body.splice(
                    at..(at + bytes.len()).min(body.len()),
                    bytes.iter().copied(),
                );
                *damaged.body_mut() = body.into();
                if let Ok(status) = StatusCode::from_u16(*status) {
                    *damaged.status_mut() = status;
                }
                Ok(damaged)
            }
            Self::Success(counter, body) => {
                let tag = format!("\"e1-{counter:x}\"");
                Ok(response(
                    200,
                    vec![(header::ETAG, tag.as_bytes())],
                    body.to_vec(),
                ))
            }
            Self::Any(status, headers, body) => {
                let headers = headers.iter().map(|(name, value)| (name.header(), *value));
                Ok(response(*status, headers.collect(), body.to_vec()))
            }
            Self::NotSent => Err(TransportError::not_sent("scripted")),
            Self::MaybeSent => Err(TransportError::maybe_sent("scripted")),
            Self::TooLarge => Err(TransportError::answer_too_large()),
            Self::Silence => return None,
        })
    }
}

impl Name {
    fn header(self) -> HeaderName {
        match self {
            Self::ContentType => header::CONTENT_TYPE,
            Self::Etag => header::ETAG,
            Self::ContentLength => header::CONTENT_LENGTH,
            Self::RetryAfter => header::RETRY_AFTER,
        }
    }
}
