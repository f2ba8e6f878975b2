//! Tracks the calls of a thread to the disk, so that the watchdog sees one that does not return.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

/// Duration of a call from which the disk counts as stalled.
pub(super) const STALL_TIME: Duration = Duration::from_secs(2);

/// The calls of one thread to the disk, one at a time.
#[derive(Debug, Default)]
pub(super) struct Calls {
    /// Grows when a call begins and when it returns, so it is odd during a call.
    counter: AtomicU64,
    /// The counter during the latest call that took too long, or 0.
    stalled: AtomicU64,
}

impl Calls {
    /// Runs a call that the watchdog times.
    pub(super) fn run<T>(&self, call: impl FnOnce() -> T) -> T {
        // A stalled simulated disk lets the calls of a snapshot through. They do not end the call that hangs.
        if self.running().is_some() {
            return call();
        }
        self.begin();
        let result = call();
        self.end();
        result
    }

    /// Begins a call, unless one is running.
    pub(super) fn begin(&self) {
        self.counter.fetch_or(1, Ordering::Relaxed);
    }

    /// Ends the running call, if there is one.
    pub(super) fn end(&self) {
        if let Some(call) = self.running() {
            self.counter.store(call + 1, Ordering::Relaxed);
        }
    }

    fn running(&self) -> Option<u64> {
        Some(self.counter.load(Ordering::Relaxed)).filter(|counter| counter % 2 == 1)
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.running() == Some(self.stalled.load(Ordering::Relaxed))
    }

    /// Marks the running call as stalled if `seen`, the result of the previous inspection, is old enough.
    pub(super) fn inspect(&self, seen: Option<Sighting>, now: Instant) -> Option<Sighting> {
        let call = self.running()?;
        let seen = seen.filter(|seen| seen.call == call);
        let since = seen.map_or(now, |seen| seen.since);
        if now.duration_since(since) >= STALL_TIME {
            self.stalled.store(call, Ordering::Relaxed);
        }
        Some(Sighting { call, since })
    }
}

/// A running call, and the time at which the watchdog first saw it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sighting {
    call: u64,
    since: Instant,
}
