//! The parts that the workers of queues and of periodic jobs share.

use std::{iter::successors, panic::AssertUnwindSafe, pin::pin, time::Duration};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Either, Shared, select},
};
use tokio::time::{sleep, timeout};

/// The time for which a lease or a lock outlives its last renewal.
pub(super) const LEASE_MS: u64 = 10_000;
pub(super) const OUTAGE_PAUSE_MS: u64 = 1000;

/// The error of a job.
pub type JobError = Box<dyn std::error::Error + Send + Sync>;

/// Returns the time between a failed attempt and the next one. Attempts count from 1.
pub(super) fn pause_ms_after(attempt: u64) -> u64 {
    1000 * (1_u64 << (attempt - 1).min(12)).min(3600)
}

/// Returns the text of the error or the panic of `work`.
pub(super) async fn catch<T>(work: impl Future<Output = Result<T, JobError>>) -> Result<T, String> {
    let result = AssertUnwindSafe(work).catch_unwind().await;
    let result = result.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied());
        Err(format!("panic: {}", text.unwrap_or_default()).into())
    });
    result.map_err(|error| {
        let causes = successors(error.source(), |cause| cause.source());
        causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
    })
}

/// The caller's signal for an orderly stop.
pub(super) struct Stop<'a>(Shared<BoxFuture<'a, ()>>);

impl<'a> Stop<'a> {
    pub(super) fn new(signal: impl Future + Send + 'a) -> Self {
        Self(signal.map(drop).boxed().shared())
    }

    pub(super) fn has_begun(&self) -> bool {
        self.0.clone().now_or_never().is_some()
    }

    /// Waits for `time_ms`, or until the stop begins.
    pub(super) async fn pause(&self, time_ms: u64) {
        let _ = timeout(Duration::from_millis(time_ms), self.0.clone()).await;
    }

    /// Runs `work`, and drops it `limit` after the stop has begun. Returns `false` then, or if `work` does.
    pub(super) async fn limit(&self, work: BoxFuture<'_, bool>, limit: Duration) -> bool {
        let overdue = pin!(self.0.clone().then(|()| sleep(limit)));
        matches!(select(work, overdue).await, Either::Left((true, _)))
    }
}
