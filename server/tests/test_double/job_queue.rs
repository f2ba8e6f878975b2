//! The job queue of `docs/building/test-double.md`.

use trandb_client::{Client, Error};
use trandb_server::TestServer;

pub(crate) async fn submit(client: &Client, job: u32) -> Result<(), Error> {
    client.put(format!("queue/{job}"), "").await?;
    Ok(())
}

/// Finishes the first job, and returns whether there was one.
async fn finish_next(client: &Client) -> Result<bool, Error> {
    let Some(job) = client.list("queue/").limit(1).await?.keys.pop() else {
        return Ok(false);
    };
    let tx = client.begin();
    if tx.get(&job.key).await?.is_some() {
        tx.delete(&job.key)?;
        tx.add("finished", 1)?;
    }
    tx.commit().await.map(|_| true)
}

/// Empties the queue. A job is tried again up to `retries` times.
pub(crate) async fn work(client: &Client, retries: u32) -> Result<(), Error> {
    let mut failures = 0;
    loop {
        match finish_next(client).await {
            Ok(false) => return Ok(()),
            Ok(true) => failures = 0,
            Err(error) if failures == retries => return Err(error),
            Err(error) if error.is_conflict() || error.is_retryable() => failures += 1,
            // The next attempt reads whether the job is still there.
            Err(error) if error.outcome() == trandb_client::Outcome::Unknown => failures += 1,
            Err(error) => return Err(error),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_job_is_finished_once() -> Result<(), Error> {
    let server = TestServer::start_without_port().await;
    let client = server.client_builder().jitter_seed(1).build()?;
    server.set_faults("unknown=5%,timeout=5%,cut=5%,conflict=5%,503=5%,delay=5%,seed=7");
    for job in 0..200 {
        submit(&client, job).await?;
    }
    work(&client, 10).await?;
    assert_eq!(server.injected().len(), 6, "each fault has occurred");
    server.set_faults("none");
    assert_eq!(client.get("finished").await?.unwrap().value, "200");
    Ok(())
}
