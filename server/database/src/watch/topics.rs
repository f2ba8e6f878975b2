//! The latest events of each watched prefix, and the watchers that wait for them.

use std::{
    collections::{BTreeMap, VecDeque},
    num::NonZeroU16,
    sync::Arc,
};

use tokio::sync::oneshot;
use trandb_engine::{
    ChangeMerger, Cursor, KeyChange, Limit, MergedRecord, Prefixes, ShardId, prefixes_of,
};

use super::{
    WatchError, event,
    filter::Filter,
    selection::{KEY_END, Prefix, selects},
};

/// The least part of the [memory for events](Limit::TopicBytes) that the feed of one shard has, in bytes.
const SHARD_EVENT_BYTES_MIN: usize = 64 * 1024;

/// Memory of an event beside its text and its cursor, in bytes.
const EVENT_OVERHEAD_BYTES: usize = 160;

/// The text after which the feed lets other tasks have the thread, in bytes.
const PUBLISHED_BYTES_MAX: usize = 1024 * 1024;

/// The number of waiting topics, or of waiting watchers of one topic, beyond which they are a crowd.
const CROWD: usize = 16;

/// The number of topics up to which comparing a key with each is cheaper than a search.
const FEW_TOPICS: usize = 8;

/// An event, encoded once for all watchers of its topic.
#[derive(Debug)]
struct Event {
    /// The shard of its record.
    shard: ShardId,
    /// The feed's cursor after it.
    cursor: Cursor,
    /// The data line, and the id line of `cursor`.
    text: Box<[u8]>,
    data_bytes: usize,
}

impl Event {
    fn bytes(&self) -> usize {
        EVENT_OVERHEAD_BYTES + self.text.len() + size_of_val(&self.cursor.stamps[..])
    }
}

#[derive(Debug)]
struct Topic {
    /// `events` has all events after this cursor.
    start: Cursor,
    events: VecDeque<Arc<Event>>,
    watchers: usize,
    /// The watchers that have all events.
    idle: Vec<oneshot::Sender<()>>,
    /// The watchers that wait for their turn.
    ready: VecDeque<oneshot::Sender<()>>,
}

impl Topic {
    /// Queues the idle watchers for their turns.
    fn wake(&mut self, prefix: &Prefix, turns: &mut VecDeque<Prefix>) {
        if self.ready.is_empty() && !self.idle.is_empty() {
            turns.push_back(Arc::clone(prefix));
        }
        self.ready.extend(self.idle.drain(..));
    }

    fn end(&self) -> &Cursor {
        self.events.back().map_or(&self.start, |last| &last.cursor)
    }
}

/// All topics of a feed.
#[derive(Debug, Default)]
pub(super) struct Topics {
    /// The position of the feed; `None` while it starts.
    cursor: Option<Cursor>,
    failure: Option<WatchError>,
    by_prefix: BTreeMap<Prefix, Topic>,
    filter: Filter,
    /// The topics with ready watchers. They take turns, so a crowded one does not delay the others.
    turns: VecDeque<Prefix>,
    /// All events, the oldest first.
    events: VecDeque<(Prefix, Arc<Event>)>,
    bytes: usize,
    /// For the feed of one shard: the number of shards, whose feeds share the memory for events.
    shards: Option<NonZeroU16>,
    /// A buffer for a key and [`KEY_END`].
    marked_key: Vec<u8>,
}

impl Topics {
    pub(super) fn cursor(&self) -> Option<&Cursor> {
        self.cursor.as_ref()
    }

    pub(super) fn advance_to(&mut self, cursor: &Cursor) {
        self.cursor
            .get_or_insert_with(|| cursor.clone())
            .join(cursor);
    }

    pub(super) fn failure(&self) -> Option<WatchError> {
        self.failure
    }

    /// Drops all topics, which wakes their watchers.
    pub(super) fn fail(&mut self, error: WatchError) {
        *self = Self {
            cursor: self.cursor.take(),
            failure: self.failure.or(Some(error)),
            ..Self::default()
        };
    }

