//! Recorded operations, and their form as a history of `trandb-checker`.

use std::{
    collections::BTreeMap,
    fmt,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use serde_json::json;
use tokio::time::Instant;
use trandb_checker::history::{BadHistory, Completed, Event, Field, Kind, Operations, Value};

use crate::{Error, Node};

/// The source of the moments of a run.
pub(crate) struct Clock {
    start: Instant,
    ticks: AtomicU64,
}

/// A point in a run. Only the tick orders events. The time serves verdicts on expiry alone.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Moment {
    pub(crate) tick: u64,
    pub(crate) elapsed: Duration,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self {
            start: Instant::now(),
            ticks: AtomicU64::new(0),
        }
    }

    pub(crate) fn now(&self) -> Moment {
        Moment {
            tick: self.ticks.fetch_add(1, Ordering::SeqCst),
            elapsed: self.start.elapsed(),
        }
    }
}

/// The sender of an operation. It has one operation in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Actor {
    Client(usize),
    /// The read-only client of a node.
    Reader(usize),
    /// The sender of a round's final operations.
    Auditor,
    /// A watcher's view of one key.
    Watcher {
        number: usize,
        key: usize,
    },
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client(number) => write!(f, "client {number}"),
            Self::Reader(number) => write!(f, "reader {number}"),
            Self::Auditor => f.write_str("final check"),
            Self::Watcher { number, .. } => write!(f, "watcher {number}"),
        }
    }
}

/// An operation and its result, in the terms of a model of the checker.
#[derive(Debug, Clone)]
pub(crate) struct Operation {
    pub(crate) function: &'static str,
    pub(crate) key: Option<Value>,
    pub(crate) argument: Value,
    pub(crate) is_write: bool,
    pub(crate) result: Result<Value, Error>,
}

/// An operation with its sender and time span.
#[derive(Debug, Clone)]
pub(crate) struct Record {
    pub(crate) actor: Actor,
    /// The index of the node. A watcher has none, since it moves between nodes.
    pub(crate) node: Option<usize>,
    pub(crate) call: Moment,
    pub(crate) ret: Moment,
    pub(crate) operation: Operation,
}

/// The operations of one workload in one round.
pub(crate) struct History {
    /// Ordered by call, so that the checker's id of an operation is its index.
    pub(crate) records: Vec<Record>,
    /// Calls and returns in their order, each with the index of its record.
    events: Vec<(Event, usize)>,
}

impl History {
    pub(crate) fn new(mut records: Vec<Record>) -> Self {
        records.sort_by_key(|record| record.call.tick);
        let mut order = Vec::with_capacity(2 * records.len());
        for (index, record) in records.iter().enumerate() {
            order.push((record.call.tick, index, Kind::Invoke));
            order.push((record.ret.tick, index, return_kind(&record.operation)));
        }
        order.sort_by_key(|(tick, ..)| *tick);

        let mut processes = BTreeMap::new();
        let mut process_count = 0;
        let mut events = Vec::with_capacity(order.len());
        for (line, (_, index, kind)) in (1..).zip(order) {
            let Record {
                actor, operation, ..
            } = &records[index];
            let process = *processes.entry(*actor).or_insert_with(|| {
                process_count += 1;
                process_count - 1
            });
            // An unknown operation stays in flight forever, so its actor needs a new process.
            if kind == Kind::Info {
                processes.remove(actor);
            }
            let value = match (kind, &operation.result) {
                (Kind::Ok, Ok(result)) => result,
                _ => &operation.argument,
            };
            let event = Event {
                line,
                process,
                kind,
                f: operation.function.into(),
                value: value.clone(),
                fields: operation
                    .key
                    .iter()
                    .map(|key| (Field::Key, key.clone()))
                    .collect(),
            };
            events.push((event, index));
        }
        Self { records, events }
    }

    /// Returns the operations as the checker's decoders take them.
    pub(crate) fn operations(&self) -> impl Iterator<Item = Result<Completed, BadHistory>> {
        Operations::new(self.events.iter().map(|(event, _)| Ok(event.clone())))
    }

    /// Formats the history for `trandb-check`, with the nodes, errors and times that it ignores.
    pub(crate) fn to_json_lines(&self, nodes: &[Node]) -> String {
        let lines = self.events.iter().map(|(event, index)| {
            let record = &self.records[*index];
            let is_call = event.kind == Kind::Invoke;
            let moment = if is_call { record.call } else { record.ret };
            let mut line = json!({
                "process": event.process,
                "type": event.kind.name(),
                "f": event.f.as_str(),
                "value": event.value,
                "note": format!("{} at {:.6} s", record.actor, moment.elapsed.as_secs_f64()),
            });
            if let Some(key) = &record.operation.key {
                line["key"] = json!(key);
            }
            if let Some(node) = record.node {
                line["node"] = json!(nodes[node].name);
            }
            if let (false, Err(error)) = (is_call, &record.operation.result) {
                line["error"] = json!(error.to_string());
            }
            format!("{line}\n")
        });
        lines.collect()
    }
}

/// A conflict counts as a failure, which constrains nothing: a version may change without its value.
fn return_kind(operation: &Operation) -> Kind {
    match operation.result {
        Ok(_) => Kind::Ok,
        Err(Error::Unknown(_)) => Kind::Info,
        Err(Error::Conflict | Error::Failed(_) | Error::Refused(_)) => Kind::Fail,
    }
}
