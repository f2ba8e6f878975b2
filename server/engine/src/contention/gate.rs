//! The gate: the place before a shard's log where the leader lets requests wait for contended keys.
//!
//! A command that meets a lock wastes a round of the log, and its sender learns of the release late. The gate holds
//! it back instead, and lets it pass as soon as the holder's `Finalize` arrives. Both then share one round. A
//! command whose checks have become outdated is turned away, and costs no log entry.
//!
//! The gate is a pure state machine, but no part of the replicated state. It only chooses the order of the log, and
//! the shard still decides what commits. A new leader begins with an empty gate.
//!
//! # Order, and no deadlock (I20)
//!
//! Reads pass first, then the `Commit`s, since neither takes a lock. `Prepare`s follow in the order of their arrival.
//! A read also waits for the writes that have passed, since its client would fail with the versions before them.
//!
//! A `Prepare` [may wait](crate::Coordinator::gate_wait) only if its attempt has no other locks, and a `Commit` only
//! if they are all in lower shards. So each chain of waiting attempts climbs through the shards, and ends.
//!
//! The tests are in `tests/transactions/gates.rs`.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use trandb_common::{Key, Value};

use crate::{
    Command, Decisions, Limit, LockMode, LogTime, Precheck, Shard, TransactionOps, ValidTransaction,
};

/// The longest wait of a `Prepare`. Its attempt holds no locks while it waits.
pub(crate) const PREPARE_WAIT_MAX: Duration = Duration::from_millis(500);

/// The longest wait of a `Commit`. A `Commit` waits for one lock holder. A holder that takes longer has lost its
/// coordinator or its home.
pub(crate) const COMMIT_WAIT_MAX: Duration = Duration::from_millis(100);

/// The most operations of a transaction that uses gates. Each change at a gate looks at all keys that wait there.
const OPERATIONS_MAX: usize = 16;

/// The most bytes in the values that such a transaction writes or compares.
const VALUE_BYTES_MAX: usize = 64 * 1024;

/// A request at a gate.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum GateRequest {
    /// A `Prepare` or a `Commit`.
    Command(Command),
    /// A command [with these decisions](Decisions::in_command). It never waits.
    Decided(Command, Decisions),
    /// The keys of an optimistic read.
    Read(Vec<Key>),
}

/// The end of a request's stay at a gate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Log the command, after those of the earlier verdicts. Then report its end by [`Gate::finish`].
    Propose(Command, Proposal),
    /// The command stays out of the log: its keys are locked, or one of its checks is outdated.
    TurnAway,
    /// [Answer](Shard::query_after) the read with these decisions.
    Read(Decisions),
}

/// A command that has passed a gate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Proposal(u64);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Waiting<T> {
    request: GateRequest,
    /// The end of its wait.
    until: LogTime,
    sender: T,
}

/// The gate of one shard. `T` identifies the sender of a request.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Gate<T> {
    /// In the order of their arrival.
    waiting: Vec<Waiting<T>>,
    /// The commands that have passed, until they are applied.
    proposed: BTreeMap<Proposal, GateRequest>,
    proposal_count: u64,
    /// The decisions of the `Finalize`s that are waiting or proposed.
    decisions: Decisions,
}

impl<T> Default for Gate<T> {
    fn default() -> Self {
        Self {
            waiting: Vec::new(),
            proposed: BTreeMap::new(),
            proposal_count: 0,
            decisions: Decisions::default(),
        }
    }
}

impl ValidTransaction {
    /// Whether its commands may go through gates. It is small, has no ranges, and a [`Precheck`] can tell why one
    /// of its checks is outdated.
    pub fn suits_gates(&self) -> bool {
        let operations = self.operations();
        let values = operations.writes.iter().filter_map(|write| write.value());
        let conditions = self.predicates().map_or(0, |all| all.bytes());
        !self.has_ranges()
            && (operations.checks.is_empty() || Precheck::covers(self))
            && self.keys().count() <= OPERATIONS_MAX
            && conditions + values.map(Value::len).sum::<usize>() <= VALUE_BYTES_MAX
    }
}

impl<T> Gate<T> {
    /// Adds a request. Its verdict comes from [`advance`](Self::advance), at the latest after `wait`.
    pub fn push(&mut self, request: GateRequest, wait: Duration, sender: T, now: LogTime) {
        if let GateRequest::Decided(_, decisions) = &request {
            self.decisions.insert_all(decisions);
        }
        let is_small = !matches!(&request, GateRequest::Read(keys) if keys.len() > OPERATIONS_MAX);
        let may_wait = is_small && !Limit::GateWaiters.is_reached_by(self.waiting.len());
        let until = now.after(wait * may_wait.into());
        self.waiting.push(Waiting {
            request,
            until,
            sender,
        });
    }

    /// Reports that a command is applied, or has failed.
    pub fn finish(&mut self, proposal: Proposal) {
        if let Some(GateRequest::Decided(_, decisions)) = self.proposed.remove(&proposal) {
            self.decisions.remove_all(&decisions);
        }
    }

    /// Whether a request is waiting.
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Removes the waiting requests without a verdict, and returns their senders.
    pub fn drain(&mut self) -> impl Iterator<Item = T> {
        self.decisions = Decisions::default();
        self.waiting.drain(..).map(|waiting| waiting.sender)
    }

