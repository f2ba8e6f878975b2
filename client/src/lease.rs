//! The holder's view of a time to live at the server, and its renewal during work.

use std::{
    pin::{Pin, pin},
    time::Duration,
};

use futures_util::future::{Either, select};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout_at},
};

use crate::Error;

/// Delay after a failed renewal.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The holder gives up this fraction of the time to live early, since the server's clock may run faster.
const CLOCK_MARGIN_DIVISOR: u32 = 50;

/// The time for which a lock or a session certainly lasts. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Lease {
    ttl: Duration,
    state: watch::Sender<State>,
}

/// A state only advances, in the order of the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    /// Only another process has renewed the lease.
    Unknown,
    /// The start of the last successful request. The server counts the time to live from a later moment.
    RenewedAt(Instant),
    Ended,
}

impl Lease {
    pub(crate) fn new(ttl: Duration) -> Self {
        Self {
            ttl,
            state: watch::Sender::new(State::Unknown),
        }
    }

    pub(crate) fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Records the success of a request that started at `sent_at`.
    pub(crate) fn extend(&self, sent_at: Instant) {
        self.state
            .send_modify(|state| *state = State::RenewedAt(sent_at).max(*state));
    }

    /// Ends the lease for good, and all work under it.
    pub(crate) fn end(&self) {
        self.state.send_replace(State::Ended);
    }

    /// The time of the next renewal.
    pub(crate) fn due(&self) -> Instant {
        self.renewed_at()
            .map_or_else(Instant::now, |at| at + self.ttl / 3)
    }

    fn renewed_at(&self) -> Option<Instant> {
        match *self.state.borrow() {
            State::RenewedAt(at) => Some(at),
            State::Unknown | State::Ended => None,
        }
    }

    /// The moment from which the lease may have expired, or `None` if that has come.
    fn safe_until(&self) -> Option<Instant> {
        let end = self.renewed_at()? + self.ttl - self.ttl / CLOCK_MARGIN_DIVISOR;
        (Instant::now() < end).then_some(end)
    }

    /// Runs `work` until the lease may have expired. `renew` [extends](Self::extend) the lease, or returns `false`.
    pub(crate) async fn hold<T, F: Future<Output = Result<bool, Error>>>(
        &self,
        renew: impl Fn() -> F,
        work: Pin<&mut impl Future<Output = T>>,
    ) -> Option<T> {
        let mut states = self.state.subscribe();
        let is_unknown = *states.borrow() == State::Unknown;
        if is_unknown && !Box::pin(renew()).await.is_ok_and(|is_alive| is_alive) {
            return None;
        }
        let ended = pin!(states.wait_for(|state| *state == State::Ended));
        // Boxed, so that the caller's future stays small.
        let expired = Box::pin(self.renew_until_lost(renew));
        match select(select(ended, expired), work).await {
            Either::Left(_) => None,
            Either::Right((result, _)) => Some(result),
        }
    }

    async fn renew_until_lost<F: Future<Output = Result<bool, Error>>>(
        &self,
        renew: impl Fn() -> F,
    ) {
        let mut due = self.due();
        while let Some(end) = self.safe_until() {
            sleep_until(due.min(end)).await;
            due = match timeout_at(end, renew()).await {
                Ok(Ok(true)) => self.due(),
                Ok(Ok(false)) => return,
                // After a timeout the loop ends, unless a clone has extended the lease.
                Ok(Err(_)) | Err(_) => Instant::now() + RETRY_DELAY,
            };
        }
    }
}
