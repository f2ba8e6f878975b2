//! Strict serializability: some serial order explains all transactions and agrees with real time.
//!
//! The check infers a dependency graph from reads and writes (Adya 1999; Kingsbury and Alvaro,
//! Elle, VLDB 2020). A `ww` edge leads from a write to the next write of the key, `wr` from a write
//! to its readers, and `rw` from a read to the write that replaced its value. [`Consistency`] adds
//! edges for process order and real time. A cycle is an anomaly. Without a cycle, a topological
//! order is replayed as a witness before the verdict is [`Verdict::Ok`].
//!
//! - `lists`: reads of lists reveal the order of writes.
//! - `registers`: versions reveal the order of writes. If some are missing, `polygraph` searches
//!   for an order (Papadimitriou 1979; Tan et al., Cobra, OSDI 2020). At a limit the verdict is
//!   [`Verdict::Unknown`].
//! - `ranges`: a range stands for all keys in it that the history writes, as registers.
//!
//! Assumptions:
//!
//! - Failed transactions never happened. A transaction with an unknown outcome happened if its
//!   writes were read by one that happened. Others are ignored, since they cannot affect the
//!   verdict.
//! - Writes are distinguishable: no element is appended twice to a list, and no value without a
//!   version is written twice to a register. Otherwise the history is [`Unusable`].
//!
//! Tests: `checker-tests/tests/it/serializability`, against a brute-force search and recorded histories.

mod cycles;
mod explain;
mod graph;
mod lists;
mod lookup;
mod order;
mod polygraph;
mod range_op;
mod ranges;
mod registers;
mod replay;
mod slots;
mod transaction;

use std::fmt;
use std::time::Duration;

pub use range_op::{KeyRange, RangeOp};
pub use transaction::{ListOp, RegisterOp, Transaction, Version};

use crate::evidence::Verdict;
use crate::history::OperationId;

/// The consistency level that transactions must satisfy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Consistency {
    /// Some serial order explains all transactions.
    Serializable,
    /// The serial order also keeps the order of each process.
    StrongSessionSerializable,
    /// The serial order also agrees with real time. Transactions without times only keep the order
    /// of their process.
    StrictSerializable,
}

/// Options of a check.
#[derive(Debug, Clone)]
pub struct Options {
    /// The required consistency level.
    pub consistency: Consistency,
    /// Time limit of the search for an order of writes. Other steps take linear time and are not
    /// limited.
    pub time_limit: Option<Duration>,
    /// Memory limit of the search for an order of writes, in bytes.
    pub memory_limit: usize,
    /// Maximum number of pieces of evidence.
    pub evidence_max: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            consistency: Consistency::StrictSerializable,
            time_limit: None,
            memory_limit: 1 << 30,
            evidence_max: 8,
        }
    }
}

impl Options {
    /// Returns the default options for a consistency level.
    pub fn new(consistency: Consistency) -> Self {
        Self {
            consistency,
            ..Self::default()
        }
    }
}

/// An error for histories that contain too little information for a verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unusable {
    /// The transaction at which the problem was found.
    pub id: OperationId,
    /// The reason.
    pub reason: String,
}

impl fmt::Display for Unusable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.id, self.reason)
    }
}

impl std::error::Error for Unusable {}

/// Checks transactions of appends to lists and reads of lists. Takes linear time. The verdict is
/// never [`Verdict::Unknown`].
///
/// # Errors
///
/// Fails if an element is appended twice to a key.
pub fn check_list_append(
    transactions: &[Transaction<ListOp>],
    options: &Options,
) -> Result<Verdict, Unusable> {
    lists::check(transactions, options)
}

/// Checks transactions on registers.
///
/// The check takes about linear time if every write that happened has a version. Otherwise it may
/// need a search for an order of writes, which can take exponential time and returns
/// [`Verdict::Unknown`] at a limit. The verdict is also unknown in two rare cases:
///
/// - A read without a version may come from a transaction with an unknown outcome, for which a read
///   result or a version is known.
/// - A missing register was read with a version, and several removals have none.
///
/// # Errors
///
/// Fails if a value other than [`Value::Nil`](crate::history::Value::Nil) is written twice to a key
/// without versions, by transactions that did not fail.
pub fn check_registers(
    transactions: &[Transaction<RegisterOp>],
    options: &Options,
) -> Result<Verdict, Unusable> {
    registers::check(transactions, None, options)
}

/// Checks transactions that read and delete ranges of registers.
///
/// A cycle is named `phantom` if it needs an anti-dependency from a range read to an insertion or a
/// deletion in that range. The check searches for an order of writes as [`check_registers`] does,
/// with the same limits. A range costs as much as all keys in it that the history ever writes.
///
/// # Errors
///
/// Fails if a value other than [`Value::Nil`](crate::history::Value::Nil) is written twice to a key,
/// by transactions that did not fail.
pub fn check_ranges(
    transactions: &[Transaction<RangeOp>],
    options: &Options,
) -> Result<Verdict, Unusable> {
    ranges::check(transactions, options)
}
