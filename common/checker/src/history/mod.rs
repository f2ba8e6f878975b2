//! Histories: recorded operations with their calls, returns and outcomes.
//!
//! Three streaming steps turn bytes into the operations of a model:
//!
//! 1. [`Events`] reads calls and returns from any [format](Format). `docs/reference/histories.md` describes
//!    the formats.
//! 2. [`Operations`] joins each call with its return. [`Steps`] also reports the calls.
//! 3. [`crate::decode`] translates operations for a model.
//!
//! Invariants:
//!
//! - Memory is bounded by one event and the operations in flight, for any input.
//! - Input that cannot be interpreted with certainty ends the stream with a [`BadHistory`].
//!
//! Tests: beside each module; `checker-tests/tests/it` for whole files, `fuzz/` for arbitrary bytes.

mod detection;
mod edn;
mod edn_event;
mod encoding;
mod error;
mod event;
mod format;
mod independent;
mod json;
mod log;
mod pair;
mod parsed_event;
mod read;
mod scan;
pub mod value;
pub mod write;

use std::fmt;

pub use error::BadHistory;
pub use event::{Event, Field, Kind};
pub use format::Format;
pub use independent::Independent;
pub use pair::{Completed, Operations, Step, Steps};
pub use read::Events;
pub use scan::EVENT_BYTES_MAX;
pub use value::Value;

/// The position of an operation among the calls of its history, from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OperationId(pub usize);

impl fmt::Display for OperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.0)
    }
}

/// The outcome of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The operation happened between its call and its return.
    Ok,
    /// The operation did not happen.
    Failed,
    /// The operation may take effect at any time after its call, or never.
    Unknown,
}

/// The time span of an operation, in ticks. A tick is a position in the history's strictly
/// increasing order of calls and returns. An operation precedes another if it returned before the
/// other was called.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Interval {
    /// Tick of the call.
    pub call: u64,
    /// Tick of the return. [`Interval::NEVER`] if the operation stays open forever.
    pub ret: u64,
}

impl Interval {
    /// Return tick of operations that stay open forever.
    pub const NEVER: u64 = u64::MAX;
}
