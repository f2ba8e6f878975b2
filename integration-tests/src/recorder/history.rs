//! Recorded history of a run, and its conversion for the checker.
//!
//! Without transactions each key is checked by itself (the checker's model `kv`). With transactions
//! every operation becomes one, and all keys are checked together (`rw-register`).
//!
//! In both models a page of a listing becomes a read of every key that it covers: listed keys with
//! their version, others as absent. These reads overlap the page's interval, but need not happen at
//! the same moment.

use std::collections::{BTreeMap, BTreeSet};

mod transactions;

use compact_str::CompactString;
use trandb_checker::history::{Event, Field, Kind, Value};
use trandb_client::{Key, ListPage, TransactionId, TransactionStatus, Version};

use super::{Completion, Invocation, Operation, Precondition, ReportedOutcome};

/// Everything that was recorded in a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History {
    /// Operations in the order of their invocation.
    pub operations: Vec<Operation>,
    /// All keys that an operation may have touched.
    pub keys: BTreeSet<String>,
    /// Transaction outcomes in the order in which the server reported them.
    pub reported_outcomes: Vec<ReportedOutcome>,
    /// Transactions whose response a client has acknowledged.
    pub acknowledged: BTreeSet<TransactionId>,
}

/// First process number for reads derived from listings.
const LISTING_PROCESS_MIN: i64 = 1_000_000;

impl History {
    pub(super) fn new(
        mut operations: Vec<Operation>,
        keys: BTreeSet<String>,
        reported_outcomes: Vec<ReportedOutcome>,
        acknowledged: BTreeSet<TransactionId>,
    ) -> Self {
        resolve_unknown_outcomes(&mut operations, &acknowledged);
        let mut id = 0;
        for operation in &mut operations {
            operation.id = id;
            id += match &operation.invocation {
                Invocation::List { .. } => listing_reads(operation, &keys).len(),
                // Not an operation on a key.
                Invocation::Status { .. } => 0,
                _ => 1,
            };
        }
        Self {
            operations,
            keys,
            reported_outcomes,
            acknowledged,
        }
    }

    /// Whether the history contains transactions.
    pub fn has_transactions(&self) -> bool {
        has_transactions(&self.operations)
    }

    /// The checker's model for [`events`](Self::events).
    pub fn model(&self) -> &'static str {
        if self.has_transactions() {
            "rw-register"
        } else {
            "kv"
        }
    }

    /// Final status of each transaction. `None` if the server no longer knows the transaction.
    pub fn statuses(&self) -> BTreeMap<TransactionId, Option<TransactionStatus>> {
        statuses(&self.operations)
    }

    /// Invocations and completions in order, for the checker's [model](Self::model).
    pub fn events(&self) -> Vec<Event> {
        if self.has_transactions() {
            self.transaction_events()
        } else {
            self.key_events()
        }
    }

    /// Like [`events`](Self::events), with every operation as a transaction.
    pub fn transaction_events(&self) -> Vec<Event> {
        transactions::events(self)
    }

    fn key_events(&self) -> Vec<Event> {
        let mut moments: Vec<(u64, usize, bool)> = Vec::new();
        for (index, operation) in self.operations.iter().enumerate() {
            moments.push((operation.invoked_at, index, true));
            if let Some(returned) = operation.completed_at {
                moments.push((returned, index, false));
            }
        }
        moments.sort_unstable();
        let mut events = Vec::with_capacity(moments.len());
        for (_, index, is_call) in moments {
            let operation = &self.operations[index];
            match &operation.invocation {
                Invocation::List { .. } => {
                    for (row, (key, version)) in
                        listing_processes(operation).zip(listing_reads(operation, &self.keys))
                    {
                        events.push(if is_call {
                            event(row, Kind::Invoke, "get", key_field(key))
                        } else {
                            let mut fields = key_field(key);
                            fields.extend(
                                version.map(|found| (Field::Version, version_value(found))),
                            );
                            event(row, Kind::Ok, "get", fields)
                        });
                    }
                }
                Invocation::Status { .. } => {}
                _ if is_call => events.push(invoke_event(operation)),
                _ => events.push(completion_event(operation)),
            }
        }
        events
    }

    /// Returns the operation with this id in the checker's evidence.
    pub fn operation(&self, id: usize) -> Option<&Operation> {
        let after = self
            .operations
            .partition_point(|operation| operation.id <= id);
        self.operations.get(after.checked_sub(1)?)
    }
}

fn has_transactions(operations: &[Operation]) -> bool {
    let transactional = |invocation: &Invocation| {
        matches!(
            invocation,
            Invocation::Transaction(_) | Invocation::GetMany { .. }
        )
    };
    operations
        .iter()
        .any(|operation| transactional(&operation.invocation))
}

/// Replaces unknown outcomes by the final status of their transaction.
fn resolve_unknown_outcomes(operations: &mut [Operation], acknowledged: &BTreeSet<TransactionId>) {
    let statuses = statuses(operations);
    for operation in operations {
        let Completion::Unknown(reason) = &operation.completion else {
            continue;
        };
        let status = match operation.transaction {
            // The transaction was never sent.
            None if matches!(operation.invocation, Invocation::Transaction(_)) => {
                Some(TransactionStatus::NotCommitted)
            }
            None => continue,
            Some(id) => match statuses.get(&id) {
                // Outcomes are retained for longer than a run takes, so the transaction never
                // arrived.
                Some(None) if !acknowledged.contains(&id) => Some(TransactionStatus::NotCommitted),
                Some(status) => *status,
                None => continue,
            },
        };
        match status {
            Some(TransactionStatus::Committed) => operation.completion = Completion::ConfirmedLater,
            // No coordinator is left that could commit it.
            Some(TransactionStatus::NotCommitted | TransactionStatus::InProgress) => {
                let reason = format!("{reason}; its status: not committed");
                operation.completion = Completion::Failed(reason);
            }
            None => {}
        }
    }
}

