//! Errors as HTTP responses.

use std::sync::Arc;

use http::{
    HeaderMap, HeaderName, HeaderValue, Response, StatusCode,
    header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, ETAG, RETRY_AFTER},
};
use serde::Serialize;
use trandb_common::{
    ErrorCode, InvalidKey, Outcome, PROBLEM_CONTENT_TYPE, Problem, Reason, ValueTooLarge, Version,
    limits,
    wire::{
        receipt::{RECEIPT_HEADER, Receipt},
        transaction::CheckFailure,
    },
};
use trandb_telemetry::metrics::ErrorCodeLabel;

use crate::{ResponseBody, etag, in_flight::InFlightBytes};

/// An error response: a problem and the headers that belong to it.
#[derive(Debug)]
pub struct Rejection {
    /// Boxed because it is large and rare.
    problem: Box<Problem>,
    allow: Option<Box<str>>,
    /// The problem's `failed`, for checks that its type cannot describe.
    failed: Box<[CheckFailure]>,
    /// A field that the problem's type lacks.
    reason: Option<Reason>,
    receipt: Option<Box<Receipt>>,
    /// The counter of bytes in flight. It is set if the body may be large.
    in_flight: Option<Arc<InFlightBytes>>,
}

impl Rejection {
    /// Creates the response with the status of `code`.
    pub fn new(code: ErrorCode, detail: impl Into<String>) -> Self {
        Problem::new(code, detail).into()
    }

    /// Status 405 with the methods that the path allows.
    pub fn method_not_allowed(allow: &str) -> Self {
        let detail = format!("Allowed methods: {allow}.");
        Self {
            allow: Some(allow.into()),
            ..Self::new(ErrorCode::MethodNotAllowed, detail)
        }
    }

    /// Status 412 for a key with the version `current`.
    pub fn precondition_failed(current: Option<Version>) -> Self {
        let detail = match current {
            Some(version) => {
                format!("The key has version {version}, which does not satisfy the condition.")
            }
            None => "The key has no value.".to_owned(),
        };
        Problem::new(ErrorCode::PreconditionFailed, detail)
            .with_current_version(current)
            .into()
    }

    /// Status 409 for a transaction with conditions or ranges. `at` names the first of the `failed` checks.
    pub fn conflict(detail: String, failed: Vec<CheckFailure>) -> Self {
        let mut problem = Problem::new(ErrorCode::Conflict, detail);
        problem.at = failed.first().and_then(|first| first.at.clone());
        Self {
            failed: failed.into(),
            ..problem.into()
        }
    }

    /// Names the finer cause.
    #[must_use]
    pub fn with_reason(self, reason: Reason) -> Self {
        Self {
            reason: Some(reason),
            ..self
        }
    }

    /// Adds the receipt of a write with an id, if this failure is its outcome. After any other failure the client may
    /// still need the outcome of that id.
    #[must_use]
    pub(crate) fn with_receipt(mut self, receipt: Receipt) -> Self {
        let is_outcome = self.problem.status < 500
            && self.problem.status != 400
            && self.problem.code != ErrorCode::IdReused.as_str();
        self.receipt = is_outcome.then(|| Box::new(receipt));
        self
    }

    /// Counts the body as in flight. The body of a conflict may name a thousand keys.
    #[must_use]
    pub fn counted(mut self, in_flight: &Arc<InFlightBytes>) -> Self {
        self.in_flight = Some(Arc::clone(in_flight));
        self
    }

    /// Marks the outcome as unknown: the transaction in question may have been committed.
    #[must_use]
    pub fn with_outcome_unknown(mut self) -> Self {
        self.problem.outcome = Outcome::Unknown;
        self
    }

    /// Appends a sentence to the detail.
    #[must_use]
    pub fn with_detail(mut self, sentence: &str) -> Self {
        self.problem.detail.push(' ');
        self.problem.detail.push_str(sentence);
        self
    }

    /// Converts the rejection into a response.
    pub fn into_response(self) -> Response<ResponseBody> {
        #[derive(Serialize)]
        struct Body<'a> {
            #[serde(flatten)]
            problem: &'a Problem,
            #[serde(skip_serializing_if = "<[_]>::is_empty")]
            failed: &'a [CheckFailure],
            #[serde(skip_serializing_if = "Option::is_none")]
            reason: Option<&'static str>,
        }

