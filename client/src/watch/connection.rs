//! One response of `GET /watch`.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderMap, Request, Response, StatusCode};
use serde::de::DeserializeOwned;
use sse_stream::{Sse, SseByteStream};
use tokio::time::timeout;
use trandb_common::{
    limits::ANSWER_BYTES_MAX,
    wire::watch::{ChangeSet, EVENT_STREAM_CONTENT_TYPE, HEARTBEAT_HEADER},
};

use super::{WatchEvent, WatchEventKind};
use crate::{
    BodyStream, Client, TransportError,
    attempt::Attempt,
    database::wrong_database,
    error::Kind,
    response::{self, AttemptError},
    sender::Sender,
};

/// The number of missing heartbeats after which a connection counts as broken.
const HEARTBEATS_MISSED_MAX: u32 = 3;

/// The heartbeat of a server that announces none.
const HEARTBEAT_DEFAULT: Duration = Duration::from_secs(5);

/// The largest event, in bytes: all values that a transaction carries and returns, fully escaped.
const EVENT_BYTES_MAX: usize = 3 * ANSWER_BYTES_MAX;

pub(super) struct Connection {
    sender: Arc<Sender>,
    /// The attempt that has opened the connection.
    attempt: Attempt,
    events: SseByteStream<BodyStream>,
    /// The bytes that have arrived since the last event.
    pending_bytes: Arc<AtomicUsize>,
    /// The kind of the next event, except that `Synced` ends `Present`.
    phase: WatchEventKind,
}

impl Connection {
    /// Sends `request`, and returns the connection with its first event. That has no id if the request `is_initial`.
    pub(super) async fn open(
        client: &Client,
        attempt: Attempt,
        mut request: Request<Bytes>,
        is_initial: bool,
    ) -> Result<(Self, Sse), AttemptError> {
        let open = |request| Self::open_once(client, &attempt, request, is_initial);
        attempt.add_to(request.headers_mut());
        if let Some(token) = &client.sender.token {
            let sent = token.authorize(&mut request);
            match open(request.clone()).await {
                Err(failure) if denies_access(&failure.kind) && token.renew(&sent) => {
                    token.authorize(&mut request)
                }
                opened => return opened,
            };
        }
        open(request).await
    }

    async fn open_once(
        client: &Client,
        attempt: &Attempt,
        mut request: Request<Bytes>,
        is_initial: bool,
    ) -> Result<(Self, Sse), AttemptError> {
        let sender = &client.sender;
        let is_reported = sender.network.is_some();
        attempt.progress.follow(&mut request, is_reported);
        let failed = |error| attempt.failed(error);
        let opened = async {
            let response = sender.transport.open(&attempt.endpoint, request).await;
            let (head, body) = response.map_err(failed)?.into_parts();
            if !client.database.learn(&head.headers) {
                return Err(wrong_database().into());
            }
            let pending_bytes = Arc::default();
            let body = bounded(body, silence_max(&head.headers), Arc::clone(&pending_bytes));
            if head.status != StatusCode::OK {
                let body = body.map_ok(Vec::from).try_concat().await.map_err(failed)?;
                return Err(response::to_attempt_error(&Response::from_parts(
                    head,
                    body.into(),
                )));
            }
            if !response::has_type(&head.headers, EVENT_STREAM_CONTENT_TYPE) {
                return Err(response::invalid_response(
                    head.status,
                    "is not a stream of events",
                ));
            }
            let mut connection = Self {
                sender: Arc::clone(sender),
                attempt: attempt.clone(),
                events: SseByteStream::new(body),
                pending_bytes,
                phase: WatchEventKind::Changes,
            };
            if is_initial {
                connection.await_present_keys().await?;
                return Ok((connection, Sse::default()));
            }
            let ready = connection.next_with_id().await?;
            Ok((connection, ready))
        };
        attempt.run(pin!(opened)).await?
    }

    /// Reads the first event of an initial watch, which has no id.
    async fn await_present_keys(&mut self) -> Result<(), Kind> {
        let ready = self.next_raw().await?;
        if ready.event.as_deref() != Some("ready") || ready.id.is_some() {
            return Err(invalid_event("does not begin with the present keys"));
        }
        self.phase = WatchEventKind::Reset;
        Ok(())
    }

