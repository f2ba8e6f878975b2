//! The results of all checks of a run, and the verdict that follows from them.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Anomaly, Verdict, WorkloadKind};

/// The results of all checks so far.
#[derive(Default)]
pub(crate) struct Findings {
    /// The earliest anomaly of each workload, with its round.
    anomalies: BTreeMap<WorkloadKind, (u64, Anomaly)>,
    /// The first reason why a check has no verdict.
    undecided: Option<String>,
    /// Workloads with a check that could have shown an anomaly.
    pub(crate) exercised: BTreeSet<WorkloadKind>,
    pub(crate) watch_events: u64,
}

impl Findings {
    /// Keeps the anomaly, unless its workload has one in this round or an earlier one.
    pub(crate) fn add_anomaly(&mut self, round: u64, anomaly: Anomaly) {
        let known = self.anomalies.get(&anomaly.kind);
        if known.is_none_or(|(known, _)| round < *known) {
            self.anomalies.insert(anomaly.kind, (round, anomaly));
        }
    }

    pub(crate) fn add_undecided(&mut self, reason: &str) {
        self.undecided.get_or_insert_with(|| reason.to_owned());
    }

    pub(crate) fn verdict(self, kinds: &[WorkloadKind], fault: Result<(), String>) -> Verdict {
        if !self.anomalies.is_empty() {
            let anomalies = self.anomalies.into_values().map(|(_, anomaly)| anomaly);
            return Verdict::Anomalies(anomalies.collect());
        }
        let idle = kinds.iter().find(|kind| !self.exercised.contains(kind));
        let idle = idle
            .map(|kind| format!("the workload {kind} had no successful write that was read back"));
        fault
            .err()
            .or(self.undecided)
            .or(idle)
            .map_or(Verdict::Passed, Verdict::Undecided)
    }
}
