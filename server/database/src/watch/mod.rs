//! Streams of committed changes.
//!
//! ```text
//! change logs   one per shard, replicated, with a lifetime        logs
//!   feed        one per process: merges them, encodes events      feed, event
//!     topics    one per selection: the latest events, shared      topics, selection
//!       watcher one per client: only a cursor                     watcher
//! ```
//!
//! A writer appends to its shard's log and nothing else, however many watchers there are. A watcher behind its
//! topic reads the logs by itself. It has lost its place once they have dropped its cursor.

mod event;
mod feed;
mod logs;
#[cfg(all(test, not(shuttle), not(simulation)))]
mod pacing_tests;
mod selection;
mod topics;
mod watcher;

use std::{
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use tokio::time::timeout;
use trandb_engine::{Cursor, CursorExpired, ListQuery};

use self::feed::FeedHandle;
pub(crate) use self::{
    event::present_keys_event,
    logs::{ends as log_ends, keep_change_logs},
};
pub use self::{
    event::{cursor_text, parse_cursor},
    selection::Selection,
    watcher::Watcher,
};
use crate::{
    Shards,
    commit_barrier::await_commits,
    protocol,
    shards::{ShardError, speaks},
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
    /// The feed runs while watchers hold it.
    feed: Mutex<Weak<FeedHandle>>,
}

impl<S: Shards> Watches<S> {
    pub(crate) fn new(shards: Arc<S>, context: Arc<TransactionContext>) -> Self {
        Self {
            shards,
            context,
            feed: Mutex::default(),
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
                None => self
                    .begin_now(selection)
                    .await
                    .map_err(|_| WatchError::Unavailable),
            }
        };
        timeout(BEGIN_TIMEOUT, begun)
            .await
            .unwrap_or(Err(WatchError::Unavailable))
    }

    async fn resume(
        &self,
        selection: &Selection,
        cursor: Cursor,
    ) -> Result<Watcher<S>, WatchError> {
        logs::check_cursor(&*self.shards, &cursor).await?;
        let feed = self.running_feed();
        feed.reach(None).await?;
        Ok(Watcher::new(
            Arc::clone(&self.shards),
            feed,
            selection,
            Some(cursor),
        ))
    }

    async fn begin_now(&self, selection: &Selection) -> Result<Watcher<S>, WatchError> {
        let feed = self.running_feed();
        feed.reach(None).await?;
        feed.reach(Some(&logs::ends(&*self.shards).await?)).await?;
        let watcher = Watcher::new(Arc::clone(&self.shards), feed, selection, None);
        if !speaks(&*self.shards, protocol::CURRENT_RANGES) {
            // A listing at a node of an older release would miss the unfinalized commits before the cursor.
            let range = ListQuery::new(selection.text(), 0);
            await_commits(&*self.shards, &range, BEGIN_TIMEOUT).await?;
        }
        Ok(watcher)
    }

    /// The number of watchers, including those that are beginning.
    pub fn count(&self) -> usize {
        self.feed().strong_count()
    }

    /// Ends all watches. Their clients resume elsewhere.
    pub fn close(&self) {
        if let Some(feed) = self.feed().upgrade() {
            feed.fail(WatchError::Unavailable);
        }
    }

    fn running_feed(&self) -> Arc<FeedHandle> {
        let mut current = self.feed();
        current
            .upgrade()
            .filter(|feed| feed.topics().failure().is_none())
            .unwrap_or_else(|| {
                let feed = Arc::new(FeedHandle::start(
                    Arc::clone(&self.shards),
                    Arc::clone(&self.context),
                ));
                *current = Arc::downgrade(&feed);
                feed
            })
    }

    fn feed(&self) -> std::sync::MutexGuard<'_, Weak<FeedHandle>> {
        self.feed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