    /// Returns the next event. A heartbeat is one of the kind `Changes` without any.
    pub(super) async fn next(&mut self) -> Result<WatchEvent, Kind> {
        use WatchEventKind::{Changes, Present, Reset, Synced};

        if self.phase == Reset {
            self.phase = Present;
            return Ok(WatchEvent {
                changes: Vec::new(),
                cursor: String::new(),
                kind: Reset,
            });
        }
        loop {
            let event = self.next_raw().await?;
            let changes = match (&event.event, event.data) {
                (None, Some(changes)) => parse_data::<ChangeSet>(&changes)?.changes,
                _ => Vec::new(),
            };
            let (kind, cursor) = match (self.phase, event.id) {
                (_, None) if changes.is_empty() => continue,
                (Present, None) => (Present, String::new()),
                (Present, Some(cursor)) if event.event.as_deref() == Some("synced") => {
                    self.phase = Changes;
                    (Synced, cursor)
                }
                (Present, Some(_)) => {
                    return Err(invalid_event("has an id among the present keys"));
                }
                (_, Some(cursor)) => (Changes, cursor),
                (_, None) => return Err(invalid_event("has an event without an id")),
            };
            return Ok(WatchEvent {
                changes: changes.into_iter().map(Into::into).collect(),
                cursor,
                kind,
            });
        }
    }

    /// Returns the next event that has an id. Others are skipped, unless they have changes.
    pub(super) async fn next_with_id(&mut self) -> Result<Sse, Kind> {
        loop {
            let event = self.next_raw().await?;
            match (&event.id, &event.event, &event.data) {
                (Some(_), ..) => return Ok(event),
                (None, None, Some(_)) => return Err(invalid_event("has an event without an id")),
                _ => {}
            }
        }
    }

    /// Returns the next event as it was sent. The event `lost` and the end of the stream are errors.
    async fn next_raw(&mut self) -> Result<Sse, Kind> {
        let next = self.events.next().await;
        let is_too_large = self.pending_bytes.swap(0, Ordering::Relaxed) > EVENT_BYTES_MAX;
        let event = match next {
            _ if is_too_large => Err(TransportError::answer_too_large()),
            Some(event) => event.map_err(TransportError::maybe_sent),
            None => Err(TransportError::maybe_sent(
                "the server has ended the stream",
            )),
        };
        let mut event = event.map_err(|error| {
            self.sender.leave(&self.sender.endpoints, &self.attempt);
            self.attempt.failed(error)
        })?;
        // No watch can resume after an empty id.
        event.id.take_if(|id| id.is_empty());
        if let (Some("lost"), Some(problem)) = (event.event.as_deref(), &event.data) {
            return Err(Kind::Problem(parse_data(problem)?, Box::default()));
        }
        Ok(event)
    }
}

fn denies_access(failure: &Kind) -> bool {
    matches!(failure, Kind::Problem(problem, _) if matches!(problem.status, 401 | 403))
}

fn invalid_event(what: &'static str) -> Kind {
    response::invalid_response(StatusCode::OK, what).kind
}

fn silence_max(headers: &HeaderMap) -> Duration {
    let announced = response::parse_header::<u32>(headers, HEARTBEAT_HEADER);
    let heartbeat = announced.map_or(HEARTBEAT_DEFAULT, |it| Duration::from_millis(it.into()));
    heartbeat * HEARTBEATS_MISSED_MAX
}

/// Fails the body if it is silent for `silence_max`, or if `pending_bytes` grows beyond any event.
fn bounded(body: BodyStream, silence_max: Duration, pending_bytes: Arc<AtomicUsize>) -> BodyStream {
    let chunks = stream::try_unfold(
        (body, pending_bytes),
        move |(mut body, pending_bytes)| async move {
            if pending_bytes.load(Ordering::Relaxed) > EVENT_BYTES_MAX {
                return Err(TransportError::answer_too_large());
            }
            let chunk = timeout(silence_max, body.try_next())
                .await
                .map_err(TransportError::maybe_sent)??;
            pending_bytes.fetch_add(chunk.as_ref().map_or(0, Bytes::len), Ordering::Relaxed);
            Ok(chunk.map(|chunk| (chunk, (body, pending_bytes))))
        },
    );
    chunks.boxed()
}

pub(super) fn parse_data<T: DeserializeOwned>(data: &str) -> Result<T, Kind> {
    let reason = "has an event that is not valid JSON";
    serde_json::from_str(data).map_err(|error| response::undecodable(reason, error).kind)
}
