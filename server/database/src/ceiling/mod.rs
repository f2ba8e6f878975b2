//! The memory ceiling: one bound for all memory that the process really takes.
//!
//! The ceiling is the memory of the container or the machine, less a *margin*. A monitor [records](Ceiling::record)
//! the memory in use. A write that adds data must fit into the *headroom* below the ceiling. A large request first
//! makes a [`Booking`]. Everything else follows the [`Pressure`]. Only decisions before the log depend on the ceiling,
//! so replicas stay equal.

mod log_share;

use std::sync::{
    Arc,
    atomic::{AtomicU8, AtomicU64, Ordering},
};

use tokio::sync::watch;

pub use self::log_share::LogShare;

const MIB: u64 = 1 << 20;

/// The margin is this fraction of all memory. The same fraction of the ceiling is a *step* between two pressures.
const STEP_DIVISOR: u64 = 16;

/// The least margin, in bytes. It holds the program's own pages and the read of one full page.
const MARGIN_BYTES_MIN: u64 = 20 * MIB;

/// A large request or result takes about this multiple of its size, while it is decoded, logged and replicated.
pub const COPIES_PER_REQUEST: u64 = 3;

/// How near the process is to its ceiling. Each pressure includes the measures of the lower ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    /// Only the budgets apply.
    #[default]
    Normal,
    /// From two steps below the ceiling: Raft logs and the old values of snapshots [shrink](Self::shrink).
    Shedding,
    /// From one step below the ceiling: few new connections are served, and a backup loses its old values.
    Refusing,
    /// From a quarter of the margin above the ceiling: new outcomes, aborts, snapshots and watches are refused.
    Overfull,
    /// From five eighths of the margin above the ceiling: only small reads and single writes pass, and stalled
    /// connections are closed.
    Critical,
}

impl Pressure {
    const ALL: [Self; 5] = [
        Self::Normal,
        Self::Shedding,
        Self::Refusing,
        Self::Overfull,
        Self::Critical,
    ];

    /// Returns the part of a budget that remains for data that the server can do without.
    pub fn shrink(self, bytes: u64) -> u64 {
        match self {
            Self::Normal => bytes,
            Self::Shedding | Self::Refusing | Self::Overfull => bytes / 8,
            Self::Critical => 0,
        }
    }
}

/// The ceiling of a process, and its latest measurement. The default is never reached.
#[derive(Debug)]
pub struct Ceiling {
    bytes: u64,
    margin: u64,
    used: AtomicU64,
    /// An index into [`Pressure::ALL`].
    pressure: AtomicU8,
    changes: watch::Sender<Pressure>,
    /// The bytes of all [`Booking`]s.
    booked: AtomicU64,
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
            booked: AtomicU64::new(0),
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

    /// The memory that results may take, in bytes. It includes three quarters of the margin, so that reads go on at the
    /// ceiling.
    pub fn result_room(&self) -> u64 {
        (self.bytes + self.margin / 4 * 3).saturating_sub(self.used())
    }

    /// The pressure at the latest measurement.
    pub fn pressure(&self) -> Pressure {
        Pressure::ALL[usize::from(self.pressure.load(Ordering::Relaxed))]
    }

    /// Waits until the pressure is at least `pressure`.
    pub fn reached(&self, pressure: Pressure) -> impl Future<Output = ()> + Send + use<> {
        let mut changes = self.changes.subscribe();
        async move {
            if changes.wait_for(|now| *now >= pressure).await.is_err() {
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

/// Memory that a request is about to take, and that no measurement shows yet.
#[derive(Debug)]
pub struct Booking {
    ceiling: Arc<Ceiling>,
    bytes: u64,
}

impl Booking {
    /// Books `bytes` of the headroom for a request's body.
    ///
    /// # Errors
    ///
    /// They do not fit. The error tells whether they would fit without the other bookings.
    pub fn for_body(ceiling: &Arc<Ceiling>, bytes: u64) -> Result<Self, bool> {
        let room = ceiling.headroom();
        Self::within(ceiling, bytes, room).ok_or(bytes <= room)
    }

    /// Books `bytes` of the [room for results](Ceiling::result_room).
    pub fn for_result(ceiling: &Arc<Ceiling>, bytes: u64) -> Option<Self> {
        Self::within(ceiling, bytes, ceiling.result_room())
    }

    fn within(ceiling: &Arc<Ceiling>, bytes: u64, room: u64) -> Option<Self> {
        let fitting = |booked: u64| (booked + bytes <= room).then_some(booked + bytes);
        ceiling
            .booked
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, fitting)
            .ok()?;
        let ceiling = Arc::clone(ceiling);
        Some(Self { ceiling, bytes })
    }

    /// Ends the booking of a result whose response has `bytes`. Near the ceiling, these count as used until the next
    /// measurement.
    pub fn settle(self, bytes: u64) {
        if self.ceiling.pressure() > Pressure::Normal {
            self.ceiling.used.fetch_add(bytes, Ordering::Relaxed);
        }
    }
}

impl Drop for Booking {
    fn drop(&mut self) {
        self.ceiling.booked.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The changes of the pressure that leave it above normal.
#[derive(Debug)]
pub struct Shortages(watch::Receiver<Pressure>);

impl Shortages {
    /// Waits for the next change.
    pub async fn next(&mut self) {
        while self.0.changed().await.is_ok() {
            if *self.0.borrow_and_update() > Pressure::Normal {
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
