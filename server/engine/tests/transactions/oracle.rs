//! The oracle: checks every command, reply and outcome against a serial execution.
//!
//! It applies each transaction as a whole to a plain map at the moment when its home commits it.
//! All reads, checks and versions must match this serial execution. Since each commit lies between
//! the start of its transaction and the response, the order is also strict.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use trandb_common::{Key, Value, Version};
use trandb_engine::{
    AttemptId, Command, Commit, Decision, Digest, FailedCheck, HomeDecision, Mutation,
    PartVersions, ReadReply, Refusal, Reply, ResolveScope, Shard, ShardId, TransactionId,
    TransactionOps, TransactionOutcome, ValidTransaction, VersionedValue,
};

use super::keys::name;

/// The invariants of the protocol, numbered as in the crate's documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Invariant {
    SingleDecision = 1,
    OnlyDecisionsAreFinalized = 2,
    LocksHold = 3,
    PlaceInOrder = 4,
    FinalizedIsRemembered = 5,
    OutcomesAreTrue = 7,
    NothingRemains = 9,
    VersionsNameValues = 10,
}

/// The number of attempt ids reserved for each client.
pub(crate) const ATTEMPTS_EACH: u128 = 10;

pub(crate) fn client_of(attempt: AttemptId) -> usize {
    usize::try_from(attempt.0 / ATTEMPTS_EACH).expect("few clients") - 1
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Vote {
    part: Arc<TransactionOps>,
    reads: Vec<Option<VersionedValue>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct CommittedTransaction {
    attempt: AttemptId,
    digest: Digest,
    versions: BTreeMap<Key, Option<Version>>,
    reads: BTreeMap<Key, Option<VersionedValue>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(crate) struct Oracle {
    values: BTreeMap<Key, VersionedValue>,
    versions: BTreeMap<(ShardId, Version), Value>,
    votes: BTreeMap<(AttemptId, ShardId), Vote>,
    finalized: BTreeSet<(AttemptId, ShardId)>,
    /// The attempts whose `Commit` is on its way or applied.
    sent_commits: BTreeSet<AttemptId>,
    commits: BTreeMap<TransactionId, CommittedTransaction>,
    /// The attempts and transactions that the home has reported as aborted.
    aborted_attempts: BTreeSet<AttemptId>,
    aborted_transactions: BTreeSet<TransactionId>,
    /// The clients that were told "not committed", and the transactions that were reported as
    /// conflicts.
    told_not_committed: BTreeSet<usize>,
    told_conflict: BTreeSet<TransactionId>,
    violations: BTreeMap<Invariant, String>,
}

impl Oracle {
    pub(crate) fn violations(&self) -> &BTreeMap<Invariant, String> {
        &self.violations
    }

    /// The value of `key` in the serial execution.
    pub(crate) fn value(&self, key: &Key) -> Option<VersionedValue> {
        self.values.get(key).cloned()
    }

    fn require(&mut self, holds: bool, invariant: Invariant, why: impl FnOnce() -> String) {
        if !holds {
            self.violations.entry(invariant).or_insert_with(why);
        }
    }

    fn winner(&self, transaction: TransactionId) -> Option<AttemptId> {
        self.commits.get(&transaction).map(|win| win.attempt)
    }

    fn write(&mut self, shard: ShardId, write: &Mutation, version: Version) -> Option<Version> {
        let Some(value) = write.value() else {
            self.values.remove(write.key());
            return None;
        };
        let found = VersionedValue {
            value: value.clone(),
            version,
        };
        self.values.insert(write.key().clone(), found);
        let known = self.versions.insert((shard, version), value.clone());
        self.require(known.is_none(), Invariant::VersionsNameValues, || {
            format!("{version} was assigned twice")
        });
        Some(version)
    }

    /// Checks a reply. `body` is the body of the command's transaction.
    pub(crate) fn observe_reply(
        &mut self,
        shard: ShardId,
        command: &Command,
        reply: &Reply,
        body: &ValidTransaction,
    ) {
        match (command, reply) {
            (Command::Put { key, value, .. }, Reply::Written(version)) => {
                let (key, value) = (key.clone(), value.clone());
                self.write(shard, &Mutation::Put { key, value }, *version);
            }
            (Command::Prepare(prepare), Reply::VoteYes { reads, .. }) => {
                let place = (prepare.attempt, shard);
                let late = self.finalized.contains(&place);
                self.require(!late, Invariant::FinalizedIsRemembered, || {
                    format!("{:?} was prepared after it was finalized", prepare.attempt)
                });
                let vote = Vote {
                    part: Arc::clone(&prepare.part),
                    reads: reads.clone(),
                };
                let before = self.votes.insert(place, vote.clone());
                self.require(
                    before.is_none_or(|before| before == vote),
                    Invariant::LocksHold,
                    || {
                        format!(
                            "{:?} votes yes twice with different results",
                            prepare.attempt
                        )
                    },
                );
            }
            (Command::Prepare(_), Reply::VoteNo { failed }) => self.check_failed_checks(failed),
            (Command::Commit(commit), Reply::Decided(decided)) => {
                if let HomeDecision::Aborted { failed } = &**decided {
                    self.check_failed_checks(failed);
                }
                if let HomeDecision::Committed {
                    reads: Some(reads),
                    versions,
                    ..
                } = &**decided
                {
                    self.commit(shard, commit, reads, versions, body);
                }
                self.decided(commit.transaction, Some(commit.attempt), decided);
            }
            (Command::Commit(commit), Reply::Refused(refusal)) => {
                self.refused(commit.transaction, commit.attempt, *refusal);
            }
            (Command::Resolve(resolve), reply) => {
                let attempt = match resolve.scope {
                    ResolveScope::Attempt { attempt, .. } => Some(attempt),
                    ResolveScope::Transaction { .. } => None,
                };
                if let Reply::Decided(decided) = reply
                    && let HomeDecision::Aborted { failed } = &**decided
                {
                    self.check_failed_checks(failed);
                }
                match (reply, attempt) {
                    (Reply::Decided(decided), _) => {
                        self.decided(resolve.transaction, attempt, decided);
                    }
                    (Reply::Refused(refusal), Some(attempt)) => {
                        self.refused(resolve.transaction, attempt, *refusal);
                    }
                    // The late abort is refused, but recorded.
                    (Reply::Refused(Refusal::Expired { .. }), None)
                        if self.winner(resolve.transaction).is_none() =>
                    {
                        self.aborted_transactions.insert(resolve.transaction);
                    }
                    _ => {}
                }
            }
            (Command::Finalize(finalize), Reply::Finalized) => {
                self.finalize(shard, finalize.attempt, finalize.decision);
            }
            _ => {}
        }
    }

    /// Checks that each reported failure matches the current value.
    fn check_failed_checks(&mut self, failed: &[FailedCheck]) {
        for check in failed {
            let actual = self.values.get(&check.key).map(|found| found.version);
            let right = check.actual == actual && check.expected != actual;
            self.require(right, Invariant::LocksHold, || {
                format!("a check of {} finds {:?}", name(&check.key), check.actual)
            });
        }
    }

    /// Applies a committed transaction to the map.
    fn commit(
        &mut self,
        home: ShardId,
        commit: &Commit,
        home_reads: &[Option<VersionedValue>],
        versions: &[PartVersions],
        body: &ValidTransaction,
    ) {
        let attempt = commit.attempt;
        let transaction = commit.transaction;
        self.require(
            !self.commits.contains_key(&transaction)
                && !self.aborted_attempts.contains(&attempt)
                && !self.aborted_transactions.contains(&transaction),
            Invariant::SingleDecision,
            || format!("{attempt:?} is committed after an abort"),
        );
        self.require(
            !self.told_not_committed.contains(&client_of(attempt))
                && !self.told_conflict.contains(&transaction),
            Invariant::OutcomesAreTrue,
            || format!("{attempt:?} is committed, but its client was told otherwise"),
        );
        let mut parts = vec![(home, commit.part.clone(), home_reads.to_vec())];
        for participant in &commit.participants {
            let place = (attempt, participant.shard);
            let vote = self.votes.get(&place).cloned();
            let held = vote.is_some() && !self.finalized.contains(&place);
            self.require(held, Invariant::PlaceInOrder, || {
                format!("{place:?} holds no locks when its home commits")
            });
            if let Some(vote) = vote {
                parts.push((participant.shard, vote.part, vote.reads));
            }
        }
        let mut win = CommittedTransaction {
            attempt,
            digest: commit.digest,
            versions: BTreeMap::new(),
            reads: BTreeMap::new(),
        };
        for (_, part, reads) in &parts {
            for check in &part.checks {
                let actual = self.values.get(&check.key).map(|found| found.version);
                self.require(actual == check.version, Invariant::PlaceInOrder, || {
                    let key = name(&check.key);
                    format!("the check of {key} does not hold when {attempt:?} commits")
                });
            }
            win.reads
                .extend(part.reads.iter().cloned().zip(reads.iter().cloned()));
        }
        for key in &body.operations().reads {
            let right = win.reads.get(key) == Some(&self.values.get(key).cloned());
            self.require(right, Invariant::PlaceInOrder, || {
                let key = name(key);
                format!("{attempt:?} read a wrong value of {key}")
            });
        }
        for (shard, part, _) in &parts {
            let given = versions.iter().find(|given| given.shard == *shard);
            for (index, write) in part.writes.iter().enumerate() {
                let version = given.expect("a version for each part").version_of(index);
                let version = self.write(*shard, write, version);
                win.versions.insert(write.key().clone(), version);
            }
        }
        let whole = body
            .operations()
            .changed()
            .all(|key| win.versions.contains_key(key));
        self.require(whole, Invariant::PlaceInOrder, || {
            format!("{attempt:?} commits only a part of its transaction")
        });
        self.commits.entry(transaction).or_insert(win);
    }

    /// Checks a decision reported by the home.
    fn decided(
        &mut self,
        transaction: TransactionId,
        attempt: Option<AttemptId>,
        decided: &HomeDecision,
    ) {
        let winner = self.winner(transaction);
        let agrees = match decided {
            HomeDecision::Committed { attempt, .. } => winner == Some(*attempt),
            HomeDecision::AttemptAborted => attempt.is_some() && winner != attempt,
            HomeDecision::Aborted { .. } => winner.is_none(),
        };
        self.require(agrees, Invariant::SingleDecision, || {
            format!("{transaction:?}, {attempt:?}: {decided:?}, but {winner:?} won")
        });
        match decided {
            HomeDecision::Committed { .. } => {}
            HomeDecision::AttemptAborted => self.aborted_attempts.extend(attempt),
            HomeDecision::Aborted { .. } => {
                self.aborted_transactions.insert(transaction);
            }
        }
    }

    fn refused(&mut self, transaction: TransactionId, attempt: AttemptId, refusal: Refusal) {
        if matches!(refusal, Refusal::Expired { .. } | Refusal::IdReused)
            && self.winner(transaction) != Some(attempt)
        {
            self.aborted_attempts.insert(attempt);
        }
    }

    fn finalize(&mut self, shard: ShardId, attempt: AttemptId, decision: Decision) {
        let won = self.commits.values().any(|win| win.attempt == attempt);
        // A missing winner was finalized earlier, so this finalize has no effect.
        let again = self.finalized.contains(&(attempt, shard));
        let right = again || won == (decision == Decision::Commit);
        self.require(right, Invariant::OnlyDecisionsAreFinalized, || {
            format!("{attempt:?} is finalized at {shard} as {decision:?}: won: {won}")
        });
        self.finalized.insert((attempt, shard));
    }

    /// Checks that a `Finalize` matches the home's decision, if there can be one (I2).
    pub(crate) fn observe_send(
        &mut self,
        transaction: TransactionId,
        shard: ShardId,
        command: &Command,
    ) {
        if let Command::Commit(commit) = command {
            self.sent_commits.insert(commit.attempt);
        }
        let Command::Finalize(finalize) = command else {
            return;
        };
        let attempt = finalize.attempt;
        let winner = self.winner(transaction);
        let decided = match finalize.decision {
            Decision::Commit => winner == Some(attempt),
            // A later commit of the attempt violates I1.
            Decision::Abort if !self.sent_commits.contains(&attempt) => {
                self.aborted_attempts.insert(attempt);
                true
            }
            Decision::Abort => {
                self.aborted_attempts.contains(&attempt)
                    || self.aborted_transactions.contains(&transaction)
                    || winner.is_some_and(|winner| winner != attempt)
                    // A removed record was finalized everywhere, so this finalize has no effect.
                    || self.finalized.contains(&(attempt, shard))
            }
        };
        self.require(decided, Invariant::OnlyDecisionsAreFinalized, || {
            format!("{attempt:?} is finalized without its home's decision")
        });
    }

    /// Records that a gate has kept a `Commit` out of the log.
    pub(crate) fn observe_turned_away(&mut self, attempt: AttemptId) {
        self.sent_commits.remove(&attempt);
    }

    /// Checks the current state: every key without an exclusive lock has its value from the map,
    /// and every lock belongs to a prepared attempt.
    pub(crate) fn check_reads(&mut self, shard: ShardId, state: &Shard, keys: &[Key]) {
        for key in keys {
            match state.read(key) {
                ReadReply::Expiring(..) => unreachable!("only puts and deletes are sent"),
                ReadReply::Done(found) => {
                    let right = found.as_ref() == self.values.get(key);
                    self.require(right, Invariant::LocksHold, || {
                        format!("a read of {} finds {found:?}", name(key))
                    });
                }
                ReadReply::Locked(holder) => {
                    let place = (holder, shard);
                    let waits = self.votes.contains_key(&place) && !self.finalized.contains(&place);
                    self.require(waits, Invariant::FinalizedIsRemembered, || {
                        format!(
                            "{} is locked by {holder:?}, which is not prepared",
                            name(key)
                        )
                    });
                }
            }
        }
    }

    /// Checks the outcome that a client receives.
    pub(crate) fn observe_outcome(
        &mut self,
        client: usize,
        transaction: TransactionId,
        body: &ValidTransaction,
        outcome: &TransactionOutcome,
    ) {
        let win = self.commits.get(&transaction).cloned();
        let by_client = win
            .as_ref()
            .is_some_and(|win| client_of(win.attempt) == client);
        let right = match outcome {
            TransactionOutcome::Inapplicable { .. } => {
                unreachable!("only puts and deletes are sent")
            }
            TransactionOutcome::Committed {
                versions, reads, ..
            } => {
                let operations = body.operations();
                win.is_some_and(|win| {
                    let same_body =
                        win.digest == body.digest() || (by_client && win.digest == Digest::NONE);
                    let given = operations
                        .changed()
                        .map(|key| win.versions.get(key).copied());
                    let given: Option<Vec<_>> = given.collect();
                    let found = operations
                        .reads
                        .iter()
                        .map(|key| win.reads.get(key).cloned());
                    let found: Option<Vec<_>> = found.collect();
                    same_body
                        && given.as_ref() == Some(versions)
                        && reads
                            .as_ref()
                            .is_none_or(|reads| found.as_ref() == Some(reads))
                })
            }
            TransactionOutcome::Conflict { .. }
            | TransactionOutcome::TooMuchRead { .. }
            | TransactionOutcome::TooManyKeys { .. } => {
                self.told_conflict.insert(transaction);
                win.is_none()
            }
            TransactionOutcome::NotCommitted(_) | TransactionOutcome::IdReused => {
                self.told_not_committed.insert(client);
                !by_client
            }
            TransactionOutcome::Unknown => true,
        };
        self.require(right, Invariant::OutcomesAreTrue, || {
            format!("client {client} is told {outcome:?}")
        });
    }

    /// Reports a violation found by another check.
    pub(crate) fn report(&mut self, invariant: Invariant, why: String) {
        self.require(false, invariant, || why);
    }
}
