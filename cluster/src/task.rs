//! Background tasks. In simulations their random numbers derive from the seed of the spawning task.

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
