//! Ages that include a suspend of the machine.
//!
//! The monotonic clock and tokio's timers stand still during a suspend, while the server's time goes on. A suspend
//! shows as a lead of the wall clock over the monotonic clock. A forward step of the wall clock looks the same, and
//! ends a lease early. A backward step shortens no age.

use std::{
    future::poll_fn,
    pin::Pin,
    task::Poll,
    time::{self, Duration, SystemTime},
};

use tokio::time::{Instant, sleep_until};

/// A smaller lead of the wall clock counts as drift.
const SUSPEND_MIN: Duration = Duration::from_millis(100);

/// A sleeper looks for a suspend this often.
const SLEEP_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clock {
    Real,
    /// Only tokio's time counts, so a run is reproducible.
    Simulated,
}

/// A reading of a [`Clock`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment {
    instant: Instant,
    /// The clocks of the system, which go on while tokio's time is paused.
    system: Option<(time::Instant, SystemTime)>,
}

impl Clock {
    pub(crate) fn now(self) -> Moment {
        Moment {
            instant: Instant::now(),
            system: (self == Self::Real).then(|| (time::Instant::now(), wall_time())),
        }
    }
}

impl Moment {
    /// Returns the time that may have passed since this moment.
    pub(crate) fn age(self) -> Duration {
        self.instant.elapsed() + self.suspended().unwrap_or_default()
    }

    /// Returns the instant at which this moment has `age`, unless a further suspend comes first.
    pub(crate) fn after(self, age: Duration) -> Instant {
        self.instant + age.saturating_sub(self.suspended().unwrap_or_default())
    }

    pub(crate) async fn sleep_until_age(self, age: Duration) {
        while self.age() < age {
            sleep_until(self.after(age).min(Instant::now() + SLEEP_MAX)).await;
        }
    }

    fn suspended(self) -> Option<Duration> {
        let (monotonic, wall) = self.system?;
        // The readings of the monotonic clock enclose those of the wall clock, so a preemption causes no lead.
        let lead = wall_time()
            .duration_since(wall)
            .ok()?
            .checked_sub(monotonic.elapsed())?;
        (lead >= SUSPEND_MIN).then_some(lead)
    }
}

/// Runs `work`, and asks `may_run` before each poll. After a suspend `work` can wake before any timer.
pub(crate) async fn run_while<F: Future + ?Sized>(
    may_run: impl Fn() -> bool,
    mut work: Pin<&mut F>,
) -> Option<F::Output> {
    poll_fn(move |context| {
        if may_run() {
            work.as_mut().poll(context).map(Some)
        } else {
            Poll::Ready(None)
        }
    })
    .await
}

/// Returns the milliseconds since 1970, which machines compare. They follow tokio's time while that is paused.
pub(crate) fn wall_ms() -> u64 {
    let (tokio, system) = (Instant::now().into_std(), time::Instant::now());
    let (lead, lag) = (tokio.duration_since(system), system.duration_since(tokio));
    let wall = wall_time() + lead - lag;
    let since_1970 = wall.duration_since(time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_1970.as_millis()).unwrap_or_default()
}

#[expect(
    clippy::disallowed_methods,
    reason = "only the wall clock shows a suspend, and is common to all machines"
)]
fn wall_time() -> SystemTime {
    let now = SystemTime::now();
    #[cfg(test)]
    let now = now + tests::SUSPENDED.get();
    now
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, future::pending};

    use bytes::Bytes;
    use futures_util::future::join;
    use http::{Method, Request, Response};
    use tokio::time::sleep;
    use trandb_common::PROBLEM_CONTENT_TYPE;

    use super::*;
    use crate::{Client, Endpoint, Lock, Outcome, Transport, TransportError};

    const TICK: Duration = Duration::from_millis(10);

    thread_local! {
        pub(super) static SUSPENDED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
        static POSTS: Cell<usize> = const { Cell::new(0) };
    }

    async fn suspend_after(time: Duration) {
        sleep(time).await;
        SUSPENDED.set(SUSPENDED.get() + Duration::from_mins(11));
    }

    /// Grants every lock, and loses the response to every POST. A connection takes two ticks.
    struct Server;

    impl Transport for Server {
        async fn send(
            &self,
            _: &Endpoint,
            request: Request<Bytes>,
        ) -> Result<Response<Bytes>, TransportError> {
            sleep(2 * TICK).await;
            let head = Response::builder();
            let head = match *request.method() {
                Method::HEAD => head
                    .status(404)
                    .header("content-type", PROBLEM_CONTENT_TYPE),
                Method::PUT => head.header("etag", "\"e1-1\""),
                _ => {
                    POSTS.set(POSTS.get() + 1);
                    return Err(TransportError::maybe_sent("lost"));
                }
            };
            Ok(head.body(Bytes::new()).unwrap())
        }
    }

    fn client() -> Client {
        let both = Client::builder().endpoint("http://a").endpoint("http://b");
        both.database("any").transport(Server).build().unwrap()
    }

    /// The suspend meets the connection of the second copy, or the delay before the third.
    #[tokio::test(start_paused = true)]
    async fn no_copy_and_no_abort_follows_a_long_suspend() {
        for (ticks, copies) in [(3, 1), (5, 2)] {
            let add = client().add("n", 1).into_future();
            let error = join(add, suspend_after(ticks * TICK)).await.0.unwrap_err();
            assert_eq!((error.outcome(), POSTS.take()), (Outcome::Unknown, copies));
            assert!(!error.is_retryable(), "{error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn suspend_ends_the_work_under_a_lock() {
        let lock = async || client().lock("l", Lock::DEFAULT_TTL).await.unwrap();
        let (mut idle, has_run) = (lock().await, Cell::new(false));
        assert!(idle.is_held());
        let start = Instant::now();
        join(idle.hold(pending::<()>()), suspend_after(TICK)).await;
        assert_eq!((start.elapsed(), idle.is_held()), (SLEEP_MAX, false));

        let work = async {
            sleep(2 * TICK).await;
            has_run.set(true);
        };
        join(lock().await.hold(work), suspend_after(TICK)).await;
        assert!(!has_run.get());
        assert_eq!(lock().await.hold(suspend_after(TICK)).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn simulated_clock_ignores_the_system() {
        let start = Clock::Simulated.now();
        suspend_after(TICK).await;
        assert_eq!(start.age(), TICK);
    }
}
