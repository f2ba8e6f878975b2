//! The rules of claims: only a transaction that names a claim may write the keys with its prefix.
//!
//! A claim changes at the moment of its transaction. Expiry and the end of a session are no writes, and ignore claims.

use std::collections::BTreeSet;

use super::Store;
use crate::api::{Claim, ClaimAction, Transaction, Write};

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

impl Store {
    /// All reasons for which the claims refuse a transaction in this state.
    pub fn claim_refusals(&self, transaction: &Transaction) -> Vec<&'static str> {
        let own = transaction.claim.as_ref();
        let is_foreign = |claim: &&Claim| own.is_none_or(|(own, _)| own != *claim);
        let is_in_the_way = |other: &Claim| {
            matches!(own, Some((own, ClaimAction::Take)) if own.overlaps(other))
                || transaction
                    .writes
                    .iter()
                    .any(|write| self.writes_under(write, other))
        };
        let is_claimed = self.claims.iter().filter(is_foreign).any(is_in_the_way);
        let has_ended = own.is_some_and(|(own, action)| {
            let must_exist = match action {
                ClaimAction::Use => true,
                ClaimAction::Take => false,
                ClaimAction::End => !transaction.writes.is_empty(),
            };
            must_exist && !self.claims.contains(own)
        });
        let reasons = [
            is_claimed.then_some(CLAIMED),
            has_ended.then_some(CLAIM_ENDED),
        ];
        reasons.into_iter().flatten().collect()
    }

    /// Whether `write` concerns a key of `claim`. The deletion of a range concerns only keys that have a value.
    fn writes_under(&self, write: &Write, claim: &Claim) -> bool {
        match write.key() {
            Some(key) => claim.covers(key),
            None => self.range(&write.keys()).any(|(key, _)| claim.covers(key)),
        }
    }
}
