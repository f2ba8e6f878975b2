//! Background tasks. In simulations their random numbers derive from the seed of the spawning task.

use std::time::Duration;

use tokio::time::Sleep;

/// Sleeps for `time` and up to 25 ms more. All such sleeps of a process end on one grid, so that its periodic
/// tasks share their wake-ups.
#[cfg(not(simulation))]
pub fn sleep_coalesced(time: Duration) -> Sleep {
    use std::sync::LazyLock;

    use tokio::time::{Instant, sleep_until};

    const GRID: Duration = Duration::from_millis(25);
    /// Differs between nodes, so that their elections rarely begin together.
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    let (origin, end) = (*ORIGIN, Instant::now() + time);
    let past_line = end.duration_since(origin).as_nanos() % GRID.as_nanos();
    sleep_until(end + GRID.saturating_sub(Duration::from_nanos_u128(past_line)))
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
    use openraft::AsyncRuntime as _;
    use openraft_rt::deterministic_rng::DeterministicRng;
    use openraft_rt_tokio::TokioRuntime;

    DeterministicRng::<TokioRuntime>::spawn(task);
}

/// Runs long work on a thread of its own, so that it blocks no other task. The simulator has no
/// threads.
#[cfg(not(simulation))]
pub(crate) async fn run_blocking<R: Send + 'static>(
    work: impl FnOnce() -> R + Send + 'static,
) -> R {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        // The runtime is shutting down.
        Err(error) if error.is_cancelled() => std::future::pending().await,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

#[cfg(simulation)]
pub(crate) async fn run_blocking<R>(work: impl FnOnce() -> R) -> R {
    work()
}
