//! The end of an attempt: when it has stood still for too long, or at the deadline of its call.
//!
//! Only the client's own network transport reports progress. With any other transport, an attempt stands still from its
//! start, and its request may have been sent.

use std::{
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use http::Request;
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use tokio::time::{Instant, timeout_at};

use super::TransportError;
use crate::{Endpoint, error::Kind};

const TRY_TIMEOUT_DEFAULT: Duration = Duration::from_secs(4);

/// Many endpoints must not make the time to connect too short for a distant node.
pub(super) const CONNECT_SHARE_MIN: Duration = Duration::from_millis(500);

/// The longest times for which the attempts of a client may stand still.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Standstill {
    /// The limit at the first of several endpoints.
    pub(crate) first: Duration,
    pub(crate) max: Duration,
}

impl Standstill {
    /// Without a `try_timeout`, a short `timeout` must still leave time for a second endpoint.
    pub(crate) fn new(try_timeout: Option<Duration>, timeout: Duration) -> Self {
        let max = try_timeout.unwrap_or(TRY_TIMEOUT_DEFAULT);
        let first = try_timeout.unwrap_or(max.min(timeout * 2 / 5));
        Self { first, max }
    }
}

/// The time limits of one attempt.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Patience {
    deadline: Instant,
    /// `None` if the attempt waits until the deadline.
    standstill: Option<Standstill>,
    is_first: bool,
    /// The number of endpoints that the call has yet to try after this attempt.
    untried: usize,
}

impl Patience {
    pub(crate) fn new(deadline: Instant, standstill: Standstill) -> Self {
        Self {
            standstill: Some(standstill),
            ..Self::until(deadline)
        }
    }

    /// Waits until `deadline`, with or without progress.
    pub(crate) fn until(deadline: Instant) -> Self {
        Self {
            deadline,
            standstill: None,
            is_first: true,
            untried: 0,
        }
    }

    /// Returns the limits of the attempt with this `number`, from 1. They leave time for `untried` further endpoints.
    pub(crate) fn of_attempt(self, number: u32, untried: usize) -> Self {
        Self {
            is_first: number == 1,
            untried,
            ..self
        }
    }

    /// Shortens the times for which an attempt may stand still to `limit`.
    pub(crate) fn at_most(mut self, limit: Option<Duration>) -> Self {
        if let Some((standstill, limit)) = self.standstill.as_mut().zip(limit) {
            standstill.first = standstill.first.min(limit);
            standstill.max = standstill.max.min(limit);
        }
        self
    }

    pub(crate) fn has_ended(self) -> bool {
        Instant::now() >= self.deadline
    }

    /// Runs `work`, which sends a request to `endpoint`, until a limit is reached.
    pub(crate) async fn run<F: Future + ?Sized>(
        self,
        endpoint: &Endpoint,
        progress: Option<&Progress>,
        mut work: Pin<&mut F>,
    ) -> Result<F::Output, Kind> {
        let start = Instant::now();
        loop {
            if let Ok(output) = timeout_at(self.end(start, progress), work.as_mut()).await {
                return Ok(output);
            }
            let end = self.end(start, progress);
            if end > Instant::now() {
                continue;
            }
            let (endpoint, after) = (endpoint.clone(), end - start);
            let error = match progress {
                Some(progress) if !progress.has_connection() => TransportError::not_sent(
                    "the lookup, the connection or its handshake has not ended in time",
                ),
                Some(progress) if progress.transfer().has_response => TransportError::unfinished(),
                _ => return Err(Kind::TimedOut { endpoint, after }),
            };
            let error = error.timed_out(true);
            return Err(Kind::Transport { endpoint, error });
        }
    }

    /// Returns the end of an attempt that makes no further progress.
    fn end(&self, start: Instant, progress: Option<&Progress>) -> Instant {
        let moved_at = progress.and_then(|progress| progress.transfer().moved_at);
        let left = self.deadline - start;
        let standstill = match self.standstill {
            None => left,
            Some(limits) if self.untried == 0 => limits.max,
            Some(limits) if self.is_first => limits.first,
            Some(limits) => limits.max.min(left / 2),
        };
        let end = (moved_at.unwrap_or(start) + standstill).min(self.deadline);
        if progress.is_none_or(Progress::has_connection) {
            return end;
        }
        // Each endpoint gets an equal share of the time to connect.
        let shares = u32::try_from(self.untried + 1).unwrap_or(u32::MAX);
        end.min(start + (left / shares).max(CONNECT_SHARE_MIN))
    }
}

/// The progress of one request. The network transport finds it among the request's extensions.
#[derive(Clone)]
pub(crate) struct Progress {
    /// The request's own future sets this before it hands the request over. A request that is dropped without a
    /// connection has therefore not been sent, and never will be.
    connection: CaptureConnection,
    transfer: Arc<Mutex<Transfer>>,
}

#[derive(Default)]
struct Transfer {
    moved_at: Option<Instant>,
    has_response: bool,
}

impl Progress {
    /// Follows `request`, which must go to the network transport, and only once.
    pub(crate) fn attach<B>(request: &mut Request<B>) -> Self {
        let progress = Self {
            connection: capture_connection(request),
            transfer: Arc::default(),
        };
        request.extensions_mut().insert(progress.clone());
        progress
    }

    pub(super) fn record_sent(&self) {
        self.transfer().moved_at = Some(Instant::now());
    }

    pub(super) fn record_received(&self) {
        *self.transfer() = Transfer {
            moved_at: Some(Instant::now()),
            has_response: true,
        };
    }

    fn has_connection(&self) -> bool {
        self.connection.connection_metadata().is_some()
    }

    fn transfer(&self) -> MutexGuard<'_, Transfer> {
        self.transfer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
