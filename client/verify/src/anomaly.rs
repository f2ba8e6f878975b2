//! A broken guarantee, with the material to understand and report it.

use std::time::Duration;

use trandb_checker::{
    Evidence,
    picture::{Bar, Picture, Window},
};

use crate::{Node, Workload, WorkloadKind, history::History};

/// A part of a history that no correct store could have produced.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Anomaly {
    /// The workload that found it.
    pub kind: WorkloadKind,
    /// The same workload, or the most similar one if [`Workload`] has no name for it.
    pub workload: Workload,
    /// The prefix that turns a key of the history into a key of the store.
    pub prefix: String,
    /// The anomaly's name in the literature, such as `G1c`.
    pub name: String,
    /// The contradiction in one sentence.
    pub summary: String,
    /// The fewest operations that show it.
    pub steps: Vec<Step>,
    /// The reasons why one step must precede another, a sentence each.
    pub constraints: Vec<String>,
    /// All operations on the keys of its round, as JSON lines for `trandb-check`. A workload without
    /// a [model](WorkloadKind::model) has the steps and the latest operations of their client.
    pub history: String,
    /// The steps on a time line, as an HTML page.
    pub picture: String,
}

/// An operation that is part of an anomaly.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Step {
    /// Its position among the calls of the history.
    pub id: usize,
    /// Its sender, such as `client 3`.
    pub actor: String,
    /// The node that it was sent to. A watcher has none.
    pub node: Option<String>,
    /// The time of its call, from the start of the run.
    pub called: Duration,
    /// The time of its return or timeout.
    pub returned: Duration,
    /// The operation and its result.
    pub text: String,
    /// Its error, if it did not succeed.
    pub error: Option<String>,
    /// Whether it has no legal place in the order.
    pub is_offending: bool,
}

impl Anomaly {
    /// Returns the name of the workload that found it.
    pub fn workload_name(&self) -> &'static str {
        self.kind.name()
    }

    pub(crate) fn new(
        kind: WorkloadKind,
        prefix: String,
        evidence: &Evidence,
        history: &History,
        nodes: &[Node],
    ) -> Self {
        let steps = evidence.operations.iter().map(|shown| {
            let record = &history.records[shown.id.0];
            Step {
                id: shown.id.0,
                actor: record.actor.to_string(),
                node: record.node.map(|node| nodes[node].name.clone()),
                called: record.call.elapsed,
                returned: record.ret.elapsed,
                text: shown.text.clone(),
                error: record
                    .operation
                    .result
                    .as_ref()
                    .err()
                    .map(ToString::to_string),
                is_offending: shown.offending,
            }
        });
        let constraints = evidence.edges.iter().map(|edge| edge.reason.clone());
        Self {
            kind,
            workload: kind.closest(),
            name: evidence.anomaly.clone(),
            summary: evidence.sentence.clone(),
            steps: steps.collect(),
            constraints: constraints.collect(),
            history: history.to_json_lines(nodes),
            picture: draw(kind, &prefix, evidence, history),
            prefix,
        }
    }
}

fn draw(kind: WorkloadKind, name: &str, evidence: &Evidence, history: &History) -> String {
    let evidence = std::slice::from_ref(evidence);
    let operations = history.records.len();
    let window = Window::around(evidence, operations);
    let drawn = history
        .operations()
        .flatten()
        .filter(|operation| window.contains(operation.id));
    let mut bars: Vec<_> = drawn.map(|operation| Bar::from(&operation)).collect();
    bars.sort_unstable_by_key(|bar| bar.id);
    let picture = Picture {
        name,
        model: kind.model().unwrap_or(kind.name()),
        operations,
        evidence,
        window: &window,
        bars: &bars,
    };
    picture.to_string()
}
