//! Transactions: Elle's list-append workload. A list is stored as its elements with commas between.
//!
//! A transaction reads some lists at one moment, and extends some of them if none has changed.

use fastrand::Rng;
use trandb_checker::{
    Verdict, decode,
    history::Value,
    serializability::{Consistency, Options, check_list_append},
};

use super::{choose_keys, key_name, parse_value};
use crate::{
    Check, Entry, Error, Node, Workload, Write,
    history::{History, Operation},
    round::Round,
};

/// Lists in a random transaction.
const KEYS_MAX: usize = 3;

/// Returns the number of lists. With fewer, transactions across shards mostly wait for locks.
pub(super) fn list_count(round: &Round) -> usize {
    4 * round.width
}

pub(super) async fn step(node: &Node, round: &Round, rng: &mut Rng) -> Operation {
    let count = rng.usize(1..=KEYS_MAX);
    let indexes = choose_keys(rng, list_count(round), count);
    // Lists that are read but not extended make write skew possible.
    let elements: Vec<_> = (0..rng.usize(0..=count))
        .map(|_| round.unique_value())
        .collect();
    transact(node, round, &indexes, &elements).await
}

pub(super) async fn read_pair(node: &Node, round: &Round, pair: usize) -> Operation {
    transact(node, round, &[2 * pair, 2 * pair + 1], &[]).await
}

/// Reads the lists at `indexes`, and appends one of the `elements` to each of the first ones.
async fn transact(node: &Node, round: &Round, indexes: &[usize], elements: &[i64]) -> Operation {
    let describe = |lists: Vec<Value>| {
        let reads = indexes
            .iter()
            .zip(lists)
            .map(|(&index, list)| access("r", index, list));
        let appends = indexes.iter().zip(elements);
        let appends = appends.map(|(&index, &element)| access("append", index, element.into()));
        Value::List(reads.chain(appends).collect())
    };
    let keys: Vec<_> = indexes
        .iter()
        .map(|&index| Workload::Transactions.key(round, index))
        .collect();
    let entries = read_and_append(node, &keys, elements).await;
    Operation {
        function: "txn",
        key: None,
        argument: describe(vec![Value::Nil; indexes.len()]),
        is_write: !elements.is_empty(),
        result: entries.map(|entries| describe(entries.into_iter().map(parse_list).collect())),
    }
}

async fn read_and_append(
    node: &Node,
    keys: &[String],
    elements: &[i64],
) -> Result<Vec<Option<Entry>>, Error> {
    let entries = node.read(keys).await?;
    if !elements.is_empty() {
        let reads = || keys.iter().cloned().zip(entries.iter().cloned());
        let checks: Vec<_> = reads()
            .map(|(key, entry)| Check::unchanged(key, entry))
            .collect();
        let writes = reads()
            .zip(elements)
            .map(|((key, entry), element)| match entry {
                Some(Entry { value, .. }) => Write::put(key, format!("{value},{element}")),
                None => Write::put(key, element),
            });
        node.commit(&checks, &writes.collect::<Vec<_>>()).await?;
    }
    Ok(entries)
}

/// Returns a micro-operation of the model `list-append`.
pub(super) fn access(function: &str, index: usize, value: Value) -> Value {
    Value::List(vec![
        function.into(),
        key_name(index).as_str().into(),
        value,
    ])
}

fn parse_list(entry: Option<Entry>) -> Value {
    let elements = entry.map(|entry| entry.value.split(',').map(parse_value).collect());
    Value::List(elements.unwrap_or_default())
}

pub(super) fn check(history: &History) -> Result<Verdict, String> {
    let transactions = decode::transactions(&decode::ListAppend, history.operations());
    let transactions = transactions.map_err(|bad| bad.reason)?;
    check_list_append(
        &transactions,
        &Options::new(Consistency::StrictSerializable),
    )
    .map_err(|unusable| unusable.to_string())
}
