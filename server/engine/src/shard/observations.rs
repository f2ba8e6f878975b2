//! A shard's part of an [optimistic read](crate::OptimisticRead), and of a listing between [marks](Query::Mark).

use std::collections::BTreeMap;

use trandb_common::{Key, Version, predicate::RangeRead};

use super::Shard;
use crate::{
    AttemptId, Check, Decision, Decisions, Expiries, Limit, ListQuery, LogTime, Observation, Query,
    QueryReply, TransactionOps, Unsettled, VersionedValue, commands::command::read_bytes,
};

/// The values of committed writes that are not applied yet.
type EarlyValues<'a> = BTreeMap<&'a Key, VersionedValue>;

impl Shard {
    /// Like [`query`](Self::query), but an optimistic read passes the locks of decided attempts, and sees the
    /// writes of the committed ones (I21).
    pub fn query_after(&self, query: &Query, decisions: &Decisions) -> QueryReply {
        match query {
            Query::Observe { part, now } => {
                QueryReply::Observe(self.observe(part, *now, decisions))
            }
            Query::Confirm { checks, since, now } => {
                QueryReply::Confirm(self.confirm(checks, *since, *now, decisions))
            }
            _ => self.query(query),
        }
    }

    fn observe(
        &self,
        part: &TransactionOps,
        now: LogTime,
        decisions: &Decisions,
    ) -> Result<Observation, Unsettled> {
        let early = self.settle(part.looked_at(), now, decisions)?;
        let find = |key| early.get(key).cloned().or_else(|| self.find(key));
        let mut reads: Vec<_> = part.reads.iter().map(find).collect();
        let checked = part.checks.iter();
        let checked = checked.map(|check| self.settled_version(&check.key, &early));
        let read = reads.iter().map(|found| Some(found.as_ref()?.version));
        let versions = checked.chain(read).collect();
        let read_bytes = read_bytes(&reads);
        if Limit::ReadBytes.is_exceeded_by(read_bytes) {
            reads.clear();
        }
        Ok(Observation {
            versions,
            reads,
            read_bytes,
            latest: self.version(self.counter),
        })
    }

    /// Checks that the keys have had these versions ever since the shard's latest version was `since`.
    fn confirm(
        &self,
        checks: &[Check],
        since: Version,
        now: LogTime,
        decisions: &Decisions,
    ) -> Result<(), Unsettled> {
        let early = self.settle(checks.iter().map(|check| &check.key), now, decisions)?;
        let holds = |check: &Check| self.settled_version(&check.key, &early) == check.version;
        let has_absent_key = checks.iter().any(|check| check.version.is_none());
        let is_unchanged = since.epoch == self.epoch
            && checks.iter().all(holds)
            && !(has_absent_key && self.newest_removed > since.counter);
        is_unchanged.then_some(()).ok_or(Unsettled::Changed)
    }

    /// Returns a version below those of all future changes in `range`.
    pub(super) fn mark(&self, range: &ListQuery) -> Version {
        // A finalize does not raise the counter.
        let is_pending = self
            .locks
            .writer_in(&RangeRead::from(range).range)
            .is_some();
        self.version(self.counter.saturating_sub(is_pending.into()))
    }

    /// Checks that the keys of `listing` up to `last` have stood still since the mark `since`.
    pub(super) fn confirm_mark(
        &self,
        listing: &ListQuery,
        last: Option<&Key>,
        since: Version,
    ) -> Result<(), Unsettled> {
        let mut range = RangeRead::from(listing).range;
        if let Some(last) = last.filter(|last| range.contains(last)) {
            range = range.up_to(last, listing.reverse);
        }
        if !self.has_spared(since, |key| range.locate(key).is_eq()) {
            return Err(Unsettled::Changed);
        }
        match self.expiries(listing) {
            Expiries::Certain if self.locks.writer_in(&range).is_none() => Ok(()),
            Expiries::Undecided => Err(Unsettled::Due(Vec::new())),
            _ => Err(Unsettled::Locked),
        }
    }

    /// Whether no selected key has changed since the shard's latest version was `since`. `true` is certain.
    pub(super) fn has_spared(&self, since: Version, is_selected: impl Fn(&[u8]) -> bool) -> bool {
        since.epoch == self.epoch && self.recent.spare(since.counter, is_selected)
    }

