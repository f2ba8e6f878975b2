//! Transactions of several coordinators with arbitrary message orders, compared with a serial
//! execution.
//!
//! A plain map executes each transaction as a whole when its home reports the commit. The order of
//! the commits is thus the serial order. Each commit lies between the start of its transaction and
//! the response, so the order is also strict.
//!
//! An input that begins with [`EXTENDED`] also has the conditions and ranges of `predicates`, and the actions of
//! `views` and `sessions`.

mod predicates;
mod sessions;
mod views;

use std::collections::{BTreeMap, BTreeSet};
use std::{num::NonZeroU16, time::Duration};

use arbitrary::{Arbitrary, Unstructured};
use trandb_common::{Key, SessionId, Value, Version};
use trandb_engine::{
    AttemptId, Call, Check, Command, Condition, Coordinator, Effect, FailedCheck, Forget,
    HomeDecision, Input, LogTime, Mutation, NotCommittedReason, PartVersions, ReadReply, Refusal,
    Reply, Resolve, ResolveScope, Resolver, SendFailure, Shard, ShardId, Step, Transaction,
    TransactionId, TransactionOps, TransactionOutcome, ValidTransaction, VersionedValue, route,
};

use self::{
    predicates::{PredicateInput, RangeOutcome},
    sessions::{SessionAction, Sessions},
    views::{Round, ViewAction},
};
use super::EPOCH;

/// The first byte of an input with all operations. Other inputs have only operations on keys.
const EXTENDED: u8 = 0xfc;

const CLIENTS_MAX: usize = 4;
const ACTIONS_MAX: usize = 300;
const TIMEOUT: Duration = Duration::from_secs(5);
/// Shorter than the retention of outcomes, so that a resent transaction runs only once.
const TIME_MAX: LogTime = LogTime(500_000);
/// The number of attempt ids reserved for each client.
const ATTEMPTS_EACH: u128 = 1000;
const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// The operations of a transaction on one key.
#[derive(Debug, Arbitrary)]
struct KeyOperations {
    check: AnyCheck,
    read: bool,
    write: AnyWrite,
}

#[derive(Debug, Arbitrary)]
enum AnyCheck {
    None,
    Absent,
    Version(u8),
}

#[derive(Debug, Arbitrary)]
enum AnyWrite {
    None,
    Delete,
    Put(u8),
}

#[derive(Debug, Arbitrary)]
struct TransactionInput {
    keys: [KeyOperations; KEYS.len()],
    /// Resends the previous client's transaction under the same id.
    resend: bool,
    /// Sends another body under the previous client's id.
    reuse_id: bool,
    retain_outcome: bool,
}

/// The numbers select among the available clients, messages or shards.
#[derive(Debug, Arbitrary)]
enum Action {
    Deliver(u8),
    Duplicate(u8),
    Refuse(u8),
    Lose(u8),
    Reply(u8),
    LoseReply(u8),
    Retry(u8),
    Timeout(u8),
    Crash(u8),
    Resolve(u8),
    FinishCommit(u8),
    AdvanceTime(u8),
    Tick(u8),
    Put(u8, u8),
    Get(u8),
    Abort(u8),
}

#[derive(Debug, Arbitrary)]
enum ExtendedAction {
    Plain(Action),
    /// Delivers a command, and at once its reply.
    Exchange(u8),
    Begin(Box<(TransactionInput, PredicateInput)>),
    View(u8, ViewAction),
    Session(u8, SessionAction),
}

/// A crashed client no longer receives messages.
pub fn transactions(data: &[u8]) {
    if let [EXTENDED, shards, actions @ ..] = data {
        return run_extended(Simulation::new(*shards), Unstructured::new(actions));
    }
    let mut input = Unstructured::new(data);
    let Ok((shards, inputs)) = <(u8, Vec<TransactionInput>)>::arbitrary(&mut input) else {
        return;
    };
    let Ok(actions) = Vec::<Action>::arbitrary_take_rest(input) else {
        return;
    };
    let mut simulation = Simulation::new(shards);
    for input in inputs.iter().take(CLIENTS_MAX) {
        simulation.begin(input, ValidTransaction::new(operations(input)).ok());
    }
    for action in actions.iter().take(ACTIONS_MAX) {
        simulation.act(action);
    }
    simulation.check_end();
}

