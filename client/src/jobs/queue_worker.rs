//! The worker of a queue.
//!
//! The key of a job begins with its due time, so a listing has the oldest job first. A worker leases a job by
//! overwriting its value with one more attempt and a time until which other workers pass over it, and renews that lease
//! while the job runs. The job's transaction requires the key and deletes it, so only one run commits, whatever became
//! of the leases. A failed job moves to a later key or to the dead letters. If its worker dies, the lease ends by itself.

use std::{collections::HashSet, fmt, pin::pin, time::Duration};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, StreamExt as _, TryFutureExt as _, TryStreamExt as _,
    future::{BoxFuture, Either, join, select},
    stream,
};
use http::StatusCode;
use serde::de::DeserializeOwned;
use tokio::{
    sync::{Mutex, Notify, Semaphore, mpsc, watch},
    time::{Instant, sleep},
};
use tracing::warn;

use super::{
    layout::{DeadLetter, Job, parse_name},
    queue::Queue,
    worker::{JobError, LEASE_MS, OUTAGE_PAUSE_MS, Stop, catch, pause_ms_after},
};
use crate::{
    Error, Key, Transaction, clock::wall_ms, json::decode, key_waiter::KeyWaiter,
    request::parse_key, retry::jitter,
};

const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);
const PAGE_SIZE: u16 = 64;
/// A scan returns to the oldest job this long after its first lease.
const SCAN_TIME: Duration = Duration::from_millis(200);
/// A worker that has been busy for this long closes its watch.
const BUSY_TIME: Duration = Duration::from_secs(1);
const NO_RESULT: &str =
    "the last attempt has no result: its worker has stopped, or could not store the error";

type Run<'a> = BoxFuture<'a, Result<(), JobError>>;
type Handler<'a> = dyn Fn(Transaction, &Key, Bytes) -> Result<Run<'a>, JobError> + Send + Sync + 'a;

/// The worker of a queue, made by [`Queue::work`].
#[must_use = "no job runs until `run_until` is awaited"]
pub struct Worker<'a> {
    queue: Queue,
    handler: Box<Handler<'a>>,
    concurrency: u16,
    attempts: u64,
    /// The end of the last wait for a job, or `None` during a wait.
    busy_since: watch::Sender<Option<Instant>>,
    changed: Notify,
    /// The keys of the running jobs.
    running: Mutex<HashSet<String>>,
}

impl fmt::Debug for Worker<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Worker").field(&self.queue).finish()
    }
}

impl Queue {
    /// Returns a worker that calls `handler` for each job.
    ///
    /// The writes of the transaction commit once for each job. Other effects may happen more than once. A job that
    /// fails, panics or is no `T` runs again after a growing pause. Failures are logged through `tracing`.
    pub fn work<'a, T: DeserializeOwned, F>(
        &self,
        handler: impl Fn(Transaction, T) -> F + Send + Sync + 'a,
    ) -> Worker<'a>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'a,
    {
        let handler =
            move |tx: Transaction, key: &Key, payload: Bytes| -> Result<Run<'a>, JobError> {
                let job = decode(key, Some(payload))?.ok_or("the job has no value")?;
                Ok(Box::pin(handler(tx, job)))
            };
        Worker {
            queue: self.clone(),
            handler: Box::new(handler),
            concurrency: 1,
            attempts: 10,
            busy_since: watch::Sender::new(Some(Instant::now())),
            changed: Notify::new(),
            running: Mutex::default(),
        }
    }
}

