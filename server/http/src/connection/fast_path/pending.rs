//! The response to a simple request that may wait: for a lock, for the disk, for other nodes, or for its token's turn.

use std::{
    fmt, io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, Bytes};
use futures_util::future::BoxFuture;
use http::{Request, Response, StatusCode, request};
use http_body::Body as _;
use tokio::{io::AsyncWrite, time::Instant};
use trandb_common::{Key, Mutation, TransactionId, Version, wire::receipt::Receipt};
use trandb_database::{Error, ReadSet, Shards as _, ValueWithTtl};
use trandb_engine::{Condition, Reply};
use trandb_security::{Share, TokenCache, Unfinished};
use trandb_telemetry::metrics::RequestLabels;
use trandb_trace::Recorder;

use super::{
    super::coalesce::Coalesce,
    response::{
        ConnectionHeaders, RESPONSE_BYTES_MAX, VALUE_BYTES_MAX, write_regular_head, write_value,
        write_version, write_with_receipt,
    },
};
use crate::{
    HandlerFuture, ResponseBody, Service,
    in_flight::Permit,
    rejection::{Rejection, ends_connection},
};

/// The result of a request.
enum Completion {
    Written(Version),
    /// A value of at most [`VALUE_BYTES_MAX`].
    Value(ValueWithTtl),
    /// The reply to a put or an addition with an id.
    WithReceipt(Reply, Receipt),
    /// Any other result, as the regular path would send it.
    Regular(Box<Response<ResponseBody>>),
}

impl Completion {
    fn error(error: impl Into<Rejection>) -> Self {
        Self::Regular(Box::new(error.into().into_response()))
    }

    fn status(&self) -> StatusCode {
        match self {
            Self::Written(_) | Self::Value(_) | Self::WithReceipt(..) => StatusCode::OK,
            Self::Regular(response) => response.status(),
        }
    }
}

/// A response that is not sent yet.
pub(super) struct PendingResponse {
    state: State,
    labels: RequestLabels,
    /// The key in the path, if there is an audit log.
    audited_segment: Option<Box<str>>,
    /// The time of the first poll that was pending.
    waiting_since: Option<Instant>,
    unfinished: Option<Unfinished>,
    /// Whether the request has `Connection: keep-alive`.
    pub(super) wants_keep_alive: bool,
    /// Whether the head of the response has `Connection: close`.
    pub(super) is_last: bool,
    /// The size of the response's body, once it is known.
    pub(super) body_bytes: u64,
}

enum State {
    Waiting(BoxFuture<'static, Completion>),
    /// The head is written. `chunk` is the unsent part of the body's latest frame.
    Sending {
        body: ResponseBody,
        chunk: Bytes,
    },
}

impl PendingResponse {
    /// Waits until an applied write is durable.
    pub(super) fn unsynced<S: Service>(app: &S, segment: &str, version: Version) -> Self {
        let owned = app.clone();
        Self::new(app, RequestLabels::PUT_KEY, segment, async move {
            match owned.database().shards().wait_durable().await {
                Ok(()) => Completion::Written(version),
                Err(_) => Completion::error(Error::Unknown),
            }
        })
    }

    /// Reads a key.
    pub(super) fn read<S: Service>(app: &S, segment: &str, key: Key) -> Self {
        let owned = app.clone();
        Self::new(app, RequestLabels::GET_KEY, segment, async move {
            let is_small = |bytes| bytes <= VALUE_BYTES_MAX && owned.in_flight().has_room(bytes);
            let reads = ReadSet::Keys(std::slice::from_ref(&key));
            if let Err(error) = owned.database().check_loaded(Some(reads)).await {
                return Completion::error(error);
            }
            match owned.database().get_with_ttl(&key).await {
                Ok(Some(found)) if is_small(found.0.value.len()) => Completion::Value(found),
                Ok(found) => Completion::Regular(Box::new(owned.read_response(&key, found))),
                Err(error) => Completion::error(error),
            }
        })
    }

    /// Carries out a put or an addition, whose body is in flight until then.
    pub(super) fn write<S: Service>(app: &S, segment: &str, write: Mutation, body: Permit) -> Self {
        let owned = app.clone();
        Self::new(app, labels_of(&write), segment, async move {
            let _body = body;
            match owned.database().write(write, Condition::default()).await {
                Ok(Reply::Written(version)) => Completion::Written(version),
                Ok(Reply::Updated(sum)) => Completion::Value((sum, None)),
                Ok(other) => unreachable!("a put or an addition is answered by {other:?}"),
                Err(error) => Completion::error(error),
            }
        })
    }

    /// Like [`write`](Self::write), for a write with an id.
    pub(super) fn write_with_id<S: Service>(
        app: &S,
        segment: &str,
        id: TransactionId,
        write: Mutation,
        body: Permit,
    ) -> Self {
        let owned = app.clone();
        Self::new(app, labels_of(&write), segment, async move {
            let _body = body;
            let receipt = owned.database().receipt(id, write.key());
            match owned.write_with_id(id, write).await {
                Ok(reply) => Completion::WithReceipt(reply, receipt),
                Err(rejection) => Completion::error(rejection.with_receipt(receipt)),
            }
        })
    }

    /// Runs the handler of a transaction.
    pub(super) fn commit<S: Service>(app: &S, handler: HandlerFuture) -> Self {
        Self::new(app, RequestLabels::COMMIT, "", async move {
            Completion::Regular(Box::new(
                handler.await.unwrap_or_else(Rejection::into_response),
            ))
        })
    }

