//! Counters: additions to one key, and reads of it.

use fastrand::Rng;
use trandb_checker::{
    Evidence, Verdict,
    evidence::Shown,
    history::{OperationId, Value},
    workload::counter,
};

use super::{Workload, parse_value};
use crate::{
    Node,
    history::{History, Operation},
    round::Round,
};

pub(super) async fn step(node: &Node, round: &Round, rng: &mut Rng) -> Operation {
    if rng.u8(..3) == 0 {
        return read(node, round).await;
    }
    let amount = rng.i64(1..=9);
    let result = node.add(&Workload::Counters.key(round, 0), amount).await;
    Operation::write("add", None, amount.into(), result)
}

pub(super) async fn read(node: &Node, round: &Round) -> Operation {
    let entry = node.get(Workload::Counters.key(round, 0)).await;
    Operation {
        function: "read",
        key: None,
        argument: Value::Nil,
        is_write: false,
        result: entry.map(|entry| entry.map_or(Value::Int(0), |entry| parse_value(&entry.value))),
    }
}

pub(super) fn check(history: &History) -> Result<Verdict, String> {
    if let Some(evidence) = find_garbage(history) {
        return Ok(Verdict::Illegal(vec![evidence]));
    }
    let operations = counter::decode(history.operations()).map_err(|bad| bad.reason)?;
    Ok(counter::check(&operations))
}

/// Finds a read that returned no integer. The checker would refuse its history as malformed.
fn find_garbage(history: &History) -> Option<Evidence> {
    history
        .records
        .iter()
        .enumerate()
        .find_map(|(index, record)| {
            let text = record.operation.result.as_ref().ok()?.as_text()?;
            let id = OperationId(index);
            Some(Evidence {
                anomaly: "garbage-read".to_owned(),
                sentence: format!("{id} found a counter that is no integer"),
                operations: vec![Shown {
                    id,
                    text: format!("read {text:?}"),
                    offending: true,
                }],
                edges: Vec::new(),
            })
        })
}
