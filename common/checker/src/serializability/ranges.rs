//! Checks transactions with ranges, by reducing them to transactions on registers.
//!
//! Only keys that the history writes can ever have a value. So a range read is a read of each such
//! key in its range, of nil if the result lacks the key. A range deletion writes nil to each. The
//! reduction keeps the legal orders exactly.

use std::collections::{BTreeMap, BTreeSet};

use super::explain::describe_ops;
use super::{Options, RangeOp, RegisterOp, Transaction, Unusable, registers};
use crate::evidence::{Evidence, Shown, Verdict};
use crate::history::{Outcome, Value};

/// Approximate memory for one micro-operation on a register, with its edges, in bytes.
const OPERATION_BYTES: usize = 256;

pub(super) fn check(
    transactions: &[Transaction<RangeOp>],
    options: &Options,
) -> Result<Verdict, Unusable> {
    let happened = transactions.iter().filter(|one| one.outcome == Outcome::Ok);
    let malformed = happened.filter_map(malformed_result);
    let evidence: Vec<_> = malformed.take(options.evidence_max.max(1)).collect();
    if !evidence.is_empty() {
        return Ok(Verdict::Illegal(evidence));
    }
    let keys = written_keys(transactions);
    let ops = transactions.iter().flat_map(|one| &one.ops);
    let accesses = ops.map(|op| match op {
        RangeOp::ReadRange { range, .. } | RangeOp::DeleteRange { range } => {
            range.select(&keys).len()
        }
        RangeOp::Read { .. } | RangeOp::Write { .. } => 0,
    });
    let accesses = accesses.fold(0, usize::saturating_add);
    if accesses > options.memory_limit / OPERATION_BYTES {
        return Ok(Verdict::Unknown(format!(
            "the ranges cover {accesses} keys together, which needs more memory"
        )));
    }
    let reduced = transactions.iter().map(|one| Transaction {
        id: one.id,
        process: one.process,
        interval: one.interval,
        outcome: one.outcome,
        ops: one.ops.iter().flat_map(|op| reduce(op, &keys)).collect(),
    });
    registers::check(&reduced.collect::<Vec<_>>(), Some(transactions), options)
}

/// Returns the keys that may ever have a value, sorted.
fn written_keys(transactions: &[Transaction<RangeOp>]) -> Vec<&Value> {
    let possible = transactions
        .iter()
        .filter(|one| one.outcome != Outcome::Failed);
    let keys = possible.flat_map(|one| &one.ops).filter_map(|op| match op {
        RangeOp::Write { key, value } if !value.is_nil() => Some(key),
        _ => None,
    });
    Vec::from_iter(keys.collect::<BTreeSet<_>>())
}

/// Returns the reads and writes of single registers that `op` amounts to.
fn reduce(op: &RangeOp, keys: &[&Value]) -> Vec<RegisterOp> {
    let read = |key: &Value, value: Option<&Value>| RegisterOp::Read {
        key: key.clone(),
        value: value.cloned(),
        version: None,
    };
    let write = |key: &Value, value: &Value| RegisterOp::Write {
        key: key.clone(),
        value: value.clone(),
        version: None,
    };
    match op {
        RangeOp::Read { key, value } => vec![read(key, value.as_ref())],
        RangeOp::Write { key, value } => vec![write(key, value)],
        RangeOp::ReadRange { entries: None, .. } => Vec::new(),
        RangeOp::ReadRange {
            range,
            entries: Some(entries),
        } => {
            let absent = range.select(keys).iter().map(|&key| (key, &Value::Nil));
            let mut found: BTreeMap<_, _> = absent.collect();
            found.extend(entries.iter().map(|(key, value)| (key, value)));
            let found = found.into_iter();
            found.map(|(key, value)| read(key, Some(value))).collect()
        }
        RangeOp::DeleteRange { range } => {
            let deleted = range.select(keys).iter();
            deleted.map(|key| write(key, &Value::Nil)).collect()
        }
    }
}

/// Finds a range read that returned a key twice, or a key outside of its range.
fn malformed_result(transaction: &Transaction<RangeOp>) -> Option<Evidence> {
    let id = transaction.id;
    let sentence = transaction.ops.iter().find_map(|op| {
        let RangeOp::ReadRange { range, entries } = op else {
            return None;
        };
        let mut seen = BTreeSet::new();
        entries.iter().flatten().find_map(|(key, _)| {
            if range.contains(key) {
                (!seen.insert(key)).then(|| format!("{id} found {key} twice in {range}"))
            } else {
                Some(format!("{id} found {key}, which lies outside of {range}"))
            }
        })
    })?;
    Some(Evidence {
        anomaly: "malformed-range".to_owned(),
        sentence,
        operations: vec![Shown {
            id,
            text: describe_ops(&transaction.ops),
            offending: true,
        }],
        edges: Vec::new(),
    })
}
