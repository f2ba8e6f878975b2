//! The operations of a key-value store, with their results.

use crate::history::Value;

/// An operation on a key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct KvOp {
    /// The key.
    pub key: Value,
    /// The action and its result.
    pub action: KvAction,
}

/// An action on a key. Values that the response did not contain are `None`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum KvAction {
    /// Read a missing key.
    GetAbsent,
    /// Read a value.
    Get {
        /// The value read.
        value: Option<Value>,
        /// The version read.
        version: Option<Value>,
    },
    /// Wrote a value.
    Put {
        /// The value written.
        value: Value,
        /// The condition, which held.
        condition: Option<Condition>,
        /// The version assigned to the write.
        version: Option<Value>,
    },
    /// Appended a text to the current one.
    Append(Value),
    /// Appended a text to exactly this one. [`Kv`](super::Kv) derives this if a read shows the
    /// append.
    AppendTo {
        /// The text before the append.
        before: Value,
        /// The appended text.
        added: Value,
    },
    /// Appended a text that no read shows. [`Kv`](super::Kv) derives this.
    AppendUnseen,
    /// Deleted the value.
    Delete {
        /// The condition, which held.
        condition: Option<Condition>,
    },
    /// A conditional write without effect, because its condition did not hold.
    ConditionFailed {
        /// The condition, which did not hold.
        condition: Condition,
        /// The current version. [`Value::Nil`] if the key had no value.
        current: Option<Value>,
    },
}

/// The condition of a write.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Condition {
    /// The key has no value.
    Absent,
    /// The key has a value.
    Present,
    /// The value has this version.
    Version(Value),
}
