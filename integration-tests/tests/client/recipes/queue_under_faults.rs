//! The recipe's queue, with bad jobs, dead workers and outages.
//!
//! Due times are of the wall clock, which a paused runtime does not advance. No test waits for a backoff.

use std::{
    future::pending,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use trandb_client::{Client, Transaction};

use super::{
    A, B, Network, contents,
    queue::{self, Failure},
};

/// Takes 200 ms. After a write, it panics for the job `worse`, and fails for any other job that is not a number.
async fn count_job(tx: Transaction, job: Bytes) -> Result<(), Failure> {
    let job = String::from_utf8(job.into())?;
    tx.add(format!("done/{job}"), 1)?;
    sleep(Duration::from_millis(200)).await;
    assert_ne!(job, "worse");
    job.parse::<u32>()?;
    Ok(())
}

async fn put(client: &Client, key: &str, value: &str) {
    client.put(key, value).await.expect("written");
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
    put(&client, "queue/job/0/id", "bad").await;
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
    let left = contents(&client, "queue/job/").await;
    assert!(left.len() == 1 && left[0].ends_with("/id=bad"), "{left:?}");
}

#[tokio::test(start_paused = true)]
async fn bad_job_backs_off_and_becomes_a_dead_letter() {
    let client = Network::start(&[]).client();
    put(&client, "queue/job/0/a", "bad").await;
    put(&client, "queue/attempts/a", "8").await;
    put(&client, "queue/job/0/b", "worse").await;
    put(&client, "queue/attempts/b", "9").await;
    run_for(3, queue::work(&client, &count_job)).await;
    let keys = contents(&client, "").await;
    assert_eq!(keys[..2], ["queue/attempts/a=9", "queue/dead/b=worse"]);
    assert!(keys.len() == 3 && keys[2].ends_with("/a=bad"), "{keys:?}");
}

#[tokio::test(start_paused = true)]
async fn job_that_kills_its_worker_becomes_a_dead_letter() {
    let client = Network::start(&[]).client();
    put(&client, "queue/job/0/id", "1").await;
    put(&client, "queue/attempts/id", "9").await;
    run_for(1, queue::work(&client, &|_, _| pending())).await;
    run_for(13, queue::work(&client, &count_job)).await;
    assert_eq!(contents(&client, "").await, ["queue/dead/id=1"]);
}

#[tokio::test(start_paused = true)]
async fn long_job_runs_once() {
    let network = Network::start(&[]).with_latency();
    let (client, runs) = (network.direct_client(), &AtomicUsize::new(0));
    let handle = |tx: Transaction, job: Bytes| async move {
        runs.fetch_add(1, Ordering::Relaxed);
        sleep(Duration::from_secs(25)).await;
        count_job(tx, job).await
    };
    put(&client, "queue/job/0/id", "1").await;
    let clients = [0, 1].map(|seed| network.seeded_client(seed));
    let workers = clients.iter().map(|client| queue::work(client, &handle));
    run_for(30, join_all(workers)).await;
    assert_eq!(contents(&client, "").await, ["done/1=1"]);
    assert_eq!(runs.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn worker_outlasts_an_outage() {
    let network = Network::start(&[]);
    let (client, direct) = (network.seeded_client(0), network.direct_client());
    put(&direct, "queue/job/0/a", "1").await;
    put(&direct, "queue/job/0/b", "2").await;
    let outage = async {
        sleep(Duration::from_millis(100)).await;
        network.set_down(&[A, B]);
        sleep(Duration::from_secs(40)).await;
        assert_eq!(contents(&direct, "done/").await, [""; 0]);
        network.set_down(&[]);
    };
    tokio::join!(run_for(60, queue::work(&client, &count_job)), outage);
    assert_eq!(contents(&direct, "").await, ["done/1=1", "done/2=1"]);
}
