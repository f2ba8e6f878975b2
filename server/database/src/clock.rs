//! The clock of a cluster, whose time its commands carry as log time.
//!
//! The cluster starts with the wall clock of the node that bootstraps it. A
//! node receives the time when it joins and advances it by a monotonic clock. A node whose clock is
//! slow or was suspended catches up, since every probe response carries the time. A node that restarts
//! goes on from the time of its logs, and adds the downtime that two wall clocks confirm.
//!
//! So the time never runs backwards, and all nodes share it. It jumps when nodes meet that have counted
//! apart. No promise depends on its pace: keys and outcomes expire by the [steady
//! time](trandb_engine::Shard::steady_time) of their shard.
//!
//! Tests: below; `cluster-tests/tests/it/nodes_on_loopback.rs`, where a node with a fast wall clock joins.

use std::{
    cell::Cell,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use tokio::time::Instant;
use trandb_engine::{LogTime, Stamp};

/// The least distance of two stamps. A command logs up to two records: an expiry and its own.
const STAMP_STEP: u64 = 2;

/// The clock of a cluster. Clones share their time.
#[derive(Debug, Clone)]
pub struct Clock {
    started: Instant,
    /// The cluster's time at `started`, in nanoseconds. It only grows.
    time_at_start: Arc<AtomicU64>,
    /// The result of the last [`stamp_after`](Self::stamp_after).
    last_stamp: Arc<AtomicU64>,
}

impl Clock {
    /// Creates a clock without the cluster's time. Until it gets one, its time is earlier than that
    /// of any cluster and advances no shard's log time.
    pub fn unset() -> Self {
        Self {
            started: Instant::now(),
            time_at_start: Arc::default(),
            last_stamp: Arc::default(),
        }
    }

    /// Creates a clock that starts at `time`.
    pub fn starting_at(time: LogTime) -> Self {
        let clock = Self::unset();
        clock.advance_to(time);
        clock
    }

    /// The current time.
    pub fn now(&self) -> LogTime {
        self.precise_now().into()
    }

    /// The current time in nanoseconds.
    pub fn precise_now(&self) -> Stamp {
        Stamp(
            self.time_at_start
                .load(Ordering::Relaxed)
                .saturating_add(self.elapsed()),
        )
    }

    /// Advances the clock to `time`, unless it is there already.
    pub fn advance_to(&self, time: impl Into<Stamp>) {
        let at_start = time.into().0.saturating_sub(self.elapsed());
        self.time_at_start.fetch_max(at_start, Ordering::Relaxed);
    }

    /// Returns the stamp for a command to a change log that ends at `end`. It is later than all earlier stamps of
    /// this clock, even if the runtime's time stands still.
    pub fn stamp_after(&self, end: Stamp) -> Stamp {
        let now = self.precise_now();
        if now < end {
            self.advance_to(end);
        }
        self.last_stamp.fetch_max(now.max(end).0, Ordering::Relaxed);
        Stamp(
            self.last_stamp
                .fetch_add(STAMP_STEP, Ordering::Relaxed)
                .saturating_add(STAMP_STEP),
        )
    }

    fn elapsed(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

/// Returns a new epoch for shards in this process's memory. It combines the time in milliseconds
/// with 22 random bits, so that no epoch repeats even if the clock is set back.
pub fn new_epoch() -> u64 {
    const RANDOM_BITS: u32 = 22;
    let random = getrandom::u64().unwrap_or_else(|_| u64::from(std::process::id()));
    // 42 bits of milliseconds last until 2109.
    (wall_clock() << RANDOM_BITS) | (random >> (u64::BITS - RANDOM_BITS))
}

thread_local! {
    static SIMULATED_WALL_CLOCK: Cell<Option<fn() -> u64>> = const { Cell::new(None) };
}

/// Replaces the [`wall_clock`] of this thread, until a call with `None`. Only tests call this.
pub fn simulate_wall_clock(clock: Option<fn() -> u64>) {
    SIMULATED_WALL_CLOCK.set(clock);
}

/// Returns the time in milliseconds since 1970.
pub fn wall_clock() -> u64 {
    if let Some(simulated) = SIMULATED_WALL_CLOCK.get() {
        return simulated();
    }
    #[expect(
        clippy::disallowed_methods,
        reason = "the runtime provides the engine's time"
    )]
    let now = std::time::SystemTime::now();
    let since = now.duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| {
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn clock_continues_from_given_time() {
        let clock = Clock::unset();
        advance(Duration::from_millis(50)).await;
        assert_eq!(clock.now(), LogTime(50));
        clock.advance_to(LogTime(1_000_000));
        assert_eq!(clock.now(), LogTime(1_000_000));
        advance(Duration::from_millis(70)).await;
        assert_eq!(clock.now(), LogTime(1_000_070));
        assert_eq!(clock.clone().now(), LogTime(1_000_070));
    }

    #[tokio::test(start_paused = true)]
    async fn clock_only_moves_forward() {
        let (fast, slow) = (
            Clock::starting_at(LogTime(9_000)),
            Clock::starting_at(LogTime(8_000)),
        );
        advance(Duration::from_secs(1)).await;
        fast.advance_to(slow.now());
        assert_eq!(fast.now(), LogTime(10_000));
        slow.advance_to(fast.now());
        assert_eq!(slow.now(), LogTime(10_000));
        // This response was delayed.
        slow.advance_to(LogTime(1));
        assert_eq!(slow.now(), LogTime(10_000));
    }
}
