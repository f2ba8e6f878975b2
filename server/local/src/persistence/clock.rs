//! The time of a single server across restarts.
//!
//! A running server counts log time with its monotonic clock. Only the wall clock tells how long the
//! server was down. So the data directory keeps the *offset* of log time from the wall clock, which
//! changes with each step of the wall clock. A start continues at the wall clock plus that offset.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use anyhow::Context as _;
use tokio::{sync::Mutex, time::sleep};
use tracing::{info, warn};
use trandb_database::{clock::Clock, task::run_blocking};
use trandb_engine::LogTime;
use trandb_storage::DataDir;

/// The property of a data directory that holds the offset, in milliseconds. It is 0 if absent.
pub const OFFSET: &str = "clock-offset";

/// The largest error of the stored offset, in milliseconds. Smaller steps add up until they exceed it.
const TOLERANCE_MS: u64 = 100;

/// The time between two comparisons of the clocks.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The source of a single server's log time. Clones share it.
#[derive(Clone)]
pub struct DurableClock {
    inner: Arc<Inner>,
}

struct Inner {
    directory: DataDir,
    clock: Clock,
    /// Returns the time in milliseconds since 1970.
    wall_clock: Box<dyn Fn() -> u64 + Send + Sync>,
    stored_offset: AtomicI64,
    /// Held while the offset is stored. The value says whether the last attempt has failed.
    storing: Arc<Mutex<bool>>,
}

impl DurableClock {
    /// Continues the time of `directory`. It begins no earlier than `latest`, the time of the shards,
    /// even if the wall clock was set back while the server was down.
    pub(super) fn resume(
        directory: &DataDir,
        latest: LogTime,
        wall_clock: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> anyhow::Result<Self> {
        let stored = directory.property(OFFSET);
        let offset = stored.map_or(Ok(0), |text| text.parse()).with_context(|| {
            let path = directory.path();
            format!("the line `{OFFSET}` of {path}/FORMAT has no valid number")
        })?;
        let now = LogTime(wall_clock().saturating_add_signed(offset));
        Ok(Self {
            inner: Arc::new(Inner {
                directory: directory.clone(),
                clock: Clock::starting_at(now.max(latest)),
                wall_clock: Box::new(wall_clock),
                stored_offset: AtomicI64::new(offset),
                storing: Arc::default(),
            }),
        })
    }

    /// Returns the clock for commands.
    pub fn log_clock(&self) -> Clock {
        self.inner.clock.clone()
    }

    /// Stores each step of the wall clock, until the future is dropped.
    pub async fn run(self) {
        loop {
            self.store_step().await;
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Whether the wall clock has stepped since the offset was stored.
    pub(crate) fn has_stepped(&self) -> bool {
        self.inner.changed_offset().is_some()
    }

    /// Stores the offset if the wall clock has stepped. A failure is logged, and the next call tries again.
    pub(crate) async fn store_step(&self) {
        if !self.has_stepped() {
            return;
        }
        let inner = Arc::clone(&self.inner);
        let mut is_failing = Arc::clone(&inner.storing).lock_owned().await;
        run_blocking(move || inner.store_offset(&mut is_failing)).await;
    }
}

impl Inner {
    /// Returns the current offset, unless the stored one is near it.
    fn changed_offset(&self) -> Option<i64> {
        let (log_time, wall_time) = (self.clock.now().0, (self.wall_clock)());
        let offset = log_time.wrapping_sub(wall_time).cast_signed();
        let stored = self.stored_offset.load(Ordering::Relaxed);
        (offset.abs_diff(stored) > TOLERANCE_MS).then_some(offset)
    }

    /// Blocks for the disk.
    fn store_offset(&self, is_failing: &mut bool) {
        let Some(offset) = self.changed_offset() else {
            return;
        };
        let stored = self.directory.set_property(OFFSET, &offset.to_string());
        match &stored {
            Ok(()) => {
                let before = self.stored_offset.swap(offset, Ordering::Relaxed);
                info!(
                    milliseconds = before.saturating_sub(offset),
                    "the wall clock has stepped: times to live do not follow it"
                );
            }
            Err(_) if *is_failing => {}
            Err(error) => warn!(
                %error,
                "a step of the wall clock cannot be stored in {}: a restart would shift all times to \
                 live by it. Check the disk",
                self.directory.path()
            ),
        }
        *is_failing = stored.is_err();
    }
}
