//! Clients, shards and resolvers, with all messages between them.
//!
//! Network and time consist only of actions: a command may be applied late, never or repeatedly,
//! and its reply may be lost. The test chooses the actions.

mod gated;

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU16,
    time::Duration,
};

use trandb_common::{Key, Value, limits::OUTCOME_BYTES_MAX};
use trandb_engine::{
    AttemptId, Call, Command, Condition, Coordinator, Effect, Forget, Input, LogTime,
    NotCommittedReason, Refusal, Reply, Resolver, SendFailure, Shard, ShardId, Step, Transaction,
    TransactionId, TransactionOutcome, ValidTransaction, route,
};

use self::gated::GatedLog;
use super::oracle::{ATTEMPTS_EACH, Invariant, Oracle, client_of};

pub(crate) const EPOCH: u64 = 1;
pub(crate) const NOW: LogTime = LogTime(1_000_000);
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// Later than the expiry of any attempt started at `NOW`, earlier than the end of the retention of
/// outcomes.
pub(crate) const EXPIRED: LogTime = LogTime(1_060_000);

/// The constant part of a run.
#[derive(Debug, Clone)]
pub(crate) struct Config {
    pub(crate) shards: NonZeroU16,
    /// The initial entries. Versions start at 1 in each shard.
    pub(crate) initial: Vec<(Key, Value)>,
    pub(crate) clients: Vec<Transaction>,
    /// Plain writes, each executed at most once.
    pub(crate) puts: Vec<(Key, Value)>,
    /// The keys of each shard.
    keys: Vec<Vec<Key>>,
    /// The memory for outcomes of each shard, in bytes.
    pub(crate) outcome_budget: u64,
    pub(crate) limits: Limits,
    /// Whether coordinators use gates and prechecks.
    pub(crate) has_gates: bool,
}

/// The number of faults and other optional events in a run.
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
    /// Jumps of a shard's log time past every expiry.
    pub(crate) ticks: u8,
    /// Waiting clients that enter the lock queues, and stay there.
    pub(crate) waiters: u8,
}

