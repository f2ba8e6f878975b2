//! Restarts of a single server that has a data directory.

use std::fmt;

use fastrand::Rng;
use serde::{Deserialize, Serialize};

use super::weak_spots::WeakSpots;

/// The restarts of one run. None of them may lose a write that was answered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restarts {
    /// How each process ends.
    pub stop: Stop,
    /// The size of the log beyond which snapshots replace it, in bytes.
    pub log_bytes: u64,
    /// The restarts, in their order. Those that are left when the clients have finished happen at once.
    pub times: Vec<Restart>,
    /// The weak spots of the disk. A crash then waits for the next call at which one of them cuts the power.
    #[serde(default)]
    pub weak_spots: Option<WeakSpots>,
    /// Whether a crash waits for a response that leaves before the log is synced, and whose kind no crash has followed
    /// yet. Rare kinds of responses thus get as many crashes as frequent ones.
    #[serde(default)]
    pub is_aimed: bool,
}

/// The end of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stop {
    /// The machine loses its power, under `--fsync always`.
    Crash,
    /// The process cuts off its requests and closes its log, under `--fsync never`.
    Clean,
}

/// The time of one restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restart {
    /// The requests that the process gets first. A stop at a random time would mostly find it idle.
    pub requests: u64,
    /// The time between the last of these requests and the stop, in milliseconds.
    pub delay_ms: u64,
    /// The time until the next process starts, in milliseconds.
    pub down_ms: u64,
    /// The time for which the disk is full before a crash, in milliseconds.
    #[serde(default)]
    pub full_ms: u64,
}

impl Stop {
    /// The name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Crash => "server crashed",
            Self::Clean => "server stopped",
        }
    }
}

impl Restarts {
    /// Draws a crash every few dozen requests. In one run of three, some crashes follow a full disk.
    pub fn draw_many(rng: &mut Rng) -> Self {
        let fills = rng.u8(..3) == 0;
        let crash = |_| Restart {
            requests: rng.u64(10..60),
            delay_ms: rng.u64(..15),
            down_ms: 0,
            full_ms: if fills && rng.u8(..3) == 0 {
                rng.u64(..2_000)
            } else {
                0
            },
        };
        Self {
            times: (0..12).map(crash).collect(),
            stop: Stop::Crash,
            is_aimed: rng.bool(),
            ..Self::draw(rng)
        }
    }

    /// Whether the disk is ever full.
    pub fn fill_the_disk(&self) -> bool {
        self.weak_spots.is_some() || self.times.iter().any(|restart| restart.full_ms > 0)
    }

    /// Draws the restarts of one run.
    pub fn draw(rng: &mut Rng) -> Self {
        let restart = |_| Restart {
            requests: rng.u64(1..150),
            delay_ms: rng.u64(..40),
            down_ms: *rng.choice(&[0, 20, 300, 1_500]).unwrap_or(&0),
            full_ms: 0,
        };
        Self {
            times: (0..4).map(restart).collect(),
            stop: if rng.bool() { Stop::Crash } else { Stop::Clean },
            log_bytes: *rng.choice(&[8 << 10, 1 << 30]).unwrap_or(&0),
            weak_spots: None,
            is_aimed: false,
        }
    }
}

impl fmt::Display for Restarts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (stop, log_bytes) = (self.stop.name(), self.log_bytes);
        write!(f, "{stop}, {log_bytes} bytes of log: {:?}", self.times)?;
        if self.is_aimed {
            f.write_str(", aimed")?;
        }
        (self.weak_spots).map_or(Ok(()), |spots| write!(f, ", {spots:?}"))
    }
}
