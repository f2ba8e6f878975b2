//! Streams of committed changes, which resume by themselves.

mod change;
mod connection;
mod full;

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::{
    Stream, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use tokio::time::sleep;
use trandb_common::path;

use self::connection::Connection;
pub use self::{
    change::Change,
    full::{FullWatch, FullWatchEvent},
};
use crate::{Client, Error, effect::Effect, error::may_retry, request::read_request};

/// Delay before a broken watch connects again.
const RECONNECT_DELAY: Duration = Duration::from_millis(50);

/// The maximum number of times that the delay doubles while the transfer of the present keys keeps breaking off. Each
/// new transfer pauses the writers of those keys.
const RESTART_DOUBLINGS_MAX: u32 = 6;

/// A request for a watch, made by [`Client::watch`] or [`Client::watch_key`].
#[derive(Debug, Clone)]
#[must_use = "nothing is sent until it is awaited"]
pub struct Watch {
    pub(crate) client: Client,
    /// The query parameter that selects the keys, encoded.
    selection: String,
    cursor: Option<String>,
    /// Whether the present keys come first if there is no cursor.
    is_initial: bool,
    /// The number of times that the present keys have begun, until they are complete.
    beginnings: u32,
    /// The reason why the watch cannot begin.
    refusal: Option<&'static str>,
}

/// The changes of one transaction or write, or a step in the beginning of an [`initial`](Watch::initial) watch.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct WatchEvent {
    /// The changes under the prefix, in byte order of their keys.
    pub changes: Vec<Change>,
    /// The position after this event, for [`Watch::after`]. It is empty before [`WatchEventKind::Synced`].
    pub cursor: String,
    /// Always [`WatchEventKind::Changes`], unless the watch is [`initial`](Watch::initial).
    pub kind: WatchEventKind,
}

/// The meaning of a [`WatchEvent`]. An [`initial`](Watch::initial) watch has these in the order `Reset`, any number of
/// `Present`, `Synced`, and then only `Changes`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum WatchEventKind {
    /// The present keys begin. It comes again if the connection breaks before `Synced`: **discard the keys that have
    /// arrived**, since some of them may be deleted by now. It has no changes.
    Reset,
    /// Some of the present keys, as puts.
    Present,
    /// All present keys have arrived. It has no changes.
    Synced,
    /// The changes of one transaction or write.
    Changes,
}

/// The events of a watch: each committed change once, in the order of the transactions.
///
/// After a broken connection the stream resumes at the next endpoint. If that fails within the client's timeout
/// and retries, it yields a [retryable](Error::is_retryable) error, and tries again when it is polled. Any other
/// error ends it. The [code](Error::code) `cursor_expired` says that changes were missed.
#[must_use = "streams do nothing unless polled"]
pub struct WatchStream {
    /// Includes heartbeats, as events without changes.
    events: BoxStream<'static, Result<WatchEvent, Error>>,
    cursor: String,
}

impl Client {
    /// Watches the keys that start with `prefix`. Awaiting the result returns once the watch has begun.
    ///
    /// To follow the keys without a gap, use [`initial`](Watch::initial). Or watch first, then read them, then apply
    /// the events: the first events may then repeat changes that the reads have shown.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn example(client: trandb_client::Client) -> Result<(), trandb_client::Error> {
    /// use futures_util::TryStreamExt;
    ///
    /// let mut events = client.watch("config/").await?;
    /// let present: Vec<_> = client.list("config/").stream().try_collect().await?;
    /// while let Some(event) = events.try_next().await? {
    ///     for change in event.changes {
    ///         println!("{:?} {} {:?}", change.op, change.key, change.value()?);
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn watch(&self, prefix: impl Into<String>) -> Watch {
        self.watch_selection("prefix", &prefix.into())
    }

    /// Watches exactly one key, rather than a prefix. Awaiting the result fails with the [code](Error::code)
    /// `invalid_query` if `key` is not a legal key.
    pub fn watch_key(&self, key: impl AsRef<str>) -> Watch {
        self.watch_selection("key", key.as_ref())
    }

    fn watch_selection(&self, parameter: &str, text: &str) -> Watch {
        Watch {
            client: self.clone(),
            selection: format!("{parameter}={}", path::encode(text)),
            cursor: None,
            is_initial: false,
            beginnings: 0,
            refusal: None,
        }
    }
}

