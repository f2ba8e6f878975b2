//! Draws claims, and what transactions do with them.

use super::{Feature, Generator};
use crate::api::{Claim, ClaimAction, Transaction};

impl Generator {
    /// The field `claim` for any transaction. Most transactions have none.
    pub fn claim_of_transaction(&mut self) -> Option<(Claim, ClaimAction)> {
        self.uses(Feature::Claims, 3)
            .then(|| self.claim_with_action(6))
    }

    /// A transaction that only takes or ends a claim, and so makes no event.
    pub(super) fn change_of_claim(&mut self) -> Transaction {
        Transaction {
            id: self.id(),
            claim: Some(self.claim_with_action(0)),
            ..Transaction::default()
        }
    }

    /// Mostly a new claim to take, or a known claim to use or to end. `use_weight` is against 4 for the changes.
    fn claim_with_action(&mut self, use_weight: usize) -> (Claim, ClaimAction) {
        let action = match self.choices.below(4 + use_weight) {
            0 | 1 => ClaimAction::Take,
            2 | 3 => ClaimAction::End,
            _ => ClaimAction::Use,
        };
        let is_known = (action == ClaimAction::Take) == self.choices.one_in(5);
        let known = self.choices.pick_recent(&self.known.claims).cloned();
        match known {
            Some(known) if is_known => (known, action),
            // Without a claim, most transactions would only be refused.
            None if is_known => (self.any_claim(), ClaimAction::Take),
            _ => (self.any_claim(), action),
        }
    }

    /// One of few claims. So a claim may come back after its end, or differ from another claim in only one field.
    fn any_claim(&mut self) -> Claim {
        Claim {
            prefix: self.prefix().to_owned(),
            id: format!("{:016x}", self.choices.below(2)),
            purpose: (*self.choices.pick(&["mirror", "restore"])).to_owned(),
        }
    }
}
