//! The effect of writes on the entries: new values, deadlines and expiry.
//!
//! A key whose deadline has passed is *due*. It keeps its value until a command removes it (I11): an `Expire`,
//! or any command with a time that names the key. Expiry thus has a place in the log like a delete, and a
//! transaction that has checked a key keeps it until its finalize.

use trandb_common::{Key, Value, Version};

use super::Shard;
use crate::{
    AttemptId, KeyChange, Limit, LogTime, Mutation, MutationError, Refusal, Reply, TimedWrite,
    TransactionOps, VersionedValue, changes::change_log::RecordKind, commands::command::read_bytes,
    store::entry::Entry,
};

/// The entry that a write leaves.
pub(super) struct NewEntry {
    pub(super) value: Value,
    pub(super) counter: u64,
    pub(super) deadline: Option<LogTime>,
}

impl Shard {
    /// Returns the entry that `write` would leave at the steady time `now`, or `None` for a delete. A new value gets the
    /// version `counter`.
    pub(super) fn evaluate(
        &self,
        write: &Mutation,
        counter: u64,
        now: LogTime,
    ) -> Result<Option<NewEntry>, MutationError> {
        let deadline = write.ttl().map(|ttl| now.deadline_after(ttl));
        Ok(Some(match write {
            Mutation::Delete { .. } => return Ok(None),
            Mutation::PutExpiring { key, value, .. } if write.keeps_ttl() => NewEntry {
                value: value.clone(),
                counter,
                deadline: self
                    .entries
                    .get(key)
                    .and_then(|old| old.deadline)
                    .or(deadline),
            },
            Mutation::Put { value, .. } | Mutation::PutExpiring { value, .. } => NewEntry {
                value: value.clone(),
                counter,
                deadline,
            },
            Mutation::SetTtl { key, .. } => {
                let old = self.entries.get(key).ok_or(MutationError::NoValue)?;
                NewEntry {
                    value: old.to_value(),
                    counter: old.counter,
                    deadline,
                }
            }
            Mutation::Update { key, update, .. } => {
                let old = self.entries.get(key);
                let value = update.apply(old.map(Entry::to_value).as_ref())?;
                if Limit::AppendedValueBytes.is_exceeded_by(value.len()) {
                    return Err(MutationError::ValueTooLarge);
                }
                NewEntry {
                    value,
                    counter,
                    deadline: old.and_then(|old| old.deadline).or(deadline),
                }
            }
        }))
    }

    pub(super) fn write(
        &mut self,
        TimedWrite {
            mutation,
            condition,
            ..
        }: &TimedWrite,
    ) -> Reply {
        let key = mutation.key();
        if let Some(holder) = self.expire([key]) {
            return Reply::Locked(holder);
        }
        if let Err(failed) = self.check_write(key, condition) {
            return failed;
        }
        if let Err(refusal) = self.check_kept_sessions(std::slice::from_ref(mutation), None) {
            return Reply::Refused(refusal);
        }
        let NewEntry {
            value,
            counter,
            deadline,
        } = match self.evaluate(mutation, self.counter + 1, self.steady_time()) {
            Ok(Some(entry)) => entry,
            Ok(None) => return self.delete(key, condition),
            Err(error) => return Reply::Refused(Refusal::Inapplicable { write: 0, error }),
        };
        self.counter += 1;
        self.set(key, &value, counter, deadline);
        if mutation.sets_value() {
            self.log_put(key, &value, deadline);
        } else {
            self.note_retimed(key);
            self.log_writes(
                RecordKind::Local,
                std::slice::from_ref(mutation),
                self.version(counter),
            );
            self.log_deadlines(std::slice::from_ref(mutation));
        }
        let version = self.version(counter);
        if mutation.is_update() {
            Reply::Updated(VersionedValue { value, version })
        } else {
            Reply::Written(version)
        }
    }

    /// Returns the results of a part's reads, then those of its updates. `first` is the version of its first
    /// write, and `bytes` the size of the other parts' results.
    pub(super) fn results(
        &self,
        part: &TransactionOps,
        first: Version,
        mut bytes: u64,
    ) -> Result<Vec<Option<VersionedValue>>, Refusal> {
        let check_size = |bytes| {
            (!Limit::ReadBytes.is_exceeded_by(bytes))
                .then_some(())
                .ok_or(Refusal::TooMuchRead { bytes })
        };
        let mut results: Vec<_> = part.reads.iter().map(|key| self.find(key)).collect();
        bytes += read_bytes(&results);
        check_size(bytes)?;
        for (index, (counter, write)) in (first.counter..).zip(&part.writes).enumerate() {
            let entry = self
                .evaluate(write, counter, self.steady_time())
                .map_err(|error| Refusal::Inapplicable {
                    write: index,
                    error,
                })?;
            if let Some(NewEntry { value, .. }) = entry.filter(|_| write.is_update()) {
                bytes += value.len() as u64;
                check_size(bytes)?;
                results.push(Some(VersionedValue {
                    value,
                    version: self.version(counter),
                }));
            }
        }
        Ok(results)
    }

    /// Applies writes with the consecutive versions that start at `first`. They must have
    /// [results](Self::results), which their locks preserve. Times to live count from the steady time `now`.
    pub(super) fn apply_writes(&mut self, writes: &[Mutation], first: Version, now: LogTime) {
        for (counter, write) in (first.counter..).zip(writes) {
            // A shard that is recovered from before its split may have prepared writes for keys that it then gives up.
            if self.has_moved(write.key()) {
                self.members.remove(counter);
                continue;
            }
            match self.evaluate(write, counter, now) {
                Ok(Some(entry)) => {
                    self.set(write.key(), &entry.value, entry.counter, entry.deadline);
                    if !write.sets_value() {
                        self.note_retimed(write.key());
                    }
                }
                Ok(None) => drop(self.unset(write.key(), self.counter)),
                Err(error) => debug_assert!(false, "a locked key has changed: {error}"),
            }
        }
        self.log_deadlines(writes);
    }

    /// Lets optimistic reads of ranges notice that the deadline of `key` has changed.
    fn note_retimed(&mut self, key: &Key) {
        if Limit::RetimedKeys.is_reached_by(self.retimed.len())
            && let Some((counter, _)) = self.retimed.pop_front()
        {
            self.newest_removed = self.newest_removed.max(counter);
        }
        self.retimed.push_back((self.counter, key.clone()));
    }

    /// Removes those of `keys` that are due. Returns an attempt whose lock has kept one of them.
    pub(super) fn expire<'a>(
        &mut self,
        keys: impl IntoIterator<Item = &'a Key>,
    ) -> Option<AttemptId> {
        if self.entries.expiring_count() == 0 {
            return None;
        }
        let (mut holder, mut changes) = (None, Vec::new());
        for key in keys {
            if !self
                .entries
                .get(key)
                .is_some_and(|entry| entry.is_due(self.steady_time()))
                || self.has_moved(key)
            {
                continue;
            }
            if let Some(attempt) = self.write_blocker(key) {
                holder = Some(attempt);
            } else {
                self.unset(key, self.counter + 1);
                changes.push(KeyChange::Expire(key.clone()));
            }
        }
        self.log_changes(RecordKind::Local, |_| changes);
        holder
    }
}
