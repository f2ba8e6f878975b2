//! Waiting for what must happen in the end.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Only reached if the deployment is stuck.
pub(crate) const PATIENCE: Duration = Duration::from_mins(2);

const DELAY: Duration = Duration::from_millis(250);

/// Repeats `attempt` until it succeeds. After [`PATIENCE`] it returns the last error.
pub(crate) async fn retry<T>(
    expectation: &str,
    mut attempt: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) if began.elapsed() > PATIENCE => {
                let seconds = PATIENCE.as_secs();
                return Err(error.context(format!("not true within {seconds} s: {expectation}")));
            }
            Err(_) => sleep(DELAY).await,
        }
    }
}