    /// Returns the verdicts that are due. Call it after each change of the gate or of the shard's locks, and now and
    /// then while a request is waiting.
    pub fn advance(&mut self, shard: &Shard, now: LogTime) -> Vec<(T, Verdict)> {
        if self.waiting.is_empty() {
            return Vec::new();
        }
        let mut requests = mem::take(&mut self.waiting);
        requests.sort_by_key(|waiting| waiting.request.rank());
        let mut claims = Claims::default();
        for request in self.proposed.values() {
            claims.add_proposed(request);
        }
        let mut verdicts = Vec::new();
        for waiting in requests {
            let is_blocked = self.is_blocked(&waiting.request, &claims, shard);
            let is_outdated = waiting.request.part().is_some_and(|part| {
                let mut checks = part.checks.iter();
                checks.any(|check| shard.is_outdated(check, now, &self.decisions))
            });
            if is_blocked && !is_outdated && now < waiting.until {
                claims.add_waiting(&waiting.request);
                self.waiting.push(waiting);
                continue;
            }
            let verdict = match &waiting.request {
                GateRequest::Read(keys) => {
                    let holders = keys
                        .iter()
                        .flat_map(|key| shard.rivals(key, LockMode::Shared));
                    Verdict::Read(self.decisions.about(holders))
                }
                _ if is_blocked || is_outdated => Verdict::TurnAway,
                GateRequest::Command(command) | GateRequest::Decided(command, _) => {
                    self.proposal_count += 1;
                    let proposal = Proposal(self.proposal_count);
                    let verdict = Verdict::Propose(command.clone(), proposal);
                    claims.add_proposed(&waiting.request);
                    self.proposed.insert(proposal, waiting.request);
                    verdict
                }
            };
            verdicts.push((waiting.sender, verdict));
        }
        verdicts
    }

    fn is_blocked(&self, request: &GateRequest, claims: &Claims, shard: &Shard) -> bool {
        let is_held = |key, mode| {
            let mut holders = shard.rivals(key, mode);
            holders.any(|holder| self.decisions.of(holder).is_none())
                || claims.conflicts_with(key, mode)
        };
        match request {
            GateRequest::Decided(..) => false,
            GateRequest::Read(keys) => keys
                .iter()
                .any(|key| is_held(key, LockMode::Shared) || claims.written.contains(key)),
            GateRequest::Command(command) => {
                let mut checks = part_of(command).into_iter().flat_map(|part| &part.checks);
                let takes_locks = matches!(command.unstamped(), Command::Prepare(_));
                let is_reserved = |key, mode| takes_locks && shard.is_reserved(key, mode);
                accesses(command).any(|(key, mode)| is_held(key, mode) || is_reserved(key, mode))
                    || checks.any(|check| claims.written.contains(&check.key))
            }
        }
    }
}

impl GateRequest {
    /// Requests pass in the order of their ranks.
    fn rank(&self) -> u8 {
        match self {
            Self::Read(_) => 0,
            Self::Decided(..) => 1,
            Self::Command(command) if matches!(command.unstamped(), Command::Commit(_)) => 2,
            Self::Command(_) => 3,
        }
    }

    fn part(&self) -> Option<&TransactionOps> {
        match self {
            Self::Command(command) => part_of(command),
            Self::Decided(..) | Self::Read(_) => None,
        }
    }
}

/// The keys that requests ahead are about to lock or to write.
#[derive(Default)]
struct Claims {
    locked: BTreeMap<Key, LockMode>,
    /// The keys that a `Commit` ahead is about to write. Its result decides the checks of these keys.
    written: BTreeSet<Key>,
}

impl Claims {
    fn add_proposed(&mut self, request: &GateRequest) {
        let GateRequest::Command(command) = request else {
            return;
        };
        match command.unstamped() {
            Command::Commit(commit) => self.written.extend(commit.part.changed().cloned()),
            _ => self.add_locks(command),
        }
    }

    /// A waiting `Prepare` keeps its place: younger ones do not take its other keys.
    fn add_waiting(&mut self, request: &GateRequest) {
        if let GateRequest::Command(command) = request
            && matches!(command.unstamped(), Command::Prepare(_))
        {
            self.add_locks(command);
        }
    }

    fn add_locks(&mut self, command: &Command) {
        for (key, mode) in accesses(command) {
            let claimed = self.locked.entry(key.clone()).or_insert(mode);
            *claimed = mode.max(*claimed);
        }
    }

    fn conflicts_with(&self, key: &Key, mode: LockMode) -> bool {
        let claimed = self.locked.get(key);
        claimed.is_some_and(|claimed| mode.max(*claimed) == LockMode::Exclusive)
    }
}

fn part_of(command: &Command) -> Option<&TransactionOps> {
    match command.unstamped() {
        Command::Prepare(prepare) => Some(&prepare.part),
        Command::Commit(commit) => Some(&commit.part),
        _ => None,
    }
}

/// The keys of a `Prepare` or a `Commit`, each with the access that it needs.
fn accesses(command: &Command) -> impl Iterator<Item = (&Key, LockMode)> {
    let part = part_of(command).into_iter();
    let conditions = command.extension().into_iter();
    let conditions = conditions.flat_map(|extension| extension.predicates.keys());
    let shared = part
        .clone()
        .flat_map(TransactionOps::looked_at)
        .chain(conditions);
    let exclusive = part.flat_map(TransactionOps::changed);
    let shared = shared.map(|key| (key, LockMode::Shared));
    shared.chain(exclusive.map(|key| (key, LockMode::Exclusive)))
}
