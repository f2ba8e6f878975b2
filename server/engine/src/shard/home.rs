//! The home's part of a transaction: deciding and recording decisions.
//!
//! `Commit` is the commit point. In one command the home looks for an earlier decision, checks and
//! reads its own part, applies its writes and records the outcome (I1). The other participants hold
//! all their locks at that moment, because `Commit` is sent only after their yes votes (I4). The
//! home itself needs no locks, because the command is atomic.
//!
//! All times in the records of outcomes are [steady](super::time).

use std::sync::Arc;

use trandb_common::mutation::INTEGER_BYTES_MAX;

use super::{Shard, take_per_shard};
use crate::{
    AttemptId, Commit, Digest, Extension, FailedCheck, FailedPredicate, FinalizedPart, Forget,
    HomeDecision, Limit, LogTime, Mutation, OutcomeNote, PartResults, PartVersions, Refusal, Reply,
    ReplyExtension, Resolve, ResolveScope, TimedWrite, TransactionId, TransactionOps,
    TransactionStatus, UnfinalizedCommit, VersionedValue, WriteIdentity,
    changes::change_log::RecordKind,
    commands::{command::read_bytes, extension::results_bytes},
    transactions::{
        outcomes::{Lifetime, NewCommit, PACKED_RECORD_BYTES, record_bytes},
        range::{self, RangePart, RangeSum},
    },
};

/// Whether a `Commit` records its outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordOutcome {
    Yes,
    /// No query or retry can follow: see [`Shard::apply_without_outcome`].
    No,
}

impl Shard {
    pub(super) fn commit(
        &mut self,
        commit: &Commit,
        extension: Option<&Extension>,
        outcome: RecordOutcome,
    ) -> Reply {
        if let Some(reply) = self.existing_decision(
            commit.transaction,
            Some(commit.attempt),
            Some(commit.digest),
            commit.expires,
        ) {
            return reply;
        }
        // The record of an abort, or of a removed commit, is kept at least until the attempt
        // expires.
        if self.clock > commit.expires {
            return self.expired();
        }
        let predicates = extension.map(|extension| &*extension.predicates);
        let mut stale = Vec::new();
        if let Some(holder) = self.key_blocker(commit.attempt, &commit.part, predicates) {
            // Transactions that compete for a range block each other's writes. If a range check has already failed,
            // report that at once instead of `Busy`.
            stale = extension.map_or_else(Vec::new, |one| self.stale_ranges(one));
            if stale.is_empty() {
                return Reply::Busy { holder };
            }
        }
        let bytes = record_bytes(commit.participants.len());
        let lifetime = match Lifetime::of_outcome(commit.retain_outcome) {
            Lifetime::Short if !commit.part.writes.iter().any(Mutation::sets_value) => {
                Lifetime::ShortDelete
            }
            lifetime => lifetime,
        };
        if outcome == RecordOutcome::Yes && !self.outcomes.has_room(bytes, lifetime) {
            return Reply::Refused(Refusal::Overloaded);
        }
        if stale.is_empty() {
            self.decide(commit, extension, outcome)
        } else {
            self.conflict(commit, outcome, Vec::new(), stale)
        }
    }

    /// Applies a write and records its outcome, or does neither.
    pub(super) fn write_once(&mut self, write: &TimedWrite, identity: &WriteIdentity) -> Reply {
        if self.clock > identity.expires {
            return self.expired();
        }
        if self.outcomes.contains(identity.transaction) {
            return Reply::Refused(Refusal::IdReused);
        }
        if !(self.outcomes).has_room(PACKED_RECORD_BYTES, Lifetime::Retained) {
            return Reply::Refused(Refusal::Overloaded);
        }
        let reply = self.write(write);
        let written = match &reply {
            Reply::Written(version) => (*version, None),
            Reply::Updated(result) => (result.version, Some(&result.value)),
            Reply::Deleted => (self.version(self.counter), None),
            _ => return reply,
        };
        let expires = self.to_steady_time(identity.expires);
        (self.outcomes).record_write(identity, written, expires, self.steady_time());
        reply
    }

