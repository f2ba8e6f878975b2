//! The steady clock of a shard: its leader counts the shard's [steady time](trandb_engine::Shard::steady_time).
//!
//! The [cluster's time](trandb_database::clock) may jump, so no time to live depends on it. A new leader continues the
//! steady time of its log. It adds the time since it has applied the last command, and then follows its own
//! monotonic clock. That command was proposed before it was applied, so the leader counts only time that
//! has certainly passed. After a restart it also counts its confirmed [`Downtime`]. The time in which it lacked
//! that command does not count: keys then expire late.
//!
//! Tests: `integration-tests/simulation/tests` judges locks and outcomes against real time.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use trandb_engine::{Command, LogTime, Shard};

use crate::{group::Leadership, ids::Epoch};

/// The local part of a shard's steady time.
#[derive(Debug)]
pub(crate) struct SteadyClock {
    /// When the last command with a time was applied, or the state was created.
    applied_at: Instant,
    /// The origin of the latest term in which this replica has led.
    origin: Mutex<Option<Origin>>,
}

/// A steady time, and an instant at which the shard had reached it.
#[derive(Debug, Clone, Copy)]
struct Origin {
    term: (Epoch, u64),
    time: LogTime,
    at: Instant,
}

/// The cluster's time that has certainly passed between this node's last log entry and its return.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Downtime {
    pub(crate) since: LogTime,
    pub(crate) until: LogTime,
    /// An instant at or after `until`.
    pub(crate) ended_at: Instant,
}

/// Whether the effect of `command` may depend on time. A batch is not decoded for that.
pub(crate) fn may_need_time(command: &Command) -> bool {
    match command.unstamped() {
        Command::Put { .. } | Command::Delete { .. } => false,
        Command::Split(step) => step.time().is_some(),
        _ => true,
    }
}

impl SteadyClock {
    pub(crate) fn new() -> Self {
        Self {
            applied_at: Instant::now(),
            origin: Mutex::default(),
        }
    }

    /// Records that `command` was applied just now.
    pub(crate) fn record(&mut self, command: &Command) {
        // A child takes the time of its parent from each page.
        if may_need_time(command) || matches!(command.unstamped(), Command::Split(_)) {
            self.applied_at = Instant::now();
        }
    }

    /// The steady time for a command of `leadership`, which has applied all entries of earlier terms to `shard`.
    pub(crate) fn steady_time(
        &self,
        shard: &Shard,
        leadership: &Leadership,
        downtime: Option<&Downtime>,
    ) -> LogTime {
        let term = (leadership.epoch(), leadership.term());

        let mut origin = self.origin.lock();
        origin.take_if(|origin| origin.term != term);
        let origin = origin.get_or_insert_with(|| {
            let (mut time, mut at) = (shard.steady_time(), self.applied_at);
            // The shard's log time has all that an earlier leader has counted.
            if let Some(downtime) = downtime {
                let uncounted = downtime
                    .until
                    .0
                    .saturating_sub(downtime.since.max(shard.clock()).0);
                let uncounted = Duration::from_millis(uncounted);
                if uncounted > downtime.ended_at.saturating_duration_since(at) {
                    (time, at) = (time.after(uncounted), downtime.ended_at);
                }
            }
            Origin { term, time, at }
        });
        origin.time.after(origin.at.elapsed())
    }
}
