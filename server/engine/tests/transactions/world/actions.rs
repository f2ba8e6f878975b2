//! The steps of a world, with and without faults.

use trandb_engine::{
    AttemptId, Call, Command, Forget, Input, LogTime, NotCommittedReason, Resolve, ResolveScope,
    Resolver, SendFailure, Shard, ShardId, Step,
};

use super::{EXPIRED, Sender, TIMEOUT, World, attempt_of};

/// The number of faults and other optional events that may still occur.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) struct Limits {
    /// Commands that are applied a second time.
    pub(crate) duplicates: u8,
    /// Commands that are not logged, or whose result the sender does not learn.
    pub(crate) faults: u8,
    pub(crate) crashes: u8,
    pub(crate) time_outs: u8,
    /// Additional attempts of each client.
    pub(crate) retries: u8,
    pub(crate) resolvers: u8,
    /// Jumps of a shard's log time past the expiry of every attempt.
    pub(crate) ticks: u8,
    /// Waiting clients that enter the lock queues, and stay there.
    pub(crate) waiters: u8,
    /// Aborts of a transaction by its id.
    pub(crate) aborts: u8,
}

impl Limits {
    /// This many of each, and four retries.
    pub(crate) const fn all(count: u8) -> Self {
        Self {
            duplicates: count,
            faults: count,
            crashes: count,
            time_outs: count,
            retries: 4,
            resolvers: count,
            ticks: count,
            waiters: count,
            aborts: count,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Action {
    Deliver(Sender, Call),
    Reply(Sender, Call),
    /// Applies the next command that has passed the gate of a shard.
    Apply(ShardId),
    Retry(usize),
    /// Tries one of the pending writes.
    Write(usize),
    Duplicate(Sender, Call),
    Fail(Sender, Call, SendFailure),
    Enqueue(usize),
    Timeout(usize),
    Crash(usize),
    Abort(usize),
    Resolve(ShardId, AttemptId),
    /// Finalizes a commit at its participants.
    FinishCommit(ShardId, AttemptId),
    Tick(ShardId),
    /// Ends all waits at the gate of a shard.
    EndWaits(ShardId),
}

impl Action {
    /// Whether the action moves a command or a reply on.
    fn is_message(&self) -> bool {
        matches!(self, Self::Deliver(..) | Self::Reply(..) | Self::Apply(_))
    }

    /// Whether the action also occurs without faults.
    pub(crate) fn is_fault_free(&self) -> bool {
        self.is_message() || matches!(self, Self::Retry(_) | Self::Write(_))
    }
}

const EVER: LogTime = LogTime(u64::MAX);

impl World {
    /// All possible next actions.
    pub(crate) fn actions(&self) -> Vec<Action> {
        let (mut actions, left) = (Vec::new(), self.remaining);
        let mut offer = |is_possible: bool, action| actions.extend(is_possible.then_some(action));
        for (index, client) in self.clients.iter().enumerate() {
            if client.coordinator.is_some() {
                let may_retry = client.retries < left.retries;
                offer(client.is_pausing && may_retry, Action::Retry(index));
                offer(
                    client.is_pausing && left.waiters > 0,
                    Action::Enqueue(index),
                );
                offer(left.crashes > 0, Action::Crash(index));
                // A client without retries left must time out.
                let may_time_out = left.time_outs > 0 || (client.is_pausing && !may_retry);
                offer(
                    may_time_out && !client.has_timed_out,
                    Action::Timeout(index),
                );
            }
            offer(
                left.aborts > 0 && client.transaction.retain_outcome,
                Action::Abort(index),
            );
        }
        for (&(sender, call), sent) in &self.sent {
            offer(!sent.is_delivered, Action::Deliver(sender, call));
            offer(
                sent.is_delivered && left.duplicates > 0,
                Action::Duplicate(sender, call),
            );
            let may_fail = !sent.is_delivered && left.faults > 0 && self.is_listening(sender);
            for failure in [
                SendFailure::NotLogged(NotCommittedReason::ShardUnavailable),
                SendFailure::Unknown,
            ] {
                offer(may_fail, Action::Fail(sender, call, failure));
            }
        }
        for &(sender, call) in self.replies.keys() {
            offer(true, Action::Reply(sender, call));
            offer(
                left.faults > 0,
                Action::Fail(sender, call, SendFailure::Unknown),
            );
        }
        for (id, shard) in (0..).map(ShardId).zip(&self.shards) {
            if left.resolvers > 0 {
                let is_unattended = |attempt| !self.resolvers.contains_key(&(id, attempt));
                for doubt in shard.in_doubt(EVER, 9) {
                    offer(
                        is_unattended(doubt.attempt),
                        Action::Resolve(id, doubt.attempt),
                    );
                }
                for commit in shard.unfinalized(EVER, 9) {
                    offer(
                        is_unattended(commit.attempt),
                        Action::FinishCommit(id, commit.attempt),
                    );
                }
            }
            offer(left.ticks > 0 && shard.clock() < EXPIRED, Action::Tick(id));
        }
        for (id, log) in &self.gates {
            offer(log.has_proposal(), Action::Apply(*id));
            offer(
                log.has_waiting() && left.time_outs > 0,
                Action::EndWaits(*id),
            );
        }
        actions.extend((0..self.pending_writes.len()).map(Action::Write));
        actions
    }

    /// Whether the sender still handles replies.
    fn is_listening(&self, sender: Sender) -> bool {
        match sender {
            Sender::Client(client) => self.clients[client].coordinator.is_some(),
            Sender::Resolver(shard, attempt) => self.resolvers.contains_key(&(shard, attempt)),
        }
    }

    pub(crate) fn act(&mut self, action: &Action) {
        self.remaining.spend(action);
        match *action {
            Action::Deliver(sender, call) | Action::Duplicate(sender, call) => {
                self.deliver(sender, call);
            }
            Action::Reply(sender, call) => {
                let reply = self
                    .replies
                    .get_mut(&(sender, call))
                    .expect("a reply")
                    .remove(0);
                self.input(sender, &Input::Replied { call, reply });
            }
            Action::Apply(shard) => self.apply_proposed(shard),
            Action::Retry(index) => {
                let client = &mut self.clients[index];
                (client.retries, client.is_pausing) = (client.retries + 1, false);
                let attempt = attempt_of(index, client.retries.into());
                let input = self
                    .failed_precheck(index)
                    .unwrap_or(Input::Retry { attempt });
                self.input(Sender::Client(index), &input);
            }
            Action::Write(index) => {
                if self.write(&self.pending_writes[index].clone()) {
                    self.pending_writes.remove(index);
                }
            }
            Action::Fail(sender, call, failure) => {
                self.replies.remove(&(sender, call));
                if matches!(failure, SendFailure::NotLogged(_)) {
                    self.sent.remove(&(sender, call));
                    if call.step == Step::Commit {
                        self.oracle.observe_not_logged(call.attempt);
                    }
                }
                self.input(sender, &Input::Failed { call, failure });
            }
            Action::Enqueue(client) => self.enqueue(client),
            Action::Timeout(index) => {
                let client = &mut self.clients[index];
                (client.has_timed_out, client.is_pausing) = (true, false);
                self.input(Sender::Client(index), &Input::Timeout);
            }
            Action::Crash(client) => self.clients[client].coordinator = None,
            Action::Abort(client) => self.abort(client),
            Action::Resolve(shard, attempt) | Action::FinishCommit(shard, attempt) => {
                self.resolve(shard, attempt);
            }
            Action::Tick(shard) => {
                let tick = Forget {
                    finalized: Vec::new(),
                    acknowledged: Vec::new(),
                    now: EXPIRED,
                };
                let _ = self.apply(shard, &Command::Forget(tick));
            }
            Action::EndWaits(shard) => self.advance_gate(shard, self.now.after(TIMEOUT)),
        }
        self.advance_gates();
        self.drop_unused_messages();
    }

    fn abort(&mut self, client: usize) {
        let transaction = &self.clients[client].transaction;
        let resolve = Command::Resolve(Resolve {
            transaction: transaction.id,
            digest: None,
            scope: ResolveScope::Transaction {
                retain_outcome: true,
                expires: EXPIRED.after(TIMEOUT),
                checks: Vec::new(),
            },
            now: self.now,
        });
        let _ = self.apply_for(client, transaction.body.home(self.count), &resolve);
    }

    /// Starts a resolver for an attempt that the shard has in doubt, or has committed as its home.
    fn resolve(&mut self, id: ShardId, attempt: AttemptId) {
        let (shard, now): (&Shard, _) = (self.shard(id), self.now);
        let doubt = shard
            .in_doubt(EVER, 9)
            .into_iter()
            .find(|doubt| doubt.attempt == attempt);
        let (resolver, effects) = if let Some(doubt) = doubt {
            Resolver::for_attempt(id, doubt, now)
        } else {
            let commit = shard
                .unfinalized(EVER, 9)
                .into_iter()
                .find(|commit| commit.attempt == attempt);
            Resolver::for_commit(id, commit.expect("not finalized"), now)
        };
        self.resolvers.insert((id, attempt), resolver);
        self.run_effects(Sender::Resolver(id, attempt), effects);
    }

    /// Drops messages that no action can use, so that equivalent states are equal.
    fn drop_unused_messages(&mut self) {
        let has_duplicates = self.remaining.duplicates > 0;
        self.sent
            .retain(|_, sent| has_duplicates || !sent.is_delivered);
        let mut replies = std::mem::take(&mut self.replies);
        replies.retain(|(sender, _), replies| !replies.is_empty() && self.is_listening(*sender));
        self.replies = replies;
    }

    /// Delivers all commands and replies. A transaction that meets a lock stays without an outcome.
    pub(crate) fn settle(&mut self) {
        while let Some(action) = self.actions().into_iter().find(Action::is_message) {
            self.act(&action);
        }
    }

    /// The next action of a run without faults. Clients that wait for each other's locks come last.
    pub(crate) fn next_fault_free_action(&self) -> Option<Action> {
        let rank = |action: &Action| match *action {
            _ if action.is_message() => Some(0),
            // A blocked write would be repeated forever.
            Action::Write(_) if self.shards.iter().all(Shard::is_unlocked) => Some(1),
            Action::Retry(_) => Some(2),
            Action::Timeout(client) if self.clients[client].is_pausing => Some(2),
            _ => None,
        };
        self.actions()
            .into_iter()
            .filter(|action| rank(action).is_some())
            .min_by_key(rank)
    }
}

impl Limits {
    fn spend(&mut self, action: &Action) {
        let left = match action {
            Action::Duplicate(..) => &mut self.duplicates,
            Action::Fail(..) => &mut self.faults,
            Action::Enqueue(_) => &mut self.waiters,
            Action::Timeout(_) | Action::EndWaits(_) => &mut self.time_outs,
            Action::Crash(_) => &mut self.crashes,
            Action::Abort(_) => &mut self.aborts,
            Action::Resolve(..) | Action::FinishCommit(..) => &mut self.resolvers,
            Action::Tick(_) => &mut self.ticks,
            Action::Deliver(..)
            | Action::Reply(..)
            | Action::Apply(_)
            | Action::Retry(_)
            | Action::Write(_) => return,
        };
        *left = left.saturating_sub(1);
    }
}
