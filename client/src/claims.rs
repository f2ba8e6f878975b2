//! The claims of mirrors and restores.

use trandb_common::{
    TransactionOps,
    claim::{Claim, ClaimAction, ClaimList},
    predicate::Predicates,
};

use crate::{Client, Error};

impl Client {
    /// Returns a clone that also reads the keys of an unfinished restore, or of a mirror's full copy. Some of them may be
    /// missing. Other clients get the [reason](Error::reason) `loading`.
    #[must_use]
    pub fn accepting_partial(&self) -> Self {
        Self {
            accepts_partial: true,
            ..self.clone()
        }
    }

    /// Returns the claims whose whole prefix the token may read, or all claims for an admin token.
    pub async fn list_claims(&self) -> Result<Vec<Claim>, Error> {
        Ok(self.read_json::<ClaimList>("/claims").await?.claims)
    }

    /// Ends `claim`, so that all clients may write its keys and its holder may not. The claim need not exist.
    pub async fn end_claim(&self, claim: &Claim) -> Result<(), Error> {
        let mut predicates = Predicates::default();
        predicates.set_claim(claim.clone(), ClaimAction::End);
        self.commit_under_new_id(&TransactionOps::default(), &predicates)
            .await
            .map(drop)
    }
}
