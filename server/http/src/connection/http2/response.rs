//! Sending an HTTP/2 response within the client's window.

use std::{
    future::poll_fn,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use h2::{Reason, SendStream, server::SendResponse};
use http::{
    HeaderValue, Response, StatusCode,
    header::{CONTENT_LENGTH, DATE},
};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use tokio::time::timeout;

use crate::ResponseBody;

/// Sends `response`. The stream is reset if the body fails, or makes no progress for `write_timeout`.
pub(super) async fn send(
    response: Response<ResponseBody>,
    mut respond: SendResponse<Bytes>,
    is_head: bool,
    write_timeout: Duration,
) {
    let (mut head, body) = response.into_parts();
    if body.is_lost() {
        respond.send_reset(Reason::INTERNAL_ERROR);
        return;
    }
    #[expect(clippy::disallowed_methods, reason = "the Date header")]
    let date = httpdate::fmt_http_date(SystemTime::now());
    if let Ok(date) = HeaderValue::try_from(date) {
        head.headers.insert(DATE, date);
    }
    let has_content = !matches!(
        head.status,
        StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED
    );
    // The handler of a HEAD may have dropped the body, whose length is then unknown here.
    let length = body.size_hint().exact();
    if let Some(length) = length.filter(|length| has_content && (*length > 0 || !is_head)) {
        head.headers.entry(CONTENT_LENGTH).or_insert(length.into());
    }
    let is_complete = is_head || !has_content || body.is_end_stream();
    if let Ok(mut stream) = respond.send_response(Response::from_parts(head, ()), is_complete)
        && !is_complete
        && send_body(body, &mut stream, write_timeout).await.is_none()
    {
        stream.send_reset(Reason::INTERNAL_ERROR);
    }
}

/// Returns `None` if the body was not sent to its end.
async fn send_body(
    mut body: ResponseBody,
    stream: &mut SendStream<Bytes>,
    write_timeout: Duration,
) -> Option<()> {
    loop {
        let frame = tokio::select! {
            biased;
            _ = poll_fn(|cx| stream.poll_reset(cx)) => return None,
            frame = body.frame() => frame,
        };
        let Some(frame) = frame else {
            return stream.send_data(Bytes::new(), true).ok();
        };
        let mut data = frame.ok()?.into_data().unwrap_or_default();
        while !data.is_empty() {
            stream.reserve_capacity(data.len());
            while stream.capacity() == 0 {
                let capacity = poll_fn(|cx| stream.poll_capacity(cx));
                timeout(write_timeout, capacity).await.ok()??.ok()?;
            }
            let part = data.split_to(stream.capacity().min(data.len()));
            let is_last = data.is_empty() && body.is_end_stream();
            stream.send_data(part, is_last).ok()?;
            if is_last {
                return Some(());
            }
        }
    }
}
