//! The outcome of a transaction, as the server reports it.

use trandb_common::wire::transaction::Decision;

/// The outcome of a transaction, looked up by its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TransactionStatus {
    /// All of its writes happened.
    Committed,
    /// None of its writes happened, and none will.
    NotCommitted,
    /// It is still undecided.
    InProgress,
}

impl From<Decision> for TransactionStatus {
    fn from(decision: Decision) -> Self {
        match decision {
            Decision::Committed => Self::Committed,
            Decision::NotCommitted => Self::NotCommitted,
            Decision::InProgress => Self::InProgress,
        }
    }
}
