//! The response to a simple write under `--fsync always`, which waits for the disk.

use std::{
    fmt,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use http::{HeaderValue, Method, Response, StatusCode};
use http_body_util::BodyExt as _;
use tokio::time::Instant;
use trandb_common::Version;
use trandb_trace::Recorder;

use super::request::{http_date, write_head};
use crate::{App, Body, Shards, http::outcome_unknown, metrics::RequestLabels};

/// Room for the head of a successful write, in bytes.
const HEAD_BYTES: usize = 256;

/// The response to a write that is applied, but not durable yet.
pub(super) struct UnsyncedWrite(BoxFuture<'static, Vec<u8>>);

impl UnsyncedWrite {
    pub(super) fn new<S: Shards>(
        app: App<S>,
        segment: &str,
        version: Version,
        keep_alive: Option<HeaderValue>,
    ) -> Self {
        let since = Instant::now();
        let labels = RequestLabels::new(&Method::PUT, "/keys/{key}");
        let observation = app
            .layers()
            .telemetry
            .observe(labels, None, || format!("/keys/{segment}"));
        Self(Box::pin(async move {
            let durable = match observation {
                None => app.database().shards().wait_durable().await,
                Some(observation) => {
                    let (durable, spans) =
                        Box::pin(Recorder::run(app.database().shards().wait_durable())).await;
                    observation.finish(
                        durable.map_or(StatusCode::GATEWAY_TIMEOUT, |()| StatusCode::OK),
                        spans,
                    );
                    durable
                }
            };
            app.metrics().record_wait(labels, since.elapsed());
            if durable.is_err() {
                let response = outcome_unknown();
                app.metrics().record_response(labels, &response);
                return Box::pin(encode(response)).await;
            }
            app.metrics().record_write();
            let mut head = Vec::with_capacity(HEAD_BYTES);
            write_head(&mut head, version, "", keep_alive.as_ref(), 0);
            head
        }))
    }

    /// Returns the bytes of the response.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Vec<u8>> {
        self.0.as_mut().poll(cx)
    }
}

impl fmt::Debug for UnsyncedWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UnsyncedWrite")
    }
}

/// Encodes a response of the regular path.
async fn encode(response: Response<Body>) -> Vec<u8> {
    let (head, body) = response.into_parts();
    let body = body.collect().await.unwrap_or_default().to_bytes();
    let mut bytes = format!(
        "HTTP/1.1 {}\r\ncontent-length: {}\r\n",
        head.status,
        body.len()
    )
    .into_bytes();
    for (name, value) in &head.headers {
        bytes.extend([name.as_ref(), &b": "[..], value.as_bytes(), b"\r\n"].concat());
    }
    [&bytes, &b"date: "[..], &http_date(), b"\r\n\r\n", &body].concat()
}
