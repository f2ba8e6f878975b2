use trandb_client::{Client, Error};

/// Wrong: two callers can both see two bookings, and both add a third.
pub async fn book(client: &Client, day: &str, guest: &str) -> Result<bool, Error> {
    let listed = &client.list(format!("booking/{day}/")).await?.keys;
    client
        .transaction(|tx| async move {
            let bookings = tx.get_many(listed.iter().map(|row| &row.key)).await?;
            if bookings.iter().flatten().count() >= 3 {
                return Ok(false);
            }
            tx.put(format!("booking/{day}/{guest}"), "")?;
            Ok(true)
        })
        .await
}