impl Worker<'_> {
    /// Sets the most jobs that run at once: at least 1, which is the default.
    pub fn concurrency(mut self, jobs: u16) -> Self {
        self.concurrency = jobs.max(1);
        self
    }

    /// Sets the attempts after which a job becomes a dead letter: from 1 to 100, and 10 by default.
    pub fn attempts(mut self, attempts: u8) -> Self {
        self.attempts = attempts.clamp(1, 100).into();
        self
    }

    /// Runs jobs until `stop` ends, and then finishes the running jobs. Returns `false` if it had to drop a job after
    /// `timeout`. It also returns `false`, without a stop, if the client's [database is gone](Error::is_wrong_database).
    ///
    /// All jobs run in the caller's task. A job that blocks its thread therefore also stops the renewal of the leases.
    pub async fn run_until(self, stop: impl Future + Send, timeout: Duration) -> bool {
        let stop = Stop::new(stop);
        stop.limit(self.run(&stop).boxed(), timeout).await
    }

    async fn run(&self, stop: &Stop<'_>) -> bool {
        let slots = &Semaphore::new(self.concurrency.into());
        let (sender, mut leases) = mpsc::channel(1);
        let leasing = async move {
            while !stop.has_begun() {
                match self.scan(stop, slots, &sender).await {
                    Ok(next_due) => self.wait_for_change(stop, next_due).await,
                    Err(error) if error.is_wrong_database() => {
                        tracing::error!(%error, "the worker of {} ends", self.queue.jobs);
                        return false;
                    }
                    Err(error) => {
                        warn!(%error, "the worker of {} will try again", self.queue.jobs);
                        stop.pause(OUTAGE_PAUSE_MS).await;
                    }
                }
            }
            true
        };
        let leases = stream::poll_fn(move |context| leases.poll_recv(context));
        let run_job = |job: Job| async move {
            let key = self.queue.key_of(&job);
            self.running.lock().await.insert(key.clone());
            self.run_job(&job).await;
            self.running.lock().await.remove(&key);
            slots.add_permits(1);
        };
        let running = leases.for_each_concurrent(None, run_job).boxed();
        let (work, watch) = (pin!(join(leasing, running)), pin!(self.watch()));
        matches!(select(work, watch).await, Either::Left(((true, ()), _)))
    }

    /// Leases due jobs, each for a free slot. Returns the time of the next scan.
    async fn scan(
        &self,
        stop: &Stop<'_>,
        slots: &Semaphore,
        leases: &mpsc::Sender<Job>,
    ) -> Result<u64, Error> {
        let Queue { client, jobs, .. } = &self.queue;
        let delayed = format!("{jobs}{:013}", wall_ms() + 1);
        let due = client.list(jobs).consistent(false).end(&delayed);
        let mut entries = due.limit(PAGE_SIZE.into()).stream_values();
        let (mut next_due, mut end, mut to_skip) = (u64::MAX, None, 0);
        while let Some(entry) = entries.try_next().await? {
            if stop.has_begun() || end.is_some_and(|end| Instant::now() > end) {
                return Ok(0);
            }
            let Some(job) = Job::parse(&entry.key.as_str()[jobs.len()..], &entry.value()) else {
                self.bury(&entry.key, &entry.value()).await;
                continue;
            };
            if self.running.lock().await.contains(entry.key.as_str()) {
                continue;
            }
            if job.leased_until > wall_ms() {
                next_due = next_due.min(job.leased_until);
            } else if to_skip > 0 {
                to_skip -= 1;
            } else {
                end.get_or_insert(Instant::now() + SCAN_TIME);
                let attempts = (job.attempts + 1).min(999);
                let job = self.renewed(Job { attempts, ..job });
                let lease = client.put(&entry.key, job.value());
                match lease.if_version(entry.version).await {
                    Ok(_) => {
                        slots.forget_permits(1);
                        drop(leases.send(job).await);
                        drop(slots.acquire().await);
                    }
                    // A rival is going through the same jobs, so this worker jumps ahead.
                    Err(error) if error.is_conflict() => {
                        next_due = 0;
                        to_skip = client.sender.next_seed() % u64::from(PAGE_SIZE / 2);
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        if next_due > wall_ms() {
            next_due = next_due.min(self.first_due(&delayed).await?);
        }
        Ok(next_due)
    }

    /// Returns the due time of the first job from the key `start` on. It reads no job's value.
    async fn first_due(&self, start: &str) -> Result<u64, Error> {
        let Queue { client, jobs, .. } = &self.queue;
        let mut rows = client
            .list(jobs)
            .consistent(false)
            .start(start)
            .limit(1)
            .stream();
        while let Some(row) = rows.try_next().await? {
            if let Some((due, _)) = parse_name(&row.key.as_str()[jobs.len()..]) {
                return Ok(due);
            }
            if let Some(value) = client.get_value(&row.key).await? {
                self.bury(&row.key, &value).await;
            }
        }
        Ok(u64::MAX)
    }

    /// Makes a dead letter of a value that is no job. A failure must not hold up the jobs behind it.
    async fn bury(&self, key: &Key, value: &Bytes) {
        let name = &key.as_str()[self.queue.jobs.len()..];
        let moved = self.queue.client.transaction(|tx| async move {
            tx.require_equals(key, value.clone())?;
            tx.delete(key)?;
            let letter = DeadLetter::format("the key or the value is no job", value);
            tx.put(format!("{}{name}", self.queue.dead), letter)
        });
        if let Err(error) = moved.await {
            warn!(%error, "{key} is no job, and this worker could not move it");
        }
    }

    async fn run_job(&self, job: &Job) {
        if job.attempts > self.attempts {
            return self.fail(job, NO_RESULT).await;
        }
        let key = &self.queue.key_of(job);
        let attempt = self.queue.client.transaction(|tx| async move {
            tx.require_exists(key)?;
            tx.delete(key)?;
            let run = (self.handler)(tx, &parse_key(key)?, job.payload.clone())?;
            run.await
        });
        let renewals = async {
            loop {
                sleep(RENEWAL_INTERVAL).await;
                self.move_if_leased(job, key, &self.renewed(job.clone()).value())
                    .await;
            }
        };
        let mut status = None;
        let attempt = attempt.into_future().inspect_err(|error: &JobError| {
            status = error.downcast_ref().and_then(Error::status);
        });
        let Either::Left((Err(error), _)) = select(pin!(catch(attempt)), pin!(renewals)).await
        else {
            return;
        };
        warn!(%error, "attempt {} of {key} has failed", job.attempts);
        if status != Some(StatusCode::INSUFFICIENT_STORAGE) {
            return self.fail(job, &error).await;
        }
        // A full database costs no attempt. The jobs behind this one may free memory while it waits.
        let waiting = Job {
            leased_until: wall_ms() + LEASE_MS,
            attempts: job.attempts - 1,
            ..job.clone()
        };
        self.move_if_leased(job, key, &waiting.value()).await;
    }

    /// The lease includes the pause, which then also follows the death of a worker. The jitter separates a job that has
    /// killed its worker from the other jobs of that worker.
    fn renewed(&self, mut job: Job) -> Job {
        let time_ms = LEASE_MS + pause_ms_after(job.attempts);
        let seed = self.queue.client.sender.next_seed();
        let extra = jitter(Duration::from_millis(time_ms / 2), seed);
        job.leased_until = wall_ms() + time_ms + u64::try_from(extra.as_millis()).unwrap_or(0);
        job
    }

    /// A job that cannot be moved, as in a full database, is taken again after its lease.
    async fn fail(&self, job: &Job, error: &str) {
        let (key, value) = if job.attempts >= self.attempts {
            let key = format!("{}{}", self.queue.dead, job.name());
            (key, DeadLetter::format(error, &job.payload))
        } else {
            let later = Job {
                due: wall_ms() + pause_ms_after(job.attempts),
                leased_until: 0,
                ..job.clone()
            };
            (self.queue.key_of(&later), later.value())
        };
        self.move_if_leased(job, &key, &value).await;
    }

    /// Replaces the job by `value` at the key `to`, unless the job has ended or another attempt has begun.
    async fn move_if_leased(&self, job: &Job, to: &str, value: &[u8]) {
        let key = &self.queue.key_of(job);
        let moved = self.queue.client.transaction(|tx| async move {
            let stored = tx.get(key).await?;
            let stored = stored.and_then(|stored| Job::parse(&job.name(), &stored));
            if stored.is_some_and(|stored| stored.attempts == job.attempts) {
                tx.delete(key)?;
                tx.put(to, value)?;
            }
            Ok::<_, Error>(())
        });
        if let Err(error) = moved.await {
            warn!(%error, "the worker could not update {key}");
        }
    }

    async fn wait_for_change(&self, stop: &Stop<'_>, until: u64) {
        let time_ms = until.saturating_sub(wall_ms());
        if time_ms > 0 {
            self.busy_since.send_replace(None);
            select(pin!(self.changed.notified()), pin!(stop.pause(time_ms))).await;
            self.busy_since.send_replace(Some(Instant::now()));
        }
    }

    async fn watch(&self) {
        let Queue { client, jobs, .. } = &self.queue;
        let is_needed = || {
            self.busy_since
                .borrow()
                .is_none_or(|since| since.elapsed() < BUSY_TIME)
        };
        let mut busy_since = self.busy_since.subscribe();
        while busy_since.wait_for(Option::is_none).await.is_ok() {
            let mut waiter = KeyWaiter::new(client.watch(jobs), |_| true);
            while is_needed() {
                waiter.wait().await;
                self.changed.notify_one();
            }
        }
    }
}
