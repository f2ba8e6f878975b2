//! The claims of mirrors and restores.

use trandb_client::{
    Client, Reason,
    claim::{Claim, ClaimPurpose},
};
use twox_hash::XxHash3_64;

/// Lists the claims that the token may see. Returns `None` if the database's release has no claims.
pub async fn list_claims(client: &Client) -> Result<Option<Vec<Claim>>, trandb_client::Error> {
    match client.list_claims().await {
        Err(error) if error.status().is_some_and(|status| status == 404) => Ok(None),
        Err(error) if error.reason() == Some(Reason::ProtocolTooOld) => Ok(None),
        claims => claims.map(Some),
    }
}

/// Draws a claim, which exists once a transaction has taken it.
pub(crate) fn new_claim(client: &Client, prefix: &str, purpose: ClaimPurpose) -> Claim {
    let id = XxHash3_64::oneshot(&client.new_id().0.to_le_bytes());
    Claim::new(id.into(), prefix, purpose)
}