fn statuses(operations: &[Operation]) -> BTreeMap<TransactionId, Option<TransactionStatus>> {
    let statuses = operations.iter().filter_map(|operation| {
        match (&operation.invocation, &operation.completion) {
            (Invocation::Status { id }, Completion::Status(status)) => Some((*id, *status)),
            _ => None,
        }
    });
    statuses.collect()
}

/// Returns the process numbers for the reads of a page.
fn listing_processes(operation: &Operation) -> impl Iterator<Item = i64> {
    (LISTING_PROCESS_MIN + i64::try_from(operation.id).unwrap_or(0))..
}

/// Returns the keys that a page covers, with their listed versions.
fn listing_reads<'a>(
    operation: &'a Operation,
    keys: &'a BTreeSet<String>,
) -> Vec<(&'a str, Option<Version>)> {
    let (Invocation::List { prefix, after, .. }, Completion::Page(page)) =
        (&operation.invocation, &operation.completion)
    else {
        return Vec::new();
    };
    let covered = |key: &&String| {
        key.starts_with(prefix.as_str())
            && after.as_ref().is_none_or(|after| *key > after)
            && page
                .next
                .as_ref()
                .is_none_or(|last| key.as_str() <= last.as_str())
    };
    let reads = keys.iter().filter(covered);
    reads
        .map(|key| (key.as_str(), listed_version(page, key)))
        .collect()
}

fn listed_version(page: &ListPage, key: &str) -> Option<Version> {
    let row = page.keys.iter().find(|row| Key::as_str(&row.key) == key)?;
    Some(row.version)
}

fn event(process: i64, kind: Kind, f: &str, fields: Vec<(Field, Value)>) -> Event {
    Event {
        line: 0,
        process,
        kind,
        f: CompactString::new(f),
        value: Value::Nil,
        fields,
    }
}

fn key_field(key: &str) -> Vec<(Field, Value)> {
    vec![(Field::Key, Value::from(key))]
}

fn version_value(version: Version) -> Value {
    // Epochs and counters fit. Real epochs do until 2039.
    let part = |number: u64| Value::Int(i64::try_from(number).unwrap_or(i64::MAX));
    Value::List(vec![part(version.epoch), part(version.counter)])
}

fn function(invocation: &Invocation) -> &'static str {
    match invocation {
        // HEAD is a GET without the value.
        Invocation::Get { .. } | Invocation::Stat { .. } => "get",
        Invocation::Put { .. } => "put",
        Invocation::Delete { .. } => "delete",
        Invocation::List { .. } => "list",
        Invocation::GetMany { .. } | Invocation::Transaction(_) | Invocation::Status { .. } => {
            unreachable!("not an operation on a single key")
        }
    }
}

fn invoke_event(operation: &Operation) -> Event {
    let invocation = &operation.invocation;
    let mut fields = key_field(invocation.key().unwrap_or_default());
    let precondition = match invocation {
        Invocation::Put { precondition, .. } | Invocation::Delete { precondition, .. } => {
            *precondition
        }
        _ => None,
    };
    fields.extend(precondition.map(|precondition| match precondition {
        Precondition::Absent => (Field::IfAbsent, Value::Bool(true)),
        Precondition::Version(version) => (Field::IfVersion, version_value(version)),
    }));
    let mut event = event(
        operation.process,
        Kind::Invoke,
        function(invocation),
        fields,
    );
    if let Invocation::Put { value, .. } = invocation {
        event.value = Value::from(value.as_str());
    }
    event
}

fn completion_event(operation: &Operation) -> Event {
    let mut fields = key_field(operation.invocation.key().unwrap_or_default());
    let (mut kind, mut value) = (Kind::Ok, Value::Nil);
    match &operation.completion {
        Completion::Value(None)
        | Completion::Stat(None)
        | Completion::Deleted
        | Completion::Page(_) => {}
        Completion::Value(Some((found, version))) => {
            value = Value::from(found.as_str());
            fields.push((Field::Version, version_value(*version)));
        }
        Completion::Stat(Some((version, _))) | Completion::Written(version) => {
            fields.push((Field::Version, version_value(*version)));
        }
        Completion::ConditionFailed(current) => {
            fields.push((Field::Applied, Value::Bool(false)));
            fields.push((Field::Current, current.map_or(Value::Nil, version_value)));
        }
        Completion::Failed(_) | Completion::Aborted(_) => kind = Kind::Fail,
        Completion::Unknown(_) | Completion::Pending | Completion::ConfirmedLater => {
            kind = Kind::Info;
        }
        Completion::Values(_) | Completion::Committed { .. } | Completion::Status(_) => {
            unreachable!("not an operation on a single key")
        }
    }
    let f = function(&operation.invocation);
    let mut event = event(operation.process, kind, f, fields);
    event.value = value;
    event
}
