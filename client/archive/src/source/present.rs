//! The present time of the source, for a reader whose changes may be old.

use std::time::Duration;

use tokio::time::{Instant, timeout};
use trandb_backup::changes::Position;
use trandb_client::Client;

use super::{Beginning, CLOCK_MARGIN_MS};

/// The least time between two questions to the source, and the longest wait for its response.
const INTERVAL: Duration = Duration::from_secs(1);

/// The source's time, extrapolated with this machine's monotonic clock.
pub(crate) struct Present {
    known: Beginning,
    known_at: Instant,
    asked_at: Instant,
}

impl Present {
    /// Starts from a watch that has begun at `known_at`.
    pub(super) fn new(known: Beginning, known_at: Instant) -> Self {
        let asked_at = known_at;
        Self {
            known,
            known_at,
            asked_at,
        }
    }

    /// Returns the milliseconds by which `position` lies behind the source.
    ///
    /// An apparent lag may also come from the drift of a clock, or from an outage of the source, in which its keys do
    /// not age. So the source is asked for its time before a lag counts.
    pub(crate) async fn lag_ms(
        &mut self,
        position: &Position,
        source: &Client,
        prefix: &str,
    ) -> i64 {
        if self.estimate_ms(position).abs() > CLOCK_MARGIN_MS && self.asked_at.elapsed() > INTERVAL
        {
            if let Ok(Ok(now)) = timeout(INTERVAL, Beginning::now(source, prefix)).await {
                (self.known, self.known_at) = (now, Instant::now());
            }
            self.asked_at = Instant::now();
        }
        self.estimate_ms(position).max(0)
    }

    fn estimate_ms(&self, position: &Position) -> i64 {
        let elapsed_ms = i64::try_from(self.known_at.elapsed().as_millis()).unwrap_or(i64::MAX);
        self.known.backlog_ms(position).saturating_add(elapsed_ms)
    }
}
