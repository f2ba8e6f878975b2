//! Queues of jobs.

use std::time::Duration;

use futures_util::{Stream, TryStreamExt as _};
use serde::Serialize;

use super::layout::{DeadLetter, Job, named_prefix};
use crate::{Client, Error, Transaction, json::encode};

/// A full database may refuse to overwrite a larger value.
const JOB_BYTES_MAX: usize = 1024 * 1024;
const DELAY_MS_MAX: u64 = 1000 * ((1 << 32) - 1);

/// A queue whose jobs are JSON values, made by [`Client::queue`]. Workers of all languages can share it.
#[derive(Debug, Clone)]
pub struct Queue {
    pub(super) client: Client,
    /// The prefix of the jobs.
    pub(super) jobs: String,
    /// The prefix of the dead letters.
    pub(super) dead: String,
    delay: Duration,
}

impl Client {
    /// Returns the queue `name`. It sends nothing.
    pub fn queue(&self, name: &str) -> Queue {
        let prefix = named_prefix("queue", name);
        Queue {
            client: self.clone(),
            jobs: format!("{prefix}jobs/"),
            dead: format!("{prefix}dead/"),
            delay: Duration::ZERO,
        }
    }
}

impl Queue {
    /// Returns the same queue, whose pushes are due after `delay`.
    #[must_use]
    pub fn with_delay(&self, delay: Duration) -> Self {
        Self {
            delay,
            ..self.clone()
        }
    }

    /// Adds a job of up to 1 MiB.
    pub async fn push(&self, job: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        let (key, value) = self.encode(job)?;
        self.client.put(key, value).await.map(drop)
    }

    /// Adds a job if `tx` commits.
    pub fn push_in(&self, tx: &Transaction, job: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        let (key, value) = self.encode(job)?;
        tx.put(key, value)
    }

    fn encode(&self, job: &(impl Serialize + ?Sized)) -> Result<(String, Vec<u8>), Error> {
        let payload = encode(job)?;
        let delay_ms = u64::try_from(self.delay.as_millis()).unwrap_or(u64::MAX);
        if payload.len() > JOB_BYTES_MAX || delay_ms > DELAY_MS_MAX {
            let what =
                "nothing was sent: a job has at most 1 MiB, and a delay of less than 2^32 seconds";
            return Err(Error::configuration(what, None));
        }
        let job = Job::new(payload.into(), delay_ms);
        Ok((self.key_of(&job), job.value()))
    }

    pub(super) fn key_of(&self, job: &Job) -> String {
        format!("{}{}", self.jobs, job.name())
    }

    /// Counts the jobs that are delayed, due or running.
    pub async fn count(&self) -> Result<u64, Error> {
        Ok(self
            .client
            .list(&self.jobs)
            .consistent(false)
            .count()
            .await?
            .count)
    }

    /// Returns the dead letters, oldest first.
    pub fn dead_letters(
        &self,
    ) -> impl Stream<Item = Result<DeadLetter, Error>> + Send + Unpin + use<> {
        let start = self.dead.len();
        let entries = self
            .client
            .list(self.dead.clone())
            .consistent(false)
            .stream_values();
        entries.map_ok(move |entry| DeadLetter::parse(&entry.key.as_str()[start..], &entry.value()))
    }

    /// Turns a dead letter into a new job. Returns `false` if the dead letter does not exist.
    pub async fn retry_dead_letter(&self, id: &str) -> Result<bool, Error> {
        let key = &format!("{}{id}", self.dead);
        let retry = self.client.transaction(|tx| async move {
            let Some(stored) = tx.get(key).await? else {
                return Ok(false);
            };
            let job = Job::new(DeadLetter::parse(id, &stored).value, 0);
            tx.delete(key)?;
            tx.put(self.key_of(&job), job.value()).map(|()| true)
        });
        retry.await
    }

    /// Deletes a dead letter, and returns whether it existed.
    pub async fn delete_dead_letter(&self, id: &str) -> Result<bool, Error> {
        let key = format!("{}{id}", self.dead);
        self.client.delete_if_exists(key).await
    }
}
