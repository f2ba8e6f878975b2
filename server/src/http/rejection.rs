//! Errors as HTTP responses.

use http::{
    HeaderValue, Response, StatusCode,
    header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, ETAG, RETRY_AFTER},
};
use trandb_common::{
    ErrorCode, InvalidKey, MutationError, Outcome, PROBLEM_CONTENT_TYPE, Problem, ValueTooLarge,
    Version, limits,
};

use super::{Body, headers};
use crate::{database, metrics::ErrorCodeLabel};

/// An error response: a problem and the headers that belong to it.
#[derive(Debug)]
pub(super) struct Rejection {
    /// Boxed because it is large and rare.
    problem: Box<Problem>,
    allow: Option<&'static str>,
}

impl Rejection {
    pub(super) fn new(code: ErrorCode, detail: impl Into<String>) -> Self {
        Problem::new(code, detail).into()
    }

    /// Status 405 with the methods that the path allows.
    pub(super) fn method_not_allowed(allow: &'static str) -> Self {
        let detail = format!("Allowed methods: {allow}.");
        Self {
            allow: Some(allow),
            ..Self::new(ErrorCode::MethodNotAllowed, detail)
        }
    }

    /// Status 412 for a key with the version `current`.
    pub(super) fn precondition_failed(current: Option<Version>) -> Self {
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

    /// Marks the outcome as unknown: the transaction in question may have been committed.
    pub(super) fn with_outcome_unknown(mut self) -> Self {
        self.problem.outcome = Outcome::Unknown;
        self
    }

    /// Appends a sentence to the detail.
    pub(super) fn with_detail(mut self, sentence: &str) -> Self {
        self.problem.detail.push(' ');
        self.problem.detail.push_str(sentence);
        self
    }

    /// Converts the rejection into a response.
    pub(super) fn into_response(self) -> Response<Body> {
        let Self { problem, allow } = self;
        // A problem has only text and numbers: serialization cannot fail.
        let json = serde_json::to_vec(&problem).unwrap_or_default();
        let mut response = Response::new(Body::from(json));
        *response.status_mut() =
            StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(PROBLEM_CONTENT_TYPE));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if let Some(milliseconds) = problem.retry_after_ms {
            headers.insert(RETRY_AFTER, HeaderValue::from(milliseconds.div_ceil(1000)));
        }
        if let Some(allow) = allow {
            headers.insert(ALLOW, HeaderValue::from_static(allow));
        }
        if let Some(Some(current)) = problem.current_version {
            headers.insert(ETAG, headers::etag(current));
        }
        response
            .extensions_mut()
            .insert(ErrorCodeLabel(problem.code));
        response
    }
}

impl From<Problem> for Rejection {
    fn from(problem: Problem) -> Self {
        Self {
            problem: Box::new(problem),
            allow: None,
        }
    }
}

impl From<Rejection> for axum::response::Response {
    fn from(rejection: Rejection) -> Self {
        rejection.into_response().map(axum::body::Body::new)
    }
}

impl axum::response::IntoResponse for Rejection {
    fn into_response(self) -> axum::response::Response {
        self.into()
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
fn to_sentence(error: &impl std::fmt::Display) -> String {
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
pub(super) fn value_too_large(actual: Option<u64>) -> Rejection {
    let detail = format!(
        "A value may have at most {} bytes.",
        limits::VALUE_BYTES_MAX
    );
    Problem::new(ErrorCode::ValueTooLarge, detail)
        .with_limit(limits::VALUE_BYTES_MAX, actual)
        .into()
}

/// The problem of a write that does not apply to the value of its key.
pub(super) fn inapplicable(error: MutationError) -> Problem {
    let problem = Problem::new(
        error.code(),
        format!("{} This request changed nothing.", to_sentence(&error)),
    );
    if error == MutationError::ValueTooLarge {
        problem.with_limit(limits::VALUE_BYTES_MAX, None)
    } else {
        problem
    }
}

impl From<database::Error> for Rejection {
    fn from(error: database::Error) -> Self {
        match error {
            database::Error::LockTimeout => Self::new(
                ErrorCode::LockTimeout,
                "The key stayed locked for one second. This request changed nothing. Try again.",
            ),
            database::Error::MemoryFull { limit, used } => {
                let mut problem = Problem::new(
                    ErrorCode::MemoryFull,
                    "The stored data has reached the memory limit. This request changed nothing. Reads and \
                     deletes still work. Delete keys, or raise the server's memory limit.",
                );
                (problem.limit, problem.actual) = (Some(limit), Some(used));
                problem.into()
            }
            database::Error::DiskFull => Self::new(
                ErrorCode::DiskFull,
                "A server's disk is full. This request changed nothing. Values are refused until keys are \
                 deleted, or space is freed on the disk of the data directory. A delete or a read is refused \
                 only until a snapshot has shortened the log: try it again, and free space if that lasts.",
            ),
            database::Error::ShardUnavailable => Self::new(
                ErrorCode::ShardUnavailable,
                "The key's shard is unreachable, has no majority, or its disk is stalled or full. This request \
                 changed nothing. Try again.",
            ),
database::Error::Inapplicable(error) => inapplicable(error).into(),
database::Error::ProtocolTooOld => Self::new(ErrorCode::NotReady,
                "This request needs protocol version 4, and changed nothing. Upgrade all nodes, and start them \
                 without --hold-version."),
            database::Error::Unknown => Self::new(
                ErrorCode::OutcomeUnknown,
                "The write may have taken effect, or may still do so. Read the key to find out. A write with \
                 an Idempotency-Key can be retried.",
            ),
            // If a write arrives twice, the second copy fails because of the first.
            database::Error::PreconditionFailed(current) => Self::precondition_failed(current)
                .with_detail(
                    "This request changed nothing, but an earlier copy of it may have, if a proxy or client \
                     sent one. Read the key again.",
                ),
        }
    }
}
