//! The faults of a run, as data.
//!
//! A run is a sequence of *acts*. An act is a sequence of *waves* under load, or a *disaster*. The faults of a wave
//! overlap, and the deployment must be whole again before the next wave. No wave may lose an acknowledged write. A
//! disaster may.

mod draw;
mod fault;
#[cfg(test)]
mod tests;

use std::{fmt, time::Duration};

pub(crate) use self::fault::{Cut, Fault, HostId, HostList};
use crate::settings::Settings;

/// All that a seed draws.
#[derive(Debug)]
pub(crate) struct Schedule {
    pub(crate) seed: u64,
    pub(crate) settings: Settings,
    /// The number of hosts. The founders run on the first ones.
    pub(crate) hosts: usize,
    pub(crate) acts: Vec<Act>,
}

/// A part of a run with one kind of judgement.
#[derive(Debug)]
pub(crate) enum Act {
    /// A wave that begins with the last release on all nodes, and ends without it.
    Upgrade(Wave),
    Waves(Vec<Wave>),
    Disaster(Disaster),
}

/// Faults that run at the same time.
#[derive(Debug, Default)]
pub(crate) struct Wave(pub(crate) Vec<TimedFault>);

/// A fault with its place in a wave.
#[derive(Debug)]
pub(crate) struct TimedFault {
    /// The time from the start of the wave.
    pub(crate) start: Duration,
    /// The time until it is undone, such as the downtime of a node.
    pub(crate) duration: Duration,
    pub(crate) fault: Fault,
}

/// A fault that may lose the latest writes.
#[derive(Debug)]
pub(crate) enum Disaster {
    /// All nodes crash under a lazy `--fsync`, and start again.
    CrashAll,
    /// The operator recovers the cluster without the `dead` nodes. They return in the next wave.
    LoseMajority {
        dead: Vec<HostId>,
        /// Whether the operator also removes them.
        removes: bool,
    },
}

impl Schedule {
    pub(crate) fn begins_with_upgrade(&self) -> bool {
        matches!(self.acts.first(), Some(Act::Upgrade(_)))
    }
}

impl Disaster {
    /// The values of [`kind`](Self::kind).
    pub(crate) const KINDS: [&str; 2] = ["crash-all", "recover"];

    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::CrashAll => "crash-all",
            Self::LoseMajority { .. } => "recover",
        }
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {}: {}", self.seed, self.settings)?;
        self.acts.iter().try_for_each(|act| match act {
            Act::Upgrade(wave) => write!(f, "{wave}"),
            Act::Waves(waves) => waves.iter().try_for_each(|wave| write!(f, "{wave}")),
            Act::Disaster(disaster) => writeln!(f, "  disaster: {disaster}"),
        })
    }
}

impl fmt::Display for Wave {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "  wave")?;
        self.0.iter().try_for_each(|timed| {
            let (start, duration) = (timed.start.as_secs_f32(), timed.duration.as_secs_f32());
            writeln!(
                f,
                "    at {start:4.1} s for {duration:4.1} s: {}",
                timed.fault
            )
        })
    }
}

impl fmt::Display for Disaster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CrashAll => f.write_str(self.kind()),
            Self::LoseMajority { dead, removes } => {
                let then = if *removes { ", and remove them" } else { "" };
                write!(f, "{} without {}{then}", self.kind(), HostList(dead))
            }
        }
    }
}