    /// Aborts the transaction because of failed checks.
    ///
    /// The abort is permanent: a client that was told "failed" must never see a retry succeed (I7).
    fn conflict(
        &mut self,
        commit: &Commit,
        outcome: RecordOutcome,
        failed: Vec<FailedCheck>,
        unmet: Vec<FailedPredicate>,
    ) -> Reply {
        if outcome == RecordOutcome::Yes {
            self.outcomes.record_abort(
                commit.transaction,
                Some(commit.digest),
                commit.retain_outcome,
                self.to_steady_time(commit.expires),
                self.steady_time(),
            );
            self.note_failure(commit.transaction, &failed, &unmet);
        }
        let aborted = Reply::Decided(Box::new(HomeDecision::Aborted { failed }));
        aborted.with(ReplyExtension::Failed(unmet))
    }

    /// Adds the command's note to the record of an abort, with the failures that the home has found itself (I23).
    fn note_failure(
        &mut self,
        transaction: TransactionId,
        failed: &[FailedCheck],
        unmet: &[FailedPredicate],
    ) {
        if let Some(OutcomeNote { home, failure }) = self.command_note.take() {
            let failure = failure.unwrap_or_default();
            let failure = Some(
                failure
                    .with_home(failed.to_vec(), unmet.to_vec())
                    .truncated(),
            );
            self.outcomes
                .set_note(transaction, OutcomeNote { home, failure });
        }
    }

    /// The results or the failure that a repeat of a decided transaction gets.
    fn details_for_repeat(&self, transaction: TransactionId) -> Option<ReplyExtension> {
        if let Some(results) = self.outcomes.results(transaction) {
            return Some(ReplyExtension::Retained(results));
        }
        // A sender without a note may be too old to decode a failure.
        self.command_note.as_ref()?;
        self.outcomes
            .failure(transaction)
            .map(ReplyExtension::Failure)
    }

    /// The reply for an earlier decision, if there is one.
    ///
    /// An expired attempt is never told "aborted": its own commit record may be gone, and the
    /// recorded abort may belong to a later attempt.
    fn existing_decision(
        &mut self,
        transaction: TransactionId,
        attempt: Option<AttemptId>,
        digest: Option<Digest>,
        expires: LogTime,
    ) -> Option<Reply> {
        let kept_until = self.to_steady_time(expires);
        let recorded = self
            .outcomes
            .decision(transaction, attempt, digest, kept_until);
        let decided = recorded.transpose().or_else(|| {
            let is_aborted = self.attempts.is_finalized(attempt?);
            is_aborted.then_some(Ok(HomeDecision::AttemptAborted))
        })?;
        Some(match decided {
            Ok(HomeDecision::Aborted { .. }) if self.clock > expires => self.expired(),
            Ok(decided) => {
                let reply = Reply::Decided(Box::new(decided));
                match digest.and_then(|_| self.details_for_repeat(transaction)) {
                    Some(details) => reply.with(details),
                    None => reply,
                }
            }
            Err(refusal) => Reply::Refused(refusal),
        })
    }

    fn expired(&self) -> Reply {
        Reply::Refused(Refusal::Expired { clock: self.clock })
    }

    /// Makes the first decision about the transaction, unless it reads too much or a write does not apply.
    fn decide(
        &mut self,
        commit: &Commit,
        extension: Option<&Extension>,
        outcome: RecordOutcome,
    ) -> Reply {
        let part = &*commit.part;
        let failed = self.failed_checks(&part.checks);
        let (ranges, sums, mut unmet) =
            extension.map_or_default(|one| self.evaluate_predicates(one, part));
        let predicates = extension.map(|one| &*one.predicates);
        unmet.extend(self.claim_failure(part, predicates));
        if !(failed.is_empty() && unmet.is_empty()) {
            return self.conflict(commit, outcome, failed, unmet);
        }
        let first_version = self.version(self.counter + 1);
        let reads = match self.results(part, first_version, commit.read_bytes) {
            Ok(reads) => reads,
            Err(refusal) => return Reply::Refused(refusal),
        };
        if let Err(refusal) = self.check_kept_sessions(&part.writes, extension) {
            return Reply::Refused(refusal);
        }
        let mut extended = None;
        if let Some(predicates) = predicates {
            let bytes = commit.read_bytes + read_bytes(&reads);
            if let Err(refusal) = self.check_range_limits(predicates, part, &sums, bytes) {
                return refusal;
            }
            extended = self.effective_part(part, predicates);
        }
        let part = extended.as_ref().unwrap_or(part);
        if let Some(predicates) = predicates {
            self.use_local_sessions(predicates, !commit.participants.is_empty());
            self.join_sessions(predicates, &part.writes, first_version.counter);
        }
        self.log_writes(record_kind(commit), &part.writes, first_version);
        self.counter += part.writes.len() as u64;
        self.apply_writes(&part.writes, first_version, self.steady_time());
        if let Some(predicates) = predicates {
            self.commit_claim(predicates);
        }
        let own = PartVersions {
            shard: commit.home,
            first_version,
        };
        let versions: Vec<_> = std::iter::once(own)
            .chain(commit.participants.iter().copied())
            .collect();
        if outcome == RecordOutcome::Yes {
            self.outcomes.record_commit(
                NewCommit {
                    transaction: commit.transaction,
                    retain_outcome: commit.retain_outcome,
                    digest: commit.digest,
                    attempt: commit.attempt,
                    expires: self.to_steady_time(commit.expires),
                    versions: versions.clone(),
                    result: retained_result(commit, &reads),
                    home: self.command_note.as_ref().map(|note| note.home),
                },
                self.steady_time(),
            );
            // An unobserved command lacks the rows beyond that limit.
            let read = predicates.map_or(0, |all| range::rows_bytes(all, &ranges));
            if let Some(others) = extension.and_then(|one| one.results.as_deref())
                && !Limit::RetainedResultBytes.is_exceeded_by(read)
            {
                self.retain_results(commit, others, &reads, &ranges);
            }
        }
        let committed = Reply::Decided(Box::new(HomeDecision::Committed {
            attempt: commit.attempt,
            versions,
            reads: Some(reads),
        }));
        committed.with(ReplyExtension::Ranges(ranges))
    }

