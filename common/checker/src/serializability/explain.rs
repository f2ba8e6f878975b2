//! Turns findings and cycles into evidence with explanations.

use super::cycles::Cycle;
use super::graph::{EdgeKind, GraphEdge};
use crate::evidence::{Edge, Evidence, Shown};
use crate::history::{OperationId, Value};

/// Maximum number of list elements shown. The last ones are kept.
const ELEMENTS_SHOWN_MAX: usize = 8;

/// Describes the transactions of a history.
pub(super) trait Explain {
    /// Returns a transaction's position among the calls.
    fn id(&self, transaction: u32) -> OperationId;
    /// Describes a transaction in a few words.
    fn text(&self, transaction: u32) -> String;
    /// Explains an edge with its key and values.
    fn reason(&self, step: &GraphEdge) -> String;
}

/// Creates evidence about some transactions, the offending one first, without edges.
pub(super) fn finding(
    explain: &impl Explain,
    anomaly: &str,
    sentence: String,
    transactions: &[u32],
) -> Evidence {
    let mut operations: Vec<Shown> = Vec::new();
    for (place, &transaction) in transactions.iter().enumerate() {
        let id = explain.id(transaction);
        if operations.iter().all(|shown| shown.id != id) {
            operations.push(Shown {
                id,
                text: explain.text(transaction),
                offending: place == 0,
            });
        }
    }
    Evidence {
        anomaly: anomaly.to_owned(),
        sentence,
        operations,
        edges: Vec::new(),
    }
}

/// Says that the order of a cycle is impossible, and why.
pub(super) fn cycle_sentence(explain: &impl Explain, cycle: &Cycle, cause: &str) -> String {
    let steps = cycle.steps.iter().chain(&cycle.steps[..1]);
    let chain: Vec<String> = steps
        .map(|step| explain.id(step.from).to_string())
        .collect();
    let chain = chain.join(" before ");
    format!("no serial order is possible: {chain}, because {cause}")
}

/// Creates evidence from a cycle.
pub(super) fn cycle(explain: &impl Explain, cycle: &Cycle) -> Evidence {
    let sentence = cycle_sentence(explain, cycle, meaning(&cycle.name));
    let edges = cycle.steps.iter().map(|step| edge(explain, step)).collect();
    let operations = cycle
        .steps
        .iter()
        .map(|step| Shown {
            id: explain.id(step.from),
            text: explain.text(step.from),
            offending: true,
        })
        .collect();
    Evidence {
        anomaly: cycle.name.clone(),
        sentence,
        operations,
        edges,
    }
}

fn edge(explain: &impl Explain, step: &GraphEdge) -> Edge {
    let mut reason = explain.reason(step);
    if step.label.is_inferred() {
        reason.push_str(" (the other order closes a cycle)");
    }
    Edge {
        from: explain.id(step.from),
        to: explain.id(step.to),
        kind: step.label.kind().name(),
        reason,
    }
}

fn meaning(name: &str) -> &'static str {
    let demand = name.rsplit_once('-').map_or("", |(_, demand)| demand);
    match (name.split('-').next().unwrap_or(name), demand) {
        ("G0", "process") => "the writes contradict the order of a process",
        ("G0", "realtime") => "the writes contradict their order in real time",
        ("G0", _) => "the writes depend on each other in a circle",
        ("G1c", "process") => "information flowed against the order of a process",
        ("G1c", "realtime") => "information flowed against real time",
        ("G1c", _) => "information flowed in a circle",
        (_, "process") => "an overwritten value was read, given the order of a process",
        (_, "realtime") => "a value was read after it was overwritten",
        _ => "an overwritten value was read",
    }
}

/// Formats the micro-operations of a transaction.
pub(super) fn describe_ops(ops: &[impl ToString]) -> String {
    let texts: Vec<String> = ops.iter().map(ToString::to_string).collect();
    texts.join("; ")
}

/// Formats ids as `#1, #2 and #3`.
pub(super) fn enumerate(ids: &[OperationId]) -> String {
    match ids {
        [] => String::new(),
        [one] => one.to_string(),
        [others @ .., last] => {
            let others: Vec<String> = others.iter().map(OperationId::to_string).collect();
            format!("{} and {last}", others.join(", "))
        }
    }
}

/// Formats a list as `[1 2 3]`. Only the end of a long list is shown: `[… 7 8 9]`.
pub(super) fn list<'a>(values: impl ExactSizeIterator<Item = &'a Value>) -> String {
    let skipped = values.len().saturating_sub(ELEMENTS_SHOWN_MAX);
    let shown: Vec<String> = values.skip(skipped).map(Value::to_string).collect();
    let start = if skipped > 0 { "… " } else { "" };
    format!("[{start}{}]", shown.join(" "))
}

/// Explains an edge that comes from process order or real time.
pub(super) fn order_reason(kind: EdgeKind, from: OperationId, to: OperationId) -> String {
    match kind {
        EdgeKind::Process => format!("the same process ran {from} before {to}"),
        _ => format!("{from} returned before {to} was called"),
    }
}
