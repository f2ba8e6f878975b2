//! Counters: additions to one key, and reads of it.

use fastrand::Rng;
use trandb_checker::{
    Evidence, Verdict,
    evidence::Shown,
    history::{OperationId, Value},
    workload::counter,
};

use super::parse_value;
use crate::{
    Node, Workload,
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
    let mut verdict = counter::check(&operations);
    if let Verdict::Illegal(evidence) = &mut verdict {
        for evidence in evidence {
            let latest = evidence
                .operations
                .first()
                .and_then(|read| latest_addition(&operations, read.id));
            evidence.operations.splice(..0, latest);
        }
    }
    Ok(verdict)
}

/// Returns the last addition that was acknowledged before a read, as context for it.
fn latest_addition(operations: &[counter::Operation], read: OperationId) -> Option<Shown> {
    let read = operations.iter().find(|operation| operation.id == read)?;
    let earlier = operations
        .iter()
        .filter(|operation| operation.interval.ret < read.interval.call);
    let additions = earlier.filter_map(|operation| match operation.action {
        counter::Action::Add(amount) => Some((operation.interval.ret, operation.id, amount)),
        counter::Action::Read(_) => None,
    });
    let (_, id, amount) = additions.max()?;
    let text = format!("add {amount}, the last one acknowledged before the read");
    Some(Shown {
        id,
        text,
        offending: false,
    })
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
