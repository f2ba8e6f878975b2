//! Watch: clients write one value to one or more keys, and watchers must deliver each commit.
//!
//! The model is `list-append`. A write appends its value to the key's changes. The values that a
//! watcher has delivered for a key are a read of that list, which spans the whole round. A skipped,
//! repeated, reordered or uncommitted change then is an anomaly of that model. Each key has a read
//! of its own, since the order of unrelated keys may depend on clocks.

use std::collections::{BTreeMap, HashMap};

use fastrand::Rng;
use trandb_checker::{
    Evidence,
    evidence::Shown,
    history::{OperationId, Value},
};

use super::{choose_keys, key_name, parse_value, transactions::access};
use crate::{
    Node, Workload, Write,
    feeds::Feed,
    history::{Actor, History, Moment, Operation, Record},
    round::Round,
};

/// Watched keys in a round.
pub(super) const KEYS: usize = 8;

pub(super) async fn step(node: &Node, round: &Round, rng: &mut Rng) -> Operation {
    let count = if rng.u8(..4) == 0 { 2 } else { 1 };
    write(
        node,
        round,
        &choose_keys(rng, KEYS, count),
        round.unique_value(),
    )
    .await
}

/// Writes `value` to all watched keys.
pub(crate) async fn write_all(node: &Node, round: &Round, value: i64) -> Operation {
    write(node, round, &(0..KEYS).collect::<Vec<_>>(), value).await
}

async fn write(node: &Node, round: &Round, indexes: &[usize], value: i64) -> Operation {
    let writes = indexes
        .iter()
        .map(|&index| Write::put(Workload::Watch.key(round, index), value));
    let result = node.commit(&[], &writes.collect::<Vec<_>>()).await;
    let appends = indexes
        .iter()
        .map(|&index| access("append", index, value.into()));
    Operation::write("txn", None, Value::List(appends.collect()), result)
}

/// Returns each watcher's deliveries of each key, as a read from `call` to `ret`.
pub(crate) fn deliveries(feeds: &BTreeMap<usize, Feed>, call: Moment, ret: Moment) -> Vec<Record> {
    let mut records = Vec::new();
    for (&number, feed) in feeds.iter().filter(|(_, feed)| !feed.events.is_empty()) {
        for key in 0..KEYS {
            let name = key_name(key);
            let changes = feed
                .events
                .iter()
                .flatten()
                .filter(|(changed, _)| *changed == name);
            let values = Value::List(changes.map(|(_, value)| parse_value(value)).collect());
            let operation = Operation {
                function: "txn",
                key: None,
                argument: Value::List(vec![access("r", key, Value::Nil)]),
                is_write: false,
                result: Ok(Value::List(vec![access("r", key, values)])),
            };
            let actor = Actor::Watcher { number, key };
            records.push(Record {
                actor,
                node: None,
                call,
                ret,
                operation,
            });
        }
    }
    records
}

/// Finds an event that has only a part of its commit.
pub(crate) fn find_split_event(
    feeds: &BTreeMap<usize, Feed>,
    history: &History,
) -> Option<Evidence> {
    // The index and the number of keys of each write, by its value.
    let writes = history
        .records
        .iter()
        .enumerate()
        .filter(|(_, record)| record.operation.is_write);
    let writes: HashMap<_, _> = writes
        .filter_map(|(index, record)| {
            let appends = record.operation.argument.as_list()?;
            Some((appends.first()?.as_list()?.last()?, (index, appends.len())))
        })
        .collect();
    feeds.iter().find_map(|(watcher, feed)| {
        feed.events.iter().find_map(|event| {
            let (_, value) = event.first()?;
            let &(index, written) = writes.get(&parse_value(value))?;
            let delivered = event.iter().filter(|(_, other)| other == value).count();
            let id = OperationId(index);
            (delivered < written).then(|| Evidence {
                anomaly: "split-event".to_owned(),
                sentence: format!(
                    "watcher {watcher} got an event with {delivered} of the {written} changes of {id}"
                ),
                operations: vec![Shown { id, text: format!("write {value} to {written} keys"), offending: true }],
                edges: Vec::new(),
            })
        })
    })
}
