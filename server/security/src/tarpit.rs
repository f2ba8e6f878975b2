//! A shared budget for refused and anonymous requests.
//!
//! A refusal costs as much as a read, so a flood of refused requests would crowd out admitted ones. Within the
//! budget a refusal is immediate. Beyond it the response is delayed, which slows its connection down.

use std::{num::NonZeroU32, time::Duration};

use trandb_telemetry::rate::RateLimit;

const REQUESTS_PER_SECOND: NonZeroU32 = NonZeroU32::new(250).expect("not zero");

/// This many bytes of a body count as one request, so that one largest value fits into a second.
const BYTES_PER_REQUEST: u64 = 17 * 1024;

/// Shorter than the timeout of a client's attempt.
const REFUSAL_DELAY_MAX: Duration = Duration::from_secs(2);

/// Shorter than the usual timeout of a probe, one second.
const PROBE_DELAY_MAX: Duration = Duration::from_millis(500);

/// Beyond this debt, bodies are no longer read to their end.
const DRAIN_DEBT_MAX: Duration = Duration::from_secs(5);

/// The budget.
#[derive(Debug)]
pub struct Tarpit(RateLimit);

/// The treatment of one request.
#[derive(Debug, PartialEq, Eq)]
pub struct Penalty {
    /// The time by which the response is delayed.
    pub delay: Duration,
    /// Whether the body stays unread, which closes the connection.
    pub abandons_body: bool,
}

impl Default for Tarpit {
    fn default() -> Self {
        Self(RateLimit::new(REQUESTS_PER_SECOND, 2 * DRAIN_DEBT_MAX))
    }
}

impl Tarpit {
    /// Counts a request with a body of `bytes`.
    pub fn charge(&self, bytes: u64, is_refused: bool) -> Penalty {
        let debt = self.0.debt();
        self.0.charge(1 + bytes / BYTES_PER_REQUEST);
        Penalty {
            delay: debt.min(if is_refused {
                REFUSAL_DELAY_MAX
            } else {
                PROBE_DELAY_MAX
            }),
            abandons_body: debt > DRAIN_DEBT_MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_floods_are_penalized() {
        let tarpit = Tarpit::default();
        let none = Penalty {
            delay: Duration::ZERO,
            abandons_body: false,
        };
        assert!((0..249).all(|_| tarpit.charge(0, true) == none));
        assert_eq!(tarpit.charge(u64::MAX, true), none);
        assert_eq!(
            tarpit.charge(0, true),
            Penalty {
                delay: REFUSAL_DELAY_MAX,
                abandons_body: true
            }
        );
        assert_eq!(tarpit.charge(0, false).delay, PROBE_DELAY_MAX);
        tokio::time::advance(2 * DRAIN_DEBT_MAX).await;
        assert_eq!(tarpit.charge(0, true), none);
    }
}
