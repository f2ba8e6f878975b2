//! The time that commands carry.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use trandb_common::Ttl;

/// Milliseconds since 1970 by the clock of a proposer. In a cluster that clock shows the cluster's
/// time, which all nodes share.
///
/// A shard's log time is the latest time of its commands. Attempts and lifetimes expire by it. Keys and
/// outcomes expire by [steady time](crate::Shard::steady_time), which leaves out its jumps.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct LogTime(pub u64);

/// The mark of a [held](Ttl::held) deadline. It lies beyond every time, so such a key is never due.
const HELD: u64 = 1 << 62;

impl LogTime {
    /// The time after `wait`, which is truncated to milliseconds.
    #[must_use]
    pub fn after(self, wait: Duration) -> Self {
        let wait = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(wait))
    }

    /// The time to live of a key with `deadline`; `None` if the key is due.
    pub fn ttl_until(self, deadline: Self) -> Option<Ttl> {
        (deadline > self).then(|| self.time_left(deadline))
    }

    /// The time to live of a key that a reader still sees. A due key gets the minimum time to live.
    pub(crate) fn time_left(self, deadline: Self) -> Ttl {
        Ttl::rounded_up(Duration::from_millis(self.ms_until(deadline)))
    }

    /// The deadline of a key that gets `ttl` now.
    pub(crate) fn deadline_after(self, ttl: Ttl) -> Self {
        let deadline = self.after(ttl.into());
        Self(deadline.0 | if ttl.is_held() { HELD } else { 0 })
    }

    /// The deadline that shows the shorter time to live now, whether it is held or not.
    pub(crate) fn earlier_deadline(self, one: Option<Self>, other: Option<Self>) -> Option<Self> {
        let both = one.into_iter().chain(other);
        both.min_by_key(|deadline| self.ms_until(*deadline))
    }

    /// The milliseconds until `deadline`, or zero if it has passed. Strips the mark of a held deadline. Every time to
    /// live that a shard returns is computed here.
    pub(crate) fn ms_until(self, deadline: Self) -> u64 {
        let mark = if deadline.0 / HELD == 1 { HELD } else { 0 };
        (deadline.0 - mark).saturating_sub(self.0)
    }
}

/// The position of a record in a shard's change log: a hybrid logical timestamp, in nanoseconds of
/// [`LogTime`]'s scale. The stamps of one shard increase strictly.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Stamp(pub u64);

const NANOSECONDS_PER_MILLISECOND: u64 = 1_000_000;

impl From<LogTime> for Stamp {
    fn from(time: LogTime) -> Self {
        Self(time.0.saturating_mul(NANOSECONDS_PER_MILLISECOND))
    }
}

impl From<Stamp> for LogTime {
    fn from(stamp: Stamp) -> Self {
        Self(stamp.0 / NANOSECONDS_PER_MILLISECOND)
    }
}
