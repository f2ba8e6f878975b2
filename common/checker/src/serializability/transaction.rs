//! Recorded transactions: calls in order, with their results.

use std::fmt;

use crate::history::{Interval, OperationId, Outcome, Value};

/// A recorded transaction with micro-operations `M`: [`ListOp`], [`RegisterOp`] or
/// [`RangeOp`](super::RangeOp).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction<M> {
    /// Position among the calls.
    pub id: OperationId,
    /// The process or session. It runs one transaction at a time.
    pub process: i64,
    /// The time span. `None` if no times were recorded.
    pub interval: Option<Interval>,
    /// The outcome. A failed transaction still lists its attempted micro-operations.
    pub outcome: Outcome,
    /// The micro-operations in call order.
    pub ops: Vec<M>,
}

/// A micro-operation on append-only lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListOp {
    /// Appends an element. No element is appended twice to a key.
    Append {
        /// The key of the list.
        key: Value,
        /// The appended element.
        element: Value,
    },
    /// Reads a whole list. Missing lists are empty.
    Read {
        /// The key of the list.
        key: Value,
        /// The elements. `None` if the result is unknown.
        list: Option<Vec<Value>>,
    },
}

/// A micro-operation on registers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RegisterOp {
    /// Writes a register. Writing [`Value::Nil`] removes it.
    Write {
        /// The key of the register.
        key: Value,
        /// The written value.
        value: Value,
        /// The version of the write, if known. Only a transaction's last write of a key has one.
        version: Option<Version>,
    },
    /// Reads a register.
    Read {
        /// The key of the register.
        key: Value,
        /// The value read, or [`Value::Nil`] if the register is missing, as all are initially.
        /// `None` if the result is unknown. The version is then ignored.
        value: Option<Value>,
        /// The version read, if known. Initially missing registers have none. Ignored if the
        /// transaction reads its own write.
        version: Option<Version>,
    },
}

/// The version of a register, such as an epoch and a counter, compared in this order. Versions of a
/// register grow with each write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(pub [i64; 2]);

impl Version {
    /// Creates a version from one or two numbers, the more significant first. Returns `None` for
    /// any other count.
    pub fn new(numbers: &[i64]) -> Option<Self> {
        match *numbers {
            [number] => Some(Self::from(number)),
            [epoch, counter] => Some(Self([epoch, counter])),
            _ => None,
        }
    }
}

impl From<i64> for Version {
    fn from(number: i64) -> Self {
        Self([0, number])
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            [0, number] => number.fmt(f),
            [epoch, counter] => write!(f, "{epoch}.{counter}"),
        }
    }
}
