use trandb_client::{Client, Error, KeyRange};

/// Like `book`, in one request.
pub async fn book_at_once(client: &Client, day: &str, guest: &str) -> Result<bool, Error> {
    let booked = client.transaction(|tx| async move {
        tx.require_count_at_most(KeyRange::prefix(format!("booking/{day}/")), 2)?;
        tx.put(format!("booking/{day}/{guest}"), "")
    });
    match booked.await {
        Err(error) if error.is_unmet_condition() => Ok(false),
        booked => booked.map(|()| true),
    }
}
