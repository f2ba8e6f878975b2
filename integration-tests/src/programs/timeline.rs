//! The clock of a program's history.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use tokio::time::{Instant, sleep_until};
use trandb_model::judge::Moment;

/// Gives the moments of a run.
pub(super) struct Timeline {
    started_at: Instant,
    ticks: AtomicU64,
}

impl Timeline {
    pub(super) fn start() -> Self {
        Self {
            started_at: Instant::now(),
            ticks: AtomicU64::new(0),
        }
    }

    pub(super) async fn await_whole_second(&self) {
        let next = Duration::from_secs(self.started_at.elapsed().as_secs() + 1);
        sleep_until(self.started_at + next).await;
    }

    pub(super) fn now(&self) -> Moment {
        Moment {
            time: self.started_at.elapsed(),
            tick: self.ticks.fetch_add(1, Ordering::Relaxed),
        }
    }
}
