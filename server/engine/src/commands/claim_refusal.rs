//! The reasons why claims exclude a command.

use serde::{Deserialize, Serialize};
use trandb_common::claim::{ClaimId, ClaimPurpose};

/// The reason why the [claims](trandb_common::claim) of a shard exclude a write or a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ClaimRefusal {
    /// This claim covers a written key, or overlaps the claim to take.
    Claimed(ClaimId, ClaimPurpose),
    /// The transaction's own claim does not exist.
    Ended,
    /// The shard has [`CLAIMS_MAX`](trandb_common::claim::CLAIMS_MAX) other claims.
    TooMany,
}
