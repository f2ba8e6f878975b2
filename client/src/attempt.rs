//! One attempt of a call. It ends when it has stood still for too long, or at its deadline.

use std::{pin::Pin, sync::Arc, time::Duration};

use http::{HeaderMap, HeaderValue};
use tokio::time::{Instant, timeout_at};
use trandb_common::claim::PARTIAL_HEADER;

use crate::{
    Endpoint, TransportError, clock::Moment, database::Condition, error::Kind, transport::Progress,
};

const TRY_TIMEOUT_DEFAULT: Duration = Duration::from_secs(4);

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

/// The target and the limits of an attempt.
#[derive(Clone)]
pub(crate) struct Attempt {
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) start: Moment,
    pub(crate) deadline: Instant,
    /// The longest time to get a connection.
    pub(crate) connect_max: Duration,
    /// The longest time without progress.
    pub(crate) standstill: Duration,
    pub(crate) progress: Progress,
    /// Whether an earlier attempt of the call has left the outcome unknown.
    pub(crate) follows_open: bool,
    pub(crate) database: Condition,
    pub(crate) accepts_partial: bool,
}

impl Attempt {
    /// Creates an attempt that only `deadline` ends.
    pub(crate) fn new(endpoint: Arc<Endpoint>, start: Moment, deadline: Instant) -> Self {
        let left = deadline - Instant::now();
        Self {
            endpoint,
            start,
            deadline,
            connect_max: left,
            standstill: left,
            progress: Progress::new(),
            follows_open: false,
            database: Condition::None,
            accepts_partial: false,
        }
    }

    /// Adds the attempt's conditions to the headers of its request.
    pub(crate) fn add_to(&self, headers: &mut HeaderMap) {
        self.database.add_to(headers);
        if self.accepts_partial {
            headers.insert(PARTIAL_HEADER, HeaderValue::from_static("true"));
        }
    }

    /// Runs `work`, which sends a request, until a limit is reached.
    pub(crate) async fn run<F: Future + ?Sized>(
        &self,
        mut work: Pin<&mut F>,
    ) -> Result<F::Output, Kind> {
        let (start, progress) = (Instant::now(), &self.progress);
        let end = || {
            let connect_max = (!progress.has_connection()).then_some(self.connect_max);
            let limit = self.standstill.min(connect_max.unwrap_or(Duration::MAX));
            (progress.moved_at() + limit).min(self.deadline)
        };
        loop {
            match timeout_at(end(), work.as_mut()).await {
                Ok(output) => return Ok(output),
                Err(_) if end() <= Instant::now() => break,
                Err(_) => {}
            }
        }
        let error = if !progress.has_connection() {
            TransportError::not_sent(
                "the lookup, the connection or its handshake has not ended in time",
            )
        } else if progress.has_response() {
            TransportError::unfinished()
        } else {
            return Err(self.timed_out(end() - start));
        };
        Err(self.failed(error.timed_out(true)))
    }

    pub(crate) fn timed_out(&self, after: Duration) -> Kind {
        let endpoint = Endpoint::clone(&self.endpoint);
        Kind::TimedOut { endpoint, after }
    }

    pub(crate) fn failed(&self, error: TransportError) -> Kind {
        let endpoint = Endpoint::clone(&self.endpoint);
        Kind::Transport { endpoint, error }
    }
}
