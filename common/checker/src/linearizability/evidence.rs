//! Reduces an illegal history to a small set of operations that a person can verify.
//!
//! An operation is *relaxed* when it may take effect at any time after its call, or never. Relaxing
//! operations never makes a legal history illegal. So every operation that the contradiction does
//! not need is relaxed, and the others form the core. Removing operations instead would be wrong: a
//! read without its write is illegal for a reason that the history does not contain.
//!
//! Tests: `checker-tests/tests/it/linearizability/evidence.rs`.

use std::collections::HashSet;

use super::{
    any_search::is_illegal,
    model::{Model, Operation},
};
use crate::{
    evidence::{Edge, Evidence, Shown},
    history::{Interval, OperationId},
};

/// The only anomaly that this check reports.
pub(super) const ANOMALY: &str = "not-linearizable";

/// Budget for all attempts to relax operations, in transitions: about a second.
const STEPS_MAX: u64 = 10_000_000;

/// Budget for one attempt.
const STEPS_PER_ATTEMPT_MAX: u64 = 200_000;

/// Maximum number of operations shown. The latest ones of a larger core are kept.
const OPERATIONS_SHOWN_MAX: usize = 100;

/// Maximum size of a core that is shown with ordering constraints.
const OPERATIONS_WITH_EDGES_MAX: usize = 40;

/// The reason why a part is illegal. Numbers are positions in the part.
pub(super) enum Violation {
    /// The search could not get past the return of this operation.
    Stuck(usize),
    /// These operations contradict each other. The first one is reported as the offending one.
    Core(Vec<usize>),
}

/// Explains why a part is illegal, with as few operations as possible.
pub(super) fn explain<M: Model>(
    model: &M,
    part: &[&Operation<M::Op>],
    violation: &Violation,
) -> Evidence {
    let (stuck, mut candidates) = match violation {
        Violation::Stuck(stuck) => (*stuck, called_before_return(part, *stuck)),
        Violation::Core(core) => (core[0], core.clone()),
    };
    candidates.retain(|place| *place != stuck);
    // Late operations are relaxed first, so that the core consists of early ones that are close
    // together.
    candidates.sort_unstable_by_key(|place| std::cmp::Reverse(part[*place].interval.call));
    let mut core = match violation {
        Violation::Stuck(_) => Relaxation::new(model, part, stuck).find_core(candidates),
        Violation::Core(_) => candidates,
    };
    core.push(stuck);
    core.sort_unstable_by_key(|place| part[*place].interval.call);
    build_evidence(model, part, stuck, &core)
}

/// Reports only the offending operation.
pub(super) fn summarize<M: Model>(
    model: &M,
    part: &[&Operation<M::Op>],
    violation: &Violation,
) -> Evidence {
    let stuck = match violation {
        Violation::Stuck(stuck) => *stuck,
        Violation::Core(core) => core[0],
    };
    let Operation { id, op, .. } = part[stuck];
    let text = model.describe(op);
    Evidence {
        anomaly: ANOMALY.into(),
        sentence: format!("{id} ({text}) has no legal place in the order."),
        operations: vec![Shown {
            id: *id,
            text,
            offending: true,
        }],
        edges: Vec::new(),
    }
}

/// Returns the operations called before the return of `stuck`. Later ones cannot explain why the
/// search got stuck.
fn called_before_return<O>(part: &[&Operation<O>], stuck: usize) -> Vec<usize> {
    let end = part[stuck].interval.ret;
    (0..part.len())
        .filter(|place| part[*place].interval.call < end)
        .collect()
}

struct Relaxation<'m, M: Model> {
    model: &'m M,
    /// Operations called before the return of the stuck one, with their positions in the part. Some
    /// are already relaxed.
    operations: Vec<(usize, Operation<M::Op>)>,
    steps_left: u64,
}

impl<'m, M: Model> Relaxation<'m, M> {
    fn new(model: &'m M, part: &[&Operation<M::Op>], stuck: usize) -> Self {
        // Operations that return later may depend on calls outside this set. A read, for example,
        // may return a value whose write was called after `end`.
        let end = part[stuck].interval.ret;
        let operations = called_before_return(part, stuck)
            .into_iter()
            .map(|place| {
                let mut operation = part[place].clone();
                if operation.interval.ret > end {
                    relax(&mut operation);
                }
                (place, operation)
            })
            .collect();
        Self {
            model,
            operations,
            steps_left: STEPS_MAX,
        }
    }