    /// Returns the home's parts of the ranges, the sums of all shards, and the predicates that fail.
    fn evaluate_predicates(
        &self,
        extension: &Extension,
        part: &TransactionOps,
    ) -> (Vec<RangePart>, Vec<RangeSum>, Vec<FailedPredicate>) {
        let ranges = self.range_parts(extension, self.steady_time());
        let mut sums = extension.sums.clone();
        range::add_parts(&mut sums, &ranges);
        let mut unmet = self.failed_conditions(&extension.predicates, part);
        unmet.extend(range::failed_checks(&extension.predicates, &sums));
        (ranges, sums, unmet)
    }

    /// Adds the results of all shards to the record of a commit, if they are small and the budget has room.
    fn retain_results(
        &mut self,
        commit: &Commit,
        others: &[PartResults],
        reads: &[Option<VersionedValue>],
        ranges: &[RangePart],
    ) {
        let own = PartResults {
            shard: commit.home,
            reads: reads.to_vec(),
            ranges: ranges.to_vec(),
        };
        let all: Arc<[_]> = others.iter().cloned().chain([own]).collect();
        let bytes = results_bytes(&all);
        if !Limit::RetainedResultBytes.is_exceeded_by(bytes)
            && self.outcomes.has_room_for_results(bytes)
        {
            self.outcomes.set_results(commit.transaction, all);
        }
    }

    pub(super) fn resolve(&mut self, resolve: &Resolve) -> Reply {
        if let Some(reply) = self.resolved_earlier(resolve) {
            return reply;
        }
        let has_room = [Lifetime::Retained, Lifetime::Short]
            .into_iter()
            .all(|lifetime| self.outcomes.has_room(record_bytes(0), lifetime));
        let lifetime = match resolve.scope {
            // Refused transactions may come at any rate, and their locks must be released. So while the table of
            // attempts has room, record their aborts there instead of using the reserve (I15).
            ResolveScope::Attempt { attempt, expires } if !has_room && !self.attempts.is_full() => {
                self.attempts.insert_finalized(attempt, expires);
                return Reply::Decided(Box::new(HomeDecision::AttemptAborted));
            }
            ResolveScope::Attempt { .. } => Lifetime::Short,
            ResolveScope::Transaction {
                retain_outcome: true,
                ..
            } if resolve.digest.is_none() => Lifetime::AbortedById,
            ResolveScope::Transaction { retain_outcome, .. } => {
                Lifetime::of_outcome(retain_outcome)
            }
        };
        self.abort(resolve, lifetime)
    }

    pub(super) fn legacy_resolve(&mut self, resolve: &Resolve) -> Reply {
        self.resolved_earlier(resolve)
            .unwrap_or_else(|| self.abort(resolve, Lifetime::Short))
    }

