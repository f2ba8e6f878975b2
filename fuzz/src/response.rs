//! The rules that every response of a server must follow, whatever the request.

use bytes::Bytes;
use http::{HeaderMap, Method, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use trandb_common::{ErrorCode, Problem, Version};

/// A response that follows the API's rules.
#[derive(Debug)]
pub(super) struct CheckedResponse {
    pub(super) status: u16,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
    /// The problem of an error response with a body.
    pub(super) problem: Option<Problem>,
}

impl CheckedResponse {
    /// Reads and checks the response to a request of `method`.
    pub(super) async fn from_response(
        method: &Method,
        response: Response<trandb_server::ResponseBody>,
    ) -> Self {
        let (head, body) = response.into_parts();
        let body = body.collect().await.expect("a complete body").to_bytes();
        Self::check(method, head.status, head.headers, body)
    }

    pub(super) fn check(
        method: &Method,
        status: StatusCode,
        headers: HeaderMap,
        body: Bytes,
    ) -> Self {
        let problem = if status.is_success() || status == StatusCode::NOT_MODIFIED {
            None
        } else {
            check_problem(method, status, &headers, &body)
        };
        Self {
            status: status.as_u16(),
            headers,
            body,
            problem,
        }
    }

    /// The error code; `None` for a success, and for an error to HEAD without a body.
    pub(super) fn code(&self) -> Option<&str> {
        self.problem.as_ref().map(|problem| &*problem.code)
    }

    /// The version in the `ETag`.
    pub(super) fn version(&self) -> Option<Version> {
        let tag = self.headers.get(header::ETAG)?.to_str().expect("text");
        let text = tag.strip_prefix('"').and_then(|tag| tag.strip_suffix('"'));
        let version = text.expect("a strong tag").parse().expect("a version");
        Some(version)
    }
}

/// Checks that an error response is a complete problem with a known code that matches the status.
fn check_problem(
    method: &Method,
    status: StatusCode,
    headers: &HeaderMap,
    body: &[u8],
) -> Option<Problem> {
    let media_type = headers.get(header::CONTENT_TYPE);
    assert_eq!(
        media_type.map(http::HeaderValue::as_bytes),
        Some(&b"application/problem+json"[..]),
        "the error {status} must be a problem"
    );
    let comes_back = headers.contains_key(header::RETRY_AFTER);
    assert_eq!(comes_back, status == 503, "only a 503 has Retry-After");
    if method == Method::HEAD && body.is_empty() {
        return None;
    }
    let problem: Problem = serde_json::from_slice(body).expect("a problem");
    let known = |code: &&ErrorCode| code.as_str() == problem.code && code.status() == status;
    let code = ErrorCode::ALL
        .iter()
        .find(known)
        .unwrap_or_else(|| panic!("{status} does not match the code {}", problem.code));
    assert_eq!(problem.status, status.as_u16());
    assert_eq!(
        (problem.outcome, problem.retryable),
        (code.outcome(), code.retryable())
    );
    assert_eq!(problem.retry_after_ms.is_some(), comes_back);
    Some(problem)
}
