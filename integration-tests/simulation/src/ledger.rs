//! The ledger: counters, locks and outcomes that clients use throughout a run, also during its recoveries.
//!
//! A client takes a [`Call`] from the [`Ledger`], sends it to any node, and lets the ledger judge the [`Reply`]. The
//! values of a counter give the order of its writes, so no search is needed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use fastrand::Rng;
use trandb_common::{Key, Version, limits::OUTCOME_KEPT};
use trandb_engine::{ReadReply, Shard};

use crate::{ClockRate, SharedState, TICK};

/// A write adds this number and its own serial number. So the difference of two successive values names their write.
const STEP: u64 = 1_000_000_000;

/// The work of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Adds to a counter.
    Add(u64),
    /// Reads a counter.
    Read,
    /// Reads the version of a counter from a listing.
    List,
    /// Puts an absent key with this time to live.
    Lock(Duration),
    /// Puts a key under this transaction id. Later calls repeat the transaction.
    Commit(u64),
}

/// A request that has begun.
#[derive(Debug)]
pub struct Call {
    /// The key.
    pub key: Key,
    /// The work.
    pub action: Action,
    sent_at: Duration,
    floor: Floor,
    losses: usize,
}

/// The result of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    /// The version of the key, and the value of a counter if the response has it.
    Found(Version, Option<u64>),
    /// The key has no value.
    Absent,
    /// The call has failed, and has changed nothing.
    Refused,
    /// The call may take effect at any time, or never.
    Unknown,
}

/// The facts that clients have learned about a key. They bind each call that begins later.
#[derive(Debug, Clone, Copy, Default)]
struct Floor {
    value: u64,
    version: Option<Version>,
    /// The time until which the lock or the outcome must last.
    kept_until: Duration,
}

/// The history of one key.
#[derive(Default)]
struct Account {
    floor: Floor,
    writes: u64,
    /// The sum of all writes that were not refused.
    ceiling: u64,
    /// The values that the counter has had, without those that may be lost.
    values: BTreeSet<u64>,
    versions: BTreeMap<Version, u64>,
    /// The value that each amount has led to, or `None` if its write was refused.
    results: BTreeMap<u64, Option<u64>>,
}

#[derive(Default)]
struct State {
    counters: Vec<Key>,
    accounts: BTreeMap<Key, Account>,
    has_drift: bool,
    losses: usize,
}

/// The shared knowledge of all clients of a run. All times are those of the simulator.
#[derive(Clone, Default)]
pub struct Ledger(SharedState<State>);

impl Ledger {
    /// Creates counters whose keys have at least `key_bytes`. With drift, a clock may run at [`ClockRate::BOUND`].
    pub fn new(counters: usize, key_bytes: usize, has_drift: bool) -> Self {
        let ledger = Self::default();
        let pad = |number| key(&format!("{:x<key_bytes$}", format!("ledger-{number}-")));
        *ledger.0.lock() = State {
            counters: (0..counters).map(pad).collect(),
            has_drift,
            ..State::default()
        };
        ledger
    }

    /// Begins a write of a counter.
    pub fn raise(&self, counter: usize, now: Duration) -> Call {
        let mut call = self.read(counter, now);
        let mut state = self.0.lock();
        let account = state.account(&call.key);
        account.writes += 1;
        account.ceiling += STEP + account.writes;
        call.action = Action::Add(STEP + account.writes);
        call
    }

    /// Begins a read of a counter.
    pub fn read(&self, counter: usize, now: Duration) -> Call {
        let key = self.0.lock().counters[counter].clone();
        self.begin(key, Action::Read, now)
    }

    /// Begins a listing of a counter.
    pub fn list(&self, counter: usize, now: Duration) -> Call {
        Call {
            action: Action::List,
            ..self.read(counter, now)
        }
    }

    /// Begins a call that tries to take a lock, or that sends a transaction with an id.
    pub fn draw_timed_call(&self, rng: &mut Rng, now: Duration) -> Call {
        if rng.u8(..3) == 0 {
            let id = rng.u64(..=now.as_secs() / 4);
            self.begin(key(&format!("ledger-id-{id}")), Action::Commit(id), now)
        } else {
            let seconds = if rng.bool() { 2 } else { 9 };
            let action = Action::Lock(Duration::from_secs(seconds));
            self.begin(key(&format!("ledger-lock-{seconds}")), action, now)
        }
    }

    fn begin(&self, key: Key, action: Action, now: Duration) -> Call {
        let mut state = self.0.lock();
        Call {
            floor: state.account(&key).floor,
            losses: state.losses,
            key,
            action,
            sent_at: now,
        }
    }

    /// Ends a call, and returns its anomaly as an error. A call that overlaps a loss is not judged.
    pub fn judge(&self, call: &Call, reply: Reply, now: Duration) -> Result<(), String> {
        let mut state = self.0.lock();
        if call.losses < state.losses {
            return Ok(());
        }
        let fastest = if state.has_drift {
            ClockRate::BOUND
        } else {
            ClockRate::EXACT
        };
        let verdict = state.account(&call.key).judge(call, reply, now, fastest);
        verdict.map_err(|anomaly| format!("{anomaly}: {call:?} got {reply:?} at {now:?}"))
    }

