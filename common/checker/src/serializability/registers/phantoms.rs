//! Recognizes phantoms among the cycles of a history that was reduced from ranges.
//!
//! A *predicate anti-dependency* leads from a range read to a later insertion or deletion in its
//! range (Adya 1999). A cycle that needs one is a phantom. The overwriting of a value
//! is an ordinary anti-dependency, and so is any write of a key that was also read by its name.

use super::RegisterHistory;
use crate::evidence::Evidence;
use crate::serializability::cycles::Cycle;
use crate::serializability::explain::{self, Explain};
use crate::serializability::graph::{EdgeKind, Graph, GraphEdge};
use crate::serializability::{KeyRange, RangeOp};

/// A predicate anti-dependency.
struct Phantom<'a> {
    range: &'a KeyRange,
    /// Whether the write inserts the key. Otherwise it deletes the key.
    is_insertion: bool,
}

impl<'a> RegisterHistory<'a> {
    /// Creates evidence from a cycle, and names it `phantom` if it is one.
    pub(super) fn explain_cycle(&self, graph: &Graph, cycle: &mut Cycle) -> Evidence {
        for step in &mut cycle.steps {
            if self.phantom(step).is_some() {
                *step = self.ordinary_twin(graph, step).unwrap_or(*step);
            }
        }
        let mut evidence = explain::cycle(self, cycle);
        if cycle.steps.iter().any(|step| self.phantom(step).is_some()) {
            // G2-item is the part of Adya's G2 without predicates.
            let class = cycle.name.replace("-item", "");
            let cause = format!("a range read missed an insertion or a deletion ({class})");
            evidence.sentence = explain::cycle_sentence(self, cycle, &cause);
            "phantom".clone_into(&mut evidence.anomaly);
        }
        evidence
    }

    /// Explains a step if it is a predicate anti-dependency.
    pub(super) fn phantom_reason(&self, step: &GraphEdge) -> Option<String> {
        let phantom = self.phantom(step)?;
        let (from, to, range) = (self.id(step.from), self.id(step.to), phantom.range);
        let key = self.keys.names[step.label.key() as usize];
        Some(if phantom.is_insertion {
            format!("{from} read {range} without {key}, before {to} inserted it")
        } else {
            format!("{from} read {range} with {key}, before {to} deleted it")
        })
    }

    fn phantom(&self, step: &GraphEdge) -> Option<Phantom<'a>> {
        let ops = &self.ranges?[step.from as usize].ops;
        if step.label.kind() != EdgeKind::Rw {
            return None;
        }
        let name = self.keys.names[step.label.key() as usize];
        let (range, entries) = ops.iter().find_map(|op| match op {
            RangeOp::ReadRange { range, entries } if range.contains(name) => {
                Some((range, entries.as_ref()?))
            }
            _ => None,
        })?;
        let was_present = entries.iter().any(|(key, _)| key == name);
        let write = self.write_in_slot(self.own_slot(step.to, step.label.key()))?;
        let is_insertion = !write.value.is_nil();
        (is_insertion != was_present && !self.is_read_by_name(step)).then_some(Phantom {
            range,
            is_insertion,
        })
    }

    /// Finds an ordinary anti-dependency between the same transactions, with which the cycle needs
    /// no range.
    fn ordinary_twin(&self, graph: &Graph, step: &GraphEdge) -> Option<GraphEdge> {
        let leads_there = |node: u32| {
            node == step.to
                || !graph.is_transaction(node)
                    && graph.edges(node).iter().any(|&(to, _)| to == step.to)
        };
        let edges = graph.edges(step.from).iter();
        edges
            .filter(|&&(to, label)| label.kind() == EdgeKind::Rw && leads_there(to))
            .map(|&(_, label)| GraphEdge { label, ..*step })
            .find(|twin| self.is_ordinary(twin))
    }

    /// Returns whether an anti-dependency would exist without the range reads' claim that a key is
    /// present or absent.
    fn is_ordinary(&self, step: &GraphEdge) -> bool {
        let write = self.write_in_slot(self.own_slot(step.to, step.label.key()));
        // A deletion that follows a read of nil changes nothing.
        self.phantom(step).is_none()
            && write.is_some_and(|write| !write.value.is_nil() || self.is_read_by_name(step))
    }

    fn is_read_by_name(&self, step: &GraphEdge) -> bool {
        let name = self.keys.names[step.label.key() as usize];
        let ops = self.ranges.map(|all| &all[step.from as usize].ops);
        ops.into_iter()
            .flatten()
            .any(|op| matches!(op, RangeOp::Read { key, value: Some(_) } if key == name))
    }
}
