use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use trandb_client::{Client, Error, Lock, RangeEntry, Session, Transaction, key};

/// A job with its claim.
type Claimed = (RangeEntry, Lock);

pub async fn push(client: &Client, job: &str) -> Result<(), Error> {
    let number = client.add(key!("queue-pushed"), 1).await?;
    let put = client.put(key!("queue", "job", number), job);
    put.idempotent().await.map(drop)
}

/// Waits for a job without a claim, and claims it.
async fn pop(client: &Client, session: &Session) -> Result<Claimed, Error> {
    let turn = session.lock(key!("queue-turn")).await?;
    let mut watch = None;
    loop {
        if let Some(claimed) = claim_first(client, session).await? {
            turn.release().await?;
            return Ok(claimed);
        }
        match &mut watch {
            // A job may arrive before the watch begins, so the loop looks once more before it waits.
            None => watch = Some(client.watch(key!("queue")).await?),
            Some(events) => drop(events.try_next().await?),
        }
    }
}

async fn claim_first(client: &Client, session: &Session) -> Result<Option<Claimed>, Error> {
    // Read the claims first. Otherwise a job that finishes between the reads would look unclaimed.
    let claims = client.list(key!("queue", "claim")).stream();
    let claims: Vec<_> = claims
        .map_ok(|row| row.key.to_string())
        .try_collect()
        .await?;
    let jobs = client.list(key!("queue", "job")).limit(claims.len() + 1);
    let mut jobs = jobs.stream_values();
    while let Some(job) = jobs.try_next().await? {
        let name = key!("queue", "claim", job.key.as_str());
        if !claims.contains(&name)
            && let Some(claim) = session.try_lock(name).await?
        {
            return Ok(Some((job, claim)));
        }
    }
    Ok(None)
}

/// Calls `handle` for one job after the other, until an error or the loss of the session.
pub async fn work<F: Future<Output = Result<(), Error>> + Send>(
    client: &Client,
    handle: &(impl Fn(Transaction, Bytes) -> F + Sync),
) -> Result<(), Error> {
    let session = client.open_session(Duration::from_secs(10)).await?;
    let jobs = Box::pin(async {
        loop {
            let (job, claim) = pop(client, &session).await?;
            let finish = client.transaction(|tx| async {
                tx.require(&claim)?;
                tx.delete(&job.key)?;
                handle(tx, job.value()).await
            });
            finish.await?;
            claim.release().await?;
        }
    });
    let worked = session.hold(jobs).await;
    session.close().await?;
    worked.unwrap_or(Ok(()))
}
