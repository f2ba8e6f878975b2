//! The coordinator: carries one transaction through two-phase commit.
//!
//! A pure state machine. [`Input`] reports an event with its time, [`Effect`] requests an action.
//! The driver provides time, attempt ids, waiting and jitter. A coordinator may disappear after any
//! step: a [`Resolver`](crate::Resolver) completes the attempts that it leaves prepared.
//!
//! | state | input | sent | next |
//! |---|---|---|---|
//! | – | [`start`](Coordinator::start), one shard | `Commit` | committing |
//! | – | `start`, several shards | `Prepare` to all but the home | preparing |
//! | preparing | last vote: all yes | `Commit` | committing |
//! | preparing | last vote: a no, or a permanent refusal | `Finalize` (abort); `Resolve` of the transaction | resolving |
//! | preparing | last vote: busy, with a client's id | `Finalize` (abort); `Resolve` of the attempt | resolving |
//! | preparing | last vote: busy without one, or turned away | `Finalize` (abort); `RetryLater` | backing off |
//! | preparing | last vote: otherwise; or `Timeout` | `Finalize` (abort); `Resolve` of the attempt | resolving |
//! | committing | committed by this attempt | outcome; `Finalize` (commit) | finalizing |
//! | committing | any other decision | outcome or `RetryLater`; `Finalize` (abort) | done, backing off |
//! | committing | busy, one shard | `RetryLater` | backing off |
//! | committing | turned away | `Finalize` (abort); `RetryLater` | backing off |
//! | committing | not logged, several shards | `Finalize` (abort); `Resolve` of the attempt | resolving |
//! | committing | expired | outcome or `RetryLater`; `Finalize` (abort) | done, backing off |
//! | committing | too much was read, or a write does not apply | `Resolve` of the transaction | resolving |
//! | committing | anything else, or `Timeout` | `Resolve` of the attempt | resolving |
//! | resolving | committed by this attempt | outcome; `Finalize` (commit) | finalizing |
//! | resolving | any other decision | outcome or `RetryLater`; `Finalize` (abort) | done, backing off |
//! | resolving | the `Commit` was not logged, several shards | `Finalize` (abort) | resolving |
//! | resolving | no room for the abort of the transaction | `Resolve` of the attempt | resolving |
//! | resolving | the home is splitting, or has split | `Resolve` of the attempt | resolving |
//! | resolving | no decision available | outcome | done |
//! | backing off | `Retry` | as `start` | as `start` |
//! | backing off | `ChecksFailed`, `TooManyKeys`, `TooMuchRead` | outcome, or `Resolve` of the transaction | done, resolving |
//! | backing off | `ShardDown` | outcome, or `Resolve` of the attempt | done, resolving |
//! | backing off | `Timeout` | outcome, or `Resolve` of the attempt | done, resolving |
//! | finalizing | last `Finalized` | `Forget` to the home | done |
//!
//! `RetryLater` is requested only before `Timeout`, and only if nothing of the attempt remains.
//! Otherwise the client is answered at once.
//!
//! # Evidence for each outcome
//!
//! - **Committed**: the home has said so.
//! - **Not committed** (I7): the home has recorded the abort, or no `Commit` of the attempt can
//!   have entered the home's log. A proposal that was refused before it entered a log is not
//!   committed and never will be ([`SendFailure::NotLogged`]).
//! - **Unknown**: a `Commit` entered the log, its result was lost, and the home could not be asked
//!   ([`SendFailure::Unknown`]).
//!
//! A coordinator that gives up frees its locks at once, so a home that is down keeps no other shard locked. But once a
//! `Commit` may be in the log, only the home's decision is finalized (I2). The coordinator then asks the home to record
//! the abort first. Without a reply it leaves the attempt to a resolver.

mod abort_reason;
mod commands;
mod results;
mod votes;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use trandb_common::limits::{ATTEMPT_GRACE, TRANSACTION_TIMEOUT_DEFAULT};

