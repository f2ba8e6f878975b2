//! Gives up a mirror or a restore.
//!
//! Each of them marks its target twice. Its claim keeps clients from writing, and its key tells backups and other
//! mirrors whether data is missing. So the transaction that ends the claim also deletes or replaces the key.

use trandb_client::{
    Client,
    claim::{Claim, ClaimPurpose},
};

use crate::{error::Error, mirror, restore};

/// Gives up the mirror or the restore that holds `claim`. Its keys become ordinary keys, even if some are missing.
/// After an error the call can be repeated.
///
/// Returns `false` if the claim has ended without a change of the key `trandb/mirror`. That key may be no state of this
/// prefix, the token may lack the right to it, or the database may be full.
pub async fn abandon(client: &Client, claim: &Claim) -> Result<bool, Error> {
    let client = &client.accepting_partial();
    match claim.purpose {
        ClaimPurpose::Mirror => mirror::abandon(client, claim).await,
        _ => restore::abandon(client, claim).await.map(|()| true),
    }
}
