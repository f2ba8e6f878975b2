//! A task's access to the store: it paces, routes, counts and records each request.
//!
//! Keys have *names*, which are relative to the prefix of the workload.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex},
    time::Duration,
};

use fastrand::Rng;
use tokio::time::{Instant, sleep, sleep_until};
use trandb_checker::{
    Evidence,
    evidence::Shown,
    history::{OperationId, Value},
};

use super::router::Router;
use crate::{
    Anomaly, Check, Entry, Error, Node, Store, WorkloadKind, Write,
    context::Context,
    history::{Actor, History, Moment, Operation, Record},
    lock,
};

/// The timeout of a request. It is short, so that a paused node does not blind a task for long.
const TIMEOUT_STEP: Duration = Duration::from_secs(3);

/// The least pause after a failed request.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Trials after the load, for a workload that has had none with a result.
const EXTRA_TRIALS_MAX: u32 = 5;

/// The latest operations of a task, which the history of an anomaly has besides its steps.
const RECENT_MAX: usize = 200;

/// Keys in one read. etcd permits 128.
pub(super) const READ_KEYS_MAX: usize = 100;

/// Keys in a listing. No scenario lists a prefix that has so many.
pub(super) const LISTED_MAX: usize = 1000;

/// A request and its result.
pub(super) struct Reply<T> {
    pub(super) record: Record,
    pub(super) result: Result<T, Error>,
}

impl<T> Reply<T> {
    /// Whether the request may still take effect.
    pub(super) fn is_unknown(&self) -> bool {
        matches!(self.result, Err(Error::Unknown(_)))
    }

    /// Returns the record and the value of a request that succeeded.
    pub(super) fn ok(self) -> Option<(Record, T)> {
        Some((self.record, self.result.ok()?))
    }
}

/// A client with one request in flight.
pub(super) struct Requester<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) rng: Rng,
    router: &'a Router,
    kind: WorkloadKind,
    prefix: String,
    number: usize,
    /// The time for one operation.
    period: Duration,
    /// The start of the current turn.
    turn: Instant,
    /// Failed requests since the last response.
    failures: u32,
    extra_trials: u32,
    last_node: usize,
    keeps_node: bool,
    log: Arc<Mutex<Log>>,
}

/// The operations of a requester and its partner.
#[derive(Default)]
struct Log {
    recent: VecDeque<Record>,
    /// Operations with a response in the current turn.
    in_turn: u32,
}

/// A request in flight.
struct Call {
    index: usize,
    node: Node,
    start: Moment,
    function: &'static str,
    argument: String,
    is_write: bool,
}

impl<'a> Requester<'a> {
    pub(super) fn new(
        context: &'a Context<'a>,
        router: &'a Router,
        kind: WorkloadKind,
        task: usize,
        period: Duration,
        rng: Rng,
    ) -> Self {
        Self {
            context,
            rng,
            router,
            kind,
            prefix: context.keyspace.of_workload(kind),
            number: 2 * task,
            period,
            turn: Instant::now(),
            failures: 0,
            extra_trials: 0,
            last_node: 0,
            keeps_node: false,
            log: Arc::default(),
        }
    }

    /// Returns a second client for concurrent requests. It shares the history and the rate.
    pub(super) fn partner(&mut self) -> Self {
        Self {
            rng: self.rng.fork(),
            prefix: self.prefix.clone(),
            number: self.number + 1,
            log: Arc::clone(&self.log),
            ..*self
        }
    }

    /// Returns several [partners](Self::partner), for a scenario that has only one task.
    pub(super) fn rivals(&mut self, count: usize) -> Vec<Self> {
        let rival = |offset| Self {
            number: self.number + offset,
            ..self.partner()
        };
        (1..=count).map(rival).collect()
    }

    /// Returns the key in the store for a name.
    pub(super) fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Lowers the rate to one operation in `period`, if it is higher.
    pub(super) fn slow_down(&mut self, period: Duration) {
        self.period = self.period.max(period);
    }

    /// Sends the next request to the node of the last one.
    pub(super) fn keep_node(&mut self) {
        self.keeps_node = true;
    }

    /// Waits for the next turn. The requests of a turn follow each other without a pause, and this
    /// wait pays for them. Returns `false` when the load has ended.
    pub(super) async fn next_turn(&mut self) -> bool {
        let operations = std::mem::take(&mut lock(&self.log).in_turn).max(1);
        let earliest = Instant::now() + RETRY_DELAY * self.failures.min(1);
        self.turn = earliest.max(self.turn + self.period * operations);
        let stop = &self.context.stop;
        stop.run_until_cancelled(sleep_until(self.turn)).await;
        !stop.is_cancelled()
    }

    /// Like [`next_turn`](Self::next_turn), but grants a few turns after the load if the workload
    /// is not exercised. A short run on a slow store would otherwise have no verdict.
    pub(super) async fn next_trial(&mut self) -> bool {
        if self.next_turn().await {
            return true;
        }
        if self.is_exercised() || self.extra_trials == EXTRA_TRIALS_MAX {
            return false;
        }
        self.extra_trials += 1;
        self.wait_for_end().await;
        self.back_off().await;
        true
    }

