//! Conversion of a history to transactions on registers.
//!
//! An absent key is a register without a value, so a delete is a write. The server assigns no
//! version to a delete, but the next version follows from the deleted one if that is known.

use std::collections::BTreeMap;

use trandb_checker::history::{Event, Kind, Value};
use trandb_client::Version;

use super::{History, event, listing_processes, listing_reads, version_value};
use crate::recorder::{Completion, Invocation, KeyState, Operation};

/// Known values by key and version.
type ValuesByVersion<'a> = BTreeMap<(&'a str, Version), &'a str>;

/// Returns invocations and completions for the checker's model `rw-register`.
pub(super) fn events(history: &History) -> Vec<Event> {
    let values = values_by_version(history);
    let mut moments: Vec<(u64, Event)> = Vec::new();
    for operation in &history.operations {
        match &operation.invocation {
            Invocation::Status { .. } => {}
            Invocation::List { .. } => {
                let reads = listing_reads(operation, &history.keys);
                for (process, (key, version)) in listing_processes(operation).zip(reads) {
                    let found = KeyState {
                        key,
                        exists: version.is_some(),
                        value: None,
                        version,
                    };
                    let read = vec![read_operation(found, &values)];
                    push_transaction(&mut moments, operation, process, Kind::Ok, read);
                }
            }
            _ => {
                let kind = match operation.completion {
                    Completion::Failed(_) | Completion::Aborted(_) => Kind::Fail,
                    Completion::Unknown(_) | Completion::Pending => Kind::Info,
                    _ => Kind::Ok,
                };
                let micro = micro_operations(operation, &values);
                push_transaction(&mut moments, operation, operation.process, kind, micro);
            }
        }
    }
    moments.sort_by_key(|(moment, _)| *moment);
    moments.into_iter().map(|(_, event)| event).collect()
}

fn push_transaction(
    moments: &mut Vec<(u64, Event)>,
    operation: &Operation,
    process: i64,
    kind: Kind,
    micro: Vec<Value>,
) {
    let invoked = micro.iter().map(without_result).collect();
    let mut call = event(process, Kind::Invoke, "txn", Vec::new());
    call.value = Value::List(invoked);
    moments.push((operation.invoked_at, call));
    let returned = match (operation.completed_at, &operation.completion) {
        // The operation can have happened at any time since its invocation.
        (_, Completion::ConfirmedLater) => Some(u64::MAX),
        (returned, _) => returned,
    };
    if let Some(returned) = returned {
        let mut ret = event(process, kind, "txn", Vec::new());
        ret.value = Value::List(micro);
        moments.push((returned, ret));
    }
}

/// Returns an operation's reads, followed by its writes.
fn micro_operations(operation: &Operation, values: &ValuesByVersion<'_>) -> Vec<Value> {
    let found = operation.observed_states();
    let mut micro: Vec<_> = found
        .iter()
        .map(|found| read_operation(*found, values))
        .collect();
    // A failed condition reads the key, but writes nothing.
    if matches!(operation.completion, Completion::ConditionFailed(_)) {
        return micro;
    }
    for (key, value) in operation.invocation.writes() {
        let before = found.iter().find(|found| found.key == key);
        let version = match (value, before) {
            // Deleting an absent key writes nothing.
            (None, Some(KeyState { exists: false, .. })) => continue,
            (None, before) => before.and_then(|before| before.version).map(next_version),
            (Some(_), _) => operation.written_version(key),
        };
        let value = value.map_or(Value::Nil, Value::from);
        let mut write = vec![Value::from("w"), Value::from(key), value];
        write.extend(version.map(version_value));
        micro.push(Value::List(write));
    }
    micro
}

/// Returns the lowest possible successor of a version.
fn next_version(version: Version) -> Version {
    Version {
        counter: version.counter + 1,
        ..version
    }
}

fn read_operation(found: KeyState<'_>, values: &ValuesByVersion<'_>) -> Value {
    let mut read = vec![Value::from("r"), Value::from(found.key)];
    let named = |version| values.get(&(found.key, version)).copied();
    let value = found.value.or_else(|| found.version.and_then(named));
    if !found.exists {
        read.push(Value::Nil);
    } else if let Some(value) = value {
        read.push(Value::from(value));
        read.extend(found.version.map(version_value));
    }
    Value::List(read)
}

fn without_result(micro: &Value) -> Value {
    match micro.as_list() {
        Some([f, key, ..]) if f.as_text() == Some("r") => Value::List(vec![f.clone(), key.clone()]),
        Some([f, key, value, ..]) => Value::List(vec![f.clone(), key.clone(), value.clone()]),
        _ => micro.clone(),
    }
}

fn values_by_version(history: &History) -> ValuesByVersion<'_> {
    let mut values = ValuesByVersion::new();
    for operation in &history.operations {
        for found in operation.observed_states() {
            if let Some((version, value)) = found.version.zip(found.value) {
                values.insert((found.key, version), value);
            }
        }
        for (key, value) in operation.invocation.writes() {
            if let Some((version, value)) = operation.written_version(key).zip(value) {
                values.insert((key, version), value);
            }
        }
    }
    values
}