    /// Adds a watcher to a feed that has started, and returns the feed's cursor.
    pub(super) fn subscribe(&mut self, prefix: &Prefix) -> Cursor {
        let cursor = self.cursor.clone().expect("the feed has started");
        if self.failure.is_none() {
            if !self.by_prefix.contains_key(prefix) {
                self.filter.add_topic(prefix);
            }
            let new = || Topic {
                start: cursor.clone(),
                events: VecDeque::new(),
                watchers: 0,
                idle: Vec::new(),
                ready: VecDeque::new(),
            };
            self.by_prefix
                .entry(Arc::clone(prefix))
                .or_insert_with(new)
                .watchers += 1;
        }
        cursor
    }

    pub(super) fn unsubscribe(&mut self, prefix: &Prefix) {
        let Some(topic) = self.by_prefix.get_mut(prefix) else {
            return;
        };
        topic.watchers -= 1;
        if topic.watchers == 0 {
            self.by_prefix.remove(prefix);
        } else if topic.idle.len() > 2 * topic.watchers {
            topic.idle.retain(|watcher| !watcher.is_closed());
        }
    }

    /// Tells the feed of one shard the number of shards. After a split each watcher checks whether its partition has moved.
    pub(super) fn follow_splits(&mut self, shards: NonZeroU16) {
        if self.shards.replace(shards) != Some(shards) {
            for (prefix, topic) in &mut self.by_prefix {
                topic.wake(prefix, &mut self.turns);
            }
        }
    }

    fn bytes_max(&self) -> usize {
        let feeds = self.shards.map_or(1, |shards| usize::from(shards.get()));
        let all = Limit::TopicBytes.get();
        SHARD_EVENT_BYTES_MIN.max(all / feeds).min(all)
    }

    /// See [`Filter::begin_round`].
    pub(super) fn begin_round(&mut self, merger: &mut ChangeMerger) -> Option<Prefixes> {
        self.filter.begin_round(merger, self.by_prefix.keys())
    }

    /// Publishes up to `count` records that `merger` releases. Returns their number, and whether it has stopped because
    /// of their size.
    pub(super) fn publish(&mut self, merger: &mut ChangeMerger, count: usize) -> (usize, bool) {
        let (mut published, mut bytes) = (0, 0);
        while published < count
            && bytes < PUBLISHED_BYTES_MAX
            && !self.filter.is_outdated()
            && let Some((shard, record)) = merger.release()
        {
            if self.may_be_watched(&record) {
                bytes += self.add_record(shard, &record, merger.cursor());
            }
            if merger.cursor().only.is_some() {
                self.pass_vote(&record, merger.cursor());
            }
            published += 1;
        }
        self.advance_to(merger.cursor());
        (published, bytes >= PUBLISHED_BYTES_MAX)
    }

    /// Leaves an undecided vote in the log of one shard to the watchers of its keys.
    fn pass_vote(&mut self, record: &MergedRecord, cursor: &Cursor) {
        let mut changes: Vec<_> = record.voted_changes().iter().collect();
        changes.sort_by_key(|change| change.key());
        for prefix in self.topics_of(&changes).into_keys() {
            self.leave_to_logs(&prefix, cursor);
        }
    }

    /// Returns `false` only if no topic has a key of `record`.
    fn may_be_watched(&self, record: &MergedRecord) -> bool {
        self.by_prefix.len() > FEW_TOPICS
            || record.changes().any(|change| {
                let key = change.key().as_bytes();
                self.by_prefix.keys().any(|prefix| selects(prefix, key))
            })
    }

    /// Adds the record of `shard` that ends at `cursor` to the topics of its keys. Returns the size of its events.
    fn add_record(&mut self, shard: ShardId, record: &MergedRecord, cursor: &Cursor) -> usize {
        let mut changes: Vec<_> = record.changes().collect();
        changes.sort_by_key(|change| change.key());
        let mut bytes = 0;
        for (prefix, first) in self.topics_of(&changes) {
            // Further events would only displace the earlier ones of the record.
            if Limit::TopicBytes.is_exceeded_by(bytes) {
                self.leave_to_logs(&prefix, cursor);
                continue;
            }
            let selected = changes[first..]
                .iter()
                .copied()
                .take_while(|change| selects(&prefix, change.key().as_bytes()));
            let mut text = Vec::with_capacity(512);
            event::write_selected(&mut text, selected);
            let data_bytes = text.len();
            event::write_id(&mut text, cursor);
            bytes += text.len();
            self.add_event(
                prefix,
                Arc::new(Event {
                    shard,
                    cursor: cursor.clone(),
                    text: text.into(),
                    data_bytes,
                }),
            );
        }
        bytes
    }

