//! Background tasks. In simulations their random numbers derive from the seed of the spawning task.

use std::time::Duration;

use tokio::time::Sleep;

/// Sleeps for about `time`. All such sleeps of a process end on one grid of 100 ms, so that its periodic tasks
/// share their wake-ups. Not for code that tests simulate without `cfg(simulation)`: their runs would differ.
#[cfg(not(simulation))]
pub fn sleep_coalesced(time: Duration) -> Sleep {
    use std::sync::LazyLock;

    use tokio::time::{Instant, sleep_until};

    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    let (origin, now) = (*ORIGIN, Instant::now());
    // A paused clock may be behind the origin.
    let elapsed = now.saturating_duration_since(origin);
    sleep_until(now + nearest_line(elapsed, time).saturating_sub(elapsed))
}

/// Returns the line of the grid after `now` that is nearest to `now + time`.
#[cfg(not(simulation))]
fn nearest_line(now: Duration, time: Duration) -> Duration {
    const GRID: Duration = Duration::from_millis(100);
    let earliest = now + time.saturating_sub(GRID / 2);
    let past_line = Duration::from_nanos_u128(earliest.as_nanos() % GRID.as_nanos());
    (earliest + GRID).saturating_sub(past_line)
}

/// Simulated nodes share their process, and a grid would tie a run to the earlier ones.
#[cfg(simulation)]
pub fn sleep_coalesced(time: Duration) -> Sleep {
    tokio::time::sleep(time)
}

/// Spawns a detached task, like `tokio::spawn`.
#[cfg(not(simulation))]
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(task);
}

/// Spawns a detached task, like `tokio::spawn`.
#[cfg(simulation)]
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    use openraft_rt::{AsyncRuntime as _, deterministic_rng::DeterministicRng};
    use openraft_rt_tokio::TokioRuntime;

    DeterministicRng::<TokioRuntime>::spawn(task);
}

/// Runs long work on a thread of its own, so that it blocks no other task. The simulator has no
/// threads.
#[cfg(not(simulation))]
pub async fn run_blocking<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> R {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        // The runtime is shutting down.
        Err(error) if error.is_cancelled() => std::future::pending().await,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

/// Runs the work at once.
#[cfg(simulation)]
#[expect(clippy::unused_async, reason = "it has the signature of the other")]
pub async fn run_blocking<R>(work: impl FnOnce() -> R) -> R {
    work()
}

#[cfg(all(test, not(simulation)))]
mod tests {
    use super::*;

    #[test]
    fn sleeps_end_on_the_nearest_later_line() {
        // Now, the time to sleep, and its end; in milliseconds.
        for case in [
            [300, 100, 400],
            [302, 100, 400],
            [360, 100, 500],
            [300, 0, 400],
            [302, 50, 400],
            [302, 1_000, 1_300],
        ] {
            let [now, time, end] = case.map(Duration::from_millis);
            assert_eq!(nearest_line(now, time), end, "{case:?}");
        }
    }
}
