//! A shard's part of a backup: one moment of all shards, read while writes go on.
//!
//! A backup is a read-only transaction under two-phase locking, with a shared lock on each whole shard:
//!
//! 1. `Lock` blocks new writes. It is granted once all prepared writes are finalized, and no other lock keeps a key
//!    from expiring.
//! 2. When all shards have granted it, no entry changes anywhere and no transaction is half applied.
//! 3. `Read` starts an [undo log](crate::store::undo_log) and releases the lock. It fails if the lock was lost.
//!
//! Prepared attempts cannot wait for the backup in turn: a locked home answers `Busy`, which aborts them.
//! A running backup is replicated state. Its moment and its view are not. So a replica that starts from a snapshot
//! after the `Lock` cannot serve the backup.

use serde::{Deserialize, Serialize};
use trandb_common::{Key, Value, limits::TRANSACTION_OPERATIONS_MAX};

use crate::{AttemptId, Backup, BackupStep, LogTime, Refusal, Reply, Ttl};

use super::Shard;

/// The size at which a page ends, in bytes. Its last entry may exceed it.
const PAGE_BYTES: usize = 1024 * 1024;

/// The claim of a backup on a shard. A shard serves one backup at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct RunningBackup {
    attempt: AttemptId,
    expires: LogTime,
    blocks_writes: bool,
}