fn run_extended(mut simulation: Simulation, mut input: Unstructured<'_>) {
    simulation.open_sessions();
    for _ in 0..ACTIONS_MAX.min(input.len() / 4) {
        match ExtendedAction::arbitrary(&mut input) {
            Ok(ExtendedAction::Plain(action)) => simulation.act(&action),
            Ok(ExtendedAction::Exchange(number)) => {
                let waiting = simulation.replies.len();
                let _ = simulation.deliver(number, false);
                if let Some((sender, call, reply)) = simulation.replies.split_off(waiting).pop() {
                    simulation.input(sender, Input::Replied { call, reply });
                }
            }
            Ok(ExtendedAction::Begin(inputs)) => {
                let (keys, predicates) = &*inputs;
                simulation.begin(keys, predicates.transaction(operations(keys)));
            }
            Ok(ExtendedAction::View(number, action)) => simulation.act_on_view(number, action),
            Ok(ExtendedAction::Session(number, action)) => {
                simulation.act_on_session(number, action);
            }
            Err(_) => break,
        }
    }
    simulation.check_end();
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sender {
    Client(usize),
    Resolver(usize),
}

struct Message {
    sender: Sender,
    call: Call,
    command: Command,
    /// Whether the command may have been applied already.
    delivered: bool,
}

struct Client {
    transaction: Transaction,
    machine: Option<Coordinator>,
    attempts: u128,
    pausing: bool,
    timed_out: bool,
    outcome: Option<TransactionOutcome>,
    /// The session whose keys it deletes.
    ends: Option<SessionId>,
}

/// A committed transaction with its results in the serial execution.
struct CommittedTransaction {
    client: usize,
    versions: Vec<Option<Version>>,
    reads: Vec<Option<VersionedValue>>,
    ranges: RangeOutcome,
}

struct Simulation {
    count: NonZeroU16,
    shards: Vec<Shard>,
    now: LogTime,
    clients: Vec<Client>,
    resolvers: Vec<Resolver>,
    messages: Vec<Message>,
    replies: Vec<(Sender, Call, Reply)>,
    map: BTreeMap<Key, VersionedValue>,
    versions: BTreeSet<(ShardId, Version)>,
    commits: Vec<CommittedTransaction>,
    aborted: BTreeSet<TransactionId>,
    rounds: Vec<Round>,
    sessions: Sessions,
}

fn key(index: usize) -> Key {
    Key::new(KEYS[index % KEYS.len()]).expect("legal")
}

fn value(number: u8) -> Value {
    Value::copy_from(&[number]).expect("legal")
}

fn client_of(attempt: AttemptId) -> usize {
    usize::try_from(attempt.0 / ATTEMPTS_EACH).expect("few clients")
}

/// Selects an index below `length`.
fn select(number: u8, length: usize) -> Option<usize> {
    (length > 0).then(|| usize::from(number) % length)
}

impl Simulation {
    fn new(shards: u8) -> Self {
        let count = NonZeroU16::MIN.saturating_add(u16::from(shards % 3));
        Self {
            count,
            shards: (0..count.get()).map(|_| Shard::new(EPOCH)).collect(),
            now: LogTime::default(),
            clients: Vec::new(),
            resolvers: Vec::new(),
            messages: Vec::new(),
            replies: Vec::new(),
            map: BTreeMap::new(),
            versions: BTreeSet::new(),
            commits: Vec::new(),
            aborted: BTreeSet::new(),
            rounds: Vec::new(),
            sessions: Sessions::default(),
        }
    }

    fn begin(&mut self, input: &TransactionInput, body: Option<ValidTransaction>) {
        let before = self.clients.last().map(|client| &client.transaction);
        let id = self.next_id();
        let transaction = match before {
            // A client can only resend a transaction whose id it has chosen.
            Some(before) if input.resend && before.retain_outcome => before.clone(),
            _ => {
                let Some(body) = body.map(ValidTransaction::retaining_results) else {
                    return;
                };
                match before {
                    Some(before) if input.reuse_id && before.retain_outcome => Transaction {
                        body,
                        ..before.clone()
                    },
                    _ => Transaction {
                        id,
                        retain_outcome: input.retain_outcome,
                        body,
                    },
                }
            }
        };
        self.start(transaction, None);
    }

    fn next_id(&self) -> TransactionId {
        TransactionId(self.clients.len() as u128 + 1)
    }

    fn start(&mut self, transaction: Transaction, ends: Option<SessionId>) {
        let index = self.clients.len();
        let attempt = AttemptId(index as u128 * ATTEMPTS_EACH);
        let (machine, effects) =
            Coordinator::start(transaction.clone(), self.count, attempt, TIMEOUT, self.now);
        self.clients.push(Client {
            transaction,
            machine: Some(machine),
            attempts: 1,
            pausing: false,
            timed_out: false,
            outcome: None,
            ends,
        });
        self.run_effects(Sender::Client(index), effects);
    }

    fn act(&mut self, action: &Action) {
        let _ = match *action {
            Action::Deliver(number) => self.deliver(number, false),
            Action::Duplicate(number) => self.deliver(number, true),
            Action::Refuse(number) => self.refuse(number),
            Action::Lose(number) => self.lose(number),
            Action::Reply(number) => self.reply(number),
            Action::LoseReply(number) => self.lose_reply(number),
            Action::Retry(number) => self.retry(number),
            Action::Timeout(number) => self.timeout(number),
            Action::Crash(number) => select(number, self.clients.len()).map(|index| {
                self.clients[index].machine = None;
            }),
            Action::Resolve(number) => self.resolve(number),
            Action::FinishCommit(number) => self.finish_commit(number),
            Action::AdvanceTime(seconds) => {
                let later = self.now.after(Duration::from_secs(u64::from(seconds)));
                self.now = later.min(TIME_MAX);
                None
            }
            Action::Tick(number) => select(number, self.shards.len()).map(|index| {
                let tick = Command::Forget(Forget {
                    finalized: Vec::new(),
                    acknowledged: Vec::new(),
                    now: self.now,
                });
                let _ = self.shards[index].apply(&tick);
            }),
            Action::Put(number, text) => {
                self.put(&key(usize::from(number)), value(text));
                None
            }
            Action::Get(number) => {
                self.get(&key(usize::from(number)));
                None
            }
            Action::Abort(number) => self.abort(number),
        };
    }

    fn deliver(&mut self, number: u8, keep: bool) -> Option<()> {
        let index = select(number, self.messages.len())?;
        let message = &mut self.messages[index];
        let again = std::mem::replace(&mut message.delivered, true);
        let (sender, call, command) = (message.sender, message.call, message.command.clone());
        if !keep {
            self.messages.remove(index);
        }
        let reply = self.apply(call.shard, &command);
        // A resent commit must not report its expiry: see `Effect::Send`.
        let expired = matches!(reply, Reply::Refused(Refusal::Expired { .. }));
        if !(again && call.step == Step::Commit && expired) {
            self.replies.push((sender, call, reply));
        }
        Some(())
    }

    /// The command is never logged.
    fn refuse(&mut self, number: u8) -> Option<()> {
        let index = select(number, self.messages.len())?;
        if self.messages[index].delivered {
            return None;
        }
        let message = self.messages.remove(index);
        let failure = SendFailure::NotLogged(NotCommittedReason::ShardUnavailable);
        let call = message.call;
        self.input(message.sender, Input::Failed { call, failure });
        Some(())
    }

    /// The result of a command is unknown. It may still be applied.
    fn lose(&mut self, number: u8) -> Option<()> {
        let index = select(number, self.messages.len())?;
        let message = &mut self.messages[index];
        message.delivered = true;
        let (sender, call) = (message.sender, message.call);
        let failure = SendFailure::Unknown;
        self.input(sender, Input::Failed { call, failure });
        Some(())
    }

    fn reply(&mut self, number: u8) -> Option<()> {
        let index = select(number, self.replies.len())?;
        let (sender, call, reply) = self.replies.remove(index);
        self.input(sender, Input::Replied { call, reply });
        Some(())
    }

    fn lose_reply(&mut self, number: u8) -> Option<()> {
        let index = select(number, self.replies.len())?;
        let (sender, call, _) = self.replies.remove(index);
        let failure = SendFailure::Unknown;
        self.input(sender, Input::Failed { call, failure });
        Some(())
    }

    fn retry(&mut self, number: u8) -> Option<()> {
        let index = select(number, self.clients.len())?;
        let client = &mut self.clients[index];
        if !std::mem::take(&mut client.pausing) {
            return None;
        }
        let attempt = AttemptId(index as u128 * ATTEMPTS_EACH + client.attempts);
        client.attempts += 1;
        self.input(Sender::Client(index), Input::Retry { attempt });
        Some(())
    }

    fn timeout(&mut self, number: u8) -> Option<()> {
        let index = select(number, self.clients.len())?;
        let client = &mut self.clients[index];
        if std::mem::replace(&mut client.timed_out, true) {
            return None;
        }
        client.pausing = false;
        self.input(Sender::Client(index), Input::Timeout);
        Some(())
    }

    /// Starts a resolver for an attempt that a shard has in doubt.
    fn resolve(&mut self, number: u8) -> Option<()> {
        let index = select(number, self.shards.len())?;
        let doubts = self.shards[index].in_doubt(LogTime(u64::MAX), 4);
        let doubt = doubts.get(select(number / 4, doubts.len())?)?;
        let shard = ShardId(u16::try_from(index).expect("few shards"));
        let (resolver, effects) = Resolver::for_attempt(shard, *doubt, self.now);
        self.resolvers.push(resolver);
        self.run_effects(Sender::Resolver(self.resolvers.len() - 1), effects);
        Some(())
    }

    /// Starts a resolver for a commit that participants have not finalized.
    fn finish_commit(&mut self, number: u8) -> Option<()> {
        let index = select(number, self.shards.len())?;
        let open = self.shards[index].unfinalized(LogTime(u64::MAX), 4);
        let one = open.get(select(number / 4, open.len())?)?.clone();
        let shard = ShardId(u16::try_from(index).expect("few shards"));
        let (resolver, effects) = Resolver::for_commit(shard, one, self.now);
        self.resolvers.push(resolver);
        self.run_effects(Sender::Resolver(self.resolvers.len() - 1), effects);
        Some(())
    }

    fn put(&mut self, key: &Key, value: Value) {
        let shard = route(key, self.count);
        let put = Command::Put {
            key: key.clone(),
            value: value.clone(),
            condition: Condition::default(),
        };
        match self.shards[usize::from(shard.0)].apply(&put) {
            Reply::Written(version) => self.set(shard, key, Some(value), version),
            Reply::Locked(_) => {}
            other => panic!("{other:?} to a plain write"),
        }
    }

    /// Checks that a successful read returns the value in the map.
    fn get(&self, key: &Key) {
        let shard = route(key, self.count);
        if let ReadReply::Done(found) = self.shards[usize::from(shard.0)].read(key) {
            assert_eq!(found.as_ref(), self.map.get(key), "a read of {key:?}");
        }
    }

    /// Aborts a transaction by id.
    fn abort(&mut self, number: u8) -> Option<()> {
        let index = select(number, self.clients.len())?;
        let id = self.clients[index].transaction.id;
        let resolve = Command::Resolve(Resolve {
            transaction: id,
            digest: None,
            scope: ResolveScope::Transaction {
                retain_outcome: true,
                expires: TIME_MAX.after(TIMEOUT * 4),
                checks: Vec::new(),
            },
            now: self.now,
        });
        let mut is_committed = false;
        for shard in &mut self.shards {
            match shard.apply(&resolve) {
                Reply::Decided(decided) => {
                    is_committed |= matches!(*decided, HomeDecision::Committed { .. });
                }
                other => panic!("{other:?} to an abort"),
            }
        }
        let mut commits = self.commits.iter();
        let won = commits.any(|commit| self.clients[commit.client].transaction.id == id);
        // Without retention, the record of a finalized commit may be gone.
        let retain_outcome = self.clients[index].transaction.retain_outcome;
        assert!(
            is_committed == won || !retain_outcome,
            "{id}: {is_committed}"
        );
        if !won {
            self.aborted.insert(id);
        }
        Some(())
    }

    fn input(&mut self, sender: Sender, input: Input) {
        let effects = match sender {
            Sender::Client(index) => match &mut self.clients[index].machine {
                Some(machine) => machine.step(self.now, input),
                None => return,
            },
            Sender::Resolver(index) => self.resolvers[index].step(self.now, input),
        };
        self.run_effects(sender, effects);
    }

    fn run_effects(&mut self, sender: Sender, effects: Vec<Effect>) {
        for effect in effects {
            match (effect, sender) {
                (Effect::Send { call, command }, _) => self.messages.push(Message {
                    sender,
                    call,
                    command,
                    delivered: false,
                }),
                (Effect::Respond(outcome), Sender::Client(index)) => {
                    self.record_outcome(index, outcome);
                }
                (Effect::RetryLater { .. }, Sender::Client(index)) => {
                    assert!(!self.clients[index].timed_out, "a retry after the timeout");
                    self.clients[index].pausing = true;
                }
                (Effect::Done, Sender::Client(index)) => {
                    let client = &mut self.clients[index];
                    assert!(client.outcome.is_some(), "client {index} has no outcome");
                    client.machine = None;
                }
                (Effect::Done, Sender::Resolver(_)) => {}
                (other, Sender::Resolver(_)) => {
                    panic!("unexpected effect of a resolver: {other:?}")
                }
            }
        }
    }

    fn apply(&mut self, shard: ShardId, command: &Command) -> Reply {
        let reply = self.shards[usize::from(shard.0)].apply(command);
        match reply.plain() {
            Reply::VoteNo { failed } => self.check_failed_checks(failed),
            Reply::Decided(decided) => match (&**decided, command.unstamped()) {
                (HomeDecision::Aborted { failed }, _) => self.check_failed_checks(failed),
                (
                    HomeDecision::Committed {
                        versions,
                        reads: Some(_),
                        ..
                    },
                    Command::Commit(commit),
                ) => self.apply_commit(client_of(commit.attempt), versions),
                _ => {}
            },
            _ => {}
        }
        reply
    }

    /// Checks that each reported failure matches the current value.
    fn check_failed_checks(&self, failed: &[FailedCheck]) {
        for check in failed {
            let actual = self.map.get(&check.key).map(|found| found.version);
            assert_eq!(check.actual, actual, "{:?}", check.key);
            assert_ne!(check.expected, actual, "{:?}", check.key);
        }
    }

    /// Executes a committed transaction in the map.
    fn apply_commit(&mut self, client: usize, versions: &[PartVersions]) {
        let Transaction { id, body, .. } = self.clients[client].transaction.clone();
        assert!(
            !self.aborted.contains(&id),
            "{id} is committed after its abort"
        );
        let home = body.home(self.count);
        for commit in &self.commits {
            let other = &self.clients[commit.client].transaction;
            let same = other.id == id && other.body.home(self.count) == home;
            assert!(!same, "{id} is committed twice");
        }
        for check in &body.operations().checks {
            let actual = self.map.get(&check.key).map(|found| found.version);
            assert_eq!(actual, check.version, "{id} commits despite a failed check");
        }
        let reads = body.operations().reads.iter();
        let reads = reads.map(|key| self.map.get(key).cloned()).collect();
        self.check_sessions(client);
        let ranges = self.apply_predicates(&body);
        let mut next: BTreeMap<ShardId, usize> = BTreeMap::new();
        let mut written = Vec::new();
        for write in &body.operations().writes {
            let shard = route(write.key(), self.count);
            let index = next.entry(shard).or_default();
            let part = versions.iter().find(|part| part.shard == shard);
            let version = part.expect("every shard has a part").version_of(*index);
            *index += 1;
            self.set(shard, write.key(), write.value().cloned(), version);
            written.push(write.value().map(|_| version));
        }
        self.sessions.join(&body);
        self.commits.push(CommittedTransaction {
            client,
            versions: written,
            reads,
            ranges,
        });
    }

    fn set(&mut self, shard: ShardId, key: &Key, value: Option<Value>, version: Version) {
        self.sessions.leave(key);
        match value {
            Some(value) => {
                let new = self.versions.insert((shard, version));
                assert!(new, "{version} is assigned twice");
                self.map
                    .insert(key.clone(), VersionedValue { value, version });
            }
            None => {
                self.map.remove(key);
            }
        }
    }

    fn record_outcome(&mut self, client: usize, outcome: TransactionOutcome) {
        if let TransactionOutcome::Committed {
            versions,
            reads,
            ranges,
        } = &outcome
        {
            let asked = &self.clients[client].transaction;
            let mut commits = self.commits.iter();
            let commit = commits.find(|commit| self.clients[commit.client].transaction == *asked);
            let commit = commit.expect("it was committed");
            assert_eq!(*versions, commit.versions, "client {client}");
            // These results are small enough to be retained with every outcome.
            if reads.is_some() || asked.retain_outcome {
                assert_eq!(reads.as_ref(), Some(&commit.reads), "client {client}");
                assert_eq!(RangeOutcome::from(ranges), commit.ranges, "client {client}");
            }
        }
        let before = self.clients[client].outcome.replace(outcome);
        assert_eq!(before, None, "client {client} got two outcomes");
    }

    /// Stops all clients and checks that resolvers clean up, even after all lost commands arrive.
    fn check_end(mut self) {
        for client in &mut self.clients {
            client.machine = None;
        }
        let late = std::mem::take(&mut self.messages);
        self.resolve_all();
        for message in late {
            let _ = self.apply(message.call.shard, &message.command);
        }
        self.resolve_all();
        self.check_end_of_views();
        self.check_end_of_sessions();
        for shard in &self.shards {
            assert!(shard.is_unlocked(), "a lock remains");
            assert_eq!(shard.prepared_count(), 0, "in doubt");
            assert_eq!(shard.unfinalized(LogTime(u64::MAX), 9), []);
        }
        let held: usize = self.shards.iter().map(Shard::len).sum();
        assert_eq!(held, self.map.len(), "keys");
        (0..KEYS.len()).for_each(|index| self.get(&key(index)));
        for client in &self.clients {
            let mut commits = self
                .commits
                .iter()
                .map(|commit| &self.clients[commit.client]);
            let transaction = &client.transaction;
            let won = match &client.outcome {
                Some(
                    TransactionOutcome::Inapplicable { .. }
                    | TransactionOutcome::TooManyKeys { .. },
                ) => {
                    unreachable!("no update is sent, and ranges are small")
                }
                None | Some(TransactionOutcome::Unknown | TransactionOutcome::Committed { .. }) => {
                    continue;
                }
                // The abort is permanent, so no copy of the transaction may have committed.
                Some(
                    TransactionOutcome::Conflict { .. } | TransactionOutcome::TooMuchRead { .. },
                ) => commits.any(|winner| winner.transaction == *transaction),
                Some(TransactionOutcome::NotCommitted(_) | TransactionOutcome::IdReused) => {
                    commits.any(|winner| std::ptr::eq(winner, client))
                }
            };
            assert!(!won, "{:?}, but it was committed", client.outcome);
        }
    }

    fn resolve_all(&mut self) {
        const ROUNDS: usize = 20;
        for _ in 0..ROUNDS.max(self.clients.len()) {
            self.messages.clear();
            self.replies.clear();
            for number in 0..self.shards.len() {
                let number = u8::try_from(number).expect("few shards");
                for _ in 0..4 {
                    let _ = self.resolve(number);
                    let _ = self.finish_commit(number);
                    while self.deliver(0, false).is_some() || self.reply(0).is_some() {}
                }
            }
        }
    }
}

fn operations(input: &TransactionInput) -> TransactionOps {
    let mut operations = TransactionOps::default();
    for (index, operations_on_key) in input.keys.iter().enumerate() {
        let key = key(index);
        let version = match operations_on_key.check {
            AnyCheck::None => None,
            AnyCheck::Absent => Some(None),
            AnyCheck::Version(counter) => Some(Some(Version {
                epoch: EPOCH,
                counter: u64::from(counter % 8),
            })),
        };
        operations.checks.extend(version.map(|version| Check {
            key: key.clone(),
            version,
        }));
        if operations_on_key.read {
            operations.reads.push(key.clone());
        }
        match operations_on_key.write {
            AnyWrite::None => {}
            AnyWrite::Delete => operations.writes.push(Mutation::Delete { key }),
            AnyWrite::Put(number) => operations.writes.push(Mutation::Put {
                key,
                value: value(number),
            }),
        }
    }
    operations
}
