use std::{
    panic::AssertUnwindSafe,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use futures_util::{FutureExt, TryStreamExt};
use trandb_client::{Client, Error, Transaction};
use uuid::Uuid;

const ATTEMPTS_MAX: i64 = 10;

pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Returns the prefix of the jobs that are due in `seconds`.
fn due_in(seconds: u64) -> String {
    let due = SystemTime::now() + Duration::from_secs(seconds);
    let since_epoch = due.duration_since(UNIX_EPOCH).unwrap_or_default();
    format!("queue/job/{:013}/", since_epoch.as_millis())
}

/// Adds a job when `tx` commits.
pub fn push(tx: &Transaction, job: &str) -> Result<(), Error> {
    tx.put(format!("{}{}", due_in(0), Uuid::new_v4()), job)
}

/// Runs one job after the other, until the future is dropped.
pub async fn work<F: Future<Output = Result<(), Failure>> + Send>(
    client: &Client,
    handle: &(impl Fn(Transaction, Bytes) -> F + Sync),
) {
    loop {
        match run_next(client, handle).await {
            Ok(true) => continue,
            Ok(false) => {}
            Err(error) => eprintln!("the worker will try again: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Runs the first due job that no worker has locked. Returns `false` if there is none.
async fn run_next<F: Future<Output = Result<(), Failure>> + Send>(
    client: &Client,
    handle: &(impl Fn(Transaction, Bytes) -> F + Sync),
) -> Result<bool, Error> {
    let mut due = client.list("queue/job/").end(due_in(0)).limit(50).stream();
    while let Some(row) = due.try_next().await? {
        let key = row.key.as_str();
        let id = key.rsplit('/').next().unwrap_or(key);
        let lock = client.try_lock(format!("queue/lock/{id}"), Duration::from_secs(10));
        if let Some(mut lock) = lock.await? {
            let ran = lock.hold(Box::pin(run_job(client, handle, key, id))).await;
            lock.release().await?;
            return ran.transpose().map(|_| true);
        }
    }
    Ok(false)
}

async fn run_job<F: Future<Output = Result<(), Failure>> + Send>(
    client: &Client,
    handle: &(impl Fn(Transaction, Bytes) -> F + Sync),
    key: &str,
    id: &str,
) -> Result<(), Error> {
    let Some(job) = client.get_value(key).await? else {
        return Ok(()); // Another worker was faster.
    };
    let counter = format!("queue/attempts/{id}");
    let attempt = client.add(&counter, 1).await?;
    if attempt <= ATTEMPTS_MAX {
        let finish = client.transaction(|tx| async {
            tx.require_exists(key)?;
            tx.delete(key)?;
            tx.delete(&counter)?;
            handle(tx, job.clone()).await
        });
        match AssertUnwindSafe(finish.into_future()).catch_unwind().await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => eprintln!("attempt {attempt} of job {id} has failed: {error}"),
            Err(_) => eprintln!("attempt {attempt} of job {id} has panicked"),
        }
    }
    let tx = client.begin();
    tx.require_exists(key)?;
    tx.delete(key)?;
    if attempt < ATTEMPTS_MAX {
        tx.put(format!("{}{id}", due_in(1 << attempt)), job)?;
    } else {
        tx.put(format!("queue/dead/{id}"), job)?;
        tx.delete(&counter)?;
    }
    tx.commit().await.map(drop)
}
