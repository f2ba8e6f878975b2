//! `range-register`: transactions on registers that also read and delete ranges.

use super::{DecodeTransaction, transaction::with_results};
use crate::{
    history::{BadHistory, Completed, Event, Value},
    serializability::{KeyRange, RangeOp},
};

/// Decodes transactions of `r`, `w`, `scan` and `clear` on registers that are initially absent.
#[derive(Debug, Clone, Copy, Default)]
pub struct RangeRegister;

impl DecodeTransaction for RangeRegister {
    type Op = RangeOp;

    fn decode(&self, completed: &Completed) -> Result<Vec<RangeOp>, BadHistory> {
        let is_same = |called: &RangeOp, returned: &RangeOp| {
            without_result(called.clone()) == without_result(returned.clone())
        };
        with_results(completed, parse_transaction, without_result, is_same)
    }

    fn has_answer(&self, op: &RangeOp) -> bool {
        match op {
            RangeOp::Read { value, .. } => value.is_some(),
            RangeOp::ReadRange { entries, .. } => entries.is_some(),
            RangeOp::Write { .. } | RangeOp::DeleteRange { .. } => false,
        }
    }
}

fn without_result(mut op: RangeOp) -> RangeOp {
    match &mut op {
        RangeOp::Read { value, .. } => *value = None,
        RangeOp::ReadRange { entries, .. } => *entries = None,
        RangeOp::Write { .. } | RangeOp::DeleteRange { .. } => {}
    }
    op
}

fn parse_transaction(event: &Event) -> Result<Vec<RangeOp>, BadHistory> {
    let bad = |reason: String| BadHistory::at(event.line, reason);
    let micros = event.value.as_list();
    let micros = micros.ok_or_else(|| bad("a transaction is a list of micro-operations".into()))?;
    let ops = micros.iter().map(|micro| parse_op(micro).map_err(bad));
    ops.collect()
}

fn parse_op(micro: &Value) -> Result<RangeOp, String> {
    let (f, target, value) = match micro.as_list() {
        Some([f, target]) => (f, target, None),
        Some([f, target, value]) => (f, target, Some(value)),
        _ => {
            return Err(format!(
                "`{micro}` is not a micro-operation [function key value]; this model has no versions"
            ));
        }
    };
    Ok(match (f.as_text(), value) {
        (Some("r" | "read"), _) => RangeOp::Read {
            key: target.clone(),
            value: value.cloned(),
        },
        (Some("w" | "write"), Some(value)) => RangeOp::Write {
            key: target.clone(),
            value: value.clone(),
        },
        (Some("w" | "write"), None) => return Err(format!("`{micro}` has no value to write")),
        (Some("scan"), _) => RangeOp::ReadRange {
            range: parse_range(target)?,
            entries: value
                .filter(|value| !value.is_nil())
                .map(parse_entries)
                .transpose()?,
        },
        (Some("clear"), None | Some(Value::Nil)) => RangeOp::DeleteRange {
            range: parse_range(target)?,
        },
        (Some("clear"), Some(_)) => return Err(format!("`{micro}`: a clear has no value")),
        _ => {
            return Err(format!(
                "unknown micro-operation `{f}`: this model supports r, w, scan and clear"
            ));
        }
    })
}

fn parse_range(range: &Value) -> Result<KeyRange, String> {
    let bound = |bound: &Value| (!bound.is_nil()).then(|| bound.clone());
    match (range.as_text(), range.as_list()) {
        (Some(prefix), _) => Ok(KeyRange::Prefix(prefix.to_owned())),
        (_, Some([start, end])) => Ok(KeyRange::Between {
            start: bound(start),
            end: bound(end),
        }),
        _ => Err(format!(
            "`{range}` is not a range: a prefix, or [start end]"
        )),
    }
}

fn parse_entries(result: &Value) -> Result<Vec<(Value, Value)>, String> {
    let pair = |entry: &Value| match entry.as_list() {
        Some([key, value]) => Some((key.clone(), value.clone())),
        _ => None,
    };
    let entries = match result {
        Value::Map(entries) => Some(entries.clone()),
        Value::List(entries) => entries.iter().map(pair).collect(),
        _ => None,
    };
    entries
        .filter(|entries| entries.iter().all(|(_, value)| !value.is_nil()))
        .ok_or_else(|| format!("`{result}` is not a map or a list of [key value] without nil"))
}
