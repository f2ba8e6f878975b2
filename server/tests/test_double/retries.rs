//! The job queue with and without its retries.

use trandb_client::{Client, Error};
use trandb_server::TestServer;

use super::{
    FAILURES, client_without_retries,
    job_queue::{submit, work},
    text,
};

const JOBS: u32 = 200;

/// Returns the number of finished jobs.
async fn run_queue(
    server: &TestServer,
    client: &Client,
    rates: &str,
    retries: u32,
) -> Result<String, Error> {
    server.set_faults(rates);
    for job in 0..JOBS {
        submit(client, job).await?;
    }
    tokio::try_join!(work(client, retries), work(client, retries))?;
    server.set_faults("none");
    Ok(text(client, "finished").await.unwrap_or_default())
}

#[tokio::test(start_paused = true)]
async fn queue_survives_each_fault() {
    for failure in FAILURES {
        let server = TestServer::start_without_port().await;
        let client = server.client_builder().jitter_seed(1).build();
        let rates = format!("{failure}=5%");
        let finished = run_queue(&server, &client.expect("a client"), &rates, JOBS).await;
        assert_eq!(finished.expect(failure), JOBS.to_string());
        assert!(server.injected()[failure] > 0);
    }
}

#[tokio::test]
async fn queue_survives_faults_over_tcp() {
    let server = TestServer::start();
    let rates = "unknown=2%,cut=2%,conflict=5%";
    let finished = run_queue(&server, &server.client(), rates, JOBS).await;
    assert_eq!(finished.expect("all jobs"), JOBS.to_string());
    assert!(server.injected()["cut"] > 0);
}

#[tokio::test(start_paused = true)]
async fn queue_without_retries_fails_each_fault() {
    for (rates, passes) in FAILURES
        .map(|failure| (format!("{failure}=5%"), false))
        .into_iter()
        .chain([("none".to_owned(), true)])
    {
        let server = TestServer::start_without_port().await;
        for job in 0..JOBS {
            submit(&server.client(), job).await.expect("no faults yet");
        }
        server.set_faults(&rates);
        let worked = work(&client_without_retries(&server), 0).await;
        assert_eq!(worked.is_ok(), passes, "{rates}: {worked:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn retry_without_id_adds_twice() {
    let server = TestServer::start_without_port().await;
    let client = server.client();
    server.set_faults("unknown=5%");
    for _ in 0..JOBS {
        while client.add("sum", 1).without_id().await.is_err() {}
    }
    let sum: u32 = text(&client, "sum")
        .await
        .expect("a sum")
        .parse()
        .expect("a number");
    assert!(sum > JOBS, "{sum}");
}

#[test]
fn page_shows_the_tested_queue() {
    let (_, code) = include_str!("job_queue.rs")
        .split_once("\n\n")
        .expect("a header");
    let page = include_str!("../../../docs/building/test-double.md");
    assert!(page.contains(&code.replace("pub(crate) ", "")));
}
