//! Registers: reads, writes, deletes and compare-and-sets of single keys. Each value is written once.

use std::{collections::HashSet, num::NonZeroUsize, time::Duration};

use fastrand::Rng;
use trandb_checker::{
    Verdict, decode,
    history::{Format, Value},
    linearizability::{
        self, Options,
        models::{RegisterAction, Registers},
    },
};

use super::{key_name, parse_value};
use crate::{
    Check, Entry, Node, Workload, Write,
    history::{History, Operation},
    lock,
    round::Round,
};

/// The limits of the search in one round.
const TIME_MAX: Duration = Duration::from_secs(20);
const MEMORY_BYTES_MAX: usize = 64 << 20;

pub(super) async fn step(node: &Node, round: &Round, rng: &mut Rng) -> Operation {
    let index = rng.usize(..round.width);
    match rng.u8(..100) {
        0..40 => read(node, round, index).await,
        40..65 => write(node, round, index, Some(round.unique_value())).await,
        // Only one register is deleted: nil is not unique, which makes evidence long.
        65..68 => write(node, round, round.width - 1, None).await,
        _ => compare_and_set(node, round, index).await,
    }
}

pub(super) async fn read(node: &Node, round: &Round, index: usize) -> Operation {
    let entry = node.get(Workload::Registers.key(round, index)).await;
    if let Ok(entry) = &entry {
        lock(&round.last_reads)[index].clone_from(entry);
    }
    Operation {
        function: "read",
        key: Some(key_name(index).as_str().into()),
        argument: Value::Nil,
        is_write: false,
        result: entry.map(|entry| value_of(entry.as_ref())),
    }
}

/// A delete is a write of nil.
async fn write(node: &Node, round: &Round, index: usize, value: Option<i64>) -> Operation {
    let write = Write {
        key: Workload::Registers.key(round, index),
        value: value.map(|value| value.to_string()),
    };
    let result = node.commit(&[], &[write]).await;
    Operation::write(
        "write",
        Some(index),
        value.map_or(Value::Nil, Value::Int),
        result,
    )
}

async fn compare_and_set(node: &Node, round: &Round, index: usize) -> Operation {
    let key = Workload::Registers.key(round, index);
    let expected = lock(&round.last_reads)[index].clone();
    let new = round.unique_value();
    let argument = Value::List(vec![value_of(expected.as_ref()), new.into()]);
    let check = Check::unchanged(key.clone(), expected);
    let result = node.commit(&[check], &[Write::put(key, new)]).await;
    Operation::write("cas", Some(index), argument, result)
}

fn value_of(entry: Option<&Entry>) -> Value {
    entry.map_or(Value::Nil, |entry| parse_value(&entry.value))
}

pub(super) fn check(history: &History) -> Result<Verdict, String> {
    let decoder = decode::Register {
        initial: Value::Nil,
        cas: true,
        format: Format::JsonLines,
    };
    let mut operations =
        decode::operations(&decoder, history.operations()).map_err(|bad| bad.reason)?;
    // An unknown write whose value was never read can be taken as lost, which shortens the search.
    // A compare-and-set expects only values that were read.
    let read: HashSet<_> = operations
        .iter()
        .filter_map(|operation| match &operation.op.action {
            RegisterAction::Read(found) => found.clone(),
            _ => None,
        })
        .collect();
    operations.retain(|operation| match &operation.op.action {
        RegisterAction::Write(new) | RegisterAction::Cas { new, .. } if operation.unknown => {
            new.is_nil() || read.contains(new)
        }
        _ => true,
    });
    let options = Options {
        time_limit: Some(TIME_MAX),
        memory_bytes_max: MEMORY_BYTES_MAX,
        threads: NonZeroUsize::MIN,
        ..Options::default()
    };
    Ok(linearizability::check(
        &Registers::default(),
        &operations,
        &options,
    ))
}
