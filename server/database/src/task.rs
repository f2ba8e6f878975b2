//! Background tasks, on real threads or in a simulation.
//!
//! A simulated cluster runs the same compiled code as a real one. Its thread calls [`simulate`], and from then on a
//! run on that thread depends on its seed alone:
//!
//! | | real | simulated |
//! |---|---|---|
//! | [`spawn`] | starts a task | also gives it a seed that derives from its parent's |
//! | [`next_seed`] | `None`: use the system's randomness | the next number of the task's seed |
//! | [`run_blocking`] | uses another thread | runs the work at once |
//! | [`sleep_coalesced`] | ends on a grid | ends on time |

use std::{cell::Cell, sync::LazyLock, time::Duration};

use futures_util::future::BoxFuture;
use tokio::{
    task::JoinHandle,
    time::{Instant, Sleep, sleep, sleep_until},
};

thread_local! {
    static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
}

tokio::task_local! {
    static SEED: Cell<u64>;
}

/// Makes this thread that of a simulation, for the rest of its life. Only tests call this.
pub fn simulate() {
    IS_SIMULATED.set(true);
}

/// Whether this thread has called [`simulate`].
pub fn is_simulated() -> bool {
    IS_SIMULATED.get()
}

/// Runs a simulated process whose random numbers, and those of its tasks, follow from `seed`.
pub fn with_seed<F: Future>(seed: u64, process: F) -> impl Future<Output = F::Output> {
    SEED.scope(Cell::new(seed), process)
}

/// Draws a number from the seed of the current task. Returns `None` outside a simulation.
///
/// # Panics
///
/// A simulated task has no seed, because neither [`spawn`] nor [`with_seed`] has started it.
pub fn next_seed() -> Option<u64> {
    const STEP: u64 = 0x6a09_e667_f3bc_c908;
    is_simulated().then(|| SEED.with(|seed| seed.replace(split_mix(seed.get(), STEP))))
}

/// The mixer of `SplitMix64`. Different steps give independent sequences.
fn split_mix(seed: u64, step: u64) -> u64 {
    let mixed = seed.wrapping_add(step);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Spawns a detached task, like `tokio::spawn`.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    spawn_detached(Box::pin(task));
}

/// Not generic, so that this crate compiles tokio's code for these tasks, and no caller does.
fn spawn_detached(task: BoxFuture<'static, ()>) {
    spawn_boxed(task);
}

/// Spawns a task whose result can be awaited.
///
/// tokio compiles thousands of lines for each type of future that it spawns. With a box, all tasks that have the same
/// type of result share that code.
pub fn spawn_boxed<T: Send + 'static>(task: BoxFuture<'static, T>) -> JoinHandle<T> {
    const CHILD_STEP: u64 = 0x9e37_79b9_7f4a_7c15;
    tokio::spawn(match next_seed() {
        Some(seed) => Box::pin(with_seed(split_mix(seed, CHILD_STEP), task)),
        None => task,
    })
}

/// Runs long work on a thread of its own, so that it blocks no other task.
pub async fn run_blocking<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> R {
    if is_simulated() {
        return work();
    }
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        // The runtime is shutting down.
        Err(error) if error.is_cancelled() => std::future::pending().await,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

/// Sleeps for about `time`. All such sleeps of a process end on one grid of 100 ms, so that its periodic tasks
/// share their wake-ups. Not for code that tests run on a paused clock without [`simulate`]: their runs would differ.
pub fn sleep_coalesced(time: Duration) -> Sleep {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    if is_simulated() {
        // Simulated runs share their process, and the grid would tie a run to the earlier ones.
        return sleep(time);
    }
    let (origin, now) = (*ORIGIN, Instant::now());
    // A paused clock may be behind the origin.
    let elapsed = now.saturating_duration_since(origin);
    sleep_until(now + nearest_line(elapsed, time).saturating_sub(elapsed))
}

/// Returns the line of the grid after `now` that is nearest to `now + time`.
fn nearest_line(now: Duration, time: Duration) -> Duration {
    const GRID: Duration = Duration::from_millis(100);
    let earliest = now + time.saturating_sub(GRID / 2);
    let past_line = Duration::from_nanos_u128(earliest.as_nanos() % GRID.as_nanos());
    (earliest + GRID).saturating_sub(past_line)
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, thread};

    use super::*;

    /// Returns the numbers that a task and two of its children draw.
    async fn draws(seed: u64) -> Vec<Option<u64>> {
        let child = || spawn_boxed(Box::pin(async { next_seed() }));
        let parent = async {
            let (first, second) = (child(), child());
            vec![
                first.await.unwrap(),
                second.await.unwrap(),
                next_seed(),
                next_seed(),
            ]
        };
        with_seed(seed, parent).await
    }

    #[tokio::test]
    async fn a_simulated_thread_draws_from_its_seed_and_starts_no_other_thread() {
        simulate();
        let (first, other) = (draws(1).await, draws(2).await);
        assert_eq!(draws(1).await, first);
        let distinct: BTreeSet<u64> = first.into_iter().chain(other).flatten().collect();
        assert_eq!(distinct.len(), 8);
        assert_eq!(
            run_blocking(|| thread::current().id()).await,
            thread::current().id()
        );
    }

    #[tokio::test]
    async fn a_simulation_leaves_other_threads_real() {
        thread::spawn(simulate).join().unwrap();
        assert_eq!(draws(1).await, [None; 4]);
        assert_ne!(
            run_blocking(|| thread::current().id()).await,
            thread::current().id()
        );
    }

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
