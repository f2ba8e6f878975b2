use bytes::Bytes;
use trandb_client::{Client, Error, KeyRange};

/// Appends a job. The leading zeros make the keys sort in numeric order.
pub async fn append(client: &Client, job: &str) -> Result<(), Error> {
    let number = client.add("jobs-appended", 1).await?;
    let key = format!("job/{number:020}");
    client.put(key, job).idempotent().await.map(drop)
}

/// Moves the first job to `worker`, and returns it.
pub async fn claim(client: &Client, worker: &str) -> Result<Option<Bytes>, Error> {
    client
        .transaction(|tx| async move {
            let Some((key, job)) = tx.get_first(KeyRange::prefix("job/"), 1).await?.pop() else {
                return Ok(None);
            };
            tx.put(format!("claimed/{worker}/{key}"), job.clone())?;
            tx.delete(key)?;
            Ok(Some(job))
        })
        .await
}
