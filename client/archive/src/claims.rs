//! The claims of mirrors and restores.
//!
//! Each of them marks its target twice. Its claim keeps clients from writing, and its key tells backups and other
//! mirrors whether data is missing. So the transaction that ends the claim also deletes or replaces the key.

use trandb_client::{
    Client, Reason,
    claim::{Claim, ClaimPurpose},
};
use twox_hash::XxHash3_64;

use crate::{error::Error, mirror, restore};

/// Lists the claims that the token may see. Returns `None` if the database's release has no claims.
pub async fn list_claims(client: &Client) -> Result<Option<Vec<Claim>>, trandb_client::Error> {
    match client.list_claims().await {
        Err(error) if error.status().is_some_and(|status| status == 404) => Ok(None),
        Err(error) if error.reason() == Some(Reason::ProtocolTooOld) => Ok(None),
        claims => claims.map(Some),
    }
}

/// Gives up the mirror or the restore that holds `claim`. Its keys become ordinary keys, even if some are missing.
/// After an error the call can be repeated.
///
/// Returns `false` if the claim has ended without a change of the key `trandb/mirror`. That key may be no state of this
/// prefix, the token may lack the right to it, or the database may be full.
pub async fn abandon(client: &Client, claim: &Claim) -> Result<bool, Error> {
    match claim.purpose {
        ClaimPurpose::Mirror => mirror::abandon(client, claim).await,
        _ => restore::abandon(client, claim).await.map(|()| true),
    }
}

/// Draws a claim, which exists once a transaction has taken it.
pub(crate) fn new_claim(client: &Client, prefix: &str, purpose: ClaimPurpose) -> Claim {
    let id = XxHash3_64::oneshot(&client.new_id().0.to_le_bytes());
    Claim::new(id.into(), prefix, purpose)
}
