//! Parses transactions: lists of micro-operations `[function, key, value]`, with an optional
//! version.

use super::{ok_return, unknown_function};
use crate::history::{BadHistory, Completed, Event, Kind, Value};

/// The kind of a micro-operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
    Append,
}

/// A read, write or append within a transaction.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MicroOperation<'a> {
    pub(crate) access: Access,
    pub(crate) key: &'a Value,
    /// The value written or read. `None` if the result of a read is unknown.
    pub(crate) value: Option<&'a Value>,
    pub(crate) version: Option<&'a Value>,
    /// The line of its event.
    pub(crate) line: u64,
}

/// Parses the micro-operations of a transaction. Results are included only if it happened.
pub(crate) fn micro_operations(
    completed: &Completed,
) -> Result<Vec<MicroOperation<'_>>, BadHistory> {
    with_results(completed, parse_transaction, without_result, matches_call)
}

/// Parses the return of a transaction that happened, and the call of any other. The return must have
/// the micro-operations of the call.
pub(super) fn with_results<'a, M>(
    completed: &'a Completed,
    parse_transaction: impl Fn(&'a Event) -> Result<Vec<M>, BadHistory>,
    without_result: impl Fn(M) -> M,
    matches_call: impl Fn(&M, &M) -> bool,
) -> Result<Vec<M>, BadHistory> {
    let call = &completed.call;
    let known = ["", "txn", "transaction", "read", "write", "append"];
    if !known.contains(&call.f.as_str()) {
        return Err(unknown_function(call, "txn"));
    }
    let called = parse_transaction(call)?;
    if call.kind == Kind::Committed {
        return Ok(called);
    }
    match ok_return(completed) {
        None => Ok(called.into_iter().map(without_result).collect()),
        Some(ret) => {
            let returned = parse_transaction(ret)?;
            let alike = called.len() == returned.len()
                && called
                    .iter()
                    .zip(&returned)
                    .all(|(called, returned)| matches_call(called, returned));
            if !alike {
                let reason = format!(
                    "it returns another transaction than line {} called",
                    call.line
                );
                return Err(BadHistory::at(ret.line, reason));
            }
            Ok(returned)
        }
    }
}

fn without_result(mut micro: MicroOperation<'_>) -> MicroOperation<'_> {
    if micro.access == Access::Read {
        micro.value = None;
    }
    micro.version = None;
    micro
}

fn matches_call(called: &MicroOperation<'_>, returned: &MicroOperation<'_>) -> bool {
    let same = called.access == returned.access && called.key == returned.key;
    same && (called.access == Access::Read || called.value == returned.value)
}

fn parse_transaction(event: &Event) -> Result<Vec<MicroOperation<'_>>, BadHistory> {
    let list = event
        .value
        .as_list()
        .ok_or_else(|| BadHistory::at(event.line, "a transaction is a list of micro-operations"))?;
    list.iter()
        .map(|micro| parse_micro_operation(event.line, micro))
        .collect()
}

fn parse_micro_operation(line: u64, micro: &Value) -> Result<MicroOperation<'_>, BadHistory> {
    let bad = |reason: String| BadHistory::at(line, reason);
    let (f, key, value, version) = match micro.as_list() {
        Some([f, key]) => (f, key, None, None),
        Some([f, key, value]) => (f, key, Some(value), None),
        Some([f, key, value, version]) => (f, key, Some(value), Some(version)),
        _ => {
            return Err(bad(format!(
                "`{micro}` is not a micro-operation [function key value]"
            )));
        }
    };
    let access = match f.as_text() {
        Some("r" | "read") => Access::Read,
        Some("w" | "write") => Access::Write,
        Some("append") => Access::Append,
        _ => return Err(bad(format!("unknown micro-operation `{f}`"))),
    };
    if access != Access::Read && value.is_none() {
        return Err(bad(format!("`{micro}` has no value to write")));
    }
    Ok(MicroOperation {
        access,
        key,
        value,
        version: version.filter(|v| !v.is_nil()),
        line,
    })
}
