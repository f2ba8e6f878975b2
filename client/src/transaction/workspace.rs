//! The reads, writes and conditions of a transaction before its commit, without I/O.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trandb_common::{
    limits::RANGE_KEYS_MAX,
    predicate::{RangeTest, ValueTest},
};

use super::steps::{Step, leaves_value};
use crate::{Entry, Key, KeyRange, RangePage, RangeVersion, SessionId, Value, Version};

#[derive(Debug, Default)]
pub(super) struct Workspace {
    /// Reads from the server.
    pub(super) reads: BTreeMap<Key, Option<Entry>>,
    /// Pages of ranges from the server, the earliest first.
    pages: Vec<ReadPage>,
    pub(super) writes: Writes,
    /// Each condition with the earlier writes to its keys.
    pub(super) conditions: Vec<(Condition, Writes)>,
}

/// Buffered writes.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// The writes of each key in their order. The deletion of a range is a delete among them.
    pub(super) steps: BTreeMap<Key, Vec<Step>>,
    pub(super) deleted: Vec<KeyRange>,
}

/// A check of a commit.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Condition {
    Version(Key, Option<Version>),
    Key(Key, ValueTest),
    Range(KeyRange, RangeTest),
}

/// A page that was read from the server. The commit checks its version.
#[derive(Debug)]
struct ReadPage {
    /// The range that has exactly these values.
    range: KeyRange,
    version: Option<RangeVersion>,
    values: BTreeMap<Key, Bytes>,
}

impl Condition {
    pub(super) fn session_alive(session: SessionId) -> Self {
        Self::Key(session.key(), ValueTest::SessionAlive(session))
    }
}

impl Writes {
    pub(super) fn is_empty(&self) -> bool {
        self.steps.is_empty() && self.deleted.is_empty()
    }

    pub(super) fn is_in_deleted_range(&self, key: &Key) -> bool {
        self.deleted.iter().any(|range| range.contains(key))
    }

    pub(super) fn push(&mut self, step: Step) {
        let key = step.write.key().clone();
        let mut steps = self
            .steps
            .remove(&key)
            .unwrap_or_else(|| self.steps_of(&key));
        steps.push(step);
        self.steps.insert(key, steps);
    }

    pub(super) fn delete_range(&mut self, range: KeyRange) {
        for (key, steps) in &mut self.steps {
            if range.contains(key) {
                steps.push(Step::delete(key));
            }
        }
        self.deleted.push(range);
    }

    fn steps_of(&self, key: &Key) -> Vec<Step> {
        match self.steps.get(key) {
            Some(steps) => steps.clone(),
            None if self.is_in_deleted_range(key) => vec![Step::delete(key)],
            None => Vec::new(),
        }
    }

    /// Returns the writes on which `condition` depends. No condition depends on an expiry.
    fn seen_by(&self, condition: &Condition) -> Self {
        let mut seen = Self::default();
        let keys = match condition {
            Condition::Key(_, ValueTest::SessionAlive(_)) => Vec::new(),
            Condition::Version(key, _) | Condition::Key(key, _) => vec![key],
            Condition::Range(range, _) => {
                let deleted = self.deleted.iter().filter(|gone| gone.may_overlap(range));
                seen.deleted.extend(deleted.cloned());
                self.steps
                    .keys()
                    .filter(|key| range.contains(key))
                    .collect()
            }
        };
        for key in keys {
            let mut steps = self.steps_of(key);
            steps.retain(|step| !step.is_expiry());
            if !steps.is_empty() {
                seen.steps.insert(key.clone(), steps);
            }
        }
        seen
    }
}

impl Workspace {
    pub(super) fn require(&mut self, condition: Condition) {
        let earlier = self.writes.seen_by(&condition);
        self.conditions.push((condition, earlier));
    }

