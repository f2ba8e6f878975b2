//! Full watches, from which a copy of the keys can be kept.

use std::fmt;

use tokio::time::sleep;
use trandb_common::wire::full_watch::{FullEvent, FullTransaction};

use super::{
    RECONNECT_DELAY, Watch,
    connection::{Connection, parse_data},
};
use crate::{
    Client, Error,
    effect::Effect,
    error::{Kind, may_retry},
};

/// A watch that has values of any size, changes of expiry, and the time of each commit. It resumes by itself like a
/// [`WatchStream`](crate::WatchStream).
pub struct FullWatch {
    watch: Watch,
    connection: Option<Connection>,
    began_at: u64,
    began_at_steady: Option<u64>,
}

/// Consecutive transactions of the serial order. There are none after half a second without any.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FullWatchEvent {
    /// The transactions and writes.
    pub transactions: Vec<FullTransaction>,
    /// Milliseconds since 1970, by the clock of a node. No later event has a transaction that had ended before it.
    pub time: u64,
    /// The same instant on the clock by which keys expire, in milliseconds from an arbitrary origin. That clock ignores
    /// steps of the wall clock, and stands still while a cluster is down. Servers of earlier releases do not send it.
    pub steady_time: Option<u64>,
    /// The position after this event, for [`Client::watch_full`].
    pub cursor: String,
}

impl Client {
    /// Begins a [`FullWatch`] of the keys that start with `prefix`: after a cursor, or from now on.
    ///
    /// Servers record all that it needs only from the first full watch on, and for ten minutes after the last one. An
    /// earlier cursor fails with the [code](Error::code) `cursor_expired`. So a copy begins with a full watch, then
    /// opens a [snapshot](Self::snapshot), and watches after [its cursor](crate::Snapshot::cursor).
    pub async fn watch_full(&self, prefix: &str, after: Option<&str>) -> Result<FullWatch, Error> {
        let mut watch = self.watch(prefix);
        watch.selection.push_str("&full=true");
        watch.cursor = after.map(str::to_owned);
        let (connection, ready) = watch.connect().await?;
        let ready: FullEvent = parse_data(&ready.unwrap_or_default()).map_err(failure)?;
        Ok(FullWatch {
            watch,
            connection: Some(connection),
            began_at: ready.time,
            began_at_steady: ready.steady_time,
        })
    }
}

impl FullWatch {
    /// The time at which the watch began, in milliseconds since 1970 by the clock of its node.
    pub fn began_at(&self) -> u64 {
        self.began_at
    }

    /// The [steady time](FullWatchEvent::steady_time) at which the watch began.
    pub fn began_at_steady(&self) -> Option<u64> {
        self.began_at_steady
    }

    /// Returns the next event. Dropping the future loses none.
    ///
    /// After a [retryable](Error::is_retryable) error the next call tries again. The [code](Error::code)
    /// `cursor_expired` says that changes were missed.
    pub async fn next(&mut self) -> Result<FullWatchEvent, Error> {
        loop {
            let Some(connection) = &mut self.connection else {
                sleep(RECONNECT_DELAY).await;
                self.connection = Some(self.watch.connect().await?.0);
                continue;
            };
            let event = match connection.next_with_id().await {
                Ok(event) if event.event.is_some() => continue,
                Ok(event) => event,
                Err(kind) => {
                    self.connection = None;
                    if may_retry(Effect::Read, &kind) {
                        continue;
                    }
                    return Err(failure(kind));
                }
            };
            let data = parse_data::<FullEvent>(&event.data.unwrap_or_default());
            let data = data
                .inspect_err(|_| self.connection = None)
                .map_err(failure)?;
            self.watch.cursor.clone_from(&event.id);
            return Ok(FullWatchEvent {
                transactions: data.transactions,
                time: data.time,
                steady_time: data.steady_time,
                cursor: event.id.unwrap_or_default(),
            });
        }
    }
}

fn failure(kind: Kind) -> Error {
    Error::new(kind, Effect::Read, 1)
}

impl fmt::Debug for FullWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FullWatch")
            .field("cursor", &self.watch.cursor)
            .finish_non_exhaustive()
    }
}
