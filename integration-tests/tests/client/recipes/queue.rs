use std::{
    panic::AssertUnwindSafe,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures_util::{FutureExt, TryStreamExt};
use tokio::time::sleep;
use trandb_client::{Client, Error, RangeEntry, Transaction};
use uuid::Uuid;

const ATTEMPTS_MAX: u32 = 10;

pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Returns the time in `seconds` from now, as text that sorts by time.
fn time_in(seconds: u64) -> String {
    let time = SystemTime::now() + Duration::from_secs(seconds);
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    format!("{:013}", since_epoch.as_millis())
}

/// Adds a job when `tx` commits.
pub fn push(tx: &Transaction, job: &str) -> Result<(), Error> {
    let key = format!("queue/job/{}/{}", time_in(0), Uuid::new_v4());
    tx.put(key, format!("{} 00 {job}", time_in(0)))
}

/// Runs one job after the other, until the future is dropped.
pub async fn work<F: Future<Output = Result<(), Failure>> + Send>(
    client: &Client,
    handle: &(impl Fn(Transaction, String) -> F + Sync),
) {
    loop {
        let round = async {
            let end = format!("queue/job/{}", time_in(0));
            let mut jobs = client.list("queue/job/").end(end).limit(50).stream_values();
            while let Some(entry) = jobs.try_next().await? {
                Box::pin(run_if_due(client, handle, &entry)).await?;
            }
            Ok::<_, Error>(())
        };
        if let Err(error) = round.await {
            eprintln!("the worker will try again: {error}");
        }
        sleep(Duration::from_millis(500)).await;
    }
}

/// Returns the number of the next attempt and the job, if the job is due.
fn parse_if_due(value: &[u8]) -> Option<(u32, &str)> {
    let (due, rest) = str::from_utf8(value).ok()?.split_once(' ')?;
    let (attempts, job) = rest.split_once(' ')?;
    let attempt = attempts.parse::<u32>().ok()?.min(ATTEMPTS_MAX) + 1;
    (due <= time_in(0).as_str()).then_some((attempt, job))
}

async fn run_if_due<F: Future<Output = Result<(), Failure>> + Send>(
    client: &Client,
    handle: &(impl Fn(Transaction, String) -> F + Sync),
    entry: &RangeEntry,
) -> Result<(), Error> {
    let (key, value) = (entry.key.as_str(), entry.value());
    let Some((attempt, job)) = parse_if_due(&value) else {
        return Ok(());
    };
    let postponed = || format!("{} {attempt:02} {job}", time_in(10 + (1 << attempt)));
    let take = client.put(key, postponed()).if_version(entry.version);
    match take.idempotent().await {
        Err(error) if error.is_conflict() => return Ok(()), // Another worker was faster.
        taken => taken?,
    };
    let keep_postponing = async {
        loop {
            sleep(Duration::from_secs(3)).await;
            let postpone = client.transaction(|tx| async move {
                tx.require_exists(key)?;
                tx.put(key, postponed())
            });
            postpone.await.ok();
        }
    };
    let finish = client.transaction(|tx| async move {
        tx.require_exists(key)?;
        tx.delete(key)?;
        if attempt > ATTEMPTS_MAX {
            return Ok(tx.put(key.replace("/job/", "/dead/"), job)?);
        }
        handle(tx, job.to_owned()).await
    });
    tokio::select! {
        () = keep_postponing => {}
        ended = AssertUnwindSafe(finish.into_future()).catch_unwind() => match ended {
            Ok(Ok(())) => {}
            Ok(Err(error)) => eprintln!("attempt {attempt} of {key} has failed: {error}"),
            Err(_) => eprintln!("attempt {attempt} of {key} has panicked"),
        }
    }
    Ok(())
}
