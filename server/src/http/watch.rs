//! `GET /watch`: committed changes as Server-Sent Events.

use std::{convert::Infallible, sync::Arc};

use axum::{
    Extension,
    body::Body,
    extract::State,
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{
    HeaderMap, HeaderName, HeaderValue, Uri,
    header::{AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE},
};
use trandb_common::ErrorCode;
use trandb_database::{
    PresentKeys, Shards,
    watch::{Selection, WatchError, Watcher, parse_cursor},
};
use trandb_engine::Cursor;
use trandb_http::{in_flight::Permit, rejection::Rejection, watch_problem};
use trandb_security::{Audience, Principal};

use super::{
    Inner,
    watch_query::{WatchQuery, check_right},
    watch_tickets::TicketExpiry,
};

/// Keeps nginx from buffering the response.
const ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// Watchers leave this fraction of the connections to other requests.
const RESERVED_CONNECTIONS_DIVISOR: usize = 8;

/// Larger chunks count as in flight. Smaller ones are bounded by the number of connections.
const UNCOUNTED_BYTES_MAX: usize = 32 * 1024;

/// The media type of the events. Python's `requests` reads text without a charset as Latin-1.
pub(super) const CONTENT_TYPE_UTF_8: &str = "text/event-stream; charset=utf-8";

pub(super) const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

#[utoipa::path(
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
        ("ticket" = Option<String>, Query, description = "A ticket of `POST /watch/tickets`, instead of a token"),
        ("errors" = Option<String>, Query, pattern = "^(status|events)$", description = "With `events` a 503 \
            comes as the event `unavailable` and a 410 as the event `lost`, with status 200. That is the \
            default for an `EventSource`, and `status` for all other clients"),
        ("Last-Event-ID" = Option<String>, Header, description = "The same as `after`, which it overrides"),
    ),
    responses((status = 200, description = "The events", content_type = "text/event-stream", body = String,
        headers(("Cache-Control" = String, description = "`no-store`")))),
)]
pub(super) async fn watch<S: Shards>(
    State(inner): State<Arc<Inner<S>>>,
    Extension(principal): Extension<Principal>,
    ticket_expiry: Option<Extension<TicketExpiry>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Rejection> {
    let WatchQuery {
        selection,
        after,
        initial,
        ..
    } = WatchQuery::parse(&uri)?;
    let cursor = requested_cursor(&headers, after.as_deref())?;
    check_right(&principal, &selection)?;
    inner.database.check_key_features()?;
    check_capacity(&inner)?;
    let (present, watcher, ready) = if initial && cursor.is_none() {
        let (present, watcher) = inner.database.watch_with_present_keys(&selection).await?;
        (
            Some(Box::new(present)),
            watcher,
            Watcher::<S>::READY_FOR_PRESENT_KEYS.into(),
        )
    } else {
        let watcher = inner.database.watches().begin(&selection, cursor).await;
        let watcher = watcher.map_err(watch_problem)?;
        let ready = Bytes::from(watcher.ready_event());
        (None, watcher, ready)
    };
    let ready = stream::iter([ready]);
    let authorization = headers.get(AUTHORIZATION).cloned();
    let events = stream::unfold(
        Some(EventStream {
            inner,
            present,
            watcher,
            selection,
            authorization,
            ticket_expiry: ticket_expiry.map(|Extension(expiry)| expiry),
        }),
        async |events| events?.next().await,
    );
    let headers = [
        (CONTENT_TYPE, CONTENT_TYPE_UTF_8),
        (CACHE_CONTROL, "no-store"),
        (ACCEL_BUFFERING, "no"),
    ];
    Ok((
        headers,
        Body::from_stream(ready.chain(events).map(Ok::<_, Infallible>)),
    )
        .into_response())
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
    if inner.database.watches().count() < limit {
        return Ok(());
    }
    let detail = format!(
        "The server has {limit} watchers, its limit. Try another node, or raise --connections-max."
    );
    Err(Rejection::new(ErrorCode::Overloaded, detail))
}

struct EventStream<S: Shards> {
    inner: Arc<Inner<S>>,
    /// The keys that come before the changes.
    present: Option<Box<PresentKeys<S>>>,
    watcher: Watcher<S>,
    selection: Selection,
    authorization: Option<HeaderValue>,
    ticket_expiry: Option<TicketExpiry>,
}

impl<S: Shards> EventStream<S> {
    /// Returns the next chunk and the rest of the stream. After `None` the client resumes, or learns the
    /// reason from the refusal.
    async fn next(mut self) -> Option<(Bytes, Option<Self>)> {
        if self.inner.refuses_data() {
            return None;
        }
        let text = match self.next_text().await {
            Ok(text) => text,
            Err(WatchError::Unavailable) => return None,
            Err(error @ WatchError::CursorExpired) => {
                let problem = serde_json::to_string(&watch_problem(error)).ok()?;
                return Some((format!("event: lost\ndata: {problem}\n\n").into(), None));
            }
        };
        // The token may have been revoked or narrowed, have expired, or have exceeded its rate.
        let principal = self
            .inner
            .layers
            .access
            .identify(self.authorization.as_ref());
        if principal.refusal(Audience::KeyUsers).is_some()
            || check_right(&principal, &self.selection).is_err()
            || self.ticket_expiry.is_some_and(TicketExpiry::has_passed)
        {
            return None;
        }
        principal.charge(0, text.len() as u64);
        Some((self.count_in_flight(text)?, Some(self)))
    }

    async fn next_text(&mut self) -> Result<Vec<u8>, WatchError> {
        let Some(present) = &mut self.present else {
            return self.watcher.next().await;
        };
        // Boxed, so that idle watchers stay small.
        Ok(Box::pin(present.next()).await?.unwrap_or_else(|| {
            self.present = None;
            self.watcher.synced_event()
        }))
    }

    /// Watchers get half of the limit, so that stalled ones cannot make writes fail.
    fn count_in_flight(&self, text: Vec<u8>) -> Option<Bytes> {
        if text.len() <= UNCOUNTED_BYTES_MAX {
            return Some(text.into());
        }
        let in_flight = &self.inner.in_flight;
        (in_flight.used() < self.inner.settings.limits.in_flight_bytes_max / 2).then(|| {
            Bytes::from_owner(CountedText {
                _permit: in_flight.force_acquire(text.len() as u64),
                text,
            })
        })
    }
}

struct CountedText {
    _permit: Permit,
    text: Vec<u8>,
}

impl AsRef<[u8]> for CountedText {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}
