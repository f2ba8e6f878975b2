//! A participant's part of a transaction that another shard decides.
//!
//! | attempt | `Prepare` | `Finalize` |
//! |---|---|---|
//! | unknown | locks all keys and votes yes; or stays unknown and votes no, is busy, or refuses | finalized |
//! | prepared | votes yes again | applies or drops the writes, releases the locks: finalized |
//! | finalized | refused | no effect |
//! | expired by log time | refused, unless prepared | as above, but not remembered |
//!
//! A yes vote is binding (I3): until the decision the locks block all other attempts, so that every
//! check stays true (I4). The vote assigns the versions of the writes, because the client is
//! answered before they are applied. After an abort these versions are never reused (I10).

use trandb_common::{Key, Version, predicate::Predicates};

use super::{Shard, take_per_shard};
use crate::{
    AttemptId, Blocker, Check, Decision, Extension, FailedCheck, Finalize, InDoubtAttempt,
    LockMode, LockRequest, LogTime, Mutation, Prepare, Refusal, Reply, ReplyExtension, Ticket,
    TransactionOps,
    changes::change_log::RecordKind,
    commands::command::{failed_check, read_bytes},
    transactions::attempts::{Prepared, predicate_lock_bytes, prepared_bytes},
};

impl Shard {
    pub(super) fn prepare(&mut self, prepare: &Prepare, extension: Option<&Extension>) -> Reply {
        let attempt = prepare.attempt;
        let part = &prepare.part;
        let predicates = extension.map(|extension| &*extension.predicates);
        // I5: a late copy of the `Prepare` must not lock anything.
        if self.attempts.is_finalized(attempt) {
            return Reply::Refused(Refusal::AlreadyFinalized);
        }
        if let Some(prepared) = self.attempts.prepared(attempt) {
            let vote = self.yes_vote(part, extension, prepared.first_version);
            return vote.unwrap_or_else(|refusal| refusal);
        }
        if self.clock > prepare.expires {
            return Reply::Refused(Refusal::Expired { clock: self.clock });
        }
        if self.attempts.is_full() {
            return Reply::Refused(Refusal::Overloaded);
        }
        // Locks before checks: the version of an exclusively locked key may be about to change
        // (I3).
        if let Some(holder) = self.key_blocker(attempt, part, predicates) {
            return Reply::Busy { holder };
        }
        let failed = self.failed_checks(&part.checks);
        let mut unmet = predicates.map_or_else(Vec::new, |all| self.failed_conditions(all, part));
        unmet.extend(self.claim_failure(part, predicates));
        if !(failed.is_empty() && unmet.is_empty()) {
            return Reply::VoteNo { failed }.with(ReplyExtension::Failed(unmet));
        }
        // I14. After the checks: a transaction that fails them need not wait.
        let (queue, own) = (
            &self.lock_queue,
            self.lock_queue.ticket_of(prepare.transaction),
        );
        let older = queue.older_conflict(own, part.looked_at(), part.changed());
        if let Some(older) = older.or_else(|| queue.older_predicate_conflict(own, predicates?)) {
            return Reply::Busy {
                holder: older.attempt,
            };
        }
        match self.yes_vote(part, extension, self.version(self.counter + 1)) {
            Ok(vote) => {
                self.hold(prepare, predicates);
                vote
            }
            Err(refusal) => refusal,
        }
    }

    /// The yes vote with the results of a part, or the refusal of results that exceed a limit.
    fn yes_vote(
        &self,
        part: &TransactionOps,
        extension: Option<&Extension>,
        first_version: Version,
    ) -> Result<Reply, Reply> {
        let reads = self
            .results(part, first_version, 0)
            .map_err(Reply::Refused)?;
        self.check_kept_sessions(&part.writes, extension)
            .map_err(Reply::Refused)?;
        let mut ranges = Vec::new();
        if let Some(extension) = extension {
            ranges = self.range_parts(extension, self.steady_time());
            let sums: Vec<_> = ranges.iter().map(|range| range.sum).collect();
            self.check_range_limits(&extension.predicates, part, &sums, read_bytes(&reads))?;
        }
        let vote = Reply::VoteYes {
            reads,
            first_version,
        };
        Ok(vote.with(ReplyExtension::Ranges(ranges)))
    }

