use trandb_client::{Client, Error, Outcome};

/// Claims a name for `owner`, and returns whether it belongs to `owner`.
pub async fn claim(client: &Client, name: &str, owner: &str) -> Result<bool, Error> {
    let mut retries = 0..10;
    loop {
        let Err(error) = client.put(name, owner).if_absent().without_id().await else {
            return Ok(true);
        };
        // A conflict, too, may come from an earlier attempt of this call.
        if error.outcome() == Outcome::Unknown || error.is_conflict() {
            if let Some(entry) = client.get(name).await? {
                return Ok(entry.value == owner);
            }
        } else if !error.is_retryable() {
            return Err(error);
        }
        // The write may still arrive. Its condition lets only one copy succeed.
        if retries.next().is_none() {
            return Err(error);
        }
    }
}