    /// Whether `check` seems to fail. This copy of the shard may be out of date, so a version that it has not
    /// assigned yet does not count.
    pub fn is_outdated(&self, check: &Check, now: LogTime, decisions: &Decisions) -> bool {
        let is_ahead =
            |expected: Version| expected.epoch == self.epoch && expected.counter > self.counter;
        let settled = self.settle(std::iter::once(&check.key), now, decisions);
        settled.is_ok_and(|early| self.settled_version(&check.key, &early) != check.version)
            && !check.version.is_some_and(is_ahead)
    }

    fn settled_version(&self, key: &Key, early: &EarlyValues<'_>) -> Option<Version> {
        let early = early.get(key).map(|found| found.version);
        early.or_else(|| self.current_version(key))
    }

    /// Checks that no key is about to change, by an undecided write or by its expiry. Returns the decided writes.
    fn settle<'a>(
        &self,
        keys: impl Iterator<Item = &'a Key> + Clone,
        now: LogTime,
        decisions: &Decisions,
    ) -> Result<EarlyValues<'a>, Unsettled> {
        let now = self.to_steady_time(now.max(self.clock));
        let mut early = EarlyValues::new();
        for key in keys.clone() {
            let Some(holder) = self.locks.exclusive_holder(key) else {
                continue;
            };
            if decisions.of(holder).ok_or(Unsettled::Locked)? == Decision::Commit {
                let value = self.prepared_value(holder, key, now);
                early.insert(key, value.ok_or(Unsettled::Locked)?);
            }
        }
        if self.entries.expiring_count() == 0 {
            return Ok(early);
        }
        let is_due = |key: &&Key| {
            !early.contains_key(key) && self.entries.get(key).is_some_and(|entry| entry.is_due(now))
        };
        let due: Vec<_> = keys.filter(is_due).cloned().collect();
        due.is_empty().then_some(early).ok_or(Unsettled::Due(due))
    }

    /// The value that `attempt` has prepared for `key`. Returns `None` if that is gone at the steady time `now`:
    /// a confirmation would not know of its removal.
    fn prepared_value(
        &self,
        attempt: AttemptId,
        key: &Key,
        now: LogTime,
    ) -> Option<VersionedValue> {
        let prepared = self.attempts.prepared(attempt)?;
        let mut writes = (prepared.first_version.counter..).zip(&prepared.writes);
        let (counter, write) = writes.find(|(_, write)| write.key() == key)?;
        let entry = self.evaluate(write, counter, prepared.voted_at).ok()??;
        let is_alive = entry.deadline.is_none_or(|deadline| now < deadline);
        is_alive.then(|| VersionedValue {
            value: entry.value,
            version: self.version(entry.counter),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use trandb_common::Value;

    use super::*;
    use crate::{Command, Condition};

    fn key(number: u8) -> Key {
        Key::new(&number.to_string()).expect("legal")
    }

    /// Puts or deletes a key.
    fn write(shard: &mut Shard, (number, is_put): (u8, bool)) {
        let (key, condition) = (key(number), Condition::default());
        let value = Value::try_from("v").expect("legal");
        let _ = shard.apply(&if is_put {
            Command::Put {
                key,
                value,
                condition,
            }
        } else {
            Command::Delete { key, condition }
        });
    }

    fn writes() -> impl Strategy<Value = Vec<(u8, bool)>> {
        prop::collection::vec((0..3_u8, any::<bool>()), 0..8)
    }

    proptest! {
        #[test]
        fn key_is_never_confirmed_after_a_put(before in writes(), after in writes()) {
            let mut shard = Shard::new(1);
            for step in before {
                write(&mut shard, step);
            }
            let since = shard.version(shard.counter);
            let checks = [Check { key: key(0), version: shard.current_version(&key(0)) }];
            prop_assert_eq!(shard.confirm(&checks, since, LogTime(0), &Decisions::default()), Ok(()));
            let mut was_put = false;
            for step in after {
                write(&mut shard, step);
                was_put |= step == (0, true);
                prop_assert!(!was_put || shard.confirm(&checks, since, LogTime(0), &Decisions::default()).is_err());
            }
        }
    }
}