use self::{
    abort_reason::AbortReason,
    results::{Results, committed_outcome, parts_at_commit},
};
use crate::{
    AttemptId, Call, Decision, Digest, Effect, FailedPredicate, HomeDecision, Input, Layout,
    LogTime, NotCommittedReason, PartVersions, Refusal, Reply, ReplyExtension, SendFailure,
    ShardId, Step, Ticket, Transaction, TransactionOps, TransactionOutcome, ValidTransaction,
    Waiter,
    contention::gate::{COMMIT_WAIT_MAX, PREPARE_WAIT_MAX},
};

/// The operations on the keys of each shard.
type Parts = BTreeMap<ShardId, Arc<TransactionOps>>;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum State {
    Preparing {
        pending: BTreeSet<ShardId>,
        votes: Vec<PartVersions>,
        /// The most severe reason among the votes so far.
        abort_reason: Option<AbortReason>,
    },
    Committing,
    Resolving(AbortReason),
    /// Waiting for `Retry`. With `keep_attempt` the same attempt continues.
    BackingOff {
        keep_attempt: bool,
    },
    Finalizing {
        pending: BTreeSet<ShardId>,
        finalized: Vec<ShardId>,
    },
    Done,
}

/// The coordinator of one transaction.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Coordinator {
    transaction: Transaction,
    digest: Digest,
    home: ShardId,
    shards: Layout,
    parts: Parts,
    /// The time from the start of an attempt to its expiry.
    attempt_ttl: Duration,
    /// The time of the first attempt: the transaction's age in lock queues.
    started: LogTime,
    /// The latest time seen in an input or a reply.
    clock: LogTime,
    attempt: AttemptId,
    expires: LogTime,
    state: State,
    results: Results,
    /// The participants that may hold locks of the attempt, and have not been sent a decision.
    locked: BTreeSet<ShardId>,
    /// Whether a `Commit` of the attempt may be in the home's log.
    commit_in_log: bool,
    /// Whether the client's timeout has passed.
    timed_out: bool,
    /// Whether any attempt has reached the home, or sent it a `Resolve`.
    has_asked_home: bool,
}

impl Coordinator {
    /// Creates the coordinator of `transaction` among `shards` and returns its first effects.
    ///
    /// `attempt` must be unused. `timeout` starts at `now` and determines the expiry of the
    /// attempt; the driver measures it and reports [`Input::Timeout`].
    pub fn start(
        transaction: Transaction,
        shards: impl Into<Layout>,
        attempt: AttemptId,
        timeout: Duration,
        now: LogTime,
    ) -> (Self, Vec<Effect>) {
        let mut coordinator = Self::paused(transaction, shards, attempt, timeout, now);
        let effects = coordinator.begin_attempt(attempt, now);
        (coordinator, effects)
    }

    /// Like [`start`](Self::start), but sends nothing yet: the coordinator is in the state after
    /// [`Effect::RetryLater`].
    pub fn paused(
        transaction: Transaction,
        shards: impl Into<Layout>,
        attempt: AttemptId,
        timeout: Duration,
        now: LogTime,
    ) -> Self {
        let (shards, attempt_ttl) = (shards.into(), timeout.saturating_add(ATTEMPT_GRACE));
        Self {
            digest: transaction.digest(),
            home: transaction.body.home(shards),
            shards,
            parts: transaction.body.parts(shards),
            transaction,
            attempt_ttl,
            started: now,
            clock: now,
            attempt,
            expires: now.after(attempt_ttl),
            state: State::BackingOff {
                keep_attempt: false,
            },
            results: Results::default(),
            locked: BTreeSet::new(),
            commit_in_log: false,
            timed_out: false,
            has_asked_home: false,
        }
    }

