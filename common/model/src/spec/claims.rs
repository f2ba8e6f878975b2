//! The rules of claims: only a transaction that names a claim may write the keys with its prefix.
//!
//! A claim changes at the moment of its transaction. Expiry and the end of a session are no writes, and ignore claims.

use std::collections::BTreeSet;

use crate::api::{Claim, ClaimAction};

/// The reason of a refusal because of a claim that the request does not name.
pub const CLAIMED: &str = "claimed";

/// The reason of a refusal because the transaction's own claim does not exist.
pub const CLAIM_ENDED: &str = "claim_ended";

/// The claims that exist. No two of them overlap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Claims(BTreeSet<Claim>);

impl Claims {
    /// All claims.
    pub fn iter(&self) -> impl Iterator<Item = &Claim> {
        self.0.iter()
    }

    /// Whether the claim exists.
    pub fn contains(&self, claim: &Claim) -> bool {
        self.0.contains(claim)
    }

    /// Whether a claim covers the key.
    pub fn cover(&self, key: &str) -> bool {
        self.iter().any(|claim| claim.covers(key))
    }

    pub(super) fn apply(&mut self, claim: Claim, action: ClaimAction) {
        match action {
            ClaimAction::Use => {}
            ClaimAction::Take => drop(self.0.insert(claim)),
            ClaimAction::End => drop(self.0.remove(&claim)),
        }
    }
}