        let Self {
            problem,
            allow,
            failed,
            reason,
            receipt,
            in_flight,
        } = self;
        let body = Body {
            problem: &problem,
            failed: &failed,
            reason: reason.map(Reason::as_str),
        };
        // A problem has only text and numbers: serialization cannot fail.
        let json = serde_json::to_vec(&body).unwrap_or_default();
        let mut response = Response::new(match in_flight {
            Some(in_flight) => {
                let permit = in_flight.force_acquire(json.len() as u64);
                ResponseBody::buffered(json, permit)
            }
            None => ResponseBody::from(json),
        });
        *response.status_mut() =
            StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(PROBLEM_CONTENT_TYPE));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if let Some(milliseconds) = problem.retry_after_ms {
            headers.insert(RETRY_AFTER, HeaderValue::from(milliseconds.div_ceil(1000)));
        }
        if let Some(Ok(allow)) = allow.as_deref().map(HeaderValue::from_str) {
            headers.insert(ALLOW, allow);
        }
        if let Some(receipt) = receipt {
            insert_receipt(headers, *receipt);
        }
        if let Some(Some(current)) = problem.current_version {
            headers.insert(ETAG, etag(current));
        }
        let extensions = response.extensions_mut();
        extensions.insert(ErrorCodeLabel(problem.code));
        if let Some(reason) = reason {
            extensions.insert(reason);
        }
        response
    }
}

/// Returns whether `response` suggests that this node is cut off or not ready. Its connection is then closed, because
/// a balancer of TCP can lead only a new connection to another node. A loading prefix is the same at all nodes.
pub(crate) fn ends_connection<B>(response: &Response<B>) -> bool {
    use ErrorCode::{NotReady, OutcomeUnknown, ShardUnavailable};

    let codes = [NotReady, ShardUnavailable, OutcomeUnknown].map(ErrorCode::as_str);
    let code = response.extensions().get::<ErrorCodeLabel>();
    code.is_some_and(|code| codes.contains(&&*code.0))
        && response.extensions().get() != Some(&Reason::Loading)
}

/// Adds a receipt to the result of a write with an id.
pub fn with_receipt(
    result: Result<Response<ResponseBody>, Rejection>,
    receipt: Option<Receipt>,
) -> Result<Response<ResponseBody>, Rejection> {
    let Some(receipt) = receipt else {
        return result;
    };
    let mut response = result.map_err(|rejection| rejection.with_receipt(receipt))?;
    insert_receipt(response.headers_mut(), receipt);
    Ok(response)
}

fn insert_receipt(headers: &mut HeaderMap, receipt: Receipt) {
    if let Ok(text) = HeaderValue::from_bytes(receipt.to_ascii().as_ref()) {
        headers.insert(const { HeaderName::from_static(RECEIPT_HEADER) }, text);
    }
}

/// Returns the beginning and the end of a long message. The error of a parser may quote a whole body.
pub(crate) fn excerpt(message: String) -> String {
    const PART_BYTES: usize = 4 * 1024;
    if message.len() <= 3 * PART_BYTES {
        return message;
    }
    let beginning = &message[..message.floor_char_boundary(PART_BYTES)];
    let end = &message[message.floor_char_boundary(message.len() - PART_BYTES)..];
    format!("{beginning}…{end}")
}

impl From<Problem> for Rejection {
    fn from(mut problem: Problem) -> Self {
        problem.detail = excerpt(problem.detail);
        Self {
            problem: Box::new(problem),
            allow: None,
            failed: Box::default(),
            reason: None,
            receipt: None,
            in_flight: None,
        }
    }
}

impl axum::response::IntoResponse for Rejection {
    fn into_response(self) -> axum::response::Response {
        // The inherent method, which has the same name.
        Self::into_response(self).map(axum::body::Body::new)
    }
}

/// An invalid key in a path.
impl From<InvalidKey> for Rejection {
    fn from(error: InvalidKey) -> Self {
        let detail = to_sentence(&error);
        match error {
            InvalidKey::TooLong { actual } => Problem::new(ErrorCode::KeyTooLongInPath, detail)
                .with_limit(limits::KEY_BYTES_MAX, u64::try_from(actual).ok())
                .into(),
            InvalidKey::NotUtf8 => Self::new(ErrorCode::InvalidUtf8, detail),
            InvalidKey::Empty | InvalidKey::DotSegment | InvalidKey::BadEscape => {
                Self::new(ErrorCode::InvalidKey, detail)
            }
        }
    }
}

/// Formats an error as a sentence.
pub(crate) fn to_sentence(error: &impl std::fmt::Display) -> String {
    let mut text = format!("{error}.");
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

impl From<ValueTooLarge> for Rejection {
    fn from(error: ValueTooLarge) -> Self {
        value_too_large(u64::try_from(error.actual).ok())
    }
}

/// Status 413. `actual` is the size in bytes, if known.
pub(crate) fn value_too_large(actual: Option<u64>) -> Rejection {
    let detail = format!(
        "A value may have at most {} bytes.",
        limits::VALUE_BYTES_MAX
    );
    Problem::new(ErrorCode::ValueTooLarge, detail)
        .with_limit(limits::VALUE_BYTES_MAX, actual)
        .into()
}
