//! The lock of a [`Backup`] command. Only logs and nodes of protocol versions up to 14 have that command.
//!
//! The lock has decided which writes were refused, so a replay needs it. No replica keeps values for it: a backup reads
//! a [view](crate::commands::view).

use serde::{Deserialize, Serialize};
use trandb_common::Key;

use super::Shard;
use crate::{AttemptId, Backup, BackupStep, LogTime, Refusal, Reply};

/// The claim of a backup on a shard. A shard serves one backup at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct RunningBackup {
    attempt: AttemptId,
    expires: LogTime,
    blocks_writes: bool,
}

impl Shard {
    pub(super) fn backup(&mut self, backup: &Backup) -> Reply {
        let Backup {
            attempt,
            step,
            expires,
            ..
        } = *backup;
        let own = self.backup.filter(|running| running.attempt == attempt);
        let expired = Reply::Refused(Refusal::Expired { clock: self.clock });
        match (step, own) {
            // A late copy must not take the lock again after writes have passed.
            (BackupStep::Lock, _) if self.clock > expires => expired,
            (BackupStep::Lock, _)
                if self.backup.is_some() && self.backup_lock() != Some(attempt) =>
            {
                Reply::Refused(Refusal::Overloaded)
            }
            (BackupStep::Lock, _) => {
                self.backup = Some(RunningBackup {
                    attempt,
                    expires,
                    blocks_writes: true,
                });
                let holder = self.attempts.writers().next();
                match holder.or_else(|| self.holder_of_due_key()) {
                    Some(view) if self.views.contains_key(&view) => Reply::Locked(view),
                    Some(holder) => Reply::Busy { holder },
                    None => Reply::Ack,
                }
            }
            (BackupStep::Read, None) => expired,
            (BackupStep::Read, Some(running)) => {
                let expires = expires.max(running.expires);
                self.backup = Some(RunningBackup {
                    attempt,
                    expires,
                    blocks_writes: false,
                });
                Reply::Finalized
            }
            (BackupStep::End, _) => {
                self.end_backup(attempt);
                Reply::Finalized
            }
        }
    }

    /// A transaction or a view that has locked a key before it fell due.
    fn holder_of_due_key(&self) -> Option<AttemptId> {
        let now = self.steady_time();
        let is_due = |key: &&Key| self.entries.get(key).is_some_and(|it| it.is_due(now));
        if let Some(key) = self.locks.by_key().keys().find(is_due) {
            return self.locks.key_holder(key);
        }
        self.locks.ranges().iter().find_map(|(holder, ranges)| {
            let has_due_key = !self.due_in(&ranges.iter(), now).is_empty();
            (has_due_key && !self.is_waiting_view(*holder)).then_some(*holder)
        })
    }

    /// The backup that blocks all writes.
    pub(super) fn backup_lock(&self) -> Option<AttemptId> {
        let running = self.backup.as_ref()?;
        running.blocks_writes.then_some(running.attempt)
    }

    pub(super) fn running_backup(&self) -> Option<AttemptId> {
        self.backup.map(|running| running.attempt)
    }

    pub(super) fn end_backup(&mut self, attempt: AttemptId) {
        self.backup.take_if(|running| running.attempt == attempt);
    }

    pub(super) fn end_expired_backup(&mut self) {
        self.backup.take_if(|running| self.clock > running.expires);
    }
}
