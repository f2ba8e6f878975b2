use std::time::Duration;

use futures_util::TryStreamExt;
use trandb_client::Client;

/// Returns the sum of all balances at one moment.
pub async fn total(client: &Client) -> Result<i64, Box<dyn std::error::Error>> {
    let snapshot = client.snapshot("account/", Duration::from_mins(5)).await?;
    let mut accounts = snapshot.list("account/").stream_values();
    let mut total = 0;
    while let Some(account) = accounts.try_next().await? {
        total += str::from_utf8(&account.value())?.parse::<i64>()?;
    }
    snapshot.close().await?;
    Ok(total)
}