/// Consecutive entries of a backup, which fit into one transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPage {
    /// The entries in byte order, each with the time that it had left at the moment; none after the shard's last key.
    pub entries: Vec<(Key, Value, Option<Ttl>)>,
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
                self.backup_moment = Some(self.steady_time());
                let holder = self.attempts.writers().next();
                match holder.or_else(|| self.holder_of_due_key()) {
                    Some(view) if self.views.contains_key(&view) => Reply::Locked(view),
                    Some(holder) => Reply::Busy { holder },
                    None => Reply::Ack,
                }
            }
            (BackupStep::Read, None) => expired,
            (BackupStep::Read, Some(running)) => {
                if running.blocks_writes && self.backup_moment.is_some() {
                    self.entries.begin_backup();
                }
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

    /// A transaction or a view that has locked a key before it fell due. A backup leaves that key out, so it must come
    /// after the holder in the serial order.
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

    /// Frees the old values that this replica keeps for a backup. It can no longer serve that backup.
    pub fn drop_values_of_backup(&mut self) {
        self.entries.end_backup();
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
        self.end_backup_if(|running| running.attempt == attempt);
    }

    pub(super) fn end_expired_backup(&mut self) {
        let clock = self.clock;
        self.end_backup_if(|running| clock > running.expires);
    }

    fn end_backup_if(&mut self, has_ended: impl FnOnce(&mut RunningBackup) -> bool) {
        if self.backup.take_if(has_ended).is_some() {
            self.entries.end_backup();
            self.backup_moment = None;
        }
    }

    /// The entries after `after` at the moment of the backup `attempt`. Returns `None` if this replica
    /// has no view for it.
    pub fn backup_page(&self, attempt: AttemptId, after: Option<&Key>) -> Option<BackupPage> {
        self.backup.filter(|running| running.attempt == attempt)?;
        let (moment, mut bytes) = (self.backup_moment?, 0);
        let slots = self
            .entries
            .iter_at_backup(after)?
            .filter(self.visible_to(Some(attempt)))
            .filter(|slot| !slot.is_due(moment))
            .take(TRANSACTION_OPERATIONS_MAX);
        let slots = slots.take_while(|slot| {
            let has_room = bytes < PAGE_BYTES;
            bytes += slot.key.len() + slot.value.len();
            has_room
        });
        let ttl = |deadline| moment.time_left(deadline);
        let slots = slots.map(|slot| self.with_session_deadline(slot, moment));
        let entries = slots.map(|slot| (slot.to_key(), slot.to_value(), slot.deadline.map(ttl)));
        Some(BackupPage {
            entries: entries.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::{
        Command, Condition, Decision, Finalize, Mutation, Prepare, ShardId, SnapshotRestorer,
        TimedWrite, TransactionId, TransactionOps, ViewCommand, ViewStep,
    };

    use super::{
        BackupStep::{End, Lock, Read},
        *,
    };

    const FIRST: AttemptId = AttemptId(1);

    fn step(shard: &mut Shard, attempt: AttemptId, step: BackupStep, now: u64) -> Reply {
        shard.apply(&Command::Backup(Backup {
            attempt,
            step,
            expires: LogTime(10),
            now: LogTime(now),
        }))
    }

    fn entry(key: &str, value: &str) -> (Key, Value) {
        (Key::new(key).unwrap(), Value::try_from(value).unwrap())
    }

    fn put(shard: &mut Shard, key: &str, value: &str) -> Reply {
        let (key, value) = entry(key, value);
        shard.apply(&Command::Put {
            key,
            value,
            condition: Condition::default(),
        })
    }

    fn prepare(shard: &mut Shard, attempt: u128, key: &str) -> Reply {
        let (key, value) = entry(key, "prepared");
        let part = TransactionOps {
            writes: vec![Mutation::Put { key, value }],
            ..TransactionOps::default()
        };
        shard.apply(&Command::Prepare(Box::new(Prepare {
            transaction: TransactionId(attempt),
            attempt: AttemptId(attempt),
            home: ShardId(1),
            expires: LogTime(10),
            now: LogTime(0),
            part: part.into(),
        })))
    }

    #[test]
    fn view_excludes_later_writes() {
        let mut shard = Shard::new(1);
        let _ = (put(&mut shard, "a", "old"), put(&mut shard, "b", "old"));
        assert_eq!(step(&mut shard, FIRST, Lock, 0), Reply::Ack);
        assert_eq!(put(&mut shard, "a", "blocked"), Reply::Locked(FIRST));
        assert_eq!(step(&mut shard, FIRST, Read, 0), Reply::Finalized);
        let _ = (put(&mut shard, "a", "new"), put(&mut shard, "c", "new"));
        let _ = shard.apply(&Command::Delete {
            key: entry("b", "").0,
            condition: Condition::default(),
        });
        // Neither a renewal nor a snapshot moves the view.
        assert_eq!(step(&mut shard, FIRST, Read, 1), Reply::Finalized);
        drop(shard.begin_snapshot());
        shard.end_snapshot();
        let page = shard.backup_page(FIRST, None).unwrap();
        assert_eq!(
            page.entries,
            [entry("a", "old"), entry("b", "old")].map(|(key, value)| (key, value, None))
        );
        assert!(shard.snapshot_bytes() > 0);
        let _ = step(&mut shard, FIRST, End, 1);
        assert_eq!(
            (shard.backup_page(FIRST, None), shard.snapshot_bytes()),
            (None, 0)
        );
    }

    #[test]
    fn times_to_live_are_those_of_the_lock() {
        let mut shard = Shard::new(1);
        let seconds = |seconds| Ttl::rounded_up(Duration::from_secs(seconds));
        for (key, ttl) in [("due", 1), ("due later", 2), ("lasting", 9)] {
            let (key, value) = entry(key, "");
            let _ = shard.apply(&Command::Write(Box::new(TimedWrite {
                mutation: Mutation::put(key, value, Some(seconds(ttl))),
                condition: Condition::default(),
                now: LogTime(0),
            })));
        }
        for (step, now) in [(Lock, 1_000), (Read, 2_000), (Read, 5_000)] {
            let _ = shard.apply(&Command::Backup(Backup {
                attempt: FIRST,
                step,
                expires: LogTime(10_000),
                now: LogTime(now),
            }));
        }
        let entries = shard.backup_page(FIRST, None).unwrap().entries;
        let ttls: Vec<_> = entries
            .iter()
            .map(|(key, _, ttl)| (key.as_str(), *ttl))
            .collect();
        assert_eq!(
            ttls,
            [
                ("due later", Some(seconds(1))),
                ("lasting", Some(seconds(8)))
            ]
        );
    }

    #[test]
    fn lock_waits_for_prepared_writes() {
        let mut shard = Shard::new(1);
        let _ = prepare(&mut shard, 7, "a");
        assert_eq!(
            step(&mut shard, FIRST, Lock, 0),
            Reply::Busy {
                holder: AttemptId(7)
            }
        );
        assert_eq!(prepare(&mut shard, 8, "b"), Reply::Busy { holder: FIRST });
        let _ = shard.apply(&Command::Finalize(Finalize {
            attempt: AttemptId(7),
            decision: Decision::Commit,
            expires: LogTime(10),
            now: LogTime(0),
        }));
        assert_eq!(step(&mut shard, FIRST, Lock, 0), Reply::Ack);
    }

    #[test]
    fn lock_waits_for_the_reader_of_a_due_key() {
        let ((key, value), holder) = (entry("a", ""), AttemptId(7));
        let (expires, ttl) = (LogTime(9_000), Ttl::rounded_up(Duration::from_secs(1)));
        let view = |now| {
            let (prefix, since) = (String::new(), now);
            Command::View(Box::new(ViewCommand {
                view: holder,
                step: ViewStep::LockWithAge { prefix, since },
                expires,
                now,
            }))
        };
        let lock = |now| {
            Command::Backup(Backup {
                attempt: FIRST,
                step: Lock,
                expires,
                now: LogTime(now),
            })
        };
        let mut shard = Shard::new(1);
        let _ = shard.apply(&Command::Write(Box::new(TimedWrite {
            mutation: Mutation::put(key.clone(), value, Some(ttl)),
            condition: Condition::default(),
            now: LogTime(0),
        })));
        let [mut of_key, mut of_view] = [shard.clone(), shard.clone()];
        of_key.lock(holder, &[key], &[]).unwrap();
        assert_eq!(of_view.apply(&view(LogTime(0))), Reply::Ack);
        for (mut locked, reply) in [
            (of_key, Reply::Busy { holder }),
            (of_view, Reply::Locked(holder)),
        ] {
            assert_eq!(locked.apply(&lock(999)), Reply::Ack);
            assert_eq!(locked.apply(&lock(1_000)), reply);
        }

        // A view that comes too late for the key waits for the backup. So the backup must not wait for it.
        let _ = shard.apply(&lock(1_000));
        assert_eq!(
            shard.apply(&view(LogTime(1_000))),
            Reply::Busy { holder: FIRST }
        );
        assert_eq!(shard.apply(&lock(1_001)), Reply::Ack);
    }

    #[test]
    fn expired_lock_never_comes_back() {
        let mut shard = Shard::new(1);
        let _ = step(&mut shard, FIRST, Lock, 0);
        let expired = Reply::Refused(Refusal::Expired { clock: LogTime(11) });
        assert_eq!(step(&mut shard, FIRST, Read, 11), expired);
        assert_eq!(step(&mut shard, FIRST, Lock, 0), expired);
        assert!(matches!(put(&mut shard, "a", ""), Reply::Written(_)));
    }

    #[test]
    fn second_backup_leaves_the_first_alone() {
        let mut shard = Shard::new(1);
        let _ = (
            step(&mut shard, FIRST, Lock, 0),
            step(&mut shard, FIRST, Read, 0),
        );
        assert_eq!(
            step(&mut shard, AttemptId(2), Lock, 0),
            Reply::Refused(Refusal::Overloaded)
        );
        let _ = step(&mut shard, AttemptId(2), End, 0);
        assert!(shard.backup_page(FIRST, None).is_some());
        assert!(shard.backup_page(AttemptId(2), None).is_none());
    }

    #[test]
    fn snapshot_carries_the_lock() {
        let mut shard = Shard::new(1);
        let _ = step(&mut shard, FIRST, Lock, 0);
        let mut cursor = shard.begin_snapshot();
        let chunk = shard.next_chunk(&mut cursor, usize::MAX).unwrap();
        let mut copy = SnapshotRestorer::default().add(&chunk).unwrap().unwrap();
        assert_eq!(put(&mut copy, "a", ""), Reply::Locked(FIRST));
        // The copy does not know which keys were due at the lock.
        assert_eq!(step(&mut copy, FIRST, Read, 1), Reply::Finalized);
        assert_eq!(copy.backup_page(FIRST, None), None);
    }
}
