//! The two times of a shard.
//!
//! *Log time* is the latest `now` of all commands. It never runs backwards, whatever the proposers' clocks
//! do. It may jump: a cluster adopts the latest time that any of its nodes has counted. Attempts and lifetimes
//! expire by log time, and ending one early breaks no promise.
//!
//! *Steady time* never advances faster than real time (I16). The deadlines of keys and the retention of
//! outcomes are kept in it. A leader counts it, and sends it in [`Command::Steady`](crate::Command::Steady).
//! From the first such command on, all other advances of log time are *skipped*. Until then both times are
//! equal, as they always are in a single server.
//!
//! | event | log time | steady time |
//! |---|---|---|
//! | `Steady(100, …)` with `now` 100 | 100 | 100 |
//! | `Steady(101, …)` with `now` 131: the cluster's time has jumped | 131 | 101 |
//! | a key with the deadline 120 | is reported as due at 150 | is due at 120 |
//!
//! Commands, queries and replies speak log time only.
//!
//! A command with a time first advances log time, then removes expired attempts and outcomes, at most 64 of
//! each. A single command adds fewer, so they cannot accumulate. An idle shard gets few commands, and its expired
//! records take room from other shards. So an accounted `Forget`, which comes every second, removes many more.

use crate::{Limit, LogTime};

use super::Shard;

/// The most expired attempts, and the most expired outcomes, that an accounted `Forget` removes. The removal locks the
/// shard for some milliseconds.
const BACKLOG_PER_COMMAND_MAX: usize = 8_192;

impl Shard {
    /// Log time: the latest time of any command.
    pub fn clock(&self) -> LogTime {
        self.clock
    }

    /// Steady time: log time without its jumps.
    pub fn steady_time(&self) -> LogTime {
        self.to_steady_time(self.clock)
    }

    pub(super) fn to_steady_time(&self, time: LogTime) -> LogTime {
        LogTime(time.0.saturating_sub(self.skipped_ms.unwrap_or(0)))
    }

    /// The result of a round trip is never earlier than its argument, because the skipped time only grows.
    pub(super) fn to_log_time(&self, steady: LogTime) -> LogTime {
        LogTime(steady.0.saturating_add(self.skipped_ms.unwrap_or(0)))
    }

    /// Advances steady time to `steady`, and log time by as much.
    pub(super) fn advance_steady_time(&mut self, steady: LogTime) {
        self.skipped_ms.get_or_insert(0);
        self.clock = self.clock.max(self.to_log_time(steady));
    }

    pub(super) fn remove_backlog(&mut self) {
        self.remove_expired_records(BACKLOG_PER_COMMAND_MAX);
    }

    fn remove_expired_records(&mut self, count: usize) {
        self.attempts.remove_expired(self.clock, count);
        let removed = self.outcomes.remove_expired(self.steady_time(), count);
        Limit::ExpiredRecords.is_reached_by(removed);
    }

