//! The invariants of two-phase commit, numbered as in the crate's documentation.
//!
//! The model carries out each transaction as a whole when its home commits it (I4). Each commit lies between the start
//! of its transaction and the response, so this serial order is also strict.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use trandb_common::Version;
use trandb_engine::{
    AttemptId, Command, Commit, Decision, Digest, HomeDecision, LogTime, PartVersions, Refusal,
    Reply, ReplyExtension, Resolve, ResolveScope, ShardId, Transaction, TransactionId,
    TransactionOutcome, VersionedValue,
};
use trandb_model::spec::Now;

use super::{
    World, client_of,
    contents::{Contents, between},
};

#[derive(Debug, Clone, Hash)]
pub(super) struct CommittedTransaction {
    attempt: AttemptId,
    digest: Digest,
    time: LogTime,
    /// The contents just before the commit.
    pub(super) before: Contents,
    /// The version of each write.
    versions: Vec<Option<Version>>,
}

#[derive(Debug, Clone, Hash, Default)]
pub(super) struct Oracle {
    pub(super) commits: BTreeMap<TransactionId, Arc<CommittedTransaction>>,
    versions: BTreeSet<(ShardId, Version)>,
    /// The reads of each yes vote.
    votes: BTreeMap<(AttemptId, ShardId), Arc<[Option<VersionedValue>]>>,
    finalized: BTreeSet<(AttemptId, ShardId)>,
    /// The attempts whose `Commit` is on its way or applied.
    sent_commits: BTreeSet<AttemptId>,
    /// The attempts and transactions that the home has reported as aborted.
    aborted_attempts: BTreeSet<AttemptId>,
    aborted_transactions: BTreeSet<TransactionId>,
    /// The clients that were told "not committed", and the transactions that were reported as conflicts.
    told_not_committed: BTreeSet<usize>,
    told_conflict: BTreeSet<TransactionId>,
}

impl World {
    /// The time from the first start of a transaction until `end`.
    fn since_start(&self, id: TransactionId, end: LogTime) -> Now {
        let first = self
            .clients
            .iter()
            .find(|client| client.transaction.id == id);
        between(first.expect("started").began, end)
    }

    /// Checks the reply to a command of a client's transaction. Returns whether the command has committed it.
    pub(super) fn judge_reply(
        &mut self,
        client: usize,
        shard: ShardId,
        command: &Command,
        reply: &Reply,
    ) -> bool {
        let transaction = Arc::clone(&self.clients[client].transaction);
        if let Reply::Detailed(_, details) = reply
            && let ReplyExtension::Failed(unmet) = &**details
        {
            let now = self.since_start(transaction.id, self.now);
            self.contents
                .judge_unmet(&transaction.body, unmet, &self.seen, now);
        }
        let mut has_committed = false;
        match (command.unstamped(), reply.plain()) {
            (_, Reply::VoteNo { failed }) => self.contents.judge_failed(failed),
            (command, Reply::Decided(decided)) => match (command, &**decided) {
                (_, HomeDecision::Aborted { failed }) => self.contents.judge_failed(failed),
                (
                    Command::Commit(commit),
                    HomeDecision::Committed {
                        attempt, versions, ..
                    },
                ) if self.oracle.winner(transaction.id) != Some(*attempt) => {
                    self.commit(&transaction, commit, versions);
                    has_committed = true;
                }
                _ => {}
            },
            _ => {}
        }
        self.oracle
            .observe_reply(shard, command.unstamped(), reply.plain());
        has_committed
    }

    fn commit(
        &mut self,
        Transaction { id, body, .. }: &Transaction,
        commit: &Commit,
        versions: &[PartVersions],
    ) {
        let (oracle, attempt) = (&self.oracle, commit.attempt);
        assert!(
            !oracle.commits.contains_key(id),
            "I1: {id} is committed by {attempt:?} and by {:?}",
            oracle.winner(*id)
        );
        let is_aborted =
            oracle.aborted_attempts.contains(&attempt) || oracle.aborted_transactions.contains(id);
        assert!(!is_aborted, "I1: {attempt:?} is committed after an abort");
        let is_denied = oracle.told_not_committed.contains(&client_of(attempt))
            || oracle.told_conflict.contains(id);
        assert!(
            !is_denied,
            "I7: {attempt:?} is committed, but its client was told otherwise"
        );
        for participant in &commit.participants {
            let shard = participant.shard;
            assert!(
                oracle.holds_locks(attempt, shard),
                "I4: {attempt:?} holds no locks at {shard} when its home commits"
            );
        }
        let (before, now) = (self.contents.clone(), self.since_start(*id, self.now));
        let written = self
            .contents
            .commit(body, versions, self.count, &self.seen, now);
        for (shard, version) in written.iter().flatten() {
            self.oracle.observe_version(*shard, *version);
        }
        let versions = written
            .iter()
            .map(|write| write.map(|(_, version)| version))
            .collect();
        let committed = CommittedTransaction {
            attempt,
            digest: commit.digest,
            time: self.now,
            before,
            versions,
        };
        self.oracle.commits.insert(*id, Arc::new(committed));
    }