    /// Returns the topics of `changes`, which are sorted by key, each with the index of its first change.
    fn topics_of(&mut self, changes: &[&KeyChange]) -> BTreeMap<Prefix, usize> {
        let mut topics = BTreeMap::new();
        for (index, change) in changes.iter().enumerate() {
            self.marked_key.clear();
            self.marked_key.extend_from_slice(change.key().as_bytes());
            self.marked_key.push(KEY_END);
            for (prefix, _) in prefixes_of(&self.by_prefix, &self.marked_key) {
                // An earlier key has matched this prefix, so the shorter prefixes are recorded already.
                if *topics.entry(Arc::clone(prefix)).or_insert(index) != index {
                    break;
                }
            }
        }
        topics
    }

    /// Makes the watchers of a topic read the logs up to `cursor`, at the pace of their deliveries.
    fn leave_to_logs(&mut self, prefix: &Prefix, cursor: &Cursor) {
        if let Some(topic) = self.by_prefix.get_mut(prefix) {
            topic.events.clear();
            topic.start.join(cursor);
            topic.wake(prefix, &mut self.turns);
        }
    }

    fn add_event(&mut self, prefix: Prefix, event: Arc<Event>) {
        self.bytes += event.bytes();
        let bytes_max = self.bytes_max();
        while let Some((prefix, oldest)) = self.events.pop_front_if(|_| self.bytes > bytes_max) {
            self.bytes -= oldest.bytes();
            if let Some(topic) = self.by_prefix.get_mut(&prefix)
                && topic
                    .events
                    .pop_front_if(|first| Arc::ptr_eq(first, &oldest))
                    .is_some()
            {
                topic.start.join(&oldest.cursor);
            }
        }
        if let Some(topic) = self.by_prefix.get_mut(&prefix) {
            topic.events.push_back(Arc::clone(&event));
            topic.wake(&prefix, &mut self.turns);
        }
        self.events.push_back((prefix, event));
    }

    /// Queues a watcher. The receiver completes when there are events after `cursor` and it is the watcher's
    /// turn, or when the feed fails.
    pub(super) fn enqueue(&mut self, prefix: &Prefix, cursor: &Cursor) -> oneshot::Receiver<()> {
        let (sender, turn) = oneshot::channel();
        match self.by_prefix.get_mut(prefix) {
            None => {}
            Some(topic) if cursor.covers(topic.end()) => topic.idle.push(sender),
            Some(topic) => {
                if topic.ready.is_empty() {
                    self.turns.push_back(Arc::clone(prefix));
                }
                topic.ready.push_back(sender);
            }
        }
        turn
    }

    pub(super) fn has_turns(&self) -> bool {
        !self.turns.is_empty()
    }

    /// Whether many watchers wait for their turn.
    pub(super) fn is_crowded(&self) -> bool {
        let is_crowded = |prefix| {
            self.by_prefix
                .get(prefix)
                .is_some_and(|topic| topic.ready.len() > CROWD)
        };
        self.turns.len() > CROWD || self.turns.iter().any(is_crowded)
    }

    /// Removes the next ready watcher from its queue.
    pub(super) fn next_turn(&mut self) -> Option<oneshot::Sender<()>> {
        loop {
            let prefix = self.turns.pop_front()?;
            if let Some(topic) = self.by_prefix.get_mut(&prefix)
                && let Some(watcher) = topic.ready.pop_front()
            {
                if !topic.ready.is_empty() {
                    self.turns.push_back(prefix);
                }
                return Some(watcher);
            }
        }
    }