    /// Advances log time and removes what has expired.
    pub(super) fn advance_clock(&mut self, now: LogTime) {
        if let Some(skipped_ms) = &mut self.skipped_ms {
            *skipped_ms += now.0.saturating_sub(self.clock.0);
        }
        self.clock = self.clock.max(now);
        self.remove_expired_records(Limit::ExpiredRecords.get());
        self.lock_queue.remove_expired(self.clock);
        self.end_expired_backup();
        self.end_expired_freeze();
        self.remove_expired_views();
        // The watch of a view begins in the change log.
        self.change_log
            .take_if(|log| self.clock > log.expires && self.views.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use trandb_common::{Key, Ttl, Value, limits::OUTCOME_KEPT};

    use super::*;
    use crate::{
        AttemptId, Command, Commit, Condition, Digest, ListQuery, Mutation, ReadReply, Refusal,
        Reply, ShardId, SnapshotRestorer, TimedWrite, TransactionId, TransactionOps, ViewCommand,
        ViewRead, ViewReply, ViewStep,
    };

    const HOUR_MS: u64 = 3_600_000;

    fn key() -> Key {
        Key::new("lock").expect("legal")
    }

    /// Takes a lock of 30 s under an id, at the log time 5,000.
    fn lock(retain_outcome: bool) -> Command {
        let write = Mutation::PutExpiring {
            key: key(),
            value: Value::try_from("held".to_owned()).expect("legal"),
            ttl: Ttl::rounded_up(Duration::from_secs(30)),
        };
        Command::Commit(Box::new(Commit {
            transaction: TransactionId(1),
            retain_outcome,
            digest: Digest::NONE,
            attempt: AttemptId(1),
            home: ShardId(0),
            expires: LogTime(10_000),
            now: LogTime(5_000),
            part: Arc::new(TransactionOps {
                writes: vec![write],
                ..TransactionOps::default()
            }),
            participants: Vec::new(),
            read_bytes: 0,
        }))
    }

    fn apply_at(shard: &mut Shard, steady: u64, command: Command) -> Reply {
        shard.apply(&Command::Steady(LogTime(steady), Box::new(command)))
    }

    fn expire(now: u64) -> Command {
        let (keys, now) = (vec![key()], LogTime(now));
        Command::Expire { keys, now }
    }

    fn deadline(shard: &Shard) -> Option<u64> {
        match shard.read(&key()) {
            ReadReply::Expiring(_, deadline) => Some(deadline.0),
            _ => None,
        }
    }

    /// A shard with the lock, whose log time has jumped by an hour one second later.
    fn after_a_jump() -> Shard {
        let mut shard = Shard::new(1);
        let _ = apply_at(&mut shard, 0, lock(true));
        assert_eq!(deadline(&shard), Some(35_000));
        let _ = apply_at(&mut shard, 1_000, expire(6_000 + HOUR_MS));
        shard
    }

    #[test]
    fn jump_postpones_a_deadline() {
        let mut shard = after_a_jump();
        assert_eq!(deadline(&shard), Some(35_000 + HOUR_MS));
        let listed = shard.list(&ListQuery {
            now: shard.clock(),
            ..ListQuery::new("", 1)
        });
        assert_eq!(listed[0].ttl.map(Ttl::seconds), Some(29));
        let _ = apply_at(&mut shard, 29_999, expire(34_999 + HOUR_MS));
        assert!(deadline(&shard).is_some());
        let _ = apply_at(&mut shard, 30_000, expire(35_000 + HOUR_MS));
        assert_eq!(deadline(&shard), None);
    }

    #[test]
    fn jump_does_not_shorten_the_time_in_a_backup() {
        let mut shard = after_a_jump();
        let (view, now) = (AttemptId(2).of_backup(), shard.clock());
        let (prefix, since, expires) = (String::new(), now, LogTime(now.0 + 1_000));
        let open = ViewStep::Open(Ttl::rounded_up(Duration::from_mins(1)));
        for step in [ViewStep::LockWithoutLog { prefix, since }, open] {
            let command = ViewCommand {
                view,
                step,
                expires,
                now,
            };
            let _ = apply_at(&mut shard, 1_000, Command::View(Box::new(command)));
        }
        let Ok(ViewReply::Keys(rows)) = shard.read_view(view, &ViewRead::Keys(vec![key()])) else {
            panic!("no view");
        };
        let ttl = rows[0].ttl;
        assert_eq!(ttl.map(Ttl::seconds), Some(29));
    }

    #[test]
    fn held_key_counts_down_and_stays() {
        let (mut shard, ttl) = (Shard::new(1), Ttl::rounded_up(Duration::from_secs(30)));
        let write = Command::Write(Box::new(TimedWrite {
            mutation: Mutation::put(key(), Value::default(), Some(ttl.held())),
            condition: Condition::default(),
            now: LogTime(0),
        }));
        // Encode and decode the command, as between nodes.
        let _ = shard.apply(
            &postcard::from_bytes(&postcard::to_vec(&write).expect("encoded")).expect("decoded"),
        );
        for (now, seconds) in [(10_000, 20), (HOUR_MS, 1)] {
            let _ = shard.apply(&expire(now));
            let listed = shard.list(&ListQuery {
                now: LogTime(now),
                ..ListQuery::new("", 1)
            });
            assert_eq!(listed[0].ttl, Ttl::try_from(seconds).ok());
        }
    }

    #[test]
    fn reader_whose_time_has_jumped_leaves_an_expiry_to_the_log() {
        let mut shard = after_a_jump();
        let listing = ListQuery {
            now: LogTime(2 * HOUR_MS),
            ..ListQuery::new("", 1)
        };
        assert!(shard.has_undecided_expiry(&listing));
        let _ = apply_at(&mut shard, 2_000, expire(listing.now.0));
        assert!(!shard.has_undecided_expiry(&listing));
        assert_eq!(shard.list(&listing).len(), 1);
    }

    #[test]
    fn jump_does_not_end_the_retention_of_an_outcome() {
        let mut shard = after_a_jump();
        let end = LogTime(0).after(OUTCOME_KEPT).0;
        let _ = apply_at(&mut shard, end, expire(0));
        assert!(shard.transaction_status(TransactionId(1)).is_some());
        let _ = apply_at(&mut shard, end + 1, expire(0));
        assert_eq!(shard.transaction_status(TransactionId(1)), None);
    }

    #[test]
    fn record_outlasts_the_attempt_that_it_fences() {
        let mut shard = Shard::new(1);
        let _ = apply_at(&mut shard, 0, lock(false));
        let _ = apply_at(&mut shard, 5_001, expire(0));
        assert_eq!(shard.transaction_status(TransactionId(1)), None);
        let late_copy = apply_at(&mut shard, 5_001, lock(false));
        assert!(matches!(late_copy, Reply::Refused(Refusal::Expired { .. })));
    }

    #[test]
    fn snapshot_keeps_the_skipped_time() {
        let mut shard = after_a_jump();
        let mut cursor = shard.begin_snapshot();
        let chunk = shard.next_chunk(&mut cursor, usize::MAX).expect("a chunk");
        let restored = SnapshotRestorer::default().add(&chunk).expect("valid");
        assert_eq!(
            restored.map(|shard| shard.steady_time()),
            Some(LogTime(1_000))
        );
    }
}