    /// The reply to a `Resolve` that needs no new record.
    fn resolved_earlier(&mut self, resolve: &Resolve) -> Option<Reply> {
        let transaction = resolve.transaction;
        let digest = resolve.digest;
        let (attempt, expires) = match &resolve.scope {
            ResolveScope::Attempt { attempt, expires } => (Some(*attempt), *expires),
            ResolveScope::Transaction { expires, .. } => (None, *expires),
        };
        if let Some(reply) = self.existing_decision(transaction, attempt, digest, expires) {
            return Some(reply);
        }
        // A commit that participants have not finalized has a record. Without one the attempt has
        // not committed, or every participant has finalized. The expired attempt needs no record to
        // stay aborted.
        (attempt.is_some() && self.clock > expires).then(|| self.expired())
    }

    /// Records the abort of an undecided attempt or transaction, if there is room for it.
    fn abort(&mut self, resolve: &Resolve, lifetime: Lifetime) -> Reply {
        let transaction = resolve.transaction;
        let digest = resolve.digest;
        if !self.outcomes.has_room(record_bytes(0), lifetime) {
            return Reply::Refused(Refusal::Overloaded);
        }
        Reply::Decided(Box::new(match &resolve.scope {
            ResolveScope::Attempt { attempt, expires } => {
                self.outcomes.record_aborted_attempt(
                    transaction,
                    *attempt,
                    self.to_steady_time(*expires),
                    self.steady_time(),
                );
                HomeDecision::AttemptAborted
            }
            ResolveScope::Transaction {
                retain_outcome,
                expires,
                checks,
            } => {
                self.outcomes.record_abort(
                    transaction,
                    digest,
                    *retain_outcome,
                    self.to_steady_time(*expires),
                    self.steady_time(),
                );
                let mut failed = self.failed_checks(checks);
                // The version of a key that is exclusively locked, or due, may be about to change (I3).
                failed.retain(|FailedCheck { key, .. }| {
                    let is_due =
                        (self.entries.get(key)).is_some_and(|it| it.is_due(self.steady_time()));
                    !is_due && self.locks.exclusive_holder(key).is_none()
                });
                self.note_failure(transaction, &failed, &[]);
                // Later attempts are aborted. An earlier commit may have been removed from the
                // records.
                if self.clock > *expires {
                    return self.expired();
                }
                HomeDecision::Aborted { failed }
            }
        }))
    }

    pub(super) fn forget(&mut self, forget: &Forget) -> Reply {
        for part in &forget.finalized {
            let FinalizedPart {
                transaction,
                attempt,
                shard,
            } = *part;
            self.outcomes.mark_finalized(transaction, attempt, shard);
        }
        let mut unknown = Vec::new();
        for transaction in &forget.acknowledged {
            if !self.outcomes.mark_acknowledged(*transaction) {
                unknown.push(*transaction);
            }
        }
        if self.outcomes.room.is_none() {
            return Reply::Ack;
        }
        Reply::Ack.with(ReplyExtension::Unknown(unknown))
    }

    /// The status of a transaction; `None` if this shard does not know it. Only the home knows
    /// about a commit, so "committed" outweighs the answers of other shards.
    pub fn transaction_status(&self, transaction: TransactionId) -> Option<TransactionStatus> {
        self.outcomes.status(transaction).or_else(|| {
            self.attempts
                .has_prepared(transaction)
                .then_some(TransactionStatus::InProgress)
        })
    }

    /// The transactions that were committed here at log time `not_after` or earlier and that some
    /// participants may not have finalized, ordered by id. At most `limit` per participant.
    pub fn unfinalized(&self, not_after: LogTime, limit: usize) -> Vec<UnfinalizedCommit> {
        let all = self.outcomes.unfinalized(self.to_steady_time(not_after));
        let all = all.map(|commit| UnfinalizedCommit {
            expires: self.to_log_time(commit.expires),
            ..commit
        });
        take_per_shard(all, limit, |commit| &commit.shards)
    }
}

fn record_kind(commit: &Commit) -> RecordKind {
    if commit.participants.is_empty() {
        return RecordKind::Local;
    }
    RecordKind::Committed(
        commit.attempt,
        commit.participants.iter().map(|part| part.shard).collect(),
    )
}

/// The only result of a transaction within one shard, if it is as short as an integer. A retried addition thus
/// gets its sum again without an [`Extension`], and even if the budget has no room for results.
fn retained_result(
    commit: &Commit,
    results: &[Option<VersionedValue>],
) -> Option<Box<VersionedValue>> {
    let [Some(result)] = results else { return None };
    let is_update = commit.participants.is_empty() && commit.part.reads.is_empty();
    (is_update && result.value.len() <= INTEGER_BYTES_MAX).then(|| Box::new(result.clone()))
}
