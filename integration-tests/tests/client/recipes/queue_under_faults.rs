//! The recipe's queue, with bad jobs, dead workers and outages.
//!
//! Due times are of the wall clock, which a paused runtime does not advance. No test waits for a backoff.

use std::{future::pending, time::Duration};

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use trandb_client::{Client, Transaction};

use super::{
    A, B, Network, contents,
    queue::{self, Failure},
};

/// Takes 200 ms. After a write, it panics for the job `worse`, and fails for any other job that is not a number.
async fn count_job(tx: Transaction, job: String) -> Result<(), Failure> {
    tx.add(format!("done/{job}"), 1)?;
    sleep(Duration::from_millis(200)).await;
    assert_ne!(job, "worse");
    job.parse::<u32>()?;
    Ok(())
}

/// Stores a job that is due. `rest` has its attempts and the job.
async fn put(client: &Client, id: &str, rest: &str) {
    let put = client.put(format!("queue/job/0/{id}"), format!("0 {rest}"));
    put.await.expect("written");
}

/// Returns all keys and values, with `later` for each due time other than 0.
async fn state(client: &Client) -> Vec<String> {
    let hide_time = |row: String| match (row.split_once('='), row.split_once(' ')) {
        (Some((key, _)), Some((_, rest))) if !row.contains("=0 ") => format!("{key}=later {rest}"),
        _ => row,
    };
    let rows = contents(client, "").await;
    rows.into_iter().map(hide_time).collect()
}

/// Runs `workers` for a while, and then drops them as a crash would.
async fn run_for(seconds: u64, workers: impl Future) {
    let ended = timeout(Duration::from_secs(seconds), Box::pin(workers)).await;
    assert!(ended.is_err(), "a worker has ended");
}

#[tokio::test(start_paused = true)]
async fn good_jobs_are_done_once_behind_a_bad_job() {
    let network = Network::start(&["--shards=2"]).with_latency();
    let client = network.direct_client();
    put(&client, "id", "00 bad").await;
    let tx = client.begin();
    for job in 10..40 {
        queue::push(&tx, &job.to_string()).expect("buffered");
    }
    assert_eq!(contents(&client, "queue/").await.len(), 1);
    tx.commit().await.expect("committed");
    #[expect(
        clippy::disallowed_methods,
        reason = "a job is due 1 ms after its push"
    )]
    std::thread::sleep(Duration::from_millis(2));
    let clients: Vec<_> = (0..4).map(|seed| network.seeded_client(seed)).collect();
    let workers = clients.iter().map(|client| queue::work(client, &count_job));
    run_for(10, join_all(workers)).await;
    let done: Vec<_> = (10..40).map(|job| format!("done/{job}=1")).collect();
    assert_eq!(contents(&client, "done/").await, done);
    assert_eq!(state(&client).await[30..], ["queue/job/0/id=later 01 bad"]);
}

#[tokio::test(start_paused = true)]
async fn bad_job_backs_off_and_becomes_a_dead_letter() {
    let client = Network::start(&[]).client();
    put(&client, "a", "09 worse").await;
    put(&client, "b", "10 bad").await;
    run_for(3, queue::work(&client, &count_job)).await;
    let left = ["queue/dead/0/b=bad", "queue/job/0/a=later 10 worse"];
    assert_eq!(state(&client).await, left);
}

#[tokio::test(start_paused = true)]
async fn job_that_kills_its_worker_uses_an_attempt() {
    let client = Network::start(&[]).client();
    put(&client, "id", "00 1").await;
    run_for(1, queue::work(&client, &|_, _| pending())).await;
    assert_eq!(state(&client).await, ["queue/job/0/id=later 01 1"]);
}

#[tokio::test(start_paused = true)]
async fn long_job_is_postponed_again() {
    let client = &Network::start(&[]).client();
    let handle = |tx: Transaction, job: String| async move {
        put(client, "id", "01 1").await; // Stands in for the passing of time.
        sleep(Duration::from_secs(25)).await;
        assert_eq!(state(client).await, ["queue/job/0/id=later 01 1"]);
        count_job(tx, job).await
    };
    put(client, "id", "00 1").await;
    run_for(30, queue::work(client, &handle)).await;
    assert_eq!(state(client).await, ["done/1=1"]);
}

#[tokio::test(start_paused = true)]
async fn worker_outlasts_an_outage() {
    let network = Network::start(&[]);
    let (client, direct) = (network.seeded_client(0), network.direct_client());
    put(&direct, "a", "00 1").await;
    put(&direct, "b", "00 2").await;
    let outage = async {
        sleep(Duration::from_millis(100)).await;
        network.set_down(&[A, B]);
        sleep(Duration::from_secs(40)).await;
        assert_eq!(contents(&direct, "done/").await, [""; 0]);
        network.set_down(&[]);
    };
    tokio::join!(run_for(60, queue::work(&client, &count_job)), outage);
    let left = ["done/2=1", "queue/job/0/a=later 01 1"];
    assert_eq!(state(&direct).await, left);
}