    /// Checks that the outcome which a client receives is true (I7).
    pub(super) fn judge_outcome(&mut self, client: usize, outcome: &TransactionOutcome) {
        let Transaction { id, body, .. } = &*self.clients[client].transaction;
        let commit = self.oracle.commits.get(id);
        let is_own = commit.is_some_and(|commit| client_of(commit.attempt) == client);
        let is_true = match outcome {
            TransactionOutcome::Committed {
                versions,
                reads,
                ranges,
            } => commit.is_some_and(|commit| {
                let has_same_body =
                    commit.digest == body.digest() || (is_own && commit.digest == Digest::NONE);
                if has_same_body && let Some(reads) = reads {
                    let first = self
                        .clients
                        .iter()
                        .find(|client| client.transaction.id == *id);
                    let now = between(first.expect("started").began, commit.time);
                    commit
                        .before
                        .assert_results(body, reads, ranges, &mut self.seen, now);
                }
                has_same_body && *versions == commit.versions
            }),
            TransactionOutcome::Conflict { .. }
            | TransactionOutcome::TooMuchRead { .. }
            | TransactionOutcome::TooManyKeys { .. } => {
                self.oracle.told_conflict.insert(*id);
                commit.is_none()
            }
            TransactionOutcome::NotCommitted(_)
            | TransactionOutcome::IdReused
            | TransactionOutcome::Inapplicable { .. } => {
                self.oracle.told_not_committed.insert(client);
                !is_own
            }
            TransactionOutcome::Unknown => true,
        };
        assert!(is_true, "I7: client {client} is told {outcome:?}");
    }
}

impl Oracle {
    fn winner(&self, transaction: TransactionId) -> Option<AttemptId> {
        self.commits.get(&transaction).map(|commit| commit.attempt)
    }

    pub(super) fn holds_locks(&self, attempt: AttemptId, shard: ShardId) -> bool {
        self.votes.contains_key(&(attempt, shard)) && !self.finalized.contains(&(attempt, shard))
    }

    pub(super) fn observe_version(&mut self, shard: ShardId, version: Version) {
        assert!(
            self.versions.insert((shard, version)),
            "I10: {version} was assigned twice"
        );
    }

    fn observe_reply(&mut self, shard: ShardId, command: &Command, reply: &Reply) {
        match (command, reply) {
            (Command::Prepare(prepare), Reply::VoteYes { reads, .. }) => {
                let place = (prepare.attempt, shard);
                assert!(
                    !self.finalized.contains(&place),
                    "I5: {place:?} was prepared after it was finalized"
                );
                let before = self.votes.insert(place, reads.as_slice().into());
                assert!(
                    before.is_none_or(|before| *before == **reads),
                    "I3: {place:?} votes twice with different results"
                );
            }
            (Command::Commit(commit), _) => {
                self.observe_answer(commit.transaction, Some(commit.attempt), reply);
            }
            (
                Command::Resolve(Resolve {
                    transaction, scope, ..
                }),
                _,
            ) => {
                let attempt = match scope {
                    ResolveScope::Attempt { attempt, .. } => Some(*attempt),
                    ResolveScope::Transaction { .. } => None,
                };
                self.observe_answer(*transaction, attempt, reply);
            }
            (Command::Finalize(finalize), Reply::Finalized) => {
                let (attempt, decision) = (finalize.attempt, finalize.decision);
                let has_won = self
                    .commits
                    .values()
                    .any(|commit| commit.attempt == attempt);
                // A second finalize has no effect.
                let is_first = self.finalized.insert((attempt, shard));
                assert!(
                    !is_first || has_won == (decision == Decision::Commit),
                    "I2: {attempt:?} is finalized at {shard} as {decision:?}"
                );
            }
            _ => {}
        }
    }

    /// Checks the answer of a home about an attempt, or about a whole transaction.
    fn observe_answer(
        &mut self,
        transaction: TransactionId,
        attempt: Option<AttemptId>,
        reply: &Reply,
    ) {
        let winner = self.winner(transaction);
        let agrees = match (reply, attempt) {
            (Reply::Decided(decided), _) => match &**decided {
                HomeDecision::Committed { attempt, .. } => winner == Some(*attempt),
                HomeDecision::AttemptAborted => {
                    self.aborted_attempts.extend(attempt);
                    attempt.is_some() && winner != attempt
                }
                HomeDecision::Aborted { .. } => {
                    self.aborted_transactions.insert(transaction);
                    winner.is_none()
                }
            },
            (Reply::Refused(Refusal::Expired { .. } | Refusal::IdReused), Some(_)) => {
                self.aborted_attempts
                    .extend(attempt.filter(|_| winner != attempt));
                true
            }
            // The late abort is refused, but recorded.
            (Reply::Refused(Refusal::Expired { .. }), None) => {
                self.aborted_transactions
                    .extend(winner.is_none().then_some(transaction));
                true
            }
            _ => true,
        };
        assert!(
            agrees,
            "I1: {transaction:?}, {attempt:?}: {reply:?}, but {winner:?} won"
        );
    }

    /// Checks that a `Finalize` matches the home's decision, if there can be one (I2).
    pub(super) fn observe_send(
        &mut self,
        transaction: TransactionId,
        shard: ShardId,
        command: &Command,
    ) {
        if let Command::Commit(commit) = command.unstamped() {
            self.sent_commits.insert(commit.attempt);
        }
        let Command::Finalize(finalize) = command.unstamped() else {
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
        assert!(
            decided,
            "I2: {attempt:?} is finalized without its home's decision"
        );
    }

    /// Records that a `Commit` was kept out of the log.
    pub(super) fn observe_not_logged(&mut self, attempt: AttemptId) {
        self.sent_commits.remove(&attempt);
    }
}