    /// Locks the keys and ranges of a yes vote, and takes the versions of its writes. The keys must be free and the
    /// checks must hold.
    fn hold(&mut self, prepare: &Prepare, predicates: Option<&Predicates>) {
        let extended = predicates.and_then(|all| self.effective_part(&prepare.part, all));
        let part = extended.as_ref().unwrap_or(&prepare.part);
        // The deletion of a session also locks the keys that it skips, so that every vote holds a lock.
        let session = predicates.and_then(Predicates::only_keys_of);
        let locked = session.map_or(part, |_| &*prepare.part);
        let keys = |keys: &mut dyn Iterator<Item = &Key>| keys.cloned().collect::<Vec<_>>();
        let conditions = predicates.into_iter().flat_map(Predicates::keys);
        let acquired = self.locks.acquire(
            prepare.attempt,
            &keys(&mut part.looked_at().chain(conditions)),
            &keys(&mut locked.changed()),
        );
        debug_assert_eq!(acquired, Ok(()), "the keys are free");
        if let Some(predicates) = predicates {
            let ranges = predicates.ranges().cloned().collect();
            self.locks.acquire_ranges(prepare.attempt, ranges);
            self.claims.prepare(prepare.attempt, predicates);
            self.use_local_sessions(predicates, true);
            self.join_sessions(predicates, &part.writes, self.counter + 1);
        }
        let first_version = self.version(self.counter + 1);
        self.counter += part.writes.len() as u64;
        self.log_writes(
            RecordKind::Voted(prepare.attempt),
            &part.writes,
            first_version,
        );
        let bytes = prepared_bytes(locked) + predicates.map_or(0, predicate_lock_bytes);
        self.attempts.insert_prepared(Prepared {
            in_doubt: InDoubtAttempt {
                transaction: prepare.transaction,
                attempt: prepare.attempt,
                home: prepare.home,
                expires: prepare.expires,
            },
            voted_at: self.steady_time(),
            writes: extended.map_or_else(|| prepare.part.writes.clone(), |it| it.writes),
            first_version,
            bytes,
        });
    }

    pub(super) fn finalize(&mut self, finalize: &Finalize) -> Reply {
        let attempt = finalize.attempt;
        // Without locks the attempt need not be remembered. If a late `Prepare` locks something, a
        // resolver asks the home (I6).
        if self.attempts.prepared(attempt).is_none()
            && !self.attempts.is_finalized(attempt)
            && self.clock <= finalize.expires
            && self.attempts.is_full()
        {
            return Reply::Refused(Refusal::Overloaded);
        }
        let prepared = self
            .attempts
            .finalize(attempt, finalize.expires, self.clock);
        if let Some(prepared) = prepared {
            if finalize.decision == Decision::Commit {
                self.apply_writes(&prepared.writes, prepared.first_version, prepared.voted_at);
                self.log_changes(
                    RecordKind::Finalized(attempt, prepared.in_doubt.home),
                    |_| Vec::new(),
                );
            } else {
                for (counter, _) in (prepared.first_version.counter..).zip(&prepared.writes) {
                    self.members.remove(counter);
                }
            }
            self.claims.finalize(attempt, finalize.decision);
            self.locks.release(attempt);
        }
        Reply::Finalized
    }

    /// The attempts that were prepared at log time `not_after` or earlier and are undecided,
    /// ordered by id. At most `limit` per home.
    pub fn in_doubt(&self, not_after: LogTime, limit: usize) -> Vec<InDoubtAttempt> {
        let all = self.attempts.in_doubt(self.to_steady_time(not_after));
        take_per_shard(all, limit, |doubt| std::slice::from_ref(&doubt.home))
    }