impl Config {
    pub(crate) fn new(
        shards: NonZeroU16,
        initial: Vec<(Key, Value)>,
        clients: Vec<Transaction>,
        puts: Vec<(Key, Value)>,
    ) -> Self {
        let mut keys: Vec<BTreeSet<Key>> = vec![BTreeSet::new(); usize::from(shards.get())];
        let plain = initial.iter().chain(&puts).map(|(key, _)| key);
        let bodies = clients.iter().map(|client| client.body.operations());
        let bodies = bodies.flat_map(|part| part.looked_at().chain(part.changed()));
        for key in plain.chain(bodies) {
            keys[usize::from(route(key, shards).0)].insert(key.clone());
        }
        let keys = keys.into_iter().map(Vec::from_iter).collect();
        let limits = Limits::default();
        Self {
            shards,
            initial,
            clients,
            puts,
            keys,
            outcome_budget: OUTCOME_BYTES_MAX,
            limits,
            has_gates: false,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Sender {
    Client(usize),
    /// The shard and attempt for which the resolver was started.
    Resolver(ShardId, AttemptId),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Action {
    Start(usize),
    Deliver(Sender, Call),
    Duplicate(Sender, Call),
    Reply(Sender, Call),
    Fail(Sender, Call, SendFailure),
    Retry(usize),
    Enqueue(usize),
    Timeout(usize),
    Crash(usize),
    Resolve(ShardId, AttemptId),
    FinishCommit(ShardId, TransactionId),
    Tick(ShardId),
    Put(usize),
    /// Applies the next command that has passed the gate of a shard.
    Apply(ShardId),
    /// Ends all waits at the gate of a shard.
    EndWaits(ShardId),
    Precheck(usize),
}

impl Action {
    /// Whether the action also occurs without faults.
    pub(crate) fn is_fault_free(&self) -> bool {
        matches!(
            self,
            Self::Start(_)
                | Self::Deliver(..)
                | Self::Reply(..)
                | Self::Retry(_)
                | Self::Put(_)
                | Self::Apply(_)
        )
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Phase {
    Waiting,
    Running(Box<Coordinator>),
    Gone,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Client {
    phase: Phase,
    attempts: u8,
    pausing: bool,
    timed_out: bool,
    outcome: Option<TransactionOutcome>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct SentCommand {
    command: Command,
    delivered: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Simulation {
    pub(crate) shards: Vec<Shard>,
    clients: Vec<Client>,
    /// Empty without gates.
    gates: Vec<GatedLog>,
    resolvers: BTreeMap<(ShardId, AttemptId), Resolver>,
    sent: BTreeMap<(Sender, Call), SentCommand>,
    replies: BTreeMap<(Sender, Call), Vec<Reply>>,
    puts: Vec<bool>,
    remaining: Limits,
    pub(crate) oracle: Oracle,
}

impl Simulation {
    pub(crate) fn new(config: &Config) -> Self {
        let shard = |_| Shard::with_outcome_budget(EPOCH, config.outcome_budget);
        let client = Client {
            phase: Phase::Waiting,
            attempts: 0,
            pausing: false,
            timed_out: false,
            outcome: None,
        };
        let mut system = Self {
            shards: (0..config.shards.get()).map(shard).collect(),
            clients: vec![client; config.clients.len()],
            gates: vec![
                GatedLog::default();
                usize::from(config.shards.get()) * usize::from(config.has_gates)
            ],
            resolvers: BTreeMap::new(),
            sent: BTreeMap::new(),
            replies: BTreeMap::new(),
            puts: vec![false; config.puts.len()],
            remaining: config.limits,
            oracle: Oracle::default(),
        };
        for (key, value) in &config.initial {
            system.put(config, key, value);
        }
        system
    }

    pub(crate) fn outcome(&self, client: usize) -> Option<&TransactionOutcome> {
        self.clients[client].outcome.as_ref()
    }

    /// All possible next actions.
    pub(crate) fn actions(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        for (index, client) in self.clients.iter().enumerate() {
            match &client.phase {
                Phase::Waiting => actions.push(Action::Start(index)),
                Phase::Running(_) => {
                    if client.pausing && client.attempts <= self.remaining.retries {
                        actions.push(Action::Retry(index));
                    }
                    if client.pausing && self.remaining.waiters > 0 {
                        actions.push(Action::Enqueue(index));
                    }
                    if self.remaining.crashes > 0 {
                        actions.push(Action::Crash(index));
                    }
                    // A client without retries left must time out.
                    let must = client.pausing && client.attempts > self.remaining.retries;
                    if !client.timed_out && (must || self.remaining.time_outs > 0) {
                        actions.push(Action::Timeout(index));
                    }
                }
                Phase::Gone => {}
            }
        }
        for (place, sent) in &self.sent {
            if !sent.delivered {
                actions.push(Action::Deliver(place.0, place.1));
                if self.remaining.faults > 0 && self.is_listening(place.0) {
                    let refused = SendFailure::NotLogged(NotCommittedReason::ShardUnavailable);
                    actions.push(Action::Fail(place.0, place.1, refused));
                    actions.push(Action::Fail(place.0, place.1, SendFailure::Unknown));
                }
            } else if self.remaining.duplicates > 0 {
                actions.push(Action::Duplicate(place.0, place.1));
            }
        }
        for (sender, call) in self.replies.keys() {
            actions.push(Action::Reply(*sender, *call));
            if self.remaining.faults > 0 {
                actions.push(Action::Fail(*sender, *call, SendFailure::Unknown));
            }
        }
        for (shard, state) in self.shards_by_id() {
            if self.remaining.resolvers > 0 {
                for doubt in state.in_doubt(LogTime(u64::MAX), 9) {
                    if !self.resolvers.contains_key(&(shard, doubt.attempt)) {
                        actions.push(Action::Resolve(shard, doubt.attempt));
                    }
                }
                for commit in state.unfinalized(LogTime(u64::MAX), 9) {
                    if !self.resolvers.contains_key(&(shard, commit.attempt)) {
                        actions.push(Action::FinishCommit(shard, commit.transaction));
                    }
                }
            }
            if self.remaining.ticks > 0 && state.clock() < EXPIRED {
                actions.push(Action::Tick(shard));
            }
        }
        let puts = self.puts.iter().enumerate();
        actions.extend(
            puts.filter(|(_, done)| !**done)
                .map(|(n, _)| Action::Put(n)),
        );
        actions.extend(self.gate_actions());
        actions
    }

    /// The possible next actions without equivalent orders, for exhaustive exploration.
    ///
    /// Starting a client only adds messages that can wait, so it comes first. A reply affects only
    /// its receiver, which can only send commands. Without timeouts and faults it is therefore
    /// delivered at once, unless the receiver crashes.
    pub(crate) fn distinct_actions(&self) -> Vec<Action> {
        let mut actions = self.actions();
        let start = |action: &Action| matches!(action, Action::Start(_));
        if let Some(start) = actions.iter().position(start) {
            return vec![actions.swap_remove(start)];
        }
        if self.remaining.time_outs > 0 || self.remaining.faults > 0 {
            return actions;
        }
        let replies = |action: &Action| match action {
            Action::Reply(sender, _) => Some(*sender),
            _ => None,
        };
        if let Some(receiver) = actions.iter().find_map(replies) {
            let mut replied = false;
            actions.retain(|action| match action {
                Action::Reply(sender, _) if *sender == receiver => {
                    !std::mem::replace(&mut replied, true)
                }
                Action::Crash(client) => receiver == Sender::Client(*client),
                _ => false,
            });
        }
        actions
    }

    fn shards_by_id(&self) -> impl Iterator<Item = (ShardId, &Shard)> {
        (0..).map(ShardId).zip(&self.shards)
    }

    /// Whether the sender still handles replies.
    fn is_listening(&self, sender: Sender) -> bool {
        match sender {
            Sender::Client(client) => matches!(self.clients[client].phase, Phase::Running(_)),
            Sender::Resolver(shard, attempt) => self
                .resolvers
                .get(&(shard, attempt))
                .is_some_and(|resolver| !resolver.is_done()),
        }
    }

    pub(crate) fn act(&mut self, config: &Config, action: &Action) {
        match *action {
            Action::Start(client) => self.start(config, client),
            Action::Deliver(sender, call) if self.is_gated(sender, call) => {
                self.arrive(config, sender, call);
            }
            Action::Deliver(sender, call) => self.deliver(config, sender, call),
            Action::Apply(shard) => self.apply_proposed(config, shard),
            Action::EndWaits(shard) => self.end_waits(config, shard),
            Action::Precheck(client) => self.precheck(config, client),
            Action::Duplicate(sender, call) => {
                self.remaining.duplicates -= 1;
                self.deliver(config, sender, call);
            }
            Action::Reply(sender, call) => {
                let replies = self.replies.get_mut(&(sender, call)).expect("there");
                let reply = replies.remove(0);
                if replies.is_empty() {
                    self.replies.remove(&(sender, call));
                }
                self.input(config, sender, &Input::Replied { call, reply });
            }
            Action::Fail(sender, call, failure) => {
                self.remaining.faults -= 1;
                self.replies.remove(&(sender, call));
                if matches!(failure, SendFailure::NotLogged(_)) {
                    self.sent.remove(&(sender, call));
                }
                self.input(config, sender, &Input::Failed { call, failure });
            }
            Action::Retry(client) => {
                let attempt = self.next_attempt(client);
                self.clients[client].pausing = false;
                self.input(config, Sender::Client(client), &Input::Retry { attempt });
            }
            Action::Enqueue(client) => self.enqueue(config, client),
            Action::Timeout(client) => {
                self.remaining.time_outs = self.remaining.time_outs.saturating_sub(1);
                self.clients[client].timed_out = true;
                self.clients[client].pausing = false;
                self.input(config, Sender::Client(client), &Input::Timeout);
            }
            Action::Crash(client) => {
                self.remaining.crashes -= 1;
                self.clients[client].phase = Phase::Gone;
            }
            Action::Resolve(shard, attempt) => {
                self.remaining.resolvers -= 1;
                let state = &self.shards[usize::from(shard.0)];
                let doubts = state.in_doubt(LogTime(u64::MAX), 9);
                let doubt = doubts.into_iter().find(|doubt| doubt.attempt == attempt);
                let (resolver, effects) =
                    Resolver::for_attempt(shard, doubt.expect("in doubt"), NOW);
                self.resolvers.insert((shard, attempt), resolver);
                self.run_effects(config, Sender::Resolver(shard, attempt), effects);
            }
            Action::FinishCommit(shard, transaction) => {
                self.remaining.resolvers -= 1;
                let state = &self.shards[usize::from(shard.0)];
                let all = state.unfinalized(LogTime(u64::MAX), 9);
                let one = all.into_iter().find(|one| one.transaction == transaction);
                let one = one.expect("unfinalized");
                let attempt = one.attempt;
                let (resolver, effects) = Resolver::for_commit(shard, one, NOW);
                self.resolvers.insert((shard, attempt), resolver);
                self.run_effects(config, Sender::Resolver(shard, attempt), effects);
            }
            Action::Tick(shard) => {
                self.remaining.ticks -= 1;
                self.tick(config, shard, EXPIRED);
            }
            Action::Put(index) => {
                let (key, value) = &config.puts[index];
                if self.put(config, key, value) {
                    self.puts[index] = true;
                }
            }
        }
        self.advance_gates(config);
        self.drop_unused_messages();
    }

    /// Drops messages that no action can use, so that equivalent states are equal.
    fn drop_unused_messages(&mut self) {
        let duplicates = self.remaining.duplicates > 0;
        self.sent.retain(|_, sent| duplicates || !sent.delivered);
        let mut replies = std::mem::take(&mut self.replies);
        replies.retain(|(sender, _), _| self.is_listening(*sender));
        self.replies = replies;
    }

    fn next_attempt(&mut self, client: usize) -> AttemptId {
        let number = self.clients[client].attempts;
        self.clients[client].attempts += 1;
        AttemptId((client as u128 + 1) * ATTEMPTS_EACH + u128::from(number))
    }

    pub(crate) fn start(&mut self, config: &Config, client: usize) {
        let attempt = self.next_attempt(client);
        let transaction = config.clients[client].clone();
        let (coordinator, effects) =
            Coordinator::start(transaction, config.shards, attempt, TIMEOUT, NOW);
        self.clients[client].phase = Phase::Running(Box::new(coordinator));
        self.run_effects(config, Sender::Client(client), effects);
    }

    fn enqueue(&mut self, config: &Config, client: usize) {
        self.remaining.waiters -= 1;
        let Phase::Running(coordinator) = &self.clients[client].phase else {
            panic!("client {client} does not wait");
        };
        let unused = AttemptId((client as u128 + 2) * ATTEMPTS_EACH - 1);
        for (shard, command) in coordinator.waiter(unused).commands(NOW) {
            let _ = self.run(config, shard, &command, client);
        }
    }

    pub(crate) fn tick(&mut self, config: &Config, shard: ShardId, now: LogTime) {
        let tick = Command::Forget(Forget {
            finalized: Vec::new(),
            acknowledged: Vec::new(),
            now,
        });
        let _ = self.run(config, shard, &tick, 0);
    }

    fn put(&mut self, config: &Config, key: &Key, value: &Value) -> bool {
        let put = Command::Put {
            key: key.clone(),
            value: value.clone(),
            condition: Condition::default(),
        };
        let shard = route(key, config.shards);
        matches!(self.run(config, shard, &put, 0), Reply::Written(_))
    }

    /// Applies a command on behalf of `client`.
    pub(crate) fn run(
        &mut self,
        config: &Config,
        shard: ShardId,
        command: &Command,
        client: usize,
    ) -> Reply {
        let state = &mut self.shards[usize::from(shard.0)];
        let reply = state.apply(command);
        self.oracle
            .observe_reply(shard, command, &reply, &config.clients[client].body);
        let keys = &config.keys[usize::from(shard.0)];
        self.oracle.check_reads(shard, state, keys);
        reply
    }

    fn deliver(&mut self, config: &Config, sender: Sender, call: Call) {
        let sent = self.sent.get_mut(&(sender, call)).expect("was sent");
        let again = std::mem::replace(&mut sent.delivered, true);
        let command = sent.command.clone();
        let reply = self.run(config, call.shard, &command, client_of(call.attempt));
        if !self.is_listening(sender) {
            return;
        }
        // A resent commit must not report its expiry: see `Effect::Send`.
        if again
            && call.step == Step::Commit
            && matches!(reply, Reply::Refused(Refusal::Expired { .. }))
        {
            return;
        }
        let replies = self.replies.entry((sender, call)).or_default();
        if !replies.contains(&reply) {
            replies.push(reply);
        }
    }

    fn input(&mut self, config: &Config, sender: Sender, input: &Input) {
        let effects = match sender {
            Sender::Client(client) => match &mut self.clients[client].phase {
                Phase::Running(coordinator) => {
                    step_twice(coordinator.as_mut(), input, Coordinator::step)
                }
                Phase::Waiting | Phase::Gone => return,
            },
            Sender::Resolver(shard, attempt) => self
                .resolvers
                .get_mut(&(shard, attempt))
                .map(|resolver| step_twice(resolver, input, Resolver::step))
                .unwrap_or_default(),
        };
        self.run_effects(config, sender, effects);
    }

    fn run_effects(&mut self, config: &Config, sender: Sender, effects: Vec<Effect>) {
        for effect in effects {
            match (effect, sender) {
                (Effect::Send { call, command }, _) => {
                    let client = client_of(call.attempt);
                    let transaction = config.clients[client].id;
                    self.oracle.observe_send(transaction, call.shard, &command);
                    let delivered = false;
                    self.sent
                        .insert((sender, call), SentCommand { command, delivered });
                }
                (Effect::Respond(outcome), Sender::Client(client)) => {
                    let Transaction { id, body, .. } = &config.clients[client];
                    self.oracle.observe_outcome(client, *id, body, &outcome);
                    let before = self.clients[client].outcome.replace(outcome);
                    if before.is_some() {
                        let twice = format!("client {client} got two outcomes");
                        self.oracle.report(Invariant::OutcomesAreTrue, twice);
                    }
                }
                (Effect::RetryLater { .. }, Sender::Client(client)) => {
                    self.clients[client].pausing = true;
                }
                (Effect::Done, Sender::Client(client)) => {
                    self.clients[client].phase = Phase::Gone;
                    if self.clients[client].outcome.is_none() {
                        let never = format!("client {client} got no outcome");
                        self.oracle.report(Invariant::OutcomesAreTrue, never);
                    }
                }
                (Effect::Done, Sender::Resolver(..)) => {}
                (effect, Sender::Resolver(..)) => {
                    panic!("unexpected effect of a resolver: {effect:?}")
                }
            }
        }
    }

    /// Stops all coordinators and drops all messages. Resolvers alone must then clean up (I9), and
    /// again after all lost commands arrive late.
    pub(crate) fn recover_without_clients(&self, config: &Config) -> Self {
        let mut end = self.clone();
        for client in &mut end.clients {
            client.phase = Phase::Gone;
        }
        end.dissolve_gates();
        let late = std::mem::take(&mut end.sent);
        end.replies.clear();
        end.resolve_all(config);
        for ((_, call), sent) in late {
            let _ = end.run(config, call.shard, &sent.command, client_of(call.attempt));
        }
        end.resolve_all(config);
        end
    }

    /// Runs resolvers until they have nothing left to do, and checks that nothing remains.
    fn resolve_all(&mut self, config: &Config) {
        self.resolvers.clear();
        self.remaining = Limits {
            resolvers: u8::MAX,
            ..Limits::default()
        };
        for _ in 0..1000 {
            let mut actions = self.actions().into_iter();
            let own = |action: &Action| matches!(action, Action::Start(_) | Action::Put(_));
            let next = actions.find(|action| !own(action));
            let Some(action) = next else { break };
            self.act(config, &action);
            self.resolvers.retain(|_, resolver| !resolver.is_done());
        }
        for (shard, state) in (0..).map(ShardId).zip(&self.shards) {
            let doubts = state.prepared_count();
            let open = state.unfinalized(LogTime(u64::MAX), 9).len();
            if doubts + open > 0 || !state.is_unlocked() {
                let left = format!("shard {shard}: {doubts} in doubt, {open} not finalized");
                self.oracle.report(Invariant::NothingRemains, left);
            }
        }
    }

    /// Runs without faults to the end, and returns the actions.
    pub(crate) fn run_without_faults(&mut self, config: &Config) -> Vec<Action> {
        let mut taken = Vec::new();
        while let Some(action) = self.next_fault_free_action() {
            self.act(config, &action);
            taken.push(action);
            assert!(taken.len() < 1000, "the run does not end: {taken:?}");
        }
        taken
    }

    /// The next action of a run without faults.
    pub(crate) fn next_fault_free_action(&self) -> Option<Action> {
        let mut actions = self.actions().into_iter();
        actions
            .find(|action| match action {
                // Clients that wait for each other's locks come last.
                Action::Retry(_) => false,
                // A blocked write would be repeated forever.
                Action::Put(_) => self.shards.iter().all(Shard::is_unlocked),
                action => action.is_fault_free(),
            })
            .or_else(|| {
                let mut actions = self.actions().into_iter();
                actions.find(|action| {
                matches!(action, Action::Retry(_))
                    || matches!(action, Action::Timeout(client) if self.clients[*client].pausing)
            })
            })
    }

    pub(crate) fn assert_no_violations(&self, what: impl FnOnce() -> String) {
        assert!(
            self.oracle.violations().is_empty(),
            "{:#?}\n{}",
            self.oracle.violations(),
            what()
        );
    }
}

/// A transaction with a client's id.
pub(crate) fn transaction(id: u128, body: ValidTransaction) -> Transaction {
    Transaction {
        id: TransactionId(id),
        retain_outcome: true,
        body,
    }
}

/// Handles `input`. A duplicate reply must change nothing.
fn step_twice<M: Clone + PartialEq + std::fmt::Debug>(
    machine: &mut M,
    input: &Input,
    step: fn(&mut M, LogTime, Input) -> Vec<Effect>,
) -> Vec<Effect> {
    let effects = step(machine, NOW, input.clone());
    if matches!(input, Input::Replied { .. } | Input::Failed { .. }) {
        let before = machine.clone();
        let again = step(machine, NOW, input.clone());
        assert!(
            again.is_empty() && *machine == before,
            "twice {input:?}: {again:?}"
        );
    }
    effects
}
