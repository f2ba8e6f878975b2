//! Clients, shards and resolvers, with all messages between them. Each step is judged at once, and a violation panics.
//!
//! Network and time consist only of [actions](Action): a command may be applied late, never or repeatedly, and its reply
//! may be lost. The test chooses the actions.
//!
//! | module | job |
//! |---|---|
//! | `actions` | lists the possible actions, and carries one out |
//! | `contention` | lets a client wait as the engine's policy says |
//! | `drivers`, `reader`, `copy` | lock rounds, ends of sessions, optimistic reads and copies beside the transactions |
//! | `oracle` | checks the invariants of two-phase commit |
//! | `contents`, `translation` | compare all results with the reference model |
//! | `explorer` | tries every order of the actions |
//! | `walk` | draws transactions and actions, from a seed or from a fuzzer's bytes |
//!
//! The fuzzer `transactions` includes this folder, so no path in it leads outside.

mod actions;
mod contention;
mod contents;
mod copy;
pub(crate) mod drivers;
mod explorer;
mod oracle;
mod reader;
mod translation;
mod walk;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    num::NonZeroU16,
    sync::Arc,
    time::Duration,
};

use trandb_common::{Key, KeyRange, SessionId, limits::OUTCOME_BYTES_MAX};
use trandb_engine::{
    Annotation, AttemptId, Call, Command, Condition, Coordinator, Effect, Input, Limit, ListQuery,
    LogTime, Mutation, Query, QueryReply, ReadReply, Refusal, Reply, Resolver, SessionQuery,
    SessionReply, Shard, ShardId, Step, TimedWrite, Transaction, TransactionId, TransactionOutcome,
    ValidTransaction, route,
};

pub(crate) use self::{
    actions::{Action, Limits},
    contention::request_for,
    explorer::explore,
    reader::{Progress, Reader},
    walk::{Tally, Walk},
};
use self::{
    contention::{Contention, GatedLog},
    contents::{Contents, SeenPages, between},
    copy::RunningCopy,
    oracle::Oracle,
    translation::predicates,
};

pub(crate) const EPOCH: u64 = 1;
pub(crate) const NOW: LogTime = LogTime(1_000_000);
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// Later than the expiry of any attempt started at `NOW`, earlier than the end of the retention of outcomes.
pub(crate) const EXPIRED: LogTime = LogTime(1_060_000);

/// The number of attempt ids reserved for each client.
pub(crate) const ATTEMPTS_EACH: u128 = 1_000;

pub(crate) fn client_of(attempt: AttemptId) -> usize {
    usize::try_from(attempt.0 / ATTEMPTS_EACH).expect("few clients") - 1
}

fn attempt_of(client: usize, number: u128) -> AttemptId {
    AttemptId((client as u128 + 1) * ATTEMPTS_EACH + number)
}