    /// Returns the next events, and moves `cursor` behind them. Returns `None` if the topic begins later.
    pub(super) fn read(&self, prefix: &Prefix, cursor: &mut Cursor) -> Option<Vec<u8>> {
        let topic = self
            .by_prefix
            .get(prefix)
            .filter(|topic| cursor.covers(&topic.start))?;
        let first = topic
            .events
            .partition_point(|event| cursor.covers(&event.cursor));
        let mut output = Vec::new();
        for event in topic.events.range(first..) {
            // The cursor may come from another node, which has ordered concurrent records differently.
            let is_new = cursor.at(event.shard) < event.cursor.at(event.shard);
            cursor.join(&event.cursor);
            if is_new && *cursor == event.cursor {
                output.extend_from_slice(&event.text);
            } else if is_new {
                output.extend_from_slice(&event.text[..event.data_bytes]);
                event::write_id(&mut output, cursor);
            }
            if Limit::DeliveryBytes.is_reached_by(output.len()) {
                break;
            }
        }
        Some(output)
    }

    /// Moves an idle watcher's `cursor` past the changes of other prefixes, so that it does not expire.
    pub(super) fn skip_unwatched(&self, prefix: &Prefix, cursor: &mut Cursor) {
        if let (Some(topic), Some(latest)) = (self.by_prefix.get(prefix), &self.cursor)
            && cursor.covers(topic.end())
        {
            cursor.join(latest);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use trandb_engine::Stamp;

    use super::*;

    fn at(stamp: u64) -> Cursor {
        Cursor::new(vec![Stamp(stamp)])
    }

    /// Returns a feed with one topic.
    fn watched_by(watchers: usize) -> (Topics, Prefix) {
        let (mut topics, prefix) = (Topics::default(), Prefix::from(&b"a"[..]));
        topics.advance_to(&at(0));
        for _ in 0..watchers {
            topics.subscribe(&prefix);
        }
        (topics, prefix)
    }

    #[test]
    fn topic_ends_with_its_last_watcher() {
        let (mut topics, prefix) = watched_by(3);
        for left in [2, 1, 0] {
            topics.unsubscribe(&prefix);
            assert_eq!(topics.by_prefix.contains_key(&prefix), left > 0, "{left}");
        }
    }

    #[test]
    fn only_a_watcher_that_lacks_events_gets_a_turn() {
        let (mut topics, prefix) = watched_by(2);
        let event = Event {
            shard: ShardId(0),
            cursor: at(1),
            text: Box::default(),
            data_bytes: 0,
        };
        topics.add_event(Arc::clone(&prefix), Arc::new(event));
        let _current = topics.enqueue(&prefix, &at(1));
        assert!(!topics.has_turns());
        let _behind = topics.enqueue(&prefix, &at(0));
        assert!(topics.has_turns());
        assert!(topics.next_turn().is_some());
        assert!(!topics.has_turns());
    }

    proptest! {
        /// A watcher that comes from another node has any number of each shard's records.
        #[test]
        fn resumed_watcher_gets_exactly_the_records_that_it_lacks(
            records in prop::collection::vec((0..3_u16, any::<bool>()), 0..12),
            seen in prop::array::uniform3(0..5_u64),
        ) {
            let prefix: Prefix = b"k".as_slice().into();
            let (mut topics, mut feed) = (Topics::default(), Cursor::new(vec![Stamp(0); 3]));
            topics.advance_to(&feed);
            topics.subscribe(&prefix);
            let mut lacking = Vec::new();
            for (shard, is_watched) in records {
                let index = usize::from(shard);
                feed.stamps[index].0 += 1;
                if !is_watched {
                    continue;
                }
                let data = format!("data: {shard}.{}", feed.stamps[index].0);
                let mut text = format!("{data}\n").into_bytes();
                let data_bytes = text.len();
                event::write_id(&mut text, &feed);
                let (shard, cursor, text) = (ShardId(shard), feed.clone(), text.into());
                topics.add_event(Arc::clone(&prefix), Arc::new(Event { shard, cursor, text, data_bytes }));
                lacking.extend((feed.stamps[index].0 > seen[index]).then_some(data));
            }
            let mut cursor = Cursor::new(seen.map(Stamp).to_vec());
            let output = String::from_utf8(topics.read(&prefix, &mut cursor).unwrap()).unwrap();
            let delivered: Vec<_> = output.lines().filter(|line| line.starts_with("data")).collect();
            prop_assert_eq!(delivered, lacking);
            prop_assert!(cursor.covers(topics.by_prefix[&prefix].end()));
        }
    }
}
