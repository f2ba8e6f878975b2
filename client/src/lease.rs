//! The holder's view of a time to live at the server, and its renewal.

use std::{
    pin::{Pin, pin},
    time::Duration,
};

use futures_util::future::{Either, select};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{
    Error,
    call::AttemptLimit,
    clock::{Moment, run_while},
};

/// Delay after a failed renewal.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Delay after a failed renewal of a lease that may have expired.
const LATE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A short time to live must not make an attempt too short for a distant node.
const ATTEMPT_LIMIT_MIN: Duration = Duration::from_millis(500);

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
    RenewedAt(Moment),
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
    pub(crate) fn extend(&self, sent_at: Moment) {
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
            .map_or_else(Instant::now, |at| at.after(self.renewal_age()))
    }

    fn renewed_at(&self) -> Option<Moment> {
        match *self.state.borrow() {
            State::RenewedAt(at) => Some(at),
            State::Unknown | State::Ended => None,
        }
    }

    pub(crate) fn renewal_age(&self) -> Duration {
        self.ttl / 3
    }

    /// The limit of each attempt of a renewal. After a node that hangs, it leaves time for another node.
    pub(crate) fn attempt_limit(&self) -> AttemptLimit {
        AttemptLimit((self.ttl / 4).max(ATTEMPT_LIMIT_MIN))
    }

    /// The age of the last renewal from which the lease may have expired.
    fn safe_age(&self) -> Duration {
        self.ttl.saturating_sub(self.ttl / CLOCK_MARGIN_DIVISOR)
    }

    /// Whether the lease certainly lasts at this moment.
    pub(crate) fn is_held(&self) -> bool {
        !self.time_left().is_zero()
    }

    /// The time for which the lease certainly lasts without a further renewal.
    pub(crate) fn time_left(&self) -> Duration {
        self.renewed_at().map_or(Duration::ZERO, |at| {
            self.safe_age().saturating_sub(at.age())
        })
    }

    pub(crate) fn is_unknown(&self) -> bool {
        *self.state.borrow() == State::Unknown
    }

    pub(crate) fn has_ended(&self) -> bool {
        *self.state.borrow() == State::Ended
    }

    pub(crate) async fn wait_for_end(&self) {
        let mut states = self.state.subscribe();
        drop(states.wait_for(|state| *state == State::Ended).await);
    }

    /// Runs `work` until the lease may have expired.
    pub(crate) async fn hold<T>(&self, work: Pin<&mut impl Future<Output = T>>) -> Option<T> {
        let (ended, expired) = (pin!(self.wait_for_end()), pin!(self.wait_for_expiry()));
        let race = pin!(select(select(ended, expired), work));
        match run_while(|| self.is_held(), race).await? {
            Either::Left(_) => None,
            // Work that blocks its thread can end after the lease.
            Either::Right((result, _)) => self.is_held().then_some(result),
        }
    }

    async fn wait_for_expiry(&self) {
        while let Some(at) = self.renewed_at().filter(|_| self.is_held()) {
            at.sleep_until_age(self.safe_age()).await;
        }
    }

    /// Renews the lease until it ends. `renew` [extends](Self::extend) the lease, or returns `false`.
    pub(crate) async fn renew_until_end<F: Future<Output = Result<bool, Error>>>(
        &self,
        renew: impl Fn() -> F,
    ) {
        loop {
            if let Some(at) = self.renewed_at() {
                at.sleep_until_age(self.renewal_age()).await;
            }
            if self.has_ended() {
                return;
            }
            match renew().await {
                Ok(true) => {}
                Ok(false) => return self.end(),
                Err(error) if error.is_wrong_database() => {
                    tracing::warn!(%error, "a lock, a session or a snapshot cannot be renewed");
                    return self.end();
                }
                Err(_) if self.is_held() => sleep(RETRY_DELAY).await,
                Err(_) => sleep(LATE_RETRY_DELAY).await,
            }
        }
    }
}