/// A transaction with a client's id.
pub(crate) fn transaction(id: u128, body: ValidTransaction) -> Transaction {
    Transaction {
        id: TransactionId(id),
        retain_outcome: true,
        body,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Sender {
    Client(usize),
    /// The shard and attempt for which the resolver was started.
    Resolver(ShardId, AttemptId),
}

#[derive(Debug, Clone, Hash)]
pub(crate) struct Client {
    pub(crate) transaction: Arc<Transaction>,
    pub(crate) outcome: Option<TransactionOutcome>,
    began: LogTime,
    /// `None` when it has ended or crashed.
    coordinator: Option<Box<Coordinator>>,
    /// `None` if it passes no gate, and enters lock queues only when the test says so.
    contention: Option<Contention>,
    retries: u8,
    is_pausing: bool,
    has_timed_out: bool,
}

#[derive(Debug, Clone, Hash)]
pub(crate) struct SentCommand {
    pub(crate) command: Command,
    is_delivered: bool,
    /// The time that it may wait at its gate. `None` if it passes none, or has passed it.
    gate_wait: Option<Duration>,
}

impl SentCommand {
    fn direct(command: Command) -> Self {
        Self {
            command,
            is_delivered: false,
            gate_wait: None,
        }
    }
}

#[derive(Debug, Clone, Hash)]
pub(crate) struct World {
    pub(crate) count: NonZeroU16,
    pub(crate) shards: Vec<Shard>,
    pub(crate) now: LogTime,
    pub(crate) clients: Vec<Client>,
    pub(crate) sent: BTreeMap<(Sender, Call), SentCommand>,
    /// Plain writes that an action may carry out, each once.
    pub(crate) pending_writes: Vec<Mutation>,
    pub(crate) remaining: Limits,
    pub(crate) contents: Contents,
    /// The keys that transactions have named. They are read after each command.
    pub(crate) keys: Arc<BTreeMap<Key, ShardId>>,
    /// Copies that have started from a snapshot, and get each command in its encoded form.
    replicas: BTreeMap<ShardId, Shard>,
    resolvers: BTreeMap<(ShardId, AttemptId), Resolver>,
    replies: BTreeMap<(Sender, Call), Vec<Reply>>,
    gates: BTreeMap<ShardId, GatedLog>,
    seen: SeenPages,
    oracle: Oracle,
}

impl World {
    pub(crate) fn new(count: u16) -> Self {
        Self::with_outcome_budget(count, OUTCOME_BYTES_MAX)
    }

    pub(crate) fn with_outcome_budget(count: u16, budget: u64) -> Self {
        Self {
            count: NonZeroU16::new(count).expect("not 0"),
            shards: vec![Shard::with_outcome_budget(EPOCH, budget); count.into()],
            now: NOW,
            clients: Vec::new(),
            sent: BTreeMap::new(),
            pending_writes: Vec::new(),
            remaining: Limits::default(),
            contents: Contents::default(),
            keys: Arc::default(),
            replicas: BTreeMap::new(),
            resolvers: BTreeMap::new(),
            replies: BTreeMap::new(),
            gates: BTreeMap::new(),
            seen: SeenPages::default(),
            oracle: Oracle::default(),
        }
    }

    fn shard(&self, id: ShardId) -> &Shard {
        &self.shards[usize::from(id.0)]
    }

    fn keys_of(&self, id: ShardId) -> impl Iterator<Item = &Key> {
        self.keys
            .iter()
            .filter(move |(_, shard)| **shard == id)
            .map(|(key, _)| key)
    }

    pub(crate) fn has_committed(&self, client: usize) -> bool {
        matches!(
            self.clients[client].outcome,
            Some(TransactionOutcome::Committed { .. })
        )
    }

    /// Starts a coordinator, and returns the index of its client.
    pub(crate) fn start(&mut self, transaction: Transaction) -> usize {
        self.start_with(transaction, None)
    }

    fn start_with(&mut self, transaction: Transaction, contention: Option<Contention>) -> usize {
        let (client, operations) = (self.clients.len(), transaction.body.operations());
        let named = operations.looked_at().chain(operations.changed());
        Arc::make_mut(&mut self.keys)
            .extend(named.map(|key| (key.clone(), route(key, self.count))));
        let (coordinator, effects) = Coordinator::start(
            transaction.clone(),
            self.count,
            attempt_of(client, 0),
            TIMEOUT,
            self.now,
        );
        self.clients.push(Client {
            transaction: Arc::new(transaction),
            outcome: None,
            began: self.now,
            coordinator: Some(Box::new(coordinator)),
            contention,
            retries: 0,
            is_pausing: false,
            has_timed_out: false,
        });
        self.run_effects(Sender::Client(client), effects);
        client
    }

    /// Runs a transaction without faults. Returns `None` if it has met a lock.
    pub(crate) fn transact(&mut self, transaction: Transaction) -> Option<TransactionOutcome> {
        let client = self.start(transaction);
        self.settle();
        self.clients[client].outcome.clone()
    }

    /// Runs a plain write. Returns `false` if its key is locked.
    pub(crate) fn write(&mut self, mutation: &Mutation) -> bool {
        let (shard, condition) = (route(mutation.key(), self.count), Condition::default());
        let command = match mutation.clone() {
            Mutation::Put { key, value } if self.contents.expiring.is_empty() => Command::Put {
                key,
                value,
                condition,
            },
            mutation => Command::Write(Box::new(TimedWrite {
                mutation,
                condition,
                now: self.now,
            })),
        };
        let result = match self.apply_unchecked(shard, &command) {
            Reply::Written(version) => Ok(Some(version)),
            Reply::Updated(found) => Ok(Some(found.version)),
            Reply::Deleted => Ok(None),
            Reply::Refused(Refusal::Inapplicable { .. } | Refusal::Claim(_)) => Err(()),
            Reply::Locked(_) => return false,
            other => panic!("{other:?}"),
        };
        if let Ok(Some(version)) = result
            && mutation.sets_value()
        {
            self.oracle.observe_version(shard, version);
        }
        self.contents
            .write(mutation, result, between(self.now, self.now));
        self.check_reads(shard);
        true
    }

    /// Applies a command that belongs to no transaction, and changes no value.
    pub(crate) fn apply(&mut self, id: ShardId, command: &Command) -> Reply {
        let reply = self.apply_unchecked(id, command);
        self.check_reads(id);
        reply
    }

    /// Applies a command of a client's transaction.
    fn apply_for(&mut self, client: usize, id: ShardId, command: &Command) -> Reply {
        let prepared = self.shard(id).prepared_count();
        let reply = self.apply_unchecked(id, command);
        let has_committed = self.judge_reply(client, id, command, &reply);
        if has_committed || self.shard(id).prepared_count() > prepared {
            self.assert_none_is_due(&self.clients[client].transaction.body, id);
        }
        self.check_reads(id);
        reply
    }

    /// Applies a command, and removes the keys that it has expired from the model.
    fn apply_unchecked(&mut self, id: ShardId, command: &Command) -> Reply {
        let shard = &mut self.shards[usize::from(id.0)];
        let deadlines: Vec<_> = self
            .contents
            .expiring
            .iter()
            .filter_map(|key| Some((key.clone(), deadline(shard, key)?)))
            .collect();
        let bound = command
            .deletes_ranges()
            .then_some(Annotation::BoundedDeletion);
        let command = &command.clone().annotated(bound);
        let reply = shard.apply(command);
        for (key, before) in deadlines {
            if before <= shard.clock() && deadline(shard, &key) != Some(before) {
                let is_due = self
                    .contents
                    .store
                    .expire(key.as_str(), between(self.now, self.now));
                assert!(is_due, "{key} has expired early");
            }
        }
        if let Some(replica) = self.replicas.get_mut(&id) {
            let bytes = postcard::to_vec(command).expect("encoded");
            let decoded = postcard::from_bytes(&bytes).expect("decoded");
            let other = replica.unobserved(|replica| replica.apply(&decoded));
            let bytes = postcard::to_vec(&reply).expect("encoded").len();
            let lacks_rows = Limit::RetainedResultBytes.is_exceeded_by(2 * bytes as u64);
            assert!(other == reply || lacks_rows, "the reply of a replica");
        }
        reply
    }

    /// Starts a replica from a snapshot of the shard.
    pub(crate) fn restore(&mut self, id: ShardId) {
        let shard = &mut self.shards[usize::from(id.0)];
        let mut copy = RunningCopy::begin(shard);
        let copy = std::iter::repeat_with(|| copy.step(shard, 500))
            .flatten()
            .next()
            .expect("endless");
        let old = self.replicas.insert(id, copy);
        assert!(
            old.is_none_or(|old| old == *shard),
            "a replica has diverged"
        );
    }

    /// Checks that every key without an exclusive lock has its value of the model (I3), and that every lock belongs to
    /// a prepared attempt (I5).
    fn check_reads(&self, id: ShardId) {
        for key in self.keys_of(id) {
            match self.shard(id).read(key) {
                ReadReply::Done(found) => self.contents.assert_has(key, found.as_ref()),
                ReadReply::Expiring(found, _) => self.contents.assert_has(key, Some(&found)),
                ReadReply::Locked(holder) => {
                    assert!(
                        self.oracle.holds_locks(holder, id),
                        "I5: {key} is locked by {holder:?}, which is not prepared"
                    );
                }
            }
        }
    }

    /// Checks that the shard has evaluated no predicate with a due key (I11).
    fn assert_none_is_due(&self, body: &ValidTransaction, id: ShardId) {
        let (all, shard) = (predicates(body), &self.shards[usize::from(id.0)]);
        for key in &self.contents.expiring {
            let is_named =
                all.keys().any(|own| own == key) || all.ranges().any(|range| range.contains(key));
            let is_due = deadline(shard, key).is_some_and(|deadline| deadline <= shard.clock());
            assert!(!(is_named && is_due), "{key} is due: {body:?}");
        }
    }

    fn deliver(&mut self, sender: Sender, call: Call) {
        let sent = self.sent.get_mut(&(sender, call)).expect("was sent");
        if sent.gate_wait.is_some() {
            return self.arrive_at_gate(sender, call);
        }
        let (is_duplicate, command) = (
            std::mem::replace(&mut sent.is_delivered, true),
            sent.command.clone(),
        );
        let reply = self.apply_for(client_of(call.attempt), call.shard, &command);
        // A resent commit must not report its expiry: see `Effect::Send`.
        let has_expired = matches!(reply, Reply::Refused(Refusal::Expired { .. }));
        if !(is_duplicate && call.step == Step::Commit && has_expired) {
            let replies = self.replies.entry((sender, call)).or_default();
            if !replies.contains(&reply) {
                replies.push(reply);
            }
        }
    }

    fn input(&mut self, sender: Sender, input: &Input) {
        let effects = match sender {
            Sender::Client(client) => self.clients[client]
                .coordinator
                .as_deref_mut()
                .map(|coordinator| step_twice(coordinator, self.now, input, Coordinator::step)),
            Sender::Resolver(shard, attempt) => self
                .resolvers
                .get_mut(&(shard, attempt))
                .map(|resolver| step_twice(resolver, self.now, input, Resolver::step)),
        };
        self.run_effects(sender, effects.unwrap_or_default());
    }

    fn run_effects(&mut self, sender: Sender, effects: Vec<Effect>) {
        for effect in effects {
            match (effect, sender) {
                (Effect::Send { call, command }, _) => {
                    let id = self.clients[client_of(call.attempt)].transaction.id;
                    self.oracle.observe_send(id, call.shard, &command);
                    let gate_wait = self.gate_wait(sender, call);
                    self.sent.insert(
                        (sender, call),
                        SentCommand {
                            gate_wait,
                            ..SentCommand::direct(command)
                        },
                    );
                }
                (Effect::Respond(outcome), Sender::Client(client)) => {
                    self.judge_outcome(client, &outcome);
                    let before = self.clients[client].outcome.replace(outcome);
                    assert_eq!(before, None, "I7: client {client} got two outcomes");
                }
                (Effect::RetryLater { .. }, Sender::Client(client)) => {
                    assert!(
                        !self.clients[client].has_timed_out,
                        "a retry after the timeout"
                    );
                    self.clients[client].is_pausing = true;
                    self.plan_retry(client);
                }
                (Effect::Done, Sender::Client(client)) => {
                    assert!(
                        self.clients[client].outcome.is_some(),
                        "I7: client {client} got no outcome"
                    );
                    self.clients[client].coordinator = None;
                }
                (Effect::Done, Sender::Resolver(shard, attempt)) => {
                    drop(self.resolvers.remove(&(shard, attempt)));
                }
                (effect, Sender::Resolver(..)) => {
                    panic!("unexpected effect of a resolver: {effect:?}")
                }
            }
        }
    }

    /// Stops all coordinators and drops all messages. Resolvers alone must then free all locks (I9), and again after
    /// the lost commands have arrived. The shards must be left with the contents of the model.
    pub(crate) fn assert_recovers(mut self) {
        for client in &mut self.clients {
            client.coordinator = None;
        }
        self.dissolve_gates();
        let late = std::mem::take(&mut self.sent);
        self.replies.clear();
        self.resolvers.clear();
        self.pending_writes.clear();
        self.resolve_all();
        for ((_, call), sent) in late {
            let _ = self.apply_for(client_of(call.attempt), call.shard, &sent.command);
        }
        self.resolve_all();
        let rows = self
            .shards
            .iter()
            .flat_map(|shard| shard.list(&ListQuery::new("", usize::MAX)));
        let mut stored: Vec<_> = rows
            .map(|row| (row.key.to_string(), row.version.to_string()))
            .collect();
        stored.sort();
        assert_eq!(stored, self.contents.versions_in(&KeyRange::default()));
        self.assert_sessions_can_end();
    }

    fn resolve_all(&mut self) {
        self.remaining = Limits {
            resolvers: u8::MAX,
            ..Limits::default()
        };
        while let Some(action) = self.actions().first() {
            self.act(action);
        }
        for (id, shard) in self.shards.iter().enumerate() {
            let (doubts, open) = (
                shard.prepared_count(),
                shard.unfinalized(LogTime(u64::MAX), 9).len(),
            );
            assert!(
                doubts + open == 0 && shard.is_unlocked(),
                "I9: shard {id} has {doubts} in doubt, {open} not finalized"
            );
        }
    }

    /// Checks that the shards name exactly the keys of each session. A leftover member would block its end forever.
    fn assert_sessions_can_end(&self) {
        let ask = |shard: &Shard, query| match shard.query(&Query::Sessions(query)) {
            QueryReply::Sessions(reply) => reply,
            other => panic!("{other:?}"),
        };
        let mut members = BTreeSet::new();
        for shard in &self.shards {
            let (after, limit) = (None, usize::MAX);
            let SessionReply::Sessions(sessions) =
                ask(shard, SessionQuery::WithKeys { after, limit })
            else {
                panic!("no list of sessions");
            };
            for session in sessions {
                let SessionReply::Keys(keys) = ask(shard, SessionQuery::Keys(session)) else {
                    panic!("{session} waits for a write that is decided");
                };
                members.extend(
                    keys.into_iter()
                        .map(|check| (session, check.key.to_string())),
                );
            }
        }
        let keys_of = |session: &SessionId| {
            let session = *session;
            self.contents
                .keys_of(session)
                .into_iter()
                .map(move |key| (session, key))
        };
        assert_eq!(
            members,
            self.contents.sessions.iter().flat_map(keys_of).collect()
        );
    }
}

fn deadline(shard: &Shard, key: &Key) -> Option<LogTime> {
    if let ReadReply::Expiring(_, deadline) = shard.read(key) {
        return Some(deadline);
    }
    None
}

/// Handles `input`. A duplicate reply must change nothing.
fn step_twice<M: Clone + PartialEq + Debug>(
    machine: &mut M,
    now: LogTime,
    input: &Input,
    step: fn(&mut M, LogTime, Input) -> Vec<Effect>,
) -> Vec<Effect> {
    let effects = step(machine, now, input.clone());
    if matches!(input, Input::Replied { .. } | Input::Failed { .. }) {
        let before = machine.clone();
        let again = step(machine, now, input.clone());
        assert!(
            again.is_empty() && *machine == before,
            "twice {input:?}: {again:?}"
        );
    }
    effects
}
