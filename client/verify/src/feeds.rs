//! Feeds: the events that each watcher has received for each open round.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
    time::Duration,
};

use tokio::time::sleep;

use crate::{WatchEvent, Workload, keyspace::Keyspace, lock};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Events in a feed: more than a round has writes, so only a repeating watch reaches it.
const EVENTS_MAX: usize = 2000;

/// The events that one watcher has received for one round, without a gap from its start.
#[derive(Default)]
pub(crate) struct Feed {
    /// Each event has the names and values of its keys.
    pub(crate) events: Vec<Vec<(String, String)>>,
    /// Whether the watch has lost its position. The events are then a prefix of the changes.
    has_ended: bool,
}

/// The feeds of all open rounds.
#[derive(Default)]
pub(crate) struct Feeds(Mutex<State>);

#[derive(Default)]
struct State {
    /// Watchers whose watch has begun. They must deliver every later write.
    active: BTreeSet<usize>,
    /// Feeds by round and watcher.
    rounds: BTreeMap<u64, BTreeMap<usize, Feed>>,
    restarts: u64,
}

impl Feeds {
    /// Gives each active watcher a feed. Must precede the round's first write.
    pub(crate) fn open_round(&self, round: u64) {
        let mut state = lock(&self.0);
        let feeds: BTreeMap<_, _> = state.active.iter().map(|&n| (n, Feed::default())).collect();
        if !feeds.is_empty() {
            state.rounds.insert(round, feeds);
        }
    }

    pub(crate) fn close_round(&self, round: u64) -> BTreeMap<usize, Feed> {
        lock(&self.0).rounds.remove(&round).unwrap_or_default()
    }

    /// Waits until each feed of the round has ended or contains `value`.
    pub(crate) async fn delivered(&self, round: u64, value: &str) {
        let is_complete = |feed: &Feed| {
            feed.has_ended
                || feed
                    .events
                    .iter()
                    .rev()
                    .flatten()
                    .any(|(_, found)| found == value)
        };
        while !lock(&self.0)
            .rounds
            .get(&round)
            .is_none_or(|feeds| feeds.values().all(is_complete))
        {
            sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) fn restarts(&self) -> u64 {
        lock(&self.0).restarts
    }

    pub(crate) fn activate(&self, watcher: usize) {
        lock(&self.0).active.insert(watcher);
    }

    pub(crate) fn deactivate(&self, watcher: usize) {
        let mut state = lock(&self.0);
        state.restarts += u64::from(state.active.contains(&watcher));
        state.active.remove(&watcher);
        for feed in state
            .rounds
            .values_mut()
            .filter_map(|feeds| feeds.get_mut(&watcher))
        {
            feed.has_ended = true;
        }
    }

    /// Adds an event to the feed of its round. Deletes belong to the cleanup, and are skipped.
    pub(crate) fn push(&self, watcher: usize, keyspace: &Keyspace, event: &WatchEvent) {
        let mut by_round = BTreeMap::<_, Vec<_>>::new();
        for change in &event.changes {
            let key = keyspace.parse(Workload::Watch, &change.key);
            if let Some(((round, name), value)) = key.zip(change.value.clone()) {
                by_round
                    .entry(round)
                    .or_default()
                    .push((name.to_owned(), value));
            }
        }
        let mut state = lock(&self.0);
        for (round, changes) in by_round {
            let feed = state
                .rounds
                .get_mut(&round)
                .and_then(|feeds| feeds.get_mut(&watcher));
            if let Some(feed) = feed.filter(|feed| !feed.has_ended) {
                feed.events.push(changes);
                feed.has_ended = feed.events.len() >= EVENTS_MAX;
            }
        }
    }
}
