use trandb_client::{Client, Error, KeyRange};

/// Books `day` for `guest`, unless the day has three bookings.
pub async fn book(client: &Client, day: &str, guest: &str) -> Result<bool, Error> {
    client
        .transaction(|tx| async move {
            let bookings = KeyRange::prefix(format!("booking/{day}/"));
            if tx.get_range(bookings).await?.len() >= 3 {
                return Ok(false);
            }
            tx.put(format!("booking/{day}/{guest}"), "")?;
            Ok(true)
        })
        .await
}