    /// Whether the commit has to send a request. A single read is of one moment without a check.
    pub(super) fn needs_commit(&self) -> bool {
        self.reads.len() + self.pages.len() > 1
            || !self.writes.is_empty()
            || !self.conditions.is_empty()
    }

    /// Whether the key was read, alone or in a range.
    pub(super) fn was_read(&self, key: &Key) -> bool {
        self.reads.contains_key(key) || self.pages.iter().any(|page| page.range.contains(key))
    }

    /// Whether the key's value is known without a request.
    pub(super) fn is_known(&self, key: &Key) -> bool {
        self.was_read(key) || self.writes.steps_of(key).iter().any(Step::replaces)
    }

    /// Returns the value that the server had when the key was first read.
    pub(super) fn old_value(&self, key: &Key) -> Option<Bytes> {
        if let Some(entry) = self.reads.get(key) {
            return entry.as_ref().map(|entry| entry.value.clone());
        }
        let page = self.pages.iter().find(|page| page.range.contains(key))?;
        page.values.get(key).cloned()
    }

    /// Returns the value of a known key after the transaction's writes.
    pub(super) fn value(&self, key: &Key) -> Option<Bytes> {
        let (old, steps) = (self.old_value(key), self.writes.steps_of(key));
        if steps.is_empty() {
            return old;
        }
        let old = old.and_then(|old| Value::try_from(old).ok());
        // A step that does not apply fails the commit.
        let apply = |value: Option<Value>, step: &Step| step.apply(value.as_ref()).unwrap_or(value);
        steps.iter().fold(old, apply).map(Value::into_bytes)
    }

    /// If two concurrent reads fetch the same key, the first to return wins.
    pub(super) fn record_read(&mut self, key: Key, entry: Option<Entry>) {
        if !self.was_read(&key) {
            self.reads.insert(key, entry);
        }
    }

    /// Returns the checks of all reads: the keys, and then the pages.
    pub(super) fn read_checks(&self) -> Vec<Condition> {
        let mut checks = Vec::new();
        for (key, entry) in &self.reads {
            let version = entry.as_ref().map(|entry| entry.version);
            checks.push(Condition::Version(key.clone(), version));
        }
        for page in &self.pages {
            let test = RangeTest::Version(page.version);
            checks.push(Condition::Range(page.range.clone(), test));
        }
        checks
    }

    /// The size of a page of `range` that has `count` keys which this transaction has not deleted.
    pub(super) fn page_limit(&self, range: &KeyRange, count: usize) -> usize {
        let Writes { steps, deleted } = &self.writes;
        if deleted.iter().any(|deleted| deleted.may_overlap(range)) {
            return RANGE_KEYS_MAX;
        }
        let hidden = steps
            .iter()
            .filter(|(key, steps)| range.contains(key) && !leaves_value(steps));
        count.saturating_add(hidden.count()).min(RANGE_KEYS_MAX)
    }

    /// Records a page of `requested`. Returns the keys that it covers as this transaction sees them, in byte order.
    pub(super) fn record_page(
        &mut self,
        requested: &KeyRange,
        page: RangePage,
    ) -> Vec<(Key, Bytes)> {
        let (covered, version) = (page.range.range(), page.range.version);
        let is_known = |earlier: &ReadPage| earlier.range == covered && earlier.version == version;
        if !self.pages.iter().any(is_known) {
            let values = page.values.into_iter().map(|entry| {
                let value = entry.value();
                (entry.key, value)
            });
            self.pages.push(ReadPage {
                range: covered.clone(),
                version,
                values: values.collect(),
            });
        }
        let in_pages = self.pages.iter().flat_map(|page| page.values.keys());
        let keys = in_pages
            .chain(self.reads.keys())
            .chain(self.writes.steps.keys());
        let keys: BTreeSet<_> = keys
            .filter(|key| covered.contains(key) && requested.contains(key))
            .collect();
        let visible = |key: &Key| Some((key.clone(), self.value(key)?));
        keys.into_iter().filter_map(visible).collect()
    }
}
