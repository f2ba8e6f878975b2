//! Counts operations and stalls by phase, node and workload.

use std::{collections::BTreeMap, time::Duration};

use crate::{Counts, Error, Node, NodeReport, Phase, PhaseReport, WorkloadKind, history::Record};

pub(crate) struct Statistics {
    /// The phases so far, each with its start.
    phases: Vec<(Duration, PhaseReport)>,
    nodes: Vec<NodeReport>,
    pub(crate) workloads: BTreeMap<&'static str, Counts>,
}

impl Statistics {
    pub(crate) fn new(nodes: &[Node], kinds: &[WorkloadKind]) -> Self {
        let nodes = nodes.iter().map(|node| NodeReport {
            name: node.name.clone(),
            counts: Counts::default(),
            last_error: None,
        });
        let mut statistics = Self {
            phases: Vec::new(),
            nodes: nodes.collect(),
            workloads: kinds
                .iter()
                .map(|kind| (kind.name(), Counts::default()))
                .collect(),
        };
        statistics.begin(Phase::Before, Duration::ZERO);
        statistics
    }

    pub(crate) fn begin(&mut self, phase: Phase, now: Duration) {
        self.end_phase(now);
        let report = PhaseReport {
            phase,
            duration: Duration::ZERO,
            counts: Counts::default(),
            longest_stall: Duration::ZERO,
        };
        self.phases.push((now, report));
    }

    pub(crate) fn end_phase(&mut self, now: Duration) {
        if let Some((start, report)) = self.phases.last_mut() {
            report.duration = now.saturating_sub(*start);
        }
    }

    /// Counts an operation that has just returned.
    pub(crate) fn count(&mut self, kind: WorkloadKind, record: &Record) {
        let add = |counts: &mut Counts| match record.operation.result {
            Ok(_) | Err(Error::Conflict) => counts.ok += 1,
            Err(Error::Failed(_) | Error::Refused(_)) => counts.failed += 1,
            Err(Error::Unknown(_)) => counts.unknown += 1,
        };
        add(&mut self.phase_since(record.call.elapsed).counts);
        add(self.workloads.entry(kind.name()).or_default());
        if let Some(node) = record.node {
            add(&mut self.nodes[node].counts);
        }
    }

    pub(crate) fn note_error(&mut self, node: usize, error: &Error) {
        let NodeReport {
            name, last_error, ..
        } = &mut self.nodes[node];
        let error = error.to_string();
        *last_error = Some(error.trim_start_matches(&format!("{name}: ")).to_owned());
    }

    /// Notes a reader's error while it is the only news of its node. Its short timeout also ends
    /// reads of a node that is merely slow.
    pub(crate) fn note_reader_error(&mut self, node: usize, error: &Error) {
        if self.nodes[node].counts.total() == 0 {
            self.note_error(node, error);
        }
    }

    /// Notes that a client had no success between `since` and `now`.
    pub(crate) fn note_stall(&mut self, since: Duration, now: Duration) {
        let phase = self.phase_since(since);
        phase.longest_stall = phase.longest_stall.max(now.saturating_sub(since));
    }

    pub(crate) fn reports(&self) -> (Vec<PhaseReport>, Vec<NodeReport>) {
        let phases = self.phases.iter().map(|(_, report)| report.clone());
        (phases.collect(), self.nodes.clone())
    }

    /// Returns the phase of a span from `since` until now.
    fn phase_since(&mut self, since: Duration) -> &mut PhaseReport {
        let current = self.phases.len() - 1;
        let (start, report) = &self.phases[current];
        let overlaps_fault = report.phase == Phase::After && since < *start;
        &mut self.phases[current - usize::from(overlaps_fault)].1
    }
}
