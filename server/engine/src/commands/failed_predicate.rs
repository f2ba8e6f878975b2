//! The failures of conditions and ranges, as shards report them.

use serde::{Deserialize, Serialize};
use trandb_common::{RangeVersion, Version};

use crate::ClaimRefusal;

/// A condition or a check of a range that has failed, or a claim that excludes the transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum FailedPredicate {
    /// A condition on a key.
    Condition {
        /// Its index in the checks of the request.
        at: usize,
        /// The key's version.
        actual: Option<Version>,
    },
    /// A check of a range.
    Range {
        /// Its index in the checks of the request.
        at: usize,
        /// The number of keys.
        count: u64,
        /// The range's version, if the check needed it.
        actual: Option<RangeVersion>,
    },
    /// The claims of a shard exclude the transaction.
    Claim(ClaimRefusal),
}

impl FailedPredicate {
    /// The refusal, if a claim has caused the failure.
    pub fn claim_refusal(&self) -> Option<ClaimRefusal> {
        match self {
            Self::Claim(refusal) => Some(*refusal),
            _ => None,
        }
    }
}
