//! Time, as far as a client can know it.

use std::time::Duration;

/// The greatest errors of the server's time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tolerance {
    /// How much too early a time to live may end.
    pub early: Duration,
    /// How much too late it may end.
    pub late: Duration,
}

/// The time at which a call takes effect, which lies between its request and its response.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Now {
    /// The time of the request.
    pub earliest: Duration,
    /// The time of the response.
    pub latest: Duration,
    /// The errors of the server.
    pub tolerance: Tolerance,
}

/// The bounds of the time at which something ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Deadline {
    earliest: Duration,
    latest: Duration,
}

impl Deadline {
    /// The end of a time to live that begins now.
    pub(crate) fn after(seconds: u64, now: Now) -> Self {
        let ttl = Duration::from_secs(seconds);
        Self {
            earliest: (now.earliest + ttl).saturating_sub(now.tolerance.early),
            latest: now.latest + ttl + now.tolerance.late,
        }
    }

    pub(crate) fn may_have_passed(self, now: Now) -> bool {
        self.earliest <= now.latest
    }

    pub(crate) fn has_passed(self, now: Now) -> bool {
        self.latest < now.earliest
    }

    /// The least and the greatest number of seconds that a read may show: rounded up, and at least 1.
    pub(crate) fn seconds_left(self, now: Now) -> (u64, u64) {
        let seconds = |end: Duration, time| {
            let left = end.saturating_sub(time);
            (left.as_secs() + u64::from(left.subsec_nanos() > 0)).max(1)
        };
        (
            seconds(self.earliest, now.latest),
            seconds(self.latest, now.earliest),
        )
    }
}