    /// Handles `input` and returns the effects. Late and duplicate inputs, and those of earlier
    /// attempts, change nothing.
    pub fn step(&mut self, now: LogTime, input: Input) -> Vec<Effect> {
        match input {
            Input::Replied { call, .. } | Input::Failed { call, .. }
                if call.attempt != self.attempt =>
            {
                Vec::new()
            }
            Input::Replied { call, reply } => self.on_reply(call, reply, now),
            Input::Failed { call, failure } => self.on_failure(call, failure, now),
            Input::Retry { attempt } => self.retry(attempt, now),
            Input::ChecksFailed(failed) => {
                self.on_failed_precheck(AbortReason::Precheck(failed), now)
            }
            Input::TooManyKeys(range) => {
                self.on_failed_precheck(AbortReason::TooManyKeys(range), now)
            }
            Input::TooMuchRead(bytes) => {
                self.on_failed_precheck(AbortReason::TooMuchRead(bytes), now)
            }
            Input::ShardDown => self.on_shard_down(now),
            Input::Timeout => self.on_timeout(now),
        }
    }

    /// Whether a single command to one shard suffices.
    pub fn is_within_one_shard(&self) -> bool {
        self.parts.len() == 1
    }

    /// The shards of the next attempt.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.parts.keys().copied()
    }

    /// The transaction's checks, reads and writes.
    pub fn body(&self) -> &ValidTransaction {
        &self.transaction.body
    }

    /// The longest wait of a command at the [gate](crate::Gate) of `shard`. It may wait if the attempt holds no
    /// locks, or only in lower shards (I20).
    pub fn gate_wait(&self, shard: ShardId) -> Duration {
        if shard != self.home && self.parts.len() == 2 {
            PREPARE_WAIT_MAX
        } else if shard == self.home && self.participants().all(|other| other < shard) {
            COMMIT_WAIT_MAX
        } else {
            Duration::ZERO
        }
    }

    /// Makes the highest shard the home of the later attempts, so that their `Commit` may wait at its gate. Does
    /// nothing during an attempt, or if a client may send the transaction again under its id.
    pub fn choose_highest_home(&mut self) {
        if self.is_between_attempts() && !self.transaction.retain_outcome {
            self.transaction.body = self.transaction.body.clone().with_highest_home();
            // The first home may have had no key.
            let body = &self.transaction.body;
            (self.home, self.parts) = (body.home(self.shards), body.parts(self.shards));
        }
    }

    /// Sends the later attempts to the shards of `layout`. Does nothing during an attempt.
    ///
    /// Returns whether the layout has changed. The [waiter](Self::waiter) must then leave its queues: at a former home,
    /// its reservation would block the transaction's own `Prepare`.
    pub fn reroute(&mut self, layout: Layout) -> bool {
        let is_new = self.is_between_attempts() && layout != self.shards;
        if is_new {
            let body = &self.transaction.body;
            (self.shards, self.home, self.parts) = (layout, body.home(layout), body.parts(layout));
        }
        is_new
    }

    fn is_between_attempts(&self) -> bool {
        self.state
            == State::BackingOff {
                keep_attempt: false,
            }
    }

    /// Creates a waiter that gives the later attempts priority by the age of the transaction. `attempt` must be
    /// unused.
    pub fn waiter(&self, attempt: AttemptId) -> Waiter {
        let ticket = Ticket {
            since: self.started,
            attempt,
        };
        Waiter::for_transaction(ticket, &self.transaction, self.shards)
    }

    /// Starts an attempt.
    fn begin_attempt(&mut self, attempt: AttemptId, now: LogTime) -> Vec<Effect> {
        self.clock = self.clock.max(now);
        self.attempt = attempt;
        self.expires = self.clock.after(self.time_of_attempt());
        self.commit_in_log = false;
        self.results = Results::default();
        let others: BTreeSet<_> = self.participants().collect();
        if others.is_empty() {
            return self.send_commit(Vec::new(), now);
        }
        let effects = others
            .iter()
            .map(|shard| self.send_prepare(*shard, now))
            .collect();
        self.locked.clone_from(&others);
        self.state = State::Preparing {
            pending: others,
            votes: Vec::new(),
            abort_reason: None,
        };
        effects
    }

    /// The time until the next attempt expires. Its shards remember it that long. An attempt over several shards never
    /// waits for a lock, so it needs no long timeout. With a client's id the time also covers other copies of the
    /// request.
    fn time_of_attempt(&self) -> Duration {
        if self.is_within_one_shard() || self.transaction.retain_outcome {
            return self.attempt_ttl;
        }
        self.attempt_ttl
            .min(TRANSACTION_TIMEOUT_DEFAULT + ATTEMPT_GRACE)
    }

    /// All shards of the transaction except the home.
    fn participants(&self) -> impl Iterator<Item = ShardId> {
        let all = self.parts.keys().copied();
        all.filter(|shard| *shard != self.home)
    }

    fn on_reply(&mut self, call: Call, reply: Reply, now: LogTime) -> Vec<Effect> {
        match (call.step, &mut self.state) {
            (Step::Prepare, State::Preparing { pending, .. }) if pending.contains(&call.shard) => {
                pending.remove(&call.shard);
                self.on_vote(call.shard, reply, now)
            }
            (Step::Commit, State::Committing) => {
                self.commit_in_log = true;
                self.on_commit_reply(reply, now)
            }
            (step, State::Resolving(reason)) if step == reason.step() => {
                let reason = reason.clone();
                self.on_resolve_reply(reason, reply, now)
            }
            (Step::Finalize, State::Finalizing { pending, finalized })
                if pending.contains(&call.shard) =>
            {
                pending.remove(&call.shard);
                if reply == Reply::Finalized {
                    finalized.push(call.shard);
                }
                self.maybe_forget(now)
            }
            _ => Vec::new(),
        }
    }

    fn on_failure(&mut self, call: Call, failure: SendFailure, now: LogTime) -> Vec<Effect> {
        match (call.step, &mut self.state) {
            (Step::Prepare, State::Preparing { pending, .. }) if pending.contains(&call.shard) => {
                pending.remove(&call.shard);
                if failure != SendFailure::Unknown {
                    self.locked.remove(&call.shard);
                }
                self.record_no_vote(failure.into(), now)
            }
            (Step::Commit, State::Committing) if failure == SendFailure::Unknown => {
                self.commit_in_log = true;
                self.send_resolve(AbortReason::CommitLost, now)
            }
            (Step::Commit, State::Committing) => {
                if self.is_within_one_shard() && failure == SendFailure::TurnedAway {
                    self.state = State::BackingOff { keep_attempt: true };
                    return vec![Effect::RetryLater { holder: None }];
                }
                if self.is_within_one_shard() && !self.commit_in_log {
                    return self.finish(
                        TransactionOutcome::NotCommitted(failure.reason()),
                        Vec::new(),
                    );
                }
                self.give_up(failure.into(), now)
            }
            // The timeout has overtaken this failure. An attempt with participants sends only one `Commit`.
            (Step::Commit, State::Resolving(_))
                if failure != SendFailure::Unknown && self.parts.len() > 1 =>
            {
                self.commit_in_log = false;
                self.send_finalize(Decision::Abort, now)
            }
            (step, State::Resolving(reason)) if step == reason.step() => {
                let reason = reason.clone();
                self.finish_undecided(&reason, failure.reason())
            }
            (Step::Finalize, State::Finalizing { pending, .. }) => {
                pending.remove(&call.shard);
                self.maybe_forget(now)
            }
            _ => Vec::new(),
        }
    }

    /// Ends an attempt that cannot commit. Its locks go at once, unless a `Commit` may be in the home's log (I2).
    /// The home is asked only if it has something to record or to tell.
    fn give_up(&mut self, reason: AbortReason, now: LogTime) -> Vec<Effect> {
        if self.commit_in_log {
            return self.send_resolve(reason, now);
        }
        let mut effects = self.send_finalize(Decision::Abort, now);
        let needs_home = match reason {
            AbortReason::TurnedAway => self.timed_out && self.may_miss_an_outcome(),
            // The holder may be an earlier copy of the request, which has committed.
            AbortReason::Busy(_) => self.transaction.retain_outcome,
            _ => true,
        };
        if !needs_home {
            return self.retry_or_finish(reason, effects);
        }
        effects.extend(self.send_resolve(reason, now));
        effects
    }

    /// Ends the transaction between two attempts. Only the home knows whether an earlier `Commit` is the reason
    /// why the checks fail (I7).
    fn on_failed_precheck(&mut self, reason: AbortReason, now: LogTime) -> Vec<Effect> {
        let State::BackingOff { keep_attempt } = self.state else {
            return Vec::new();
        };
        if self.transaction.retain_outcome || (keep_attempt && self.commit_in_log) {
            return self.send_resolve(reason, now);
        }
        self.retry_or_finish(reason, Vec::new())
    }

    /// Ends the transaction between two attempts. The home may have the outcome of an earlier copy (I23).
    fn on_shard_down(&mut self, now: LogTime) -> Vec<Effect> {
        if !self.is_between_attempts() {
            return Vec::new();
        }
        // The last attempt has certainly not committed.
        self.commit_in_log = false;
        let reason = AbortReason::Unavailable(NotCommittedReason::ShardUnavailable);
        if self.transaction.retain_outcome {
            return self.send_resolve(reason, now);
        }
        self.retry_or_finish(reason, Vec::new())
    }

    /// Handles the home's reply to `Commit`.
    fn on_commit_reply(&mut self, reply: Reply, now: LogTime) -> Vec<Effect> {
        self.has_asked_home = true;
        let (reply, details) = reply.split();
        match reply {
            Reply::Decided(decided) => {
                self.on_decision(*decided, details, AbortReason::Busy(None), now)
            }
            // A single shard holds nothing of the attempt, so there is nothing to resolve.
            Reply::Busy { holder } if self.is_within_one_shard() && !self.timed_out => {
                self.state = State::BackingOff { keep_attempt: true };
                let holder = Some((self.home, holder));
                vec![Effect::RetryLater { holder }]
            }
            // The attempt has not committed and cannot any more: see `Effect::Send`.
            Reply::Refused(Refusal::Expired { clock }) => {
                self.clock = self.clock.max(clock);
                let effects = self.send_finalize(Decision::Abort, now);
                self.retry_or_finish(AbortReason::Busy(None), effects)
            }
            Reply::Refused(Refusal::IdReused) => {
                let effects = self.send_finalize(Decision::Abort, now);
                self.finish(TransactionOutcome::IdReused, effects)
            }
            Reply::Busy { holder } => {
                self.send_resolve(AbortReason::Busy(Some((self.home, holder))), now)
            }
            Reply::Refused(refusal) => {
                let reason = self.reason_for_refusal(self.home, refusal, details.as_ref());
                self.send_resolve(reason, now)
            }
            _ => self.send_resolve(
                AbortReason::Unavailable(NotCommittedReason::ShardUnavailable),
                now,
            ),
        }
    }

    /// Handles the home's reply to `Resolve`.
    fn on_resolve_reply(&mut self, reason: AbortReason, reply: Reply, now: LogTime) -> Vec<Effect> {
        let (reply, details) = reply.split();
        match reply {
            Reply::Decided(decided) => self.on_decision(*decided, details, reason, now),
            Reply::Refused(Refusal::IdReused) => {
                let effects = self.send_finalize(Decision::Abort, now);
                self.finish(TransactionOutcome::IdReused, effects)
            }
            // The attempt cannot commit any more. If a `Commit` was sent, it may have been applied,
            // finalized by a resolver and dropped from the record.
            Reply::Refused(Refusal::Expired { clock }) => {
                self.clock = self.clock.max(clock);
                if self.commit_in_log {
                    return self.finish(TransactionOutcome::Unknown, Vec::new());
                }
                let effects = self.send_finalize(Decision::Abort, now);
                // The home may have recorded the failure of an earlier copy, which a repeat must get (I23).
                if self.transaction.retain_outcome && reason.is_permanent() {
                    self.expires = self.clock.after(self.time_of_attempt());
                    return self.retry_or_finish(AbortReason::Busy(None), effects);
                }
                self.retry_or_finish(reason, effects)
            }
            Reply::Refused(Refusal::Moved) | Reply::Busy { .. } if reason.is_permanent() => {
                self.send_resolve(AbortReason::HomeSplits, now)
            }
            Reply::Refused(Refusal::Overloaded) if reason.is_permanent() => {
                self.send_resolve(AbortReason::Unrecorded, now)
            }
            Reply::Refused(Refusal::Overloaded) => {
                self.finish_undecided(&reason, NotCommittedReason::Overloaded)
            }
            _ => self.finish_undecided(&reason, NotCommittedReason::ShardUnavailable),
        }
    }

    /// The home's decision is unavailable because of `cause`: leaves the attempt to a resolver (I2).
    fn finish_undecided(&mut self, reason: &AbortReason, cause: NotCommittedReason) -> Vec<Effect> {
        let outcome = match reason {
            _ if self.commit_in_log => TransactionOutcome::Unknown,
            // The home may have the outcome of an earlier copy, which a full disk or memory must not hide (I23).
            _ if self.transaction.retain_outcome
                && cause == NotCommittedReason::ShardUnavailable =>
            {
                TransactionOutcome::NotCommitted(cause)
            }
            AbortReason::Unavailable(reason) => TransactionOutcome::NotCommitted(*reason),
            _ => TransactionOutcome::NotCommitted(cause),
        };
        self.finish(outcome, Vec::new())
    }

    /// Handles the home's decision.
    fn on_decision(
        &mut self,
        decided: HomeDecision,
        details: Option<ReplyExtension>,
        reason: AbortReason,
        now: LogTime,
    ) -> Vec<Effect> {
        let decision = decided.for_attempt(self.attempt);
        let mut effects = self.send_finalize(decision, now);
        match decided {
            HomeDecision::Committed {
                versions, reads, ..
            } => {
                let body = &self.transaction.body;
                // Only the attempt that has committed has seen the results, and its shards have the versions.
                let own = std::mem::take(&mut self.results);
                let (results, parts) = match decision {
                    Decision::Commit => (own, Cow::Borrowed(&self.parts)),
                    Decision::Abort => (
                        Results::default(),
                        Cow::Owned(parts_at_commit(body, self.shards, &versions)),
                    ),
                };
                let results = results.complete(body, self.home, reads, details);
                let outcome = committed_outcome(body, &parts, &versions, results);
                effects.insert(0, Effect::Respond(outcome));
                if decision == Decision::Abort {
                    self.state = State::Done;
                    effects.push(Effect::Done);
                    return effects;
                }
                self.state = State::Finalizing {
                    pending: self.participants().collect(),
                    finalized: Vec::new(),
                };
                effects.extend(self.maybe_forget(now));
                effects
            }
            HomeDecision::AttemptAborted => self.retry_or_finish(reason, effects),
            // Without a client's id the home records no cause. The lost reply may have named a check or a claim.
            HomeDecision::Aborted { .. }
                if !self.transaction.retain_outcome
                    && matches!(
                        reason,
                        AbortReason::CommitLost | AbortReason::Unavailable(_)
                    ) =>
            {
                let outcome =
                    TransactionOutcome::NotCommitted(NotCommittedReason::ShardUnavailable);
                self.finish(outcome, effects)
            }
            HomeDecision::Aborted { failed } => {
                let failure = match details {
                    Some(ReplyExtension::Failure(recorded)) => recorded,
                    details => {
                        let own = reason.failure().unwrap_or_default();
                        own.with_home(failed, unmet(details))
                    }
                };
                self.finish(failure.into(), effects)
            }
        }
    }

    /// Starts another attempt or ends, after this attempt has certainly not committed.
    fn retry_or_finish(&mut self, reason: AbortReason, mut effects: Vec<Effect>) -> Vec<Effect> {
        let outcome = match reason {
            AbortReason::Busy(_)
            | AbortReason::TurnedAway
            | AbortReason::HomeSplits
            | AbortReason::CommitLost
                if !self.timed_out =>
            {
                let holder = match reason {
                    AbortReason::Busy(holder) => holder,
                    _ => None,
                };
                self.state = State::BackingOff {
                    keep_attempt: false,
                };
                effects.push(Effect::RetryLater { holder });
                return effects;
            }
            AbortReason::Busy(_) | AbortReason::TurnedAway | AbortReason::HomeSplits => {
                TransactionOutcome::NotCommitted(NotCommittedReason::LockTimeout)
            }
            AbortReason::Unavailable(reason) => TransactionOutcome::NotCommitted(reason),
            AbortReason::CommitLost => {
                TransactionOutcome::NotCommitted(NotCommittedReason::ShardUnavailable)
            }
            AbortReason::Unrecorded => {
                TransactionOutcome::NotCommitted(NotCommittedReason::Overloaded)
            }
            permanent => permanent.failure().unwrap_or_default().into(),
        };
        self.finish(outcome, effects)
    }

    /// Continues after the backoff.
    fn retry(&mut self, attempt: AttemptId, now: LogTime) -> Vec<Effect> {
        match self.state {
            State::BackingOff { keep_attempt: true } => self.send_commit(Vec::new(), now),
            State::BackingOff {
                keep_attempt: false,
            } => self.begin_attempt(attempt, now),
            _ => Vec::new(),
        }
    }

    fn on_timeout(&mut self, now: LogTime) -> Vec<Effect> {
        self.timed_out = true;
        match &mut self.state {
            State::Preparing { abort_reason, .. } => {
                let unavailable = AbortReason::Unavailable(NotCommittedReason::ShardUnavailable);
                let reason = abort_reason.take().unwrap_or(unavailable);
                self.give_up(reason, now)
            }
            // The result of the `Commit` is unknown, but the home can tell.
            State::Committing => {
                self.commit_in_log = true;
                self.send_resolve(
                    AbortReason::Unavailable(NotCommittedReason::ShardUnavailable),
                    now,
                )
            }
            State::BackingOff { keep_attempt: true } => {
                self.send_resolve(AbortReason::Busy(None), now)
            }
            State::BackingOff {
                keep_attempt: false,
            } => {
                if self.may_miss_an_outcome() {
                    return self.send_resolve(AbortReason::Busy(None), now);
                }
                let outcome = TransactionOutcome::NotCommitted(NotCommittedReason::LockTimeout);
                self.finish(outcome, Vec::new())
            }
            State::Resolving(_) | State::Finalizing { .. } | State::Done => Vec::new(),
        }
    }

    /// Whether the home may hold the outcome of an earlier copy that this coordinator has not seen. That happens if
    /// gates have turned every attempt away (I23).
    fn may_miss_an_outcome(&self) -> bool {
        self.transaction.retain_outcome && !self.has_asked_home
    }

    /// Reports the outcome to the client and ends.
    fn finish(&mut self, outcome: TransactionOutcome, mut effects: Vec<Effect>) -> Vec<Effect> {
        self.state = State::Done;
        effects.insert(0, Effect::Respond(outcome));
        effects.push(Effect::Done);
        effects
    }
}

/// The failed predicates among the details of a reply.
fn unmet(details: Option<ReplyExtension>) -> Vec<FailedPredicate> {
    match details {
        Some(ReplyExtension::Failed(unmet)) => unmet,
        _ => Vec::new(),
    }
}