    fn new<S: Service>(
        app: &S,
        labels: RequestLabels,
        segment: &str,
        request: impl Future<Output = Completion> + Send + 'static,
    ) -> Self {
        let path = || labels.route.replace("{key}", segment);
        let request: BoxFuture<'static, _> = Box::pin(request);
        let request = match app.telemetry().observe(labels, None, path) {
            None => request,
            Some(observation) => Box::pin(async move {
                let (completion, spans) = Recorder::run(request).await;
                observation.finish(completion.status(), spans);
                completion
            }),
        };
        Self {
            state: State::Waiting(request),
            labels,
            audited_segment: app.access().audit.as_ref().map(|_| segment.into()),
            waiting_since: None,
            wants_keep_alive: false,
            is_last: false,
            body_bytes: 0,
            unfinished: None,
        }
    }

    /// Tells `share` that a request with a body of `bytes` is waiting, until its result is ready.
    pub(super) fn count_as_unfinished(&mut self, share: &Arc<Share>, bytes: u64) {
        self.unfinished = Some(share.begin(bytes));
    }

    /// Charges a request with a body of `bytes` to `share`, and lets it wait for its turn. It must not have been polled yet.
    pub(super) fn in_share(mut self, share: &Arc<Share>, bytes: u64) -> Self {
        let turn = if self.labels == RequestLabels::GET_KEY {
            share.take_read_turn()
        } else {
            share.take_turn(Some(bytes))
        };
        let Some(turn) = turn else {
            self.count_as_unfinished(share, bytes);
            return self;
        };
        if let State::Waiting(request) = self.state {
            self.state = State::Waiting(Box::pin(async move {
                turn.wait().await;
                request.await
            }));
        }
        self
    }

    /// The method and the path of the request, for the audit log.
    fn head(&self) -> request::Parts {
        let segment = self.audited_segment.as_deref().unwrap_or_default();
        let request = Request::builder()
            .method(self.labels.method)
            .uri(self.labels.route.replace("{key}", segment));
        request.body(()).unwrap_or_default().into_parts().0
    }

    /// Waits for the result, and writes the response to `stream`. Earlier responses are sent before a wait. `tokens` has
    /// admitted the request of `client`.
    pub(super) fn poll_respond<S: Service>(
        &mut self,
        cx: &mut Context<'_>,
        app: &S,
        tokens: &TokenCache,
        client: Option<SocketAddr>,
        stream: &mut Coalesce<impl AsyncWrite + Unpin>,
        mut connection: ConnectionHeaders<'_>,
    ) -> Poll<io::Result<()>> {
        if let State::Waiting(request) = &mut self.state {
            let output = ready!(stream.poll_reserve(cx, RESPONSE_BYTES_MAX))?;
            let Poll::Ready(completion) = request.as_mut().poll(cx) else {
                self.waiting_since.get_or_insert_with(Instant::now);
                ready!(stream.poll_send_buffered(cx))?;
                return Poll::Pending;
            };
            self.unfinished = None;
            if matches!(&completion, Completion::Regular(response) if ends_connection(response)) {
                connection = ConnectionHeaders::Close;
            }
            self.is_last = matches!(connection, ConnectionHeaders::Close);
            let metrics = app.metrics();
            if let Some(since) = self.waiting_since {
                metrics.record_wait(self.labels, since.elapsed());
            }
            match completion {
                Completion::Written(version) => {
                    metrics.record_success(self.labels);
                    write_version(output, version, connection);
                }
                Completion::Value((found, ttl)) => {
                    metrics.record_success(self.labels);
                    self.body_bytes = found.value.len() as u64;
                    write_value(output, &found, ttl, connection);
                }
                Completion::WithReceipt(reply, receipt) => {
                    metrics.record_success(self.labels);
                    write_with_receipt(output, &reply, receipt, connection);
                }
                Completion::Regular(mut response) => {
                    if response.status() == StatusCode::FORBIDDEN {
                        app.access()
                            .report_refusal(tokens, client, &self.head(), &mut response);
                    }
                    metrics.record_response(self.labels, &response);
                    self.body_bytes = response.body().size_hint().lower();
                    write_regular_head(output, &response, connection);
                    match response.body().as_bytes() {
                        Some(body) if body.len() <= VALUE_BYTES_MAX => {
                            output.extend_from_slice(body);
                        }
                        _ => {
                            self.state = State::Sending {
                                body: response.into_body(),
                                chunk: Bytes::new(),
                            };
                        }
                    }
                }
            }
        }
        match &mut self.state {
            State::Waiting(_) => Poll::Ready(Ok(())),
            State::Sending { body, chunk } => poll_send_body(cx, body, chunk, stream),
        }
    }
}

pub(super) fn labels_of(write: &Mutation) -> RequestLabels {
    if write.is_update() {
        RequestLabels::ADD
    } else {
        RequestLabels::PUT_KEY
    }
}

fn poll_send_body(
    cx: &mut Context<'_>,
    body: &mut ResponseBody,
    chunk: &mut Bytes,
    stream: &mut Coalesce<impl AsyncWrite + Unpin>,
) -> Poll<io::Result<()>> {
    loop {
        while !chunk.is_empty() {
            match ready!(Pin::new(&mut *stream).poll_write(cx, chunk))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => chunk.advance(written),
            }
        }
        let Some(frame) = ready!(Pin::new(&mut *body).poll_frame(cx)) else {
            return stream.poll_send_all(cx);
        };
        *chunk = frame
            .map_err(io::Error::other)?
            .into_data()
            .unwrap_or_default();
    }
}

impl fmt::Debug for PendingResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PendingResponse")
            .field(&self.labels)
            .finish()
    }
}
