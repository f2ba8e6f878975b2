use trandb_client::{Client, Error};

/// Moves `amount` between two different accounts, unless `from` has less.
pub async fn transfer(client: &Client, from: &str, to: &str, amount: u32) -> Result<bool, Error> {
    let amount = i64::from(amount);
    let moved = client.transaction(|tx| async move {
        tx.require_at_least(from, amount)?;
        tx.add(from, -amount)?;
        tx.add(to, amount)
    });
    match moved.await {
        Err(error) if error.is_unmet_condition() => Ok(false),
        moved => moved.map(|()| true),
    }
}
