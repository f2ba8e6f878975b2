//! Periodic jobs.
//!
//! A run commits the start of its period to two keys. It requires that `last` is unchanged, so only one of several
//! concurrent runs commits. `recent` tells whether a period is done. It expires, which limits the delay that a clock in
//! the future causes. The lock only avoids double work.

use std::time::Duration;

use futures_util::{FutureExt as _, TryFutureExt as _};
use trandb_common::mutation::parse_integer;

use super::{
    layout::{check_period, named_prefix},
    worker::{JobError, LEASE_MS, OUTAGE_PAUSE_MS, Stop, catch, pause_ms_after},
};
use crate::{Client, Error, Transaction, clock::wall_ms};

/// The timer of a sleeper misses a suspend, and a step of the wall clock.
const SLEEP_MS_MAX: u64 = 600_000;

/// A periodic job, made by [`Client::every`].
#[derive(Debug)]
#[must_use = "the job does not run until `run_until` is awaited"]
pub struct PeriodicJob<J> {
    client: Client,
    prefix: String,
    period: Duration,
    job: J,
}

impl Client {
    /// Returns a job that runs at once, and then once in each period, in one of all processes.
    ///
    /// Periods are whole seconds, and count from 1970. The writes of the transaction commit once for a period. A run
    /// that fails is repeated after a growing pause. Missed periods are not made up.
    pub fn every<J, F>(&self, name: &str, period: Duration, job: J) -> Result<PeriodicJob<J>, Error>
    where
        J: Fn(Transaction) -> F,
        F: Future<Output = Result<(), JobError>>,
    {
        Ok(PeriodicJob {
            client: self.clone(),
            prefix: named_prefix("every", name),
            period: check_period(period)?,
            job,
        })
    }
}

impl<J, F> PeriodicJob<J>
where
    J: Fn(Transaction) -> F + Send + Sync,
    F: Future<Output = Result<(), JobError>> + Send,
{
    /// Runs the job until `stop` ends, and then finishes a run. Returns `false` if it had to drop it after `timeout`.
    /// It also returns `false`, without a stop, if the client's [database is gone](Error::is_wrong_database).
    pub async fn run_until(self, stop: impl Future + Send, timeout: Duration) -> bool {
        let stop = Stop::new(stop);
        stop.limit(self.run(&stop).boxed(), timeout).await
    }

    async fn run(&self, stop: &Stop<'_>) -> bool {
        let mut failures = 0;
        while !stop.has_begun() {
            let end = self.period_start() + self.period.as_secs();
            let mut is_gone = false;
            let tried = self.try_period().inspect_err(|error| {
                is_gone = error.downcast_ref().is_some_and(Error::is_wrong_database);
            });
            let result = catch(tried).await;
            failures = if result.is_ok() { 0 } else { failures + 1 };
            let pause_ms = result.unwrap_or_else(|error| {
                tracing::warn!(%error, "the periodic job {} has failed", self.prefix);
                pause_ms_after(failures)
            });
            if is_gone {
                return false;
            }
            let left_ms = (1000 * end).saturating_sub(wall_ms());
            stop.pause(pause_ms.min(left_ms)).await;
        }
        true
    }

    fn period_start(&self) -> u64 {
        wall_ms() / 1000 / self.period.as_secs() * self.period.as_secs()
    }

    /// Returns the time until the next try within the same period.
    async fn try_period(&self) -> Result<u64, JobError> {
        let (key, ttl) = (
            format!("{}lock", self.prefix),
            Duration::from_millis(LEASE_MS),
        );
        // The run goes on if the lock ends.
        let Some(lock) = self.client.unguarded().try_lock(key, ttl).await? else {
            return Ok(OUTAGE_PAUSE_MS);
        };
        let result = self.run_if_due().boxed().await;
        drop(lock.release().await);
        result.map(|()| SLEEP_MS_MAX)
    }

    async fn run_if_due(&self) -> Result<(), JobError> {
        let (last, recent) = (
            &format!("{}last", self.prefix),
            &format!("{}recent", self.prefix),
        );
        let run = self.client.transaction(|tx| async move {
            tx.get(last).await?;
            // In the transaction, the expiry of this key would cause a conflict.
            let done = self.client.allowed_in_function().get_value(recent).await?;
            let start = self.period_start();
            if done.and_then(|done| parse_integer(&done)) >= Some(start.cast_signed()) {
                return Ok(());
            }
            tx.put(last, start.to_string())?;
            tx.put_with_ttl(recent, start.to_string(), 2 * self.period)?;
            (self.job)(tx).await
        });
        run.await
    }
}
