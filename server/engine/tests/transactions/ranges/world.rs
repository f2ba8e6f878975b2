//! Shards, coordinators, resolvers and optimistic reads, with the messages between them. The test chooses their
//! order, and each step is judged at once.

mod contention;

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU16,
    time::Duration,
};

use trandb_common::{Key, KeyRange, SessionId, limits::OUTCOME_BYTES_MAX};
use trandb_engine::{
    AttemptId, Call, Command, Condition, Coordinator, Effect, HomeDecision, Input, ListQuery,
    LogTime, Mutation, Observation, OptimisticRead, Query, QueryReply, RangeObservation, ReadReply,
    Refusal, Reply, ReplyExtension, Resolver, SessionQuery, SessionReply, Shard, ShardId,
    SnapshotRestorer, TimedWrite, Transaction, TransactionId, TransactionOutcome, ValidTransaction,
    route,
};

use self::contention::{Contention, GatedLog};
use super::{
    judge::{Contents, SeenPages, between},
    translation::predicates,
};
use crate::transactions::{
    cases::body,
    simulation::{EPOCH, NOW, transaction},
};

/// Longer than any run, so that no attempt expires.
const TIMEOUT: Duration = Duration::from_mins(1);
const ATTEMPTS_EACH: u128 = 1_000;

