//! The result of a run.

use std::{collections::BTreeMap, time::Duration};

use crate::{Anomaly, Skipped};

/// The result of a run.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Report {
    /// The verdict.
    pub verdict: Verdict,
    /// The prefix of all keys of this run.
    pub prefix: String,
    /// The phases that the run has reached, in their order.
    pub phases: Vec<PhaseReport>,
    /// The nodes, in the given order.
    pub nodes: Vec<NodeReport>,
    /// The operations of each workload of the run, by its [name](crate::WorkloadKind::name).
    pub operations: BTreeMap<&'static str, Counts>,
    /// The workloads that the store does not support. They have no part in the verdict.
    pub skipped: Vec<Skipped>,
    /// Watch events that were judged, over all watchers.
    pub watch_events: u64,
    /// Watches that could not resume from their cursor, and started over.
    pub watch_restarts: u64,
    /// The prefix of another run that had keys at the start.
    pub other_run: Option<String>,
    /// Whether all keys of this run were removed.
    pub is_cleaned_up: bool,
}

impl Report {
    /// Returns the counts of all phases together.
    pub fn counts(&self) -> Counts {
        let mut total = Counts::default();
        for PhaseReport { counts, .. } in &self.phases {
            total.ok += counts.ok;
            total.failed += counts.failed;
            total.unknown += counts.unknown;
        }
        total
    }

    /// Returns the longest stall of all phases.
    pub fn longest_stall(&self) -> Duration {
        self.phases
            .iter()
            .map(|phase| phase.longest_stall)
            .max()
            .unwrap_or_default()
    }
}

/// The judgement on a run.
#[derive(Debug, Clone)]
pub enum Verdict {
    /// A correct store could have produced all histories.
    Passed,
    /// The store has broken a guarantee. Holds the earliest anomaly of each affected workload.
    Anomalies(Vec<Anomaly>),
    /// No anomaly was found, but the run is incomplete. Holds the reason.
    Undecided(String),
}

/// Operations by their outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Operations that succeeded or lost a race with another client.
    pub ok: u64,
    /// Operations that certainly did not happen.
    pub failed: u64,
    /// Writes with an unknown outcome.
    pub unknown: u64,
}

impl Counts {
    /// Returns the number of all operations.
    pub fn total(self) -> u64 {
        self.ok + self.failed + self.unknown
    }
}

/// A part of a run, relative to its [fault](crate::Control::fault).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Before the fault, or the whole of a run without one.
    Before,
    /// While the fault runs. Operations and stalls that overlap the fault count here.
    During,
    /// After the fault.
    After,
}

/// The clients' experience in one phase.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct PhaseReport {
    /// The phase.
    pub phase: Phase,
    /// Its length.
    pub duration: Duration,
    /// Its operations.
    pub counts: Counts,
    /// The longest time for which a client tried without success, at one node or several.
    pub longest_stall: Duration,
}

/// The clients' experience with one node.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct NodeReport {
    /// The node's name.
    pub name: String,
    /// The operations that were sent to it.
    pub counts: Counts,
    /// Its latest error other than a conflict.
    pub last_error: Option<String>,
}
