//! The memory ceiling: one bound for all memory that the process really takes.
//!
//! The ceiling is the memory of the container or the machine, less a *margin*. A monitor [records](Ceiling::record)
//! the memory in use. A write that adds data must fit into the *headroom* below the ceiling. Three mechanisms keep
//! everything else within bounds:
//!
//! - Each request makes a [`Booking`] before it takes its memory.
//! - Each queue and buffer has a [`Share`] of the ceiling.
//! - Near the ceiling, each level of [`Pressure`] calls for some [`Measure`]s.
//!
//! Only decisions before the log depend on the ceiling, so replicas stay equal.

mod booking;
mod log_share;
mod pressure;
mod shares;

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use tokio::sync::watch;

use self::booking::Account;
pub use self::{
    booking::{
        Booking, COPIES_PER_REQUEST, FLAT_CHARGE_BYTES, MARGIN_REQUEST_BYTES_MAX,
        SMALL_BOOKING_BYTES,
    },
    log_share::LogShare,
    pressure::{Measure, Pressure},
    shares::{Counted, Pool, Share},
};

const MIB: u64 = 1 << 20;

/// The margin is this fraction of all memory. The same fraction of the ceiling is a *step* between two pressures.
const STEP_DIVISOR: u64 = 16;

/// The least margin, in bytes. It holds the program's own pages and the read of one full page.
const MARGIN_BYTES_MIN: u64 = 20 * MIB;

/// The ceiling of a process, and its latest measurement. The default is never reached.
#[derive(Debug)]
pub struct Ceiling {
    bytes: u64,
    margin: u64,
    used: AtomicU64,
    /// An index into [`Pressure::ALL`].
    pressure: AtomicU8,
    changes: watch::Sender<Pressure>,
    own: Account,
    followers: Account,
    logs: AtomicU64,
    log_bytes: AtomicU64,
}

impl Default for Ceiling {
    fn default() -> Self {
        Self::at(u64::MAX / 2)
    }
}

impl Ceiling {
    /// Creates the ceiling for a container or machine with `total` bytes.
    pub fn within(total: u64) -> Self {
        let margin = (total / STEP_DIVISOR).max(MARGIN_BYTES_MIN.min(total / 4));
        Self::with_margin(total - margin, margin)
    }

    /// Creates a ceiling of `bytes`. The usual margin lies above it.
    pub fn at(bytes: u64) -> Self {
        Self::with_margin(bytes, (bytes / (STEP_DIVISOR - 1)).max(MARGIN_BYTES_MIN))
    }

    fn with_margin(bytes: u64, margin: u64) -> Self {
        Self {
            bytes,
            margin,
            used: AtomicU64::new(0),
            pressure: AtomicU8::new(0),
            changes: watch::Sender::default(),
            own: Account::default(),
            followers: Account::default(),
            logs: AtomicU64::new(0),
            log_bytes: AtomicU64::new(0),
        }
    }

    /// The ceiling, in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The ceiling with its margin, in bytes.
    pub fn total(&self) -> u64 {
        self.bytes.saturating_add(self.margin)
    }

    /// The distance between two pressures below the ceiling, in bytes.
    pub fn step(&self) -> u64 {
        self.bytes / STEP_DIVISOR
    }

    /// The memory from which `pressure` applies, in bytes.
    pub fn threshold(&self, pressure: Pressure) -> u64 {
        match pressure {
            Pressure::Normal => 0,
            Pressure::Shedding => self.bytes - 2 * self.step(),
            Pressure::Refusing => self.bytes - self.step(),
            Pressure::Overfull => self.bytes + self.margin / 4,
            Pressure::Critical => self.bytes + self.margin / 8 * 5,
        }
    }

    /// Records that the process takes `used` bytes.
    pub fn record(&self, used: u64) {
        self.used.store(used, Ordering::Relaxed);
        let reached = Pressure::ALL
            .into_iter()
            .rfind(|pressure| used >= self.threshold(*pressure));
        let pressure = reached.unwrap_or_default();
        if self.pressure.swap(pressure as u8, Ordering::Relaxed) != pressure as u8 {
            self.changes.send_replace(pressure);
        }
    }

    /// The memory that the process took at the latest measurement, in bytes.
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// The memory that is left below the ceiling, in bytes.
    pub fn headroom(&self) -> u64 {
        self.bytes.saturating_sub(self.used())
    }

    /// Records that a response of `bytes` has replaced its booking. Near the ceiling, these bytes count as used until
    /// the next measurement.
    pub fn record_response(&self, bytes: u64) {
        if self.pressure() > Pressure::Normal {
            self.used.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// The pressure at the latest measurement.
    pub fn pressure(&self) -> Pressure {
        Pressure::ALL[usize::from(self.pressure.load(Ordering::Relaxed))]
    }

    /// Whether `measure` applies since the latest measurement.
    pub fn calls_for(&self, measure: Measure) -> bool {
        self.pressure().calls_for(measure)
    }

    /// Waits until `measure` applies.
    pub fn wait_for(&self, measure: Measure) -> impl Future<Output = ()> + Send + use<> {
        let mut changes = self.changes.subscribe();
        async move {
            if changes
                .wait_for(|now| now.calls_for(measure))
                .await
                .is_err()
            {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns the moments at which idle data should be shed.
    pub fn shortages(&self) -> Shortages {
        let mut changes = self.changes.subscribe();
        changes.mark_changed();
        Shortages(changes)
    }

    /// The size of all Raft logs, in bytes.
    pub fn log_bytes(&self) -> u64 {
        self.log_bytes.load(Ordering::Relaxed)
    }
}

/// The changes of the pressure that leave it above normal.
#[derive(Debug)]
pub struct Shortages(watch::Receiver<Pressure>);

impl Shortages {
    /// Waits for the next change.
    pub async fn next(&mut self) {
        while self.0.changed().await.is_ok() {
            if self
                .0
                .borrow_and_update()
                .calls_for(Measure::SHRINK_BUDGETS)
            {
                return;
            }
        }
        std::future::pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_measure_begins_before_the_memory_ends() {
        for total in [8, 128, 512, 1 << 20].map(|mebibytes| mebibytes * MIB) {
            let ceiling = Ceiling::within(total);
            for pressure in Pressure::ALL.windows(2) {
                let threshold = ceiling.threshold(pressure[1]);
                assert!(threshold < total);
                for (used, expected) in [(threshold - 1, pressure[0]), (threshold, pressure[1])] {
                    ceiling.record(used);
                    assert_eq!(ceiling.pressure(), expected, "{used} of {total}");
                }
            }
        }
    }
}