    /// Waits until both the load and the fault have ended.
    pub(super) async fn wait_for_end(&self) {
        self.context.ended.cancelled().await;
    }

    /// Notes that a check could have shown an anomaly.
    pub(super) fn mark_exercised(&self) {
        lock(&self.context.findings).exercised.insert(self.kind);
    }

    /// Returns an anomaly whose last step has no legal place.
    pub(super) fn anomaly(&self, name: &str, sentence: String, steps: &[&Record]) -> Box<Anomaly> {
        let recent = lock(&self.log).recent.clone();
        let records = recent.into_iter().chain(steps.iter().copied().cloned());
        let records: BTreeMap<_, _> = records.map(|record| (record.call.tick, record)).collect();
        let shown = steps.iter().enumerate().map(|(index, step)| Shown {
            id: OperationId(records.range(..step.call.tick).count()),
            text: describe(&step.operation),
            offending: index + 1 == steps.len(),
        });
        let evidence = Evidence {
            anomaly: name.to_owned(),
            sentence,
            operations: shown.collect(),
            edges: Vec::new(),
        };
        let history = History::new(records.into_values().collect());
        self.anomaly_in(&history, &evidence)
    }

    /// Returns the anomaly that `evidence` shows in `history`.
    pub(super) fn anomaly_in(&self, history: &History, evidence: &Evidence) -> Box<Anomaly> {
        let (prefix, nodes) = (self.prefix.clone(), self.context.nodes);
        Box::new(Anomaly::new(self.kind, prefix, evidence, history, nodes))
    }