    /// The tickets in the lock queue, oldest first.
    pub fn queued_tickets(&self) -> Vec<Ticket> {
        let requests = self.lock_queue.requests();
        requests.map(|(request, _)| request.ticket).collect()
    }

    /// The keys that the prepared, undecided attempts write.
    pub fn prepared_keys(&self) -> impl Iterator<Item = &Key> {
        let prepared = self.attempts.all_prepared();
        prepared.flat_map(|it| &it.writes).map(Mutation::key)
    }

    /// The number of prepared, undecided attempts.
    pub fn prepared_count(&self) -> usize {
        self.attempts.all_prepared().count()
    }

    /// Returns an attempt that keeps `part` from running. Otherwise removes its due keys.
    pub(super) fn key_blocker(
        &mut self,
        attempt: AttemptId,
        part: &TransactionOps,
        predicates: Option<&Predicates>,
    ) -> Option<AttemptId> {
        self.locks
            .conflict(attempt, part.looked_at(), part.changed())
            .or_else(|| self.backup_lock().filter(|_| !part.writes.is_empty()))
            .or_else(|| self.expire(part.looked_at().chain(part.changed())))
            .or_else(|| self.expire_for(attempt, predicates?))
            .or_else(|| self.predicate_blocker(attempt, predicates?))
    }

