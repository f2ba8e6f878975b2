use trandb_client::{Client, Error, Outcome};

/// Applies `change` to the value of `key` exactly once. A key without a value counts as empty.
pub async fn modify(
    client: &Client,
    key: &str,
    change: impl Fn(&[u8]) -> Vec<u8>,
) -> Result<(), Error> {
    let mut retries = 0..50;
    loop {
        let put = match client.get(key).await? {
            Some(old) => client.put(key, change(&old.value)).if_version(old.version),
            None => client.put(key, change(&[])).if_absent(),
        };
        let Err(error) = put.await else {
            return Ok(());
        };
        let may_repeat = error.outcome() == Outcome::NotCommitted
            && (error.is_conflict() || error.is_retryable());
        if !may_repeat || retries.next().is_none() {
            return Err(error);
        }
    }
}