impl Watch {
    /// Resumes after the cursor of an earlier watch, at any node.
    pub fn after(mut self, cursor: impl Into<String>) -> Self {
        self.cursor = Some(cursor.into());
        self
    }

    /// Begins with the present keys, and goes on with the changes after their moment, without a gap or a repetition.
    /// [`WatchEvent::kind`] tells them apart. A watch that resumes [`after`](Self::after) a cursor has only changes,
    /// unless that cursor is empty.
    ///
    /// The server opens a [snapshot](Client::snapshot) for it, with the same cost.
    pub fn initial(mut self) -> Self {
        self.is_initial = true;
        self
    }

    /// Makes the watch fail when it is awaited.
    pub(crate) fn refused(mut self, reason: &'static str) -> Self {
        self.refusal = Some(reason);
        self
    }

    fn needs_present_keys(&self) -> bool {
        self.is_initial && self.cursor.as_deref().is_none_or(str::is_empty)
    }

    /// Tries the endpoints until one has sent its first event. Returns the data of that event too.
    async fn connect(&mut self) -> Result<(Connection, Option<String>), Error> {
        let client = &self.client;
        let is_initial = self.needs_present_keys();
        let start = match &self.cursor {
            _ if is_initial => "&initial=true".to_owned(),
            Some(cursor) => format!("&after={}", path::encode(cursor)),
            None => String::new(),
        };
        let target = format!("/watch?{}{start}", self.selection);
        let request = read_request(http::Method::GET, &target)?;
        let open = |attempt| Connection::open(client, attempt, request.clone(), is_initial);
        let (connection, ready) = client.call(Effect::Read, &request).run(open).await?;
        self.cursor = Some(ready.id.unwrap_or_default());
        Ok((connection, ready.data))
    }

    async fn next(&mut self, connection: &mut Option<Connection>) -> Result<WatchEvent, Error> {
        loop {
            let Some(open) = connection else {
                let doublings = self.beginnings.min(RESTART_DOUBLINGS_MAX);
                sleep(RECONNECT_DELAY * (1 << doublings)).await;
                *connection = Some(self.connect().await?.0);
                continue;
            };
            match open.next().await {
                Ok(event) => {
                    match event.kind {
                        WatchEventKind::Reset => {
                            self.beginnings = self.beginnings.saturating_add(1);
                        }
                        WatchEventKind::Synced => self.beginnings = 0,
                        WatchEventKind::Present | WatchEventKind::Changes => {}
                    }
                    self.cursor = Some(event.cursor.clone());
                    return Ok(event);
                }
                Err(kind) if may_retry(Effect::Read, &kind) => *connection = None,
                Err(kind) => return Err(Error::new(kind, Effect::Read, 1)),
            }
        }
    }
}

impl IntoFuture for Watch {
    type Output = Result<WatchStream, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(mut self) -> Self::IntoFuture {
        Box::pin(async move {
            if let Some(reason) = self.refusal {
                return Err(Error::configuration(reason, None));
            }
            let connection = Some(self.connect().await?.0);
            let cursor = self.cursor.clone().unwrap_or_default();
            let events = stream::unfold(Some((self, connection)), |state| async move {
                let (mut watch, mut connection) = state?;
                let event = watch.next(&mut connection).await;
                let goes_on = event.as_ref().err().is_none_or(Error::is_retryable);
                Some((event, goes_on.then_some((watch, connection))))
            });
            Ok(WatchStream {
                events: events.fuse().boxed(),
                cursor,
            })
        })
    }
}

impl WatchStream {
    /// The position after all events that were returned, for [`Watch::after`]. It also advances while the watched
    /// keys are quiet, so it expires later than the cursor of the last event. It is empty before
    /// [`WatchEventKind::Synced`].
    pub fn cursor(&self) -> &str {
        &self.cursor
    }
}

impl Stream for WatchStream {
    type Item = Result<WatchEvent, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            let next = ready!(self.events.poll_next_unpin(cx));
            if let Some(Ok(event)) = &next {
                self.cursor.clone_from(&event.cursor);
                if event.kind == WatchEventKind::Changes && event.changes.is_empty() {
                    continue;
                }
            }
            return Poll::Ready(next);
        }
    }
}

impl fmt::Debug for WatchStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchStream")
            .field("cursor", &self.cursor)
            .finish_non_exhaustive()
    }
}