    /// Relaxes as many operations as possible and returns the others.
    ///
    /// Tries halves first, then quarters and so on, as in delta debugging (Zeller 1999). Operations
    /// that the budget does not reach are kept.
    fn find_core(mut self, mut candidates: Vec<usize>) -> Vec<usize> {
        candidates.retain(|place| !self.operation(*place).unknown);
        let mut size = candidates.len().div_ceil(2);
        while size > 0 {
            let mut kept = Vec::new();
            for group in candidates.chunks(size) {
                if self.steps_left == 0 || !self.try_relax(group) {
                    kept.extend_from_slice(group);
                }
            }
            candidates = kept;
            size = if size == 1 || self.steps_left == 0 {
                0
            } else {
                size.div_ceil(2)
            };
        }
        candidates
    }

    /// Relaxes a group. Restores it and returns `false` if the part is no longer provably illegal.
    fn try_relax(&mut self, group: &[usize]) -> bool {
        let certain: Vec<_> = group
            .iter()
            .map(|place| self.operation(*place).clone())
            .collect();
        for place in group {
            relax(self.operation(*place));
        }
        // A read that may never have happened constrains nothing.
        let says_something = |operation: &&Operation<M::Op>| {
            !(operation.unknown && self.model.is_read(&operation.op))
        };
        let operations = self.operations.iter().map(|(_, operation)| operation);
        let part: Vec<_> = operations.filter(says_something).collect();
        let steps = STEPS_PER_ATTEMPT_MAX.min(self.steps_left);
        let (illegal, taken) = is_illegal(self.model, &part, steps);
        let looked_at = self.operations.len() as u64;
        self.steps_left = self.steps_left.saturating_sub(taken.max(looked_at));
        if !illegal {
            for (place, operation) in group.iter().zip(certain) {
                *self.operation(*place) = operation;
            }
        }
        illegal
    }

    /// Returns the operation at a position of the part. The operations are sorted by position.
    fn operation(&mut self, place: usize) -> &mut Operation<M::Op> {
        let index = self.operations.partition_point(|(known, _)| *known < place);
        &mut self.operations[index].1
    }
}

fn relax<O>(operation: &mut Operation<O>) {
    operation.unknown = true;
    operation.interval.ret = Interval::NEVER;
}

fn build_evidence<M: Model>(
    model: &M,
    part: &[&Operation<M::Op>],
    stuck: usize,
    core: &[usize],
) -> Evidence {
    let mut shown: Vec<_> = core
        .iter()
        .copied()
        .filter(|place| *place != stuck)
        .collect();
    shown.drain(..shown.len().saturating_sub(OPERATIONS_SHOWN_MAX - 1));
    shown.push(stuck);
    shown.sort_unstable_by_key(|place| part[*place].interval.call);
    let operations = shown.iter().map(|place| {
        let operation = part[*place];
        Shown {
            id: operation.id,
            text: model.describe(&operation.op),
            offending: *place == stuck,
        }
    });
    let called = called_before_return(part, stuck);
    let in_core: HashSet<_> = core.iter().collect();
    let others = called
        .iter()
        .filter(|place| !in_core.contains(place))
        .count();
    let offending = part[stuck];
    let whatever = match others {
        0 => String::new(),
        1 => ", whatever the 1 other operation did".into(),
        _ => format!(", whatever the {others} other operations did"),
    };
    let besides = match core.len() {
        count if count > OPERATIONS_SHOWN_MAX => format!(
            "it contradicts {}, of which the latest are shown",
            format_count(count - 1)
        ),
        1 => "its result is impossible at every moment between its call and its return".into(),
        count => format!("it contradicts {}", format_count(count - 1)),
    };
    Evidence {
        anomaly: ANOMALY.into(),
        sentence: format!(
            "{} ({}) has no legal place in the order: {besides}{whatever}.",
            offending.id,
            model.describe(&offending.op),
        ),
        operations: operations.collect(),
        edges: real_time_edges(&shown.iter().map(|place| part[*place]).collect::<Vec<_>>()),
    }
}

fn format_count(count: usize) -> String {
    if count == 1 {
        "1 earlier or concurrent operation".into()
    } else {
        format!("{count} earlier or concurrent operations")
    }
}

/// Returns the real-time order of the operations, without edges implied by others.
fn real_time_edges<O>(operations: &[&Operation<O>]) -> Vec<Edge> {
    if operations.len() > OPERATIONS_WITH_EDGES_MAX {
        return Vec::new();
    }
    let edge = |from: OperationId, to: OperationId| Edge {
        from,
        to,
        kind: "realtime",
        reason: format!("{from} returned before {to} was called"),
    };
    let mut edges = Vec::new();
    for from in operations {
        for to in operations {
            let follows = operations.iter().any(|between| {
                from.interval.ret < between.interval.call && between.interval.ret < to.interval.call
            });
            if from.interval.ret < to.interval.call && !follows {
                edges.push(edge(from.id, to.id));
            }
        }
    }
    edges
}
