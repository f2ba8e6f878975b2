//! `GET /watch`: committed changes as Server-Sent Events.

use std::{sync::Arc, time::Duration};

use axum::{
    body::Body,
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{
    HeaderMap, HeaderName, HeaderValue,
    header::{AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE},
};
use trandb_common::{
    ErrorCode,
    limits::{FULL_WATCHES_MAX, WATCH_HEARTBEAT},
    wire::watch::HEARTBEAT_HEADER,
};
use trandb_database::{
    PresentKeys, ReadSet, Shards,
    ceiling::Measure,
    clock::wall_clock,
    watch::{FullWatcher, Selection, WatchError, Watcher, parse_cursor},
};
use trandb_engine::Cursor;
use trandb_http::{
    connection::FEW_CONNECTIONS,
    event_chunks::Chunk,
    headers::accepts_partial,
    in_flight::PageTurn,
    rejection::Rejection,
    watch_problem,
    watch_query::{WatchQuery, check_right},
};
use trandb_security::{Audience, Principal};

use super::{Call, Inner, OwnRequest, watch_tickets::TicketExpiry};

/// Keeps nginx from buffering the response.
const ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// Watchers leave this fraction of the connections to other requests.
const RESERVED_CONNECTIONS_DIVISOR: usize = 8;

/// The longest silence of a stream that waits for its rate.
const PAUSE_STEP: Duration = Duration::from_secs(1);

/// The media type of the events. Python's `requests` reads text without a charset as Latin-1.
pub(super) const CONTENT_TYPE_UTF_8: &str = "text/event-stream; charset=utf-8";

pub(super) const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

#[cfg_attr(test, utoipa::path(
    get, path = "/watch", tag = "keys", operation_id = "watch",
    summary = "Watch the changes of keys",
    description = "Server-Sent Events. The first is named `ready`. Each unnamed one has the changes of one \
        transaction or write as a `ChangeSet`. An event named `heartbeat` has only a newer id. An event named \
        `lost` has the problem `cursor_expired`, and ends the stream. After any other end, resume with the \
        last id at any node.",
    params(
        ("prefix" = Option<String>, Query, max_length = 1024, description = "Watches only keys with this prefix"),
        ("key" = Option<String>, Query, min_length = 1, max_length = 1024, description = "Watches only this \
            key, instead of a prefix"),
        ("after" = Option<String>, Query, description = "The id of an event: resumes after it"),
        ("initial" = Option<bool>, Query, description = "Unless the watch resumes, the present keys come first, \
            as unnamed events of puts. The event `synced` follows them, and has the first id"),
        ("full" = Option<bool>, Query, description = "Each unnamed event is a `FullEvent`: several transactions with \
            their times, values of any size, and changes of expiry. It cannot have `initial`. It resumes only after \
            an id from a time at which another full watch had begun"),
        ("ticket" = Option<String>, Query, description = "A ticket of `POST /watch/tickets`, instead of a token"),
        ("errors" = Option<String>, Query, pattern = "^(status|events)$", description = "With `events` a 503 \
            comes as the event `unavailable` and a 410 as the event `lost`, with status 200. That is the \
            default for an `EventSource`, and `status` for all other clients"),
        ("Last-Event-ID" = Option<String>, Header, description = "The same as `after`, which it overrides"),
    ),
    responses((status = 200, description = "The events", content_type = "text/event-stream", body = String,
        headers(("Cache-Control" = String, description = "`no-store`")))),
))]
pub(super) async fn watch<S: Shards>(call: Call<S>) -> Result<Response, Rejection> {
    let (inner, principal, head) = (call.inner, call.principal, call.head);
    let WatchQuery {
        selection,
        after,
        initial,
        full,
        ..
    } = WatchQuery::parse(&head.uri)?;
    let cursor = requested_cursor(&head.headers, after.as_deref())?;
    check_right(&principal, &selection)?;
    check_capacity(&inner)?;
    let (source, ready) = match (full, initial) {
        (true, true) => {
            let detail = "A full watch has no `initial`. Open a snapshot, and watch after its id.";
            return Err(Rejection::new(ErrorCode::InvalidQuery, detail));
        }
        (true, false) => {
            let watcher = begin_full(&inner, &selection, cursor).await?;
            let ready = Bytes::from(watcher.ready_event());
            (Source::Full(Box::new(watcher)), ready)
        }
        (false, true) if cursor.is_none() => {
            let reads = match &selection {
                Selection::Prefix(prefix) => ReadSet::Prefix(prefix),
                Selection::Key(key) => ReadSet::Keys(std::slice::from_ref(key)),
            };
            let reads = (!accepts_partial(&head.headers)).then_some(reads);
            inner.database.check_loaded(reads).await?;
            let (present, watcher) = inner.database.watch_with_present_keys(&selection).await?;
            inner.database.check_loaded(reads).await?;
            let ready = Watcher::<S>::READY_FOR_PRESENT_KEYS.into();
            (Source::Shared(Some(Box::new(present)), watcher), ready)
        }
        (false, _) => {
            let watcher = inner.database.watches().begin(&selection, cursor).await;
            let watcher = watcher.map_err(watch_problem)?;
            let ready = Bytes::from(watcher.ready_event());
            (Source::Shared(None, watcher), ready)
        }
    };
    let ready = stream::iter([ready]);
    let authorization = head.headers.get(AUTHORIZATION).cloned();
    let events = stream::unfold(
        Some(EventStream {
            inner,
            source,
            is_own: head.extensions.get::<OwnRequest>().is_some(),
            selection,
            authorization,
            ticket_expiry: head.extensions.get::<TicketExpiry>().copied(),
            pause: principal.stream_debt(),
            turn: PageTurn::default(),
        }),
        async |events| events?.next().await,
    );
    let headers = [
        (CONTENT_TYPE, CONTENT_TYPE_UTF_8),
        (CACHE_CONTROL, "no-store"),
        (ACCEL_BUFFERING, "no"),
    ];
    let heartbeat = [(HEARTBEAT_HEADER, WATCH_HEARTBEAT.as_millis().to_string())];
    let body = Body::from_stream(ready.chain(events).map(Ok::<_, !>));
    Ok((headers, heartbeat, body).into_response())
}

