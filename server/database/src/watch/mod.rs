//! Streams of committed changes.
//!
//! ```text
//! change logs   one per shard, replicated, with a lifetime        logs
//!   feed        one per process: merges them, encodes events      feed, filter, event
//!     topics    one per selection: the latest events, shared      topics, selection
//!       watcher one per client: only a cursor                     watcher, catch_ups
//!   full watcher  one per follower or mirror: its own merge       full_watcher, copy_times, read_ahead
//! ```
//!
//! A writer appends to its shard's log and nothing else, however many watchers there are. A watcher behind its
//! topic reads the logs by itself. It has lost its place once they have dropped its cursor.
//!
//! The watch of a `partition` has a feed of its shard's log alone (`feeds`). A watch that resumes takes the feed of its
//! cursor.

mod catch_ups;
mod copy_times;
mod event;
mod feed;
mod feeds;
mod filter;
#[cfg(test)]
mod filter_tests;
mod full_watcher;
mod logs;
#[cfg(test)]
mod pacing_tests;
mod partition;
mod read_ahead;
mod selection;
#[cfg(test)]
mod tests;
mod topics;
mod watcher;

use std::{sync::Arc, time::Duration};

use tokio::{sync::Semaphore, time::timeout};
use trandb_common::limits::FULL_WATCHES_MAX;
use trandb_engine::{Cursor, CursorExpired, ShardId};

pub(crate) use self::{event::present_keys_event, logs::ends as log_ends};
pub use self::{
    event::{cursor_text, parse_cursor},
    full_watcher::FullWatcher,
    selection::Selection,
    watcher::Watcher,
};
use self::{feeds::Feeds, read_ahead::ReadAhead};
use crate::{
    Shards,
    shards::{ShardError, in_one_layout},
    transactions::TransactionContext,
};

/// The longest time to begin a watch. It outlasts the resolution of an abandoned transaction.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(6);

/// The reason why a watch has ended or cannot begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WatchError {
    /// The changes after the cursor are gone.
    CursorExpired,
    /// A shard does not answer, or the process is shutting down. The cursor stays valid.
    Unavailable,
}

impl From<ShardError> for WatchError {
    fn from(_: ShardError) -> Self {
        Self::Unavailable
    }
}

impl From<CursorExpired> for WatchError {
    fn from(CursorExpired: CursorExpired) -> Self {
        Self::CursorExpired
    }
}

/// The watches of this process.
#[derive(Debug)]
pub struct Watches<S> {
    shards: Arc<S>,
    context: Arc<TransactionContext>,
    feeds: Arc<Feeds<S>>,
    full_permits: Arc<Semaphore>,
    read_ahead: ReadAhead,
}

impl<S: Shards> Watches<S> {
    pub(crate) fn new(shards: Arc<S>, context: Arc<TransactionContext>) -> Self {
        Self {
            feeds: Arc::new(Feeds::new(Arc::clone(&shards), Arc::clone(&context))),
            read_ahead: ReadAhead::new(shards.ceiling()),
            shards,
            context,
            full_permits: Arc::new(Semaphore::new(FULL_WATCHES_MAX)),
        }
    }

    /// Watches the keys of `selection`, after `cursor` or from now on.
    ///
    /// In the latter case every change is either delivered, or visible to all reads and listings that follow.
    pub async fn begin(
        &self,
        selection: &Selection,
        cursor: Option<Cursor>,
    ) -> Result<Watcher<S>, WatchError> {
        let begun = async {
            match cursor {
                Some(cursor) => self.resume(selection, cursor).await,
                None => in_one_layout(&*self.shards, |layout| {
                    self.begin_now(selection, layout.route_prefix(selection.text()))
                })
                .await
                .map_err(|_| WatchError::Unavailable),
            }
        };
        timeout(BEGIN_TIMEOUT, begun)
            .await
            .unwrap_or(Err(WatchError::Unavailable))
    }

    /// Makes the feed keep the events of `selection` from now on, while the returned watcher or another one exists.
    pub(crate) async fn open_topic(&self, selection: &Selection) -> Result<Watcher<S>, WatchError> {
        let only = self.shards.layout().route_prefix(selection.text());
        let feed = self.feeds.started(only).await?;
        Ok(Watcher::new(Arc::clone(&self.feeds), feed, selection, None))
    }

    /// Like [`begin`](Self::begin), for a full watch. `wall_clock` returns the time in milliseconds since 1970.
    /// Returns `None` if this process has [`FULL_WATCHES_MAX`] of them.
    pub async fn begin_full(
        &self,
        selection: &Selection,
        cursor: Option<Cursor>,
        wall_clock: fn() -> u64,
    ) -> Result<Option<FullWatcher<S>>, WatchError> {
        let Ok(permit) = Arc::clone(&self.full_permits).try_acquire_owned() else {
            return Ok(None);
        };
        let database = (Arc::clone(&self.shards), Arc::clone(&self.context));
        let begun = FullWatcher::begin(
            database,
            selection,
            cursor,
            wall_clock,
            permit,
            self.read_ahead.another(),
        );
        timeout(BEGIN_TIMEOUT, begun)
            .await
            .unwrap_or(Err(WatchError::Unavailable))
            .map(Some)
    }

    async fn resume(
        &self,
        selection: &Selection,
        cursor: Cursor,
    ) -> Result<Watcher<S>, WatchError> {
        partition::check_shard(&*self.shards, &cursor, selection.text()).await?;
        logs::check_cursor(&*self.shards, &cursor).await?;
        let feed = self.feeds.started(cursor.only).await?;
        Ok(Watcher::new(
            Arc::clone(&self.feeds),
            feed,
            selection,
            Some(cursor),
        ))
    }

    async fn begin_now(
        &self,
        selection: &Selection,
        only: Option<ShardId>,
    ) -> Result<Watcher<S>, WatchError> {
        let feed = self.feeds.started(only).await?;
        // The topic comes first: the feed orders only the changes that its filter lets pass.
        let mut watcher = Watcher::new(Arc::clone(&self.feeds), Arc::clone(&feed), selection, None);
        feed.reach(Some(&logs::ends(&*self.shards, only).await?))
            .await?;
        watcher.skip_to_present();
        partition::await_skipped_votes(&*self.shards, only, selection.text()).await?;
        Ok(watcher)
    }

    /// The number of watchers, including those that are beginning.
    pub fn count(&self) -> usize {
        self.feeds.watchers() + FULL_WATCHES_MAX - self.full_permits.available_permits()
    }

    /// Ends all watches. Their clients resume elsewhere.
    pub fn close(&self) {
        self.feeds.close();
    }
}
