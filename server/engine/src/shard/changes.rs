//! Writes a shard's [change log](crate::change_log).

use std::sync::Arc;

use trandb_common::{
    Key, Value, Version,
    limits::{TRANSACTION_BYTES_MAX, WATCH_VALUE_BYTES_MAX},
};

use crate::{
    ChangeRecord, Command, KeyChange, LogTime, Mutation, Reply, Stamp,
    change_log::{ChangeLog, RecordKind},
};

use super::Shard;

/// The change log may take this fraction of the budget for outcomes, in addition to it.
const BUDGET_DIVISOR: u64 = 4;

impl Shard {
    /// The end of the change log, if the shard keeps one. Its commands should then be [stamped](Command::Stamped).
    pub fn change_log_end(&self) -> Option<Stamp> {
        self.change_log.as_ref().map(ChangeLog::end)
    }

    /// The memory of the change log, in bytes.
    pub fn change_log_bytes(&self) -> u64 {
        self.change_log.as_ref().map_or(0, ChangeLog::bytes)
    }

    pub(super) fn apply_stamped(
        &mut self,
        stamp: Stamp,
        command: &Command,
        apply: fn(&mut Self, &Command) -> Reply,
    ) -> Reply {
        self.command_stamp = stamp;
        let reply = apply(self, command);
        self.command_stamp = Stamp::default();
        reply
    }

    /// Starts the change log, or extends its lifetime.
    pub(super) fn keep_change_log(&mut self, expires: LogTime) -> Reply {
        if let Some(log) = &mut self.change_log {
            log.expires = log.expires.max(expires);
        } else {
            self.change_log = Some(ChangeLog::new(self.clock.into(), expires));
            // Their commits are still to come, and will link to these votes.
            let prepared: Vec<_> = self.attempts.prepared_and_finalized().0.cloned().collect();
            for vote in prepared {
                self.log_writes(
                    RecordKind::Voted(vote.in_doubt.attempt),
                    &vote.writes,
                    vote.first_version,
                );
            }
        }
        Reply::Logging(self.change_log_end().unwrap_or_default())
    }

    /// Like [`keep_change_log`](Self::keep_change_log), and makes the log record changes of deadlines.
    pub(super) fn keep_change_log_with_deadlines(&mut self, expires: LogTime) -> Reply {
        let reply = self.keep_change_log(expires);
        if let Some(log) = &mut self.change_log {
            log.has_deadlines = true;
        }
        reply
    }

    /// Logs those of the applied `writes` that change only a deadline, if the log records them.
    pub(super) fn log_deadlines(&mut self, writes: &[Mutation]) {
        if !self
            .change_log
            .as_ref()
            .is_some_and(|log| log.has_deadlines)
        {
            return;
        }
        let deadlines = writes
            .iter()
            .filter(|write| matches!(write, Mutation::SetTtl { .. }));
        let keys: Vec<_> = deadlines.map(Mutation::key).cloned().collect();
        if !keys.is_empty() {
            self.log_changes(RecordKind::Deadlines(keys), |_| Vec::new());
        }
    }

    /// Logs the put that has taken the latest version.
    pub(super) fn log_put(&mut self, key: &Key, value: &Value) {
        self.log_changes(RecordKind::Local, |shard| {
            vec![shard.put_change(key, value, shard.counter, usize::MAX)]
        });
    }

    /// Logs writes that are not applied yet.
    pub(super) fn log_writes(&mut self, kind: RecordKind, writes: &[Mutation], first: Version) {
        self.log_changes(kind, |shard| {
            // Appends can make the values larger than a message between nodes.
            let mut room = TRANSACTION_BYTES_MAX;
            let change = |(counter, write): (u64, &Mutation)| {
                let key = write.key();
                let Some(entry) = shard.evaluate(write, counter, shard.steady_time()).ok()? else {
                    return shard
                        .entries
                        .get(key)
                        .map(|_| KeyChange::Delete(key.clone()));
                };
                write.sets_value().then(|| {
                    let change = shard.put_change(key, &entry.value, counter, room);
                    room = room.saturating_sub(entry.value.len());
                    change
                })
            };
            (first.counter..).zip(writes).filter_map(change).collect()
        });
    }

    fn put_change(&self, key: &Key, value: &Value, counter: u64, room: usize) -> KeyChange {
        KeyChange::Put {
            key: key.clone(),
            version: self.version(counter),
            size: value.len() as u64,
            value: (value.len() <= room.min(WATCH_VALUE_BYTES_MAX)).then(|| value.clone()),
        }
    }

    /// Appends a record, if the shard keeps a change log.
    pub(super) fn log_changes(
        &mut self,
        kind: RecordKind,
        changes: impl FnOnce(&Self) -> Vec<KeyChange>,
    ) {
        let Some(end) = self.change_log_end() else {
            return;
        };
        let changes = changes(self);
        if let Some(log) = &mut self.change_log
            && (kind != RecordKind::Local || !changes.is_empty())
        {
            let stamp = self.command_stamp.max(Stamp(end.0.saturating_add(1)));
            log.push(Arc::new(ChangeRecord {
                stamp,
                kind,
                changes,
            }));
            log.truncate(self.outcomes.budget() / BUDGET_DIVISOR);
        }
    }
}