    /// The attempts whose locks conflict with the access `mode` to `key`.
    pub(crate) fn rivals<'a>(
        &'a self,
        key: &'a Key,
        mode: LockMode,
    ) -> impl Iterator<Item = AttemptId> + 'a {
        let writer = self.locks.exclusive_holder(key);
        let conflicts = move |holder: &_| mode == LockMode::Exclusive || Some(*holder) == writer;
        self.locks.holders(key).filter(conflicts)
    }

    /// Whether a request in the lock queue conflicts with the access `mode` to `key`.
    pub(crate) fn is_reserved(&self, key: &Key, mode: LockMode) -> bool {
        let needed_in = |needed| (mode == needed).then_some(key).into_iter();
        let (shared, exclusive) = (needed_in(LockMode::Shared), needed_in(LockMode::Exclusive));
        self.lock_queue
            .older_conflict(None, shared, exclusive)
            .is_some()
    }

    /// The reason why `request` has to wait, if there is one.
    pub(super) fn blocker(
        &self,
        request: &LockRequest,
        predicates: Option<&Predicates>,
    ) -> Option<Blocker> {
        let ticket = request.ticket;
        let shared = || request.keys_in(LockMode::Shared);
        let exclusive = || request.keys_in(LockMode::Exclusive);
        let holder = self.locks.conflict(ticket.attempt, shared(), exclusive());
        let holder = holder.or_else(|| exclusive().next().and(self.backup_lock()));
        let holder = holder.or_else(|| self.predicate_blocker(ticket.attempt, predicates?));
        holder.map(Blocker::Holder).or_else(|| {
            // A request that takes no locks passes the queue.
            request.transaction?;
            let (queue, own) = (&self.lock_queue, Some(ticket));
            let older = queue.older_conflict(own, shared(), exclusive());
            let older = older.or_else(|| queue.older_predicate_conflict(own, predicates?));
            older.map(Blocker::Waiter)
        })
    }

    pub(super) fn failed_checks(&self, checks: &[Check]) -> Vec<FailedCheck> {
        checks
            .iter()
            .filter_map(|check| failed_check(check, self.current_version(&check.key)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use trandb_common::{
        Value,
        limits::{ATTEMPTS_MAX, PREPARED_RESERVE_BYTES, TRANSACTION_BYTES_MAX, VALUE_BYTES_MAX},
    };

    use super::*;
    use crate::{
        Command, Condition, Forget, Mutation, ReadReply, ShardId, TransactionId, TransactionStatus,
        VersionedValue,
    };

    const EPOCH: u64 = 1;
    const EXPIRES: LogTime = LogTime(10_000);

    fn key(text: &str) -> Key {
        Key::new(text).expect("legal")
    }

    fn put(name: &str, text: &str) -> Mutation {
        let value = Value::try_from(text).expect("legal");
        Mutation::Put {
            key: key(name),
            value,
        }
    }

    fn writes(writes: Vec<Mutation>) -> TransactionOps {
        TransactionOps {
            writes,
            ..TransactionOps::default()
        }
    }

    fn reads(names: &[&str]) -> TransactionOps {
        TransactionOps {
            reads: names.iter().map(|name| key(name)).collect(),
            ..TransactionOps::default()
        }
    }

    fn version(counter: u64) -> Version {
        Version {
            epoch: EPOCH,
            counter,
        }
    }

    fn prepare_at(now: LogTime, attempt: u128, part: TransactionOps) -> Command {
        Command::Prepare(Box::new(Prepare {
            transaction: TransactionId(attempt),
            attempt: AttemptId(attempt),
            home: ShardId(9),
            expires: EXPIRES,
            now,
            part: part.into(),
        }))
    }

    fn prepare(attempt: u128, part: TransactionOps) -> Command {
        prepare_at(LogTime(0), attempt, part)
    }

    fn finalize_at(now: LogTime, attempt: u128, decision: Decision) -> Command {
        Command::Finalize(Finalize {
            attempt: AttemptId(attempt),
            decision,
            expires: EXPIRES,
            now,
        })
    }

    fn finalize(attempt: u128, decision: Decision) -> Command {
        finalize_at(LogTime(0), attempt, decision)
    }

    fn tick(shard: &mut Shard, now: LogTime) {
        let tick = Command::Forget(Forget {
            finalized: Vec::new(),
            acknowledged: Vec::new(),
            now,
        });
        assert_eq!(shard.apply(&tick), Reply::Ack);
    }

    fn write(shard: &mut Shard, name: &str, value: Value) {
        let put = Command::Put {
            key: key(name),
            value,
            condition: Condition::default(),
        };
        assert!(matches!(shard.apply(&put), Reply::Written(_)));
    }

    fn yes(first: u64) -> Reply {
        Reply::VoteYes {
            reads: vec![],
            first_version: version(first),
        }
    }

    #[test]
    fn aborted_votes_never_reuse_versions() {
        let mut shard = Shard::new(EPOCH);
        let two = writes(vec![put("a", "1"), put("b", "1")]);
        assert_eq!(shard.apply(&prepare(1, two.clone())), yes(1));
        assert_eq!(shard.apply(&prepare(1, two.clone())), yes(1), "again");
        assert_eq!(
            shard.apply(&prepare(2, writes(vec![put("c", "1")]))),
            yes(3)
        );
        let _ = shard.apply(&finalize(1, Decision::Abort));
        assert_eq!(shard.apply(&prepare(3, two)), yes(4));
        let _ = shard.apply(&finalize(3, Decision::Commit));
        let found = VersionedValue {
            value: Value::try_from("1").expect("legal"),
            version: version(5),
        };
        assert_eq!(shard.read(&key("b")), ReadReply::Done(Some(found)));
        assert_eq!(shard.prepared_count(), 1, "the second");
    }

    #[test]
    fn first_finalize_wins() {
        let mut shard = Shard::new(EPOCH);
        let part = writes(vec![put("a", "1")]);
        let _ = shard.apply(&prepare(1, part.clone()));
        assert_eq!(shard.apply(&finalize(1, Decision::Abort)), Reply::Finalized);
        assert_eq!(
            shard.apply(&finalize(1, Decision::Commit)),
            Reply::Finalized
        );
        assert_eq!(shard.read(&key("a")), ReadReply::Done(None));
        let late = shard.apply(&prepare(1, part));
        assert_eq!(late, Reply::Refused(Refusal::AlreadyFinalized));
        assert!(shard.is_unlocked());
    }

    /// It is forgotten as soon as no `Prepare` is accepted any more.
    #[test]
    fn finalized_attempt_is_remembered_until_expiry() {
        let mut shard = Shard::new(EPOCH);
        let part = writes(vec![put("a", "1")]);
        let _ = shard.apply(&finalize(1, Decision::Abort));
        let late = shard.apply(&prepare_at(EXPIRES, 1, part.clone()));
        assert_eq!(late, Reply::Refused(Refusal::AlreadyFinalized));
        assert_eq!(shard.apply(&prepare(2, part.clone())), yes(1), "in time");
        let after = LogTime(EXPIRES.0 + 1);
        let late = shard.apply(&prepare_at(after, 1, part.clone()));
        assert_eq!(late, Reply::Refused(Refusal::Expired { clock: after }));
        assert_eq!(shard.apply(&prepare(2, part)), yes(1), "already prepared");
        let _ = shard.apply(&finalize(2, Decision::Abort));
        assert_eq!(shard.bytes(), 0, "the attempt is forgotten");
    }

    #[test]
    fn prepared_and_finalized_attempts_use_memory() {
        let mut shard = Shard::new(EPOCH);
        let part = TransactionOps {
            checks: vec![Check {
                key: key("c"),
                version: None,
            }],
            reads: vec![key("rr")],
            writes: vec![put("w", "12345"), Mutation::Delete { key: key("d") }],
        };
        let _ = shard.apply(&prepare(1, part));
        // The attempt; four locks with their keys, twice; two entries, one with 5 bytes.
        let expected = 256 + 112 + 4 * 160 + 2 * 5 + 2 * 112 + 5;
        assert_eq!(shard.bytes(), expected);
        let _ = shard.apply(&finalize(1, Decision::Commit));
        assert_eq!(shard.bytes(), 112 + 32 + 1 + 5, "the attempt and the entry");
        tick(&mut shard, LogTime(EXPIRES.0 + 1));
        assert_eq!(shard.bytes(), 32 + 1 + 5);
    }

    #[test]
    fn in_doubt_limit_applies_per_home() {
        let mut shard = Shard::new(EPOCH);
        for (attempt, home) in [(1, 1), (2, 1), (3, 1), (4, 2)] {
            let Command::Prepare(mut one) = prepare(attempt, reads(&["a"])) else {
                unreachable!("a prepare");
            };
            one.home = ShardId(home);
            let _ = shard.apply(&Command::Prepare(one));
        }
        let doubts = shard.in_doubt(LogTime(0), 2);
        let attempts: Vec<_> = doubts.iter().map(|doubt| doubt.attempt.0).collect();
        assert_eq!(attempts, [1, 2, 4]);
    }

    /// Read locks do not conflict, and their home may be unavailable.
    #[test]
    fn read_only_attempts_use_reserved_memory() {
        let mut shard = Shard::new(EPOCH);
        let names: Vec<String> = (0..100).map(|n| format!("{n:0>1000}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        for attempt in 1.. {
            let command = prepare(attempt, reads(&names));
            if shard.growth(&command) > 0 {
                break;
            }
            let _ = shard.apply(&command);
            assert!(shard.bytes() <= PREPARED_RESERVE_BYTES);
        }
        assert!(shard.prepared_count() > 10);
    }

    #[test]
    fn one_deletion_may_exceed_the_reserved_memory() {
        let deletion = |attempt: u128| {
            let delete = |number| Mutation::Delete {
                key: key(&format!("{attempt}{number:0>1000}")),
            };
            prepare(attempt, writes((0..2_500).map(delete).collect()))
        };
        let mut shard = Shard::new(EPOCH);
        assert_eq!(shard.growth(&deletion(1)), 0);
        let _ = shard.apply(&deletion(1));
        assert!(shard.growth(&deletion(2)) > PREPARED_RESERVE_BYTES);
    }

    #[test]
    fn attempts_are_in_doubt_from_their_vote() {
        let mut shard = Shard::new(EPOCH);
        let _ = shard.apply(&prepare_at(LogTime(50), 1, writes(vec![put("a", "1")])));
        let _ = shard.apply(&prepare_at(LogTime(60), 2, writes(vec![put("b", "1")])));
        let attempts = |not_after, limit| -> Vec<u128> {
            let doubts = shard.in_doubt(LogTime(not_after), limit);
            doubts.iter().map(|doubt| doubt.attempt.0).collect()
        };
        assert_eq!(attempts(49, 9), [0; 0]);
        assert_eq!(attempts(50, 9), [1]);
        assert_eq!(attempts(60, 9), [1, 2]);
        assert_eq!(attempts(60, 1), [1]);
        assert_eq!(shard.prepared_count(), 2);
        assert_eq!(
            shard.transaction_status(TransactionId(2)),
            Some(TransactionStatus::InProgress)
        );
        assert_eq!(shard.transaction_status(TransactionId(3)), None);
    }

    /// A finalized attempt takes over the place of the prepared one.
    #[test]
    fn full_shard_still_finalizes_prepared_attempts() {
        let mut shard = Shard::new(EPOCH);
        let part = || writes(vec![put("a", "1")]);
        let _ = shard.apply(&prepare(0, part()));
        let others = ATTEMPTS_MAX as u128 - 1;
        for attempt in 1..others {
            let _ = shard.apply(&finalize(attempt, Decision::Abort));
        }
        let last = shard.apply(&finalize(others, Decision::Abort));
        assert_eq!(last, Reply::Finalized, "one place is left");
        let overloaded = Reply::Refused(Refusal::Overloaded);
        let more = others + 1;
        let delete = writes(vec![Mutation::Delete { key: key("b") }]);
        assert_eq!(
            shard.growth(&prepare(more, delete)),
            0,
            "the reserve is free"
        );
        let other = writes(vec![put("b", "1")]);
        assert_eq!(shard.apply(&prepare(more, other.clone())), overloaded);
        assert_eq!(shard.apply(&finalize(more, Decision::Abort)), overloaded);
        assert_eq!(shard.apply(&prepare(0, part())), yes(1), "prepared before");
        assert_eq!(shard.apply(&finalize(1, Decision::Abort)), Reply::Finalized);
        assert_eq!(
            shard.apply(&finalize(0, Decision::Commit)),
            Reply::Finalized
        );
        assert_eq!(shard.apply(&prepare(more, other)), overloaded, "still full");
        // Without locks an expired attempt need not be remembered.
        let after = LogTime(EXPIRES.0 + 1);
        let late = shard.apply(&finalize_at(after, more, Decision::Abort));
        assert_eq!(late, Reply::Finalized);
        let bytes = shard.bytes();
        tick(&mut shard, after);
        assert_eq!(
            shard.bytes(),
            bytes - 64 * 112,
            "one command drops 64 attempts"
        );
    }

    /// 16 MiB are allowed, one byte more is not.
    #[test]
    fn oversized_reads_are_refused_without_locks() {
        let mut shard = Shard::new(EPOCH);
        for name in ["a", "b", "c", "d"] {
            let largest = Value::try_from(vec![0; VALUE_BYTES_MAX]).expect("legal");
            write(&mut shard, name, largest);
        }
        write(&mut shard, "e", Value::try_from("1").expect("legal"));
        let all = shard.apply(&prepare(1, reads(&["a", "b", "c", "d", "none"])));
        assert!(matches!(all, Reply::VoteYes { .. }));
        let _ = shard.apply(&finalize(1, Decision::Abort));
        let more = shard.apply(&prepare(2, reads(&["a", "b", "c", "d", "e"])));
        let bytes = TRANSACTION_BYTES_MAX as u64 + 1;
        assert_eq!(more, Reply::Refused(Refusal::TooMuchRead { bytes }));
        assert!(shard.is_unlocked());
        assert_eq!(shard.prepared_count(), 0);
    }
}