/// A pending step of the actor with this index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Event {
    Reply(usize, Call),
    Deliver(usize, Call),
    Retry(usize),
    /// The shard applies the next command that has passed its gate.
    Apply(ShardId),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Machine {
    Coordinator(Box<Coordinator>),
    Resolver(Resolver),
    Gone,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Actor {
    machine: Machine,
    /// `None` for a resolver.
    pub(super) transaction: Option<Transaction>,
    pub(super) retries: u128,
    /// `None` if the test chooses how the actor waits.
    contention: Option<Contention>,
    pub(super) outcome: Option<TransactionOutcome>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct World {
    pub(super) count: NonZeroU16,
    pub(super) shards: Vec<Shard>,
    /// Copies that have started from a snapshot, and get each command in its encoded form.
    replicas: BTreeMap<ShardId, Shard>,
    pub(super) now: LogTime,
    pub(super) actors: Vec<Actor>,
    pub(super) pending: BTreeSet<Event>,
    pub(super) sent: BTreeMap<(usize, Call), Command>,
    replies: BTreeMap<(usize, Call), Reply>,
    pub(super) contents: Contents,
    first_sent: BTreeMap<TransactionId, LogTime>,
    /// The contents just before each commit, and its time.
    pub(super) commits: BTreeMap<TransactionId, (Contents, LogTime)>,
    pub(super) seen: SeenPages,
    gates: BTreeMap<ShardId, GatedLog>,
    /// The commands that are on their way to a gate, with the time that each may wait there.
    gate_waits: BTreeMap<(usize, Call), Duration>,
}

impl World {
    pub(super) fn new(count: u16) -> Self {
        Self::with_outcome_budget(count, OUTCOME_BYTES_MAX)
    }

    pub(super) fn with_outcome_budget(count: u16, budget: u64) -> Self {
        Self {
            count: NonZeroU16::new(count).expect("not 0"),
            shards: vec![Shard::with_outcome_budget(EPOCH, budget); count.into()],
            replicas: BTreeMap::new(),
            now: NOW,
            actors: Vec::new(),
            pending: BTreeSet::new(),
            sent: BTreeMap::new(),
            replies: BTreeMap::new(),
            contents: Contents::default(),
            commits: BTreeMap::new(),
            seen: SeenPages::default(),
            first_sent: BTreeMap::new(),
            gates: BTreeMap::new(),
            gate_waits: BTreeMap::new(),
        }
    }

    /// Applies a command, and removes the keys that it has expired from the model.
    pub(super) fn apply(&mut self, id: ShardId, command: &Command) -> Reply {
        let shard = &mut self.shards[usize::from(id.0)];
        let deadlines: Vec<_> = self
            .contents
            .expiring
            .iter()
            .filter_map(|key| Some((key.clone(), deadline(shard, key)?)))
            .collect();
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
            let bytes = postcard::to_stdvec(command).expect("encoded");
            let decoded = postcard::from_bytes(&bytes).expect("decoded");
            assert_eq!(replica.apply(&decoded), reply, "the reply of a replica");
        }
        reply
    }

    /// Starts a replica from a snapshot of the shard.
    pub(super) fn restore(&mut self, id: ShardId) {
        let shard = &mut self.shards[usize::from(id.0)];
        let (mut cursor, mut restorer) = (shard.begin_snapshot(), SnapshotRestorer::default());
        let copy = loop {
            let chunk = shard.next_chunk(&mut cursor, 500).expect("a chunk");
            if let Some(copy) = restorer.add(&chunk).expect("valid") {
                break copy;
            }
        };
        assert!(copy == *shard, "the snapshot differs from its shard");
        assert_eq!(copy.bytes(), shard.bytes());
        let old = self.replicas.insert(id, copy);
        assert!(
            old.is_none_or(|old| old == *shard),
            "a replica has diverged"
        );
    }

    /// Runs a plain write. Returns `false` if its key is locked.
    pub(super) fn write(&mut self, mutation: &Mutation) -> bool {
        let write = Command::Write(Box::new(TimedWrite {
            mutation: mutation.clone(),
            condition: Condition::default(),
            now: self.now,
        }));
        let result = match self.apply(route(mutation.key(), self.count), &write) {
            Reply::Written(version) => Ok(Some(version)),
            Reply::Updated(found) => Ok(Some(found.version)),
            Reply::Deleted => Ok(None),
            Reply::Refused(Refusal::Inapplicable { .. }) => Err(()),
            Reply::Locked(_) => return false,
            other => panic!("{other:?}"),
        };
        self.contents
            .write(mutation, result, between(self.now, self.now));
        true
    }

    /// A transaction with an unused id and retained results.
    pub(super) fn parse(&self, text: &str) -> Transaction {
        transaction(
            self.actors.len() as u128,
            body(text, self.count).retaining_results(),
        )
    }

    /// Starts a coordinator, and returns its index.
    pub(super) fn start(&mut self, transaction: Transaction) -> usize {
        self.start_with(transaction, None)
    }

    fn start_with(&mut self, transaction: Transaction, contention: Option<Contention>) -> usize {
        self.first_sent.entry(transaction.id).or_insert(self.now);
        let attempt = AttemptId(self.actors.len() as u128 * ATTEMPTS_EACH);
        let (coordinator, effects) =
            Coordinator::start(transaction.clone(), self.count, attempt, TIMEOUT, self.now);
        self.add_actor(
            Machine::Coordinator(Box::new(coordinator)),
            Some(transaction),
            contention,
            effects,
        )
    }

    /// Starts a resolver for each unfinished attempt of the shard.
    pub(super) fn resolve(&mut self, id: ShardId) {
        let (shard, now) = (&self.shards[usize::from(id.0)], self.now);
        let doubts = shard.in_doubt(now, usize::MAX).into_iter();
        let commits = shard.unfinalized(now, usize::MAX).into_iter();
        let doubts = doubts.map(|doubt| Resolver::for_attempt(id, doubt, now));
        for (resolver, effects) in
            doubts.chain(commits.map(|one| Resolver::for_commit(id, one, now)))
        {
            self.add_actor(Machine::Resolver(resolver), None, None, effects);
        }
    }

    fn add_actor(
        &mut self,
        machine: Machine,
        transaction: Option<Transaction>,
        contention: Option<Contention>,
        effects: Vec<Effect>,
    ) -> usize {
        let index = self.actors.len();
        self.actors.push(Actor {
            machine,
            transaction,
            retries: 0,
            contention,
            outcome: None,
        });
        self.run_effects(index, effects);
        index
    }

    pub(super) fn kill(&mut self, actor: usize) {
        self.actors[actor].machine = Machine::Gone;
    }

    /// Puts a running coordinator into the lock queues.
    pub(super) fn enqueue(&mut self, actor: usize) {
        if let Machine::Coordinator(coordinator) = &self.actors[actor].machine {
            let unused = AttemptId((actor as u128 + 1) * ATTEMPTS_EACH - 1);
            for (shard, command) in coordinator.waiter(unused).commands(self.now) {
                let _ = self.apply(shard, &command);
            }
        }
    }

    /// Runs a pending event, or delivers a command again.
    pub(super) fn run(&mut self, event: Event) {
        self.pending.remove(&event);
        match event {
            Event::Deliver(actor, call) if self.gate_waits.contains_key(&(actor, call)) => {
                self.arrive_at_gate(actor, call);
            }
            Event::Apply(shard) => self.apply_proposed(shard),
            Event::Deliver(actor, call) => {
                let command = self.sent[&(actor, call)].clone();
                let prepared = self.shards[usize::from(call.shard.0)].prepared_count();
                let reply = self.apply(call.shard, &command);
                if let Some(transaction) = self.actors[actor].transaction.clone() {
                    self.judge_reply(&transaction, call.shard, &reply);
                    if self.shards[usize::from(call.shard.0)].prepared_count() > prepared {
                        self.assert_none_is_due(&transaction.body, call.shard);
                    }
                }
                self.replies.insert((actor, call), reply);
                self.pending.insert(Event::Reply(actor, call));
            }
            Event::Reply(actor, call) => {
                let reply = self.replies.remove(&(actor, call)).expect("a reply");
                self.input(actor, Input::Replied { call, reply });
            }
            Event::Retry(actor) => {
                self.actors[actor].retries += 1;
                let attempt = AttemptId(actor as u128 * ATTEMPTS_EACH + self.actors[actor].retries);
                let input = self
                    .failed_precheck(actor)
                    .unwrap_or(Input::Retry { attempt });
                self.input(actor, input);
            }
        }
        self.advance_gates();
    }

    pub(super) fn input(&mut self, actor: usize, input: Input) {
        let effects = match &mut self.actors[actor].machine {
            Machine::Coordinator(coordinator) => coordinator.step(self.now, input),
            Machine::Resolver(resolver) => resolver.step(self.now, input),
            Machine::Gone => return,
        };
        self.run_effects(actor, effects);
    }

    fn run_effects(&mut self, actor: usize, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Send { call, command } => {
                    self.sent.insert((actor, call), command);
                    self.choose_path(actor, call);
                    self.pending.insert(Event::Deliver(actor, call));
                }
                Effect::Respond(outcome) => self.judge_outcome(actor, outcome),
                Effect::RetryLater { .. } => {
                    self.plan_retry(actor);
                    self.pending.insert(Event::Retry(actor));
                }
                Effect::Done => self.kill(actor),
            }
        }
    }

    fn judge_reply(&mut self, transaction: &Transaction, shard: ShardId, reply: &Reply) {
        let Transaction { id, body, .. } = transaction;
        let now = between(self.first_sent[id], self.now);
        if let Reply::Detailed(_, details) = reply
            && let ReplyExtension::Failed(unmet) = &**details
        {
            self.contents.judge_unmet(body, unmet, &self.seen, now);
        }
        if let Reply::Decided(decided) = reply.plain()
            && let HomeDecision::Committed { versions, .. } = &**decided
            && !self.commits.contains_key(id)
        {
            self.commits.insert(*id, (self.contents.clone(), self.now));
            self.contents
                .commit(body, versions, self.count, &self.seen, now);
            self.assert_none_is_due(body, shard);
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

    fn judge_outcome(&mut self, actor: usize, outcome: TransactionOutcome) {
        let Transaction { id, body, .. } =
            self.actors[actor].transaction.as_ref().expect("a client");
        match &outcome {
            TransactionOutcome::Committed {
                reads: Some(reads),
                ranges,
                ..
            } => {
                let (before, committed_at) = &self.commits[id];
                before.assert_results(
                    body,
                    reads,
                    ranges,
                    &mut self.seen,
                    between(self.first_sent[id], *committed_at),
                );
            }
            TransactionOutcome::Committed { .. } => assert!(self.commits.contains_key(id)),
            TransactionOutcome::Conflict { .. } => assert!(!self.commits.contains_key(id)),
            _ => {}
        }
        self.actors[actor].outcome = Some(outcome);
    }

    /// Runs all commands and replies. A transaction that meets a lock stays without an outcome.
    pub(super) fn settle(&mut self) {
        while let Some(&event) = self
            .pending
            .first()
            .filter(|event| !matches!(event, Event::Retry(_)))
        {
            self.run(event);
        }
    }

    /// Runs a transaction without faults. Returns `None` if it has met a lock.
    pub(super) fn transact(&mut self, transaction: Transaction) -> Option<TransactionOutcome> {
        let actor = self.start(transaction);
        self.settle();
        self.actors[actor].outcome.clone()
    }

    /// Stops all coordinators. Resolvers alone must free all locks (I9), and leave the contents of the model.
    pub(super) fn assert_recovers(mut self) {
        (0..self.actors.len()).for_each(|actor| self.kill(actor));
        self.settle();
        self.gates.clear();
        for shard in (0..self.count.get()).map(ShardId) {
            self.resolve(shard);
            self.settle();
        }
        let mut stored = Vec::new();
        for shard in &self.shards {
            assert!(
                shard.is_unlocked() && shard.prepared_count() == 0,
                "a lock remains"
            );
            let rows = shard.list(&ListQuery::new("", usize::MAX));
            stored.extend(
                rows.into_iter()
                    .map(|row| (row.key.to_string(), row.version.to_string())),
            );
        }
        stored.sort();
        assert_eq!(stored, self.contents.versions_in(&KeyRange::default()));
        self.assert_sessions_can_end();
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

/// One try of an optimistic read, a query at a time.
pub(super) struct Reader {
    body: ValidTransaction,
    read: OptimisticRead,
    /// The remaining queries of the round, last first.
    queries: Vec<(ShardId, Query)>,
    of_keys: Vec<Observation>,
    of_ranges: Vec<RangeObservation>,
    /// The contents between the two rounds (I13).
    between: Option<Contents>,
    began: LogTime,
}

/// The state of a [`Reader`] after a query.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Running,
    Unsettled,
    Done(TransactionOutcome),
}

impl Reader {
    pub(super) fn new(body: ValidTransaction, world: &World) -> Option<Self> {
        let read = OptimisticRead::new(&body, world.count)?;
        let mut queries = [read.observe(world.now), read.observe_ranges(world.now)].concat();
        queries.reverse();
        Some(Self {
            body,
            read,
            queries,
            of_keys: Vec::new(),
            of_ranges: Vec::new(),
            between: None,
            began: world.now,
        })
    }

    pub(super) fn step(&mut self, world: &mut World) -> Progress {
        let (shard, query) = self.queries.pop().expect("a query");
        match world.shards[usize::from(shard.0)].query(&query) {
            QueryReply::Observe(Ok(observation)) => self.of_keys.push(observation),
            QueryReply::ObserveRanges(Ok(observation)) => self.of_ranges.push(observation),
            QueryReply::Confirm(Ok(())) => {}
            _ => return Progress::Unsettled,
        }
        if self.queries.is_empty() && self.between.is_none() {
            self.between = Some(world.contents.clone());
            self.queries = self.read.confirm(&[], &self.of_keys, world.now);
            self.queries
                .extend(self.read.confirm_ranges(&self.of_ranges, world.now));
        }
        let Some(contents) = self.between.as_mut().filter(|_| self.queries.is_empty()) else {
            return Progress::Running;
        };
        let outcome = self
            .read
            .outcome(self.of_keys.clone(), self.of_ranges.clone());
        let now = between(self.began, world.now);
        match &outcome {
            TransactionOutcome::Committed { reads, ranges, .. } => {
                contents.assert_results(
                    &self.body,
                    reads.as_ref().expect("reads"),
                    ranges,
                    &mut world.seen,
                    now,
                );
            }
            TransactionOutcome::Conflict { unmet, .. } => {
                contents.judge_unmet(&self.body, unmet, &world.seen, now);
            }
            _ => {}
        }
        Progress::Done(outcome)
    }

    pub(super) fn finish(mut self, world: &mut World) -> Progress {
        loop {
            match self.step(world) {
                Progress::Running => {}
                end => return end,
            }
        }
    }
}
