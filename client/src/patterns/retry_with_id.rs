use trandb_client::{Client, Error, Key, Mutation, TransactionOps, Update};

/// Adds `amount` to an account exactly once.
pub async fn credit(client: &Client, account: Key, amount: i64) -> Result<(), Error> {
    let add = TransactionOps {
        writes: vec![Mutation::Update {
            key: account,
            update: Update::Add(amount),
            ttl: None,
        }],
        ..TransactionOps::default()
    };
    let (mut id, mut retries) = (client.new_id(), 0..10);
    loop {
        match client.commit_ops(id, &add).await {
            Ok(_) => return Ok(()),
            Err(error) if retries.next().is_none() => return Err(error),
            // The id was aborted for good. Only now is a new one safe.
            Err(error) if error.is_conflict() => id = client.new_id(),
            Err(error) if error.is_retryable() => {}
            Err(error) => return Err(error),
        }
    }
}