/// A browser repeats the query when it reconnects, so the header comes first.
fn requested_cursor(headers: &HeaderMap, after: Option<&str>) -> Result<Option<Cursor>, Rejection> {
    let (id, code, name) = match (headers.get(LAST_EVENT_ID), after) {
        (Some(id), _) => (id.as_bytes(), ErrorCode::InvalidHeader, "Last-Event-ID"),
        (None, Some(id)) => (id.as_bytes(), ErrorCode::InvalidQuery, "`after`"),
        (None, None) => return Ok(None),
    };
    parse_cursor(id)
        .map(Some)
        .ok_or_else(|| Rejection::new(code, format!("{name} must be the whole `id` of an event.")))
}

fn check_capacity<S: Shards>(inner: &Inner<S>) -> Result<(), Rejection> {
    let connections = inner.settings.limits.connections_max;
    let limit = connections - connections / RESERVED_CONNECTIONS_DIVISOR;
    let count = inner.database.watches().count();
    let pressure = inner.in_flight.ceiling().pressure();
    // A watch would keep one of the few connections that an overfull server serves.
    let is_crowded = pressure.calls_for(Measure::THIN_CONNECTIONS) && count >= FEW_CONNECTIONS;
    if is_crowded || pressure.calls_for(Measure::STOP_STREAMS) {
        return Err(Rejection::new(
            ErrorCode::Overloaded,
            "The server is too near its memory ceiling for more watchers. Try another node, or give it more memory.",
        ));
    }
    if count < limit {
        return Ok(());
    }
    let detail = format!(
        "The server has {limit} watchers, its limit. Try another node, or raise --connections-max."
    );
    Err(Rejection::new(ErrorCode::Overloaded, detail))
}