    /// Checks that the writes explain each counter of a replica. The replica may lag, but must hold no lost write.
    pub fn check_replica(&self, shard: &Shard) -> Result<(), String> {
        let mut state = self.0.lock();
        for (key, account) in state.accounts.iter_mut().filter(|(_, it)| it.writes > 0) {
            if let ReadReply::Done(Some(found)) = shard.read(key) {
                account
                    .observe(found.version, parse_counter(found.value.as_bytes()))
                    .map_err(|anomaly| format!("{anomaly}: a replica has {found:?} at {key}"))?;
            }
        }
        Ok(())
    }

    /// The highest value of each counter that a client has seen.
    pub fn acknowledged(&self) -> BTreeMap<String, u64> {
        let state = self.0.lock();
        let value = |key| state.accounts.get(key).map_or(0, |it| it.floor.value);
        let counters = state.counters.iter();
        counters.map(|key| (key.to_string(), value(key))).collect()
    }

    /// Accepts a loss. `kept` returns the value of a counter that must survive it. Any lock or outcome may be lost.
    /// Versions must still grow.
    pub fn forgive(&self, kept: impl Fn(&str) -> u64) {
        let mut state = self.0.lock();
        state.losses += 1;
        for (key, account) in &mut state.accounts {
            let floor = &mut account.floor;
            if floor.value > 0 {
                floor.value = floor.value.min(kept(key.as_str()));
            }
            floor.kept_until = Duration::ZERO;
            account.values.retain(|value| *value <= floor.value);
        }
    }
}

impl State {
    fn account(&mut self, key: &Key) -> &mut Account {
        self.accounts.entry(key.clone()).or_default()
    }
}

impl Account {
    fn judge(&mut self, call: &Call, reply: Reply, now: Duration, fastest: ClockRate) -> Verdict {
        let floor = call.floor;
        let (version, value) = match (reply, call.action) {
            (Reply::Found(version, value), _) => (version, value),
            (Reply::Absent, _) => return require(floor.value == 0, STALE),
            (Reply::Refused, Action::Add(amount)) => {
                self.ceiling -= amount;
                return self.record_result(amount, None);
            }
            _ => return Ok(()),
        };
        let is_due = now + TICK >= floor.kept_until;
        match call.action {
            Action::Add(amount) => {
                let is_kept = value.is_none_or(|value| value >= floor.value + amount);
                require(is_kept, "an acknowledged write is lost")?;
                require(Some(version) > floor.version, "a version has not grown")?;
                if let Some(value) = value {
                    self.record_value(value - amount)?;
                }
            }
            Action::Read | Action::List => {
                require(value.is_none_or(|value| value >= floor.value), STALE)?;
                require(Some(version) >= floor.version, STALE)?;
            }
            Action::Lock(ttl) => {
                require(is_due, "a lock has expired early")?;
                let until = call.sent_at + fastest.real_time_min(ttl);
                self.floor.kept_until = self.floor.kept_until.max(until);
            }
            Action::Commit(_) => {
                // A recovery changes the epoch of a version.
                let is_same = floor.version.map(|it| it.counter) == Some(version.counter);
                require(is_same || is_due, "an outcome was forgotten early")?;
                // The first call with this id may have been sent at the start of the run.
                self.floor.kept_until = fastest.real_time_min(OUTCOME_KEPT);
                self.floor.version = Some(version);
            }
        }
        self.floor.version = self.floor.version.max(Some(version));
        self.floor.value = self.floor.value.max(value.unwrap_or(0));
        value.map_or(Ok(()), |value| self.observe(version, value))
    }

    fn observe(&mut self, version: Version, value: u64) -> Verdict {
        let first = *self.versions.entry(version).or_insert(value);
        require(first == value, "a version has two values")?;
        self.record_value(value)
    }

    /// Checks the steps between a value and its neighbours.
    fn record_value(&mut self, value: u64) -> Verdict {
        require(value <= self.ceiling, SURPLUS)?;
        if value == 0 || !self.values.insert(value) {
            return Ok(());
        }
        let below = self.values.range(..value).next_back().copied();
        let above = self.values.range(value + 1..).next().copied();
        self.check_step(below.unwrap_or(0), value)?;
        above.map_or(Ok(()), |above| self.check_step(value, above))
    }

    fn check_step(&mut self, from: u64, to: u64) -> Verdict {
        match to / STEP - from / STEP {
            0 => Err("a counter has two histories"),
            1 => self.record_result(to - from, Some(to)),
            _ => Ok(()),
        }
    }

    fn record_result(&mut self, amount: u64, result: Option<u64>) -> Verdict {
        let first = *self.results.entry(amount).or_insert(result);
        require(first == result, SURPLUS)
    }
}

type Verdict = Result<(), &'static str>;

const STALE: &str = "a stale read, or a lost write";
const SURPLUS: &str = "a write has counted twice, or despite its refusal";

fn require(holds: bool, anomaly: &'static str) -> Verdict {
    holds.then_some(()).ok_or(anomaly)
}

fn key(name: &str) -> Key {
    Key::new(name).expect("a legal key")
}

/// Parses the value of a counter. Any other value becomes `u64::MAX`, which no writes explain.
pub fn parse_counter(value: &[u8]) -> u64 {
    let number = str::from_utf8(value).ok().and_then(|it| it.parse().ok());
    number.unwrap_or(u64::MAX)
}
