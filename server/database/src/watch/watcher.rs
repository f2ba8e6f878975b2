//! One client's stream of events.

use std::sync::Arc;

use tokio::{
    sync::oneshot,
    task::yield_now,
    time::{Instant, sleep, timeout_at},
};
use trandb_common::limits::WATCH_HEARTBEAT;
use trandb_engine::{ChangeMerger, Cursor, Limit};

use super::{
    WatchError,
    catch_ups::Ticket,
    event,
    feed::{FeedHandle, RECORDS_PER_YIELD},
    feeds::Feeds,
    partition::{self, RoundEnd, VOTE_POLL_INTERVAL},
    selection::{Prefix, Selection},
};
use crate::Shards;

/// The rounds after which a watcher that catches up lets others have their turn.
const CATCH_UP_ROUNDS: usize = 4;

/// Reading a record from the logs takes about as long as sending this many bytes.
const RECORD_COST_BYTES: usize = 200;

/// The events of one selection after a cursor.
#[derive(Debug)]
pub struct Watcher<S> {
    feeds: Arc<Feeds<S>>,
    feed: Arc<FeedHandle>,
    prefix: Prefix,
    cursor: Cursor,
    /// The place in the feed's queue, which a heartbeat does not give up.
    turn: Option<oneshot::Receiver<()>>,
    /// The place in the queue of the watchers that read the logs. It also outlasts a heartbeat.
    ticket: Option<Ticket>,
}

impl<S: Shards> Watcher<S> {
    pub(super) fn new(
        feeds: Arc<Feeds<S>>,
        feed: Arc<FeedHandle>,
        selection: &Selection,
        cursor: Option<Cursor>,
    ) -> Self {
        let prefix = selection.to_bytes();
        let present = feed.topics().subscribe(&prefix);
        Self {
            feeds,
            feed,
            prefix,
            cursor: cursor.unwrap_or(present),
            turn: None,
            ticket: None,
        }
    }

    /// Moves the cursor to that of the feed.
    pub(super) fn skip_to_present(&mut self) {
        if let Some(present) = self.feed.topics().cursor() {
            self.cursor.join(present);
        }
    }

    /// The text of the first event, which gives the client a cursor.
    pub fn ready_event(&self) -> Vec<u8> {
        self.with_id(b"retry: 1000\nevent: ready\ndata: {}\n")
    }

    /// The text of the first event if the present keys follow. It gives the client no cursor.
    pub const READY_FOR_PRESENT_KEYS: &str = "retry: 1000\nevent: ready\ndata: {}\n\n";

    /// The text of the event after the present keys, which gives the client a cursor.
    pub fn synced_event(&self) -> Vec<u8> {
        self.with_id(b"event: synced\ndata: {}\n")
    }

    /// Returns the text of the next events, or of a heartbeat.
    pub async fn next(&mut self) -> Result<Vec<u8>, WatchError> {
        let events = self.next_events(Instant::now() + WATCH_HEARTBEAT).await?;
        if !events.is_empty() {
            return Ok(events);
        }
        self.feed
            .topics()
            .skip_unwatched(&self.prefix, &mut self.cursor);
        // Without a name and data, some clients would report an empty message, and others drop the id.
        Ok(self.with_id(b"event: heartbeat\ndata: {}\n"))
    }

    fn with_id(&self, lines: &[u8]) -> Vec<u8> {
        let mut output = lines.to_vec();
        event::write_id(&mut output, &self.cursor);
        output
    }

    /// Returns no events if there are none until `due`. Cancel safe: the cursor moves only past events that are returned.
    async fn next_events(&mut self, due: Instant) -> Result<Vec<u8>, WatchError> {
        while Instant::now() < due {
            if self.feed.only != self.cursor.only {
                Box::pin(self.change_feed()).await?;
            }
            let turn = self
                .turn
                .get_or_insert_with(|| self.feed.enqueue(&self.prefix, &self.cursor));
            // Checked after the watcher is queued, so that the feed wakes it for any later split.
            let has_moved =
                partition::next_shard(self.feeds.shards.layout(), &self.cursor, &self.prefix)
                    .is_some();
            if has_moved {
                self.feed
                    .topics()
                    .skip_unwatched(&self.prefix, &mut self.cursor);
            } else if timeout_at(due, turn).await.is_err() {
                break;
            }
            self.turn = None;
            if let Some(error) = self.feed.topics().failure() {
                return Err(error);
            }
            let shared = self.feed.topics().read(&self.prefix, &mut self.cursor);
            let events = match shared.filter(|events| !(has_moved && events.is_empty())) {
                Some(events) => events,
                // Boxed, so that idle watchers stay small.
                None => Box::pin(self.catch_up(due)).await?,
            };
            if !events.is_empty() {
                self.feed.charge_bytes(events.len());
                return Ok(events);
            }
        }
        Ok(Vec::new())
    }

    /// Subscribes at the feed of the child in whose log the cursor has arrived.
    async fn change_feed(&mut self) -> Result<(), WatchError> {
        let feed = self.feeds.started(self.cursor.only).await?;
        feed.topics().subscribe(&self.prefix);
        self.feed.topics().unsubscribe(&self.prefix);
        (self.feed, self.turn, self.ticket) = (feed, None, None);
        Ok(())
    }

    /// Reads the next events from the logs, if its turn comes before `due`. A read that has begun delays the heartbeat.
    async fn catch_up(&mut self, due: Instant) -> Result<Vec<u8>, WatchError> {
        let queue = &self.feed.catch_ups;
        let ticket = *self.ticket.get_or_insert_with(|| queue.draw_ticket());
        let Ok(turn) = timeout_at(due, queue.await_turn(ticket)).await else {
            return Ok(Vec::new());
        };
        self.ticket = None;
        // The turns of a burst begin before their sizes are known.
        self.feed.await_pace().await;
        let mut merger = ChangeMerger::new(self.cursor.clone());
        let (mut output, mut rounds, mut records) = (Vec::new(), 0, 0);
        let mut end = RoundEnd::Open;
        while !Limit::CatchUpBytes.is_reached_by(output.len()) && end == RoundEnd::Open {
            if let Some((_, record)) = merger.release() {
                if event::write_changes(&mut output, &record, &self.prefix) {
                    event::write_id(&mut output, merger.cursor());
                }
                records += 1;
                if records % RECORDS_PER_YIELD == 0 {
                    yield_now().await;
                }
            } else if rounds == CATCH_UP_ROUNDS || (rounds > 0 && merger.has_caught_up()) {
                break;
            } else {
                end = partition::read_round(&*self.feeds.shards, &mut merger, &self.prefix).await?;
                rounds += 1;
            }
        }
        self.feed.charge_bytes(records * RECORD_COST_BYTES);
        self.cursor.join(merger.cursor());
        drop(turn);
        if end == RoundEnd::AtVote && output.is_empty() {
            sleep(VOTE_POLL_INTERVAL).await;
        }
        Ok(output)
    }
}

impl<S> Drop for Watcher<S> {
    fn drop(&mut self) {
        self.feed.topics().unsubscribe(&self.prefix);
    }
}
