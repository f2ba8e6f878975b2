//! Claims: the prefixes that only a mirror or a restore may write (I24).
//!
//! Every shard has all claims, so it judges a write by itself. A transaction takes or ends a claim in all shards at once.
//! Between its vote and its finalize the change is *pending*: the attempt's lock on the prefix keeps out writers, and
//! all other transactions with a claim wait. Expiry and the end of a session are no writes of a client, and pass.

use serde::{Deserialize, Serialize};
use trandb_common::{
    Key, KeyRange,
    claim::{CLAIMS_MAX, Claim, ClaimAction},
    predicate::Predicates,
};

use super::Shard;
use crate::{AttemptId, ClaimRefusal, Decision, FailedPredicate, TransactionOps};

/// The claims of a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Claims {
    /// No two of them overlap.
    held: Vec<Claim>,
    pending: Option<(AttemptId, Claim, ClaimAction)>,
}

impl Claims {
    /// The claims of a shard without a pending change.
    pub(super) fn of(held: Vec<Claim>) -> Self {
        Self {
            held,
            pending: None,
        }
    }

    /// The claims, or `None` while a change is pending.
    pub(super) fn settled(&self) -> Option<Vec<Claim>> {
        self.pending.is_none().then(|| self.held.clone())
    }

    /// The claim of the pending change.
    pub(super) fn changing(&self) -> Option<Claim> {
        self.pending.as_ref().map(|(_, claim, _)| claim.clone())
    }

    /// The refusal of a plain write of `key`.
    pub(super) fn key_refusal(&self, key: &Key) -> Option<ClaimRefusal> {
        self.held
            .iter()
            .find(|claim| claim.covers(key))
            .map(claimed_by)
    }

    /// The attempt for whose decision a transaction with `predicates` has to wait.
    pub(super) fn blocker(&self, predicates: &Predicates) -> Option<AttemptId> {
        let (attempt, ..) = self.pending.as_ref()?;
        predicates.claim().map(|_| *attempt)
    }

    /// Retains the change of a yes vote until its decision.
    pub(super) fn prepare(&mut self, attempt: AttemptId, predicates: &Predicates) {
        if let Some((claim, action)) = predicates.claim().filter(|_| predicates.changes_claim()) {
            self.pending = Some((attempt, claim.clone(), action));
        }
    }

    /// Applies or drops the change of `attempt`, if it has one.
    pub(super) fn finalize(&mut self, attempt: AttemptId, decision: Decision) {
        if let Some((_, claim, action)) = self.pending.take_if(|(pending, ..)| *pending == attempt)
            && decision == Decision::Commit
        {
            self.apply(&claim, action);
        }
    }

    fn apply(&mut self, claim: &Claim, action: ClaimAction) {
        match action {
            ClaimAction::Take if !self.held.contains(claim) => self.held.push(claim.clone()),
            ClaimAction::End => self.held.retain(|held| held != claim),
            _ => {}
        }
    }

    /// The refusal of a transaction's `action`, whatever keys it writes.
    fn action_refusal(
        &self,
        claim: &Claim,
        action: ClaimAction,
        writes: bool,
    ) -> Option<ClaimRefusal> {
        match action {
            _ if self.held.contains(claim) => None,
            ClaimAction::Take => {
                let rival = self.held.iter().find(|held| held.overlaps(&claim.prefix));
                rival
                    .map(claimed_by)
                    .or((self.held.len() >= CLAIMS_MAX).then_some(ClaimRefusal::TooMany))
            }
            ClaimAction::End if !writes => None,
            _ => Some(ClaimRefusal::Ended),
        }
    }
}

fn claimed_by(claim: &Claim) -> ClaimRefusal {
    ClaimRefusal::Claimed(claim.id, claim.purpose)
}

impl Shard {
    /// The claims, without a pending change.
    pub fn held_claims(&self) -> &[Claim] {
        &self.claims.held
    }

    /// The failure of a part that the claims exclude. Its keys and ranges must be free of locks.
    pub(super) fn claim_failure(
        &self,
        part: &TransactionOps,
        predicates: Option<&Predicates>,
    ) -> Option<FailedPredicate> {
        let own = predicates.and_then(Predicates::claim);
        if (own.is_none() && self.claims.held.is_empty())
            || predicates.and_then(Predicates::only_keys_of).is_some()
        {
            return None;
        }
        let deletes = predicates.map_or(&[][..], |all| &all.range_deletes);
        let writes = !(part.writes.is_empty() && deletes.is_empty());
        let is_violated = |claim: &&Claim| {
            own.is_none_or(|(own, _)| own != *claim)
                && (part.changed().any(|key| claim.covers(key))
                    || deletes
                        .iter()
                        .any(|delete| self.has_key_under(&delete.range, &claim.prefix)))
        };
        own.and_then(|(claim, action)| self.claims.action_refusal(claim, action, writes))
            .or_else(|| self.claims.held.iter().find(is_violated).map(claimed_by))
            .map(FailedPredicate::Claim)
    }

    /// Applies the change of a claim at its transaction's home.
    pub(super) fn commit_claim(&mut self, predicates: &Predicates) {
        if let Some((claim, action)) = predicates.claim().filter(|_| predicates.changes_claim()) {
            self.claims.apply(claim, action);
            // A single server recognizes a change by the counter, and only then writes the command to its journal.
            self.counter += 1;
        }
    }

    /// Whether a key of `range` has `prefix`.
    fn has_key_under(&self, range: &KeyRange, prefix: &str) -> bool {
        let mut narrowed = range.clone();
        if prefix.starts_with(&range.prefix) {
            prefix.clone_into(&mut narrowed.prefix);
        }
        narrowed.prefix.starts_with(prefix) && self.entries_in(&narrowed).next().is_some()
    }
}