    /// Sends any request. `show` describes its result.
    pub(super) async fn send<T, F: Future<Output = Result<T, Error>>>(
        &mut self,
        (function, argument): (&'static str, String),
        is_write: bool,
        request: impl FnOnce(Arc<dyn Store>) -> F,
        show: impl FnOnce(&T) -> String,
    ) -> Reply<T> {
        let call = self.begin(function, argument, is_write);
        let result = call.node.limit(request(Arc::clone(&call.node.store))).await;
        self.finish(call, result, show)
    }

    /// Reads at most [`READ_KEYS_MAX`] keys.
    pub(super) async fn read(&mut self, names: &[String]) -> Reply<Vec<Option<Entry>>> {
        let keys: Vec<_> = names.iter().map(|name| self.key(name)).collect();
        let call = self.begin("read", names.join(" "), false);
        let result = call.node.read(&keys).await;
        self.finish(call, result, |entries| {
            let values: Vec<_> = entries.iter().map(|entry| show(entry.as_ref())).collect();
            values.join(" ")
        })
    }

    /// Repeats a read until it succeeds.
    pub(super) async fn read_surely(&mut self, names: &[String]) -> (Record, Vec<Option<Entry>>) {
        loop {
            let Reply { record, result } = self.read(names).await;
            match result {
                Ok(entries) => return (record, entries),
                Err(_) => self.back_off().await,
            }
        }
    }

    /// Repeats the read of one key until it succeeds.
    pub(super) async fn get_surely(&mut self, name: &str) -> (Record, Option<Entry>) {
        let (record, mut entries) = self.read_surely(&[name.to_owned()]).await;
        (record, entries.pop().flatten())
    }

    /// Commits `writes` if `check` holds. Both have names in place of keys.
    pub(super) async fn commit(&mut self, check: Option<Check>, writes: &[Write]) -> Reply<()> {
        let changes = writes
            .iter()
            .map(|Write { key, value }| format!("{key}={}", value.as_deref().unwrap_or("nil")));
        let argument = changes.collect::<Vec<_>>().join(" ") + &show_check(check.as_ref());
        let check = check.map(|check| self.resolve(check));
        let writes = writes.iter().map(|Write { key, value }| Write {
            key: self.key(key),
            value: value.clone(),
        });
        let writes: Vec<_> = writes.collect();
        let call = self.begin("write", argument, true);
        let result = call.node.commit(check.as_slice(), &writes).await;
        self.finish(call, result, |()| "ok".to_owned())
    }

    /// Deletes keys that are no longer needed. After the load the run's cleanup does that.
    pub(super) async fn discard(&mut self, names: &[String]) {
        let deletes: Vec<_> = names.iter().cloned().map(Write::delete).collect();
        while !self.context.stop.is_cancelled() && self.commit(None, &deletes).await.result.is_err()
        {
            self.back_off().await;
        }
    }

    /// Puts a key that expires, if `check` of the same key holds. Returns its version.
    pub(super) async fn put_expiring(
        &mut self,
        check: Option<Check>,
        name: &str,
        value: u64,
        ttl: Duration,
    ) -> Reply<String> {
        let argument = format!("{name}={value} for {ttl:?}{}", show_check(check.as_ref()));
        let check = check.map(|check| self.resolve(check));
        let (key, value) = (self.key(name), value.to_string());
        let call = self.begin("write", argument, true);
        let put = call.node.put_expiring(check.as_ref(), &key, &value, ttl);
        let result = put.await;
        self.finish(call, result, |version| format!("version {version}"))
    }

    pub(super) async fn add_once(&mut self, id: u64, name: &str, amount: i64) -> Reply<i64> {
        let key = self.key(name);
        let call = self.begin("add", format!("{amount} to {name} under id {id:x}"), true);
        let result = call.node.add_once(id, &key, amount).await;
        self.finish(call, result, i64::to_string)
    }

    /// Returns the sorted names that start with `prefix`.
    pub(super) async fn list(&mut self, prefix: &str) -> Reply<Vec<String>> {
        let call = self.begin("list", format!("{prefix}*"), false);
        let keys = call.node.list(&self.key(prefix), LISTED_MAX).await;
        let result = keys.map(|keys| {
            let names = keys
                .iter()
                .map(|key| key.strip_prefix(&self.prefix).unwrap_or(key));
            let mut names: Vec<_> = names.map(str::to_owned).collect();
            names.sort();
            names
        });
        self.finish(call, result, |names| format!("[{}]", names.join(" ")))
    }

    pub(super) async fn count(&mut self, prefix: &str) -> Reply<u64> {
        let call = self.begin("count", format!("{prefix}*"), false);
        let result = call.node.count(&self.key(prefix)).await;
        self.finish(call, result, u64::to_string)
    }

    pub(super) async fn delete_prefix(&mut self, prefix: &str) -> Reply<()> {
        let call = self.begin("delete", format!("{prefix}*"), true);
        let result = call.node.delete_prefix(&self.key(prefix)).await;
        self.finish(call, result, |()| "ok".to_owned())
    }

    /// Waits before the next attempt of a failed request.
    pub(super) async fn back_off(&self) {
        sleep(self.period.clamp(RETRY_DELAY, 5 * RETRY_DELAY)).await;
    }

    pub(super) fn is_exercised(&self) -> bool {
        lock(&self.context.findings).exercised.contains(&self.kind)
    }

    fn resolve(&self, check: Check) -> Check {
        Check {
            key: self.key(&check.key),
            ..check
        }
    }

    fn begin(&mut self, function: &'static str, argument: String, is_write: bool) -> Call {
        if !std::mem::take(&mut self.keeps_node) {
            self.last_node = self.router.choose(&mut self.rng);
        }
        // A slow store gets more time for the requests without which the run has no verdict.
        let is_needed = self.context.ended.is_cancelled() || !self.is_exercised();
        let steps = if is_needed { self.failures + 1 } else { 1 };
        Call {
            index: self.last_node,
            node: self.context.nodes[self.last_node].within(TIMEOUT_STEP * steps),
            start: self.context.clock.now(),
            function,
            argument,
            is_write,
        }
    }

    fn finish<T>(
        &mut self,
        call: Call,
        mut result: Result<T, Error>,
        show: impl FnOnce(&T) -> String,
    ) -> Reply<T> {
        if !call.is_write {
            result = result.map_err(Error::of_read);
        }
        let shown = result.as_ref().map(|value| Value::Text(show(value).into()));
        let record = Record {
            actor: Actor::Client(self.number),
            node: Some(call.index),
            call: call.start,
            ret: self.context.clock.now(),
            operation: Operation {
                function: call.function,
                key: None,
                argument: Value::Text(call.argument.into()),
                is_write: call.is_write,
                result: shown.map_err(Error::clone),
            },
        };
        self.context.count(self.kind, &record);
        let failure = result.as_ref().err();
        let failure = failure.filter(|error| **error != Error::Conflict);
        self.router.note(call.index, failure.is_some());

        let mut log = lock(&self.log);
        if let Some(error) = failure {
            lock(&self.context.statistics).note_error(call.index, error);
            self.failures += 1;
        } else {
            log.in_turn += 1;
            self.failures = 0;
        }
        if log.recent.len() == RECENT_MAX {
            log.recent.pop_front();
        }
        log.recent.push_back(record.clone());
        Reply { record, result }
    }
}

/// Returns a read of many keys as a read of one of them, which is shorter as a step.
pub(super) fn narrow(read: &Record, name: &str, entry: Option<&Entry>) -> Record {
    let mut read = read.clone();
    read.operation.argument = name.into();
    read.operation.result = Ok(show(entry).into());
    read
}

fn show(entry: Option<&Entry>) -> &str {
    entry.map_or("nil", |entry| &entry.value)
}

fn show_check(check: Option<&Check>) -> String {
    check.map_or_else(String::new, |Check { key, version }| match version {
        Some(version) => format!(" if {key} has version {version}"),
        None => format!(" if {key} is absent"),
    })
}

fn describe(operation: &Operation) -> String {
    let argument = operation.argument.as_text().unwrap_or_default();
    match operation.result.as_ref().ok().and_then(Value::as_text) {
        Some(result) => format!("{} {argument}: {result}", operation.function),
        None => format!("{} {argument}", operation.function),
    }
}
