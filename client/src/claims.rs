//! The claims of mirrors and restores.

use http::Method;
use trandb_common::{
    TransactionOps,
    claim::{Claim, ClaimAction, ClaimList},
    predicate::Predicates,
};

use crate::{Client, Error, effect::Effect, request::read_request, response};

impl Client {
    /// Returns the claims whose whole prefix the token may read, or all claims for an admin token.
    pub async fn list_claims(&self) -> Result<Vec<Claim>, Error> {
        let request = read_request(Method::GET, "/claims")?;
        let list: ClaimList = self
            .send(None, Effect::Read, request, response::parse_json)
            .await?;
        Ok(list.claims)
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