async fn begin_full<S: Shards>(
    inner: &Inner<S>,
    selection: &Selection,
    cursor: Option<Cursor>,
) -> Result<FullWatcher<S>, Rejection> {
    let watches = inner.database.watches();
    let watcher = watches.begin_full(selection, cursor, wall_clock).await;
    watcher.map_err(watch_problem)?.ok_or_else(|| {
        let detail =
            format!("The server has {FULL_WATCHES_MAX} full watches, its limit. Try another node.");
        Rejection::new(ErrorCode::Overloaded, detail)
    })
}

/// The origin of a stream's events.
enum Source<S: Shards> {
    /// A watcher of the node's feed, with the keys that come before its changes.
    Shared(Option<Box<PresentKeys<S>>>, Watcher<S>),
    Full(Box<FullWatcher<S>>),
}

impl<S: Shards> Source<S> {
    /// Rare futures are boxed, so that idle watchers stay small.
    async fn next_text(&mut self) -> Result<Vec<u8>, WatchError> {
        match self {
            Self::Full(watcher) => Box::pin(watcher.next()).await,
            Self::Shared(present, watcher) => {
                let Some(keys) = present else {
                    return watcher.next().await;
                };
                Ok(Box::pin(keys.next()).await?.unwrap_or_else(|| {
                    *present = None;
                    watcher.synced_event()
                }))
            }
        }
    }
}

struct EventStream<S: Shards> {
    inner: Arc<Inner<S>>,
    source: Source<S>,
    /// Whether the client is this process, which needs no token.
    is_own: bool,
    selection: Selection,
    authorization: Option<HeaderValue>,
    ticket_expiry: Option<TicketExpiry>,
    /// The time that the token's rate demands before the next events.
    pause: Duration,
    turn: PageTurn,
}

impl<S: Shards> EventStream<S> {
    /// Returns the next chunk and the rest of the stream. After `None` the client resumes, or learns the
    /// reason from the refusal.
    async fn next(mut self) -> Option<(Bytes, Option<Self>)> {
        if self.inner.refuses_data() {
            return None;
        }
        // A restarted watch would send all present keys again. So their pages wait for room. Other events end the
        // stream if there is no room.
        let mut page_room = None;
        if matches!(&self.source, Source::Shared(Some(keys), _) if keys.has_more())
            && self.pause.is_zero()
        {
            page_room = Box::pin(self.turn.wait(&self.inner.in_flight, PAUSE_STEP)).await;
            if page_room.is_none() {
                return Some((b":\n"[..].into(), Some(self)));
            }
        }
        let text = match self.next_text().await {
            Ok(text) => text,
            Err(WatchError::Unavailable) => return None,
            Err(error @ WatchError::CursorExpired) => {
                let problem = serde_json::to_string(&watch_problem(error)).ok()?;
                return Some((format!("event: lost\ndata: {problem}\n\n").into(), None));
            }
        };
        // The token may have been revoked or narrowed, or have expired.
        let principal = if self.is_own {
            Principal::Unrestricted
        } else {
            self.inner
                .layers
                .access
                .identify(self.authorization.as_ref())
        };
        if !principal.belongs_to(Audience::KeyUsers)
            || check_right(&principal, &self.selection).is_err()
            || self.ticket_expiry.is_some_and(TicketExpiry::has_passed)
        {
            return None;
        }
        self.pause += principal.charge_stream(text.len() as u64);
        match Chunk::new(&self.inner.in_flight, text, page_room.is_some())? {
            Chunk::Whole(events) => Some((events, Some(self))),
            Chunk::Last(events) => Some((events, None)),
        }
    }

    /// During a pause the text is a comment, so that the client does not take the connection for dead.
    async fn next_text(&mut self) -> Result<Vec<u8>, WatchError> {
        if self.pause.is_zero() {
            return self.source.next_text().await;
        }
        let step = self.pause.min(PAUSE_STEP);
        Box::pin(tokio::time::sleep(step)).await;
        self.pause = self.pause.saturating_sub(step);
        Ok(b":\n".to_vec())
    }
}
