//! Translates recorded operations into the operations of a model.
//!
//! Unknown results and outcomes stay unknown. Operations that constrain nothing are omitted: reads
//! without a result, and operations that certainly did not happen.
//!
//! Invariant: an operation that the model does not know, or that contradicts its own call, is
//! rejected with a [`BadHistory`] and its line.
//!
//! Tests: `checker-tests/tests/it/decode.rs`.

mod kv;
mod list_append;
mod multi_register;
mod mutex;
mod nil_reads;
mod range_register;
mod register;
mod rw_register;
mod set;
mod transaction;

pub use kv::Kv;
pub use list_append::ListAppend;
pub use multi_register::MultiRegister;
pub use mutex::Mutex;
pub use nil_reads::NilReads;
pub use range_register::RangeRegister;
pub use register::Register;
pub use rw_register::RwRegister;
pub use set::Set;
pub(crate) use transaction::{Access, MicroOperation, micro_operations};

use crate::{
    history::{BadHistory, Completed, Event, Format, Outcome, Value},
    linearizability::Operation,
    serializability::Transaction,
};

/// Decodes the operations of a linearizable model.
pub trait Decode {
    /// The operation type of the model.
    type Op;

    /// Decodes one operation. Returns `None` if it constrains nothing.
    fn decode(&self, completed: &Completed) -> Result<Option<Self::Op>, BadHistory>;

    /// Returns whether the result of an operation could be wrong. A write without a version has no
    /// such result, so a history of such writes is always legal.
    fn has_answer(&self, _op: &Self::Op) -> bool {
        true
    }
}

/// Decodes the operations of a linearizable model, sorted by call.
pub fn operations<D: Decode>(
    decoder: &D,
    completed: impl Iterator<Item = Result<Completed, BadHistory>>,
) -> Result<Vec<Operation<D::Op>>, BadHistory> {
    let mut operations = Vec::new();
    for completed in completed {
        operations.extend(operation(decoder, &completed?)?);
    }
    operations.sort_unstable_by_key(|operation| operation.id);
    Ok(operations)
}

/// Decodes one operation of a linearizable model. Returns `None` if it constrains nothing.
pub fn operation<D: Decode>(
    decoder: &D,
    completed: &Completed,
) -> Result<Option<Operation<D::Op>>, BadHistory> {
    let Some(interval) = completed.interval else {
        let reason = "this model needs times, but the format has none";
        return Err(BadHistory::at(completed.call.line, reason));
    };
    let op = decoder.decode(completed)?;
    Ok(op.map(|op| Operation {
        id: completed.id,
        process: completed.process,
        interval,
        unknown: completed.outcome == Outcome::Unknown,
        op,
    }))
}

/// Decodes the micro-operations of a transaction.
pub trait DecodeTransaction {
    /// The micro-operation type of the model.
    type Op;

    /// Decodes the micro-operations in order, whether or not the transaction happened.
    fn decode(&self, completed: &Completed) -> Result<Vec<Self::Op>, BadHistory>;

    /// Returns whether the result of a micro-operation could be wrong.
    fn has_answer(&self, _op: &Self::Op) -> bool {
        true
    }
}

/// Decodes the transactions of a history, sorted by call.
pub fn transactions<D: DecodeTransaction>(
    decoder: &D,
    completed: impl Iterator<Item = Result<Completed, BadHistory>>,
) -> Result<Vec<Transaction<D::Op>>, BadHistory> {
    let mut transactions = Vec::new();
    for completed in completed {
        let completed = completed?;
        transactions.push(Transaction {
            id: completed.id,
            process: completed.process,
            interval: completed.interval,
            outcome: completed.outcome,
            ops: decoder.decode(&completed)?,
        });
    }
    transactions.sort_unstable_by_key(|transaction| transaction.id);
    Ok(transactions)
}

/// Returns the default initial value of registers: nil, as in Jepsen and Knossos.
pub fn initial_of_registers(_: Format) -> Value {
    Value::Nil
}

/// Returns whether a nil read means that there was no value. In Jepsen's maps the result is unknown
/// instead, as in Knossos: decode them with [`NilReads`].
pub fn nil_is_an_answer(format: Format) -> bool {
    match format {
        Format::JsonLines | Format::Log | Format::Sessions | Format::Porcupine => true,
        Format::Json | Format::Edn | Format::Text => false,
    }
}

/// Returns the value that absent keys read as, for stores that do not distinguish the two.
pub fn initial_of_keys(format: Format) -> Option<Value> {
    (format == Format::Porcupine).then(|| Value::from(""))
}

/// Returns the value of a read, or `None` if it is unknown. A nil counts as a value only if
/// registers start as nil.
fn read_value(found: &Value, initial: &Value) -> Option<Value> {
    (!found.is_nil() || initial.is_nil()).then(|| found.clone())
}

/// Returns the return event of an operation that certainly happened.
fn ok_return(completed: &Completed) -> Option<&Event> {
    let ret = completed.ret.as_ref();
    ret.filter(|_| completed.outcome == Outcome::Ok)
}

/// Returns the argument of an operation. The return may repeat or supply it, but not change it.
fn argument(completed: &Completed) -> Result<&Value, BadHistory> {
    let argument = &completed.call.value;
    match ok_return(completed) {
        Some(ret) if argument.is_nil() => Ok(&ret.value),
        Some(ret) if !ret.value.is_nil() && ret.value != *argument => Err(BadHistory::at(
            ret.line,
            format!(
                "`{}` returns with {}, but line {} called it with {argument}",
                ret.f, ret.value, completed.call.line
            ),
        )),
        _ => Ok(argument),
    }
}

/// Rejects a function that the model does not know.
pub(crate) fn unknown_function(call: &Event, known: &str) -> BadHistory {
    let reason = match call.f.as_str() {
        "" => format!("the function is missing: this model supports {known}"),
        f => format!("unknown function `{f}`: this model supports {known}"),
    };
    BadHistory::at(call.line, reason)
}

/// Returns whether the operation ran without effect because its condition did not hold.
fn was_not_applied(completed: &Completed) -> bool {
    use crate::history::Field;
    ok_return(completed).and_then(|ret| ret.field(Field::Applied)) == Some(&Value::Bool(false))
}
