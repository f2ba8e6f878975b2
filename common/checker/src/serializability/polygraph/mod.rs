//! Searches for an order of writes without versions. The problem is a polygraph (Papadimitriou
//! 1979), solved as in Cobra (Tan et al., OSDI 2020).
//!
//! First, `greedy` executes the transactions serially and delays overwrites until all reads are
//! done. This finds a witness for most legal histories in nearly linear time.
//!
//! Otherwise, [`solve`] treats each pair of writes of a key and the source of each uncertain read
//! as a constraint with several alternatives. It maintains the transitive closure of all decisions
//! and propagates constraints that have one alternative left. Then it tries alternatives and
//! backtracks. The search is complete, but exponential in the worst case.

mod closure;
mod greedy;

use std::cmp::Reverse;
use std::time::Instant;

use closure::Closure;
pub(super) use greedy::greedy;

use super::Options;
use super::graph::{EdgeKind, Graph, GraphEdge, Label, index};
use super::slots::{NONE, Read, Slots, UncertainRead};

/// Maximum number of constraints. The search does not start with more.
const CONSTRAINTS_MAX: usize = 8_000_000;

/// The input of a search.
pub(super) struct Problem<'a> {
    /// The known dependencies, without cycles.
    pub(super) graph: &'a Graph,
    /// The priority of each transaction. Lower values are tried first.
    pub(super) priorities: &'a [u64],
    pub(super) slots: &'a Slots,
    /// The reads with a known source, grouped by transaction.
    pub(super) reads: &'a [Read],
    pub(super) uncertain_reads: &'a [UncertainRead],
    /// For each transaction the keys and slots that it wrote.
    pub(super) writes: Vec<Vec<(u32, u32)>>,
}

/// The result of a search.
#[derive(Debug)]
pub(super) enum Solution {
    /// All nodes in an order that satisfies every constraint.
    Order(Vec<u32>),
    /// Inferred edges that close a cycle.
    Cycle(Vec<GraphEdge>),
    /// No order exists. Holds transactions whose order was tried.
    NoOrder(Vec<u32>),
    /// A limit was reached. Holds the reason.
    LimitReached(String),
}

/// A constraint with several alternatives.
#[derive(Debug, Clone, Copy)]
enum Constraint {
    /// Either of two writes of a key came first.
    WriteOrder { key: u32, one: u32, two: u32 },
    /// An uncertain read has one of several sources. Holds its index.
    ReadSource(u32),
}

/// The result of propagating all constraints.
enum Propagation {
    Complete,
    Undecided,
    /// This constraint has no alternative left.
    Conflict(usize),
    TimedOut,
}

/// A decision to which the search can backtrack.
struct Branch {
    constraint: usize,
    alternative: usize,
    undo: usize,
    decided: usize,
}

struct Solver<'a> {
    problem: &'a Problem<'a>,
    readers: Vec<Vec<u32>>,
    constraints: Vec<Constraint>,
    is_decided: Vec<bool>,
    /// Decided constraints, in the order of the decisions.
    decided: Vec<usize>,
    closure: Closure,
    rank: Vec<u32>,
    /// Edges inferred before the first branch.
    inferred: Vec<GraphEdge>,
    steps: u64,
    deadline: Option<Instant>,
    undo_max: usize,
}

/// Searches for an order of the writes.
pub(super) fn solve(problem: &Problem<'_>, options: &Options) -> Solution {
    let bytes = (problem.graph.nodes() as usize).div_ceil(64) * 8 * problem.graph.nodes() as usize;
    if bytes > options.memory_limit {
        return Solution::LimitReached(format!(
            "the order of the writes is not recorded, and a search for it would take {bytes} bytes"
        ));
    }
    let Some(constraints) = build_constraints(problem) else {
        return Solution::LimitReached(format!(
            "the search cannot order more than {CONSTRAINTS_MAX} pairs of writes"
        ));
    };
    let Some(topological) = problem.graph.topological_order() else {
        return Solution::Cycle(Vec::new());
    };
    let mut rank = vec![0; problem.graph.nodes() as usize];
    for (place, &node) in topological.iter().enumerate() {
        rank[node as usize] = index(place);
    }
    let mut readers = vec![Vec::new(); problem.slots.len()];
    for read in problem.reads {
        readers[read.slot as usize].push(read.transaction);
    }
    let solver = Solver {
        problem,
        readers,
        is_decided: vec![false; constraints.len()],
        constraints,
        decided: Vec::new(),
        closure: Closure::new(problem.graph, &topological),
        rank,
        inferred: Vec::new(),
        steps: 0,
        // The time limit is on real time, so the deadline uses the clock.
        deadline: options.time_limit.map(|limit| Instant::now() + limit),
        undo_max: options.memory_limit.saturating_sub(bytes)
            / (bytes / problem.graph.nodes().max(1) as usize + 32),
    };
    solver.search()
}

/// Builds the constraints, write orders first. Returns `None` if there are too many.
fn build_constraints(problem: &Problem<'_>) -> Option<Vec<Constraint>> {
    let mut constraints = Vec::new();
    for key in 0..problem.slots.keys() {
        for two in problem.slots.unordered(key) {
            for one in problem.slots.states_of(key).start..two {
                constraints.push(Constraint::WriteOrder { key, one, two });
            }
            if constraints.len() > CONSTRAINTS_MAX {
                return None;
            }
        }
    }
    let certain = problem
        .uncertain_reads
        .iter()
        .enumerate()
        .filter(|(_, read)| {
            // If a source may never have happened, the read constrains nothing.
            !read.slots.contains(&NONE)
        });
    constraints.extend(certain.map(|(read, _)| Constraint::ReadSource(index(read))));
    Some(constraints)
}

impl Solver<'_> {
    fn search(mut self) -> Solution {
        let mut branches: Vec<Branch> = Vec::new();
        let mut tried = Vec::new();
        loop {
            match self.propagate() {
                Propagation::Complete => return Solution::Order(self.topological_order()),
                Propagation::TimedOut => {
                    let reason =
                        "the time limit was reached during the search for an order of writes";
                    return Solution::LimitReached(reason.to_owned());
                }
                Propagation::Undecided => {
                    let constraint = self.first_undecided();
                    tried.push(constraint);
                    branches.push(Branch {
                        constraint,
                        alternative: 0,
                        undo: self.closure.undo.len(),
                        decided: self.decided.len(),
                    });
                    self.closure.records_undo = true;
                }
                Propagation::Conflict(constraint) if branches.is_empty() => {
                    let mut inferred = std::mem::take(&mut self.inferred);
                    inferred.extend(self.edges(constraint, self.most_plausible(constraint)));
                    return Solution::Cycle(inferred);
                }
                Propagation::Conflict(_) => {}
            }
            if self.closure.undo.len() > self.undo_max {
                return Solution::LimitReached(
                    "the search for an order of the writes needs more memory".to_owned(),
                );
            }
            if !self.backtrack(&mut branches) {
                return Solution::NoOrder(self.writers_of(&tried));
            }
        }
    }

    /// Tries the next alternative of the latest branch that has one. Returns `false` if none is
    /// left.
    fn backtrack(&mut self, branches: &mut Vec<Branch>) -> bool {
        while let Some(branch) = branches.last_mut() {
            self.closure.undo_to(branch.undo);
            for constraint in self.decided.drain(branch.decided..) {
                self.is_decided[constraint] = false;
            }
            let (constraint, alternative) = (branch.constraint, branch.alternative);
            branch.alternative += 1;
            if alternative >= self.alternative_count(constraint) {
                branches.pop();
                continue;
            }
            if self.decide(constraint, self.preferred(constraint, alternative)) {
                return true;
            }
        }
        false
    }

    /// Orders the alternatives so that the current topological order is tried first.
    fn preferred(&self, constraint: usize, alternative: usize) -> usize {
        match self.constraints[constraint] {
            Constraint::WriteOrder { one, two, .. } => {
                let rank = |slot| {
                    self.problem
                        .slots
                        .writer(slot)
                        .map(|node| self.rank[node as usize])
                };
                if rank(one) <= rank(two) {
                    alternative
                } else {
                    1 - alternative
                }
            }
            Constraint::ReadSource(_) => alternative,
        }
    }

    /// Returns the alternative whose cycle explains a conflict best. For a read that is the latest
    /// source that can precede it: the cycle then shows the write that the read has missed.
    fn most_plausible(&self, constraint: usize) -> usize {
        let Constraint::ReadSource(read) = self.constraints[constraint] else {
            return 0;
        };
        let read = &self.problem.uncertain_reads[read as usize];
        let writers = read
            .slots
            .iter()
            .map(|&slot| self.problem.slots.writer(slot));
        let earlier = writers.enumerate().filter(|(_, writer)| {
            writer.is_none_or(|writer| !self.closure.reaches(read.transaction, writer))
        });
        let latest = earlier.reduce(|best, next| match (best.1, next.1) {
            (None, _) => next,
            (Some(one), Some(two)) if self.closure.reaches(one, two) => next,
            _ => best,
        });
        latest.map_or(0, |(alternative, _)| alternative)
    }

    fn first_undecided(&self) -> usize {
        self.is_decided
            .iter()
            .position(|decided| !decided)
            .unwrap_or(0)
    }

    fn alternative_count(&self, constraint: usize) -> usize {
        match self.constraints[constraint] {
            Constraint::WriteOrder { .. } => 2,
            Constraint::ReadSource(read) => self.problem.uncertain_reads[read as usize].slots.len(),
        }
    }

    /// Returns the edges that an alternative adds.
    fn edges(&self, constraint: usize, alternative: usize) -> Vec<GraphEdge> {
        let mut edges = Vec::new();
        let slots = self.problem.slots;
        match self.constraints[constraint] {
            Constraint::WriteOrder { key, one, two } => {
                let (first, second) = if alternative == 0 {
                    (one, two)
                } else {
                    (two, one)
                };
                let (Some(from), Some(to)) = (slots.writer(first), slots.writer(second)) else {
                    return edges;
                };
                edges.push(inferred_edge(from, to, EdgeKind::Ww, key));
                let readers = self.readers[first as usize]
                    .iter()
                    .filter(|&&reader| reader != to);
                edges.extend(readers.map(|&reader| inferred_edge(reader, to, EdgeKind::Rw, key)));
            }
            Constraint::ReadSource(read) => {
                let UncertainRead {
                    transaction,
                    key,
                    ref slots,
                } = self.problem.uncertain_reads[read as usize];
                let source = slots[alternative];
                let writer = self.problem.slots.writer(source);
                edges.extend(
                    writer.map(|writer| inferred_edge(writer, transaction, EdgeKind::Wr, key)),
                );
                let later = self
                    .problem
                    .slots
                    .states_of(key)
                    .filter_map(|slot| self.problem.slots.writer(slot));
                let later = later.filter(|&other| {
                    other != transaction
                        && writer.is_none_or(|writer| self.closure.reaches(writer, other))
                });
                edges.extend(
                    later.map(|other| inferred_edge(transaction, other, EdgeKind::Rw, key)),
                );
            }
        }
        edges
    }

    /// Returns whether an uncertain read must wait until the writes of its key are ordered.
    fn must_wait(&self, constraint: usize, pairs_are_decided: bool) -> bool {
        match self.constraints[constraint] {
            Constraint::WriteOrder { .. } => false,
            Constraint::ReadSource(read) => {
                let key = self.problem.uncertain_reads[read as usize].key;
                !pairs_are_decided && !self.problem.slots.unordered(key).is_empty()
            }
        }
    }

    fn is_feasible(&self, edges: &[GraphEdge]) -> bool {
        edges
            .iter()
            .all(|edge| edge.from != edge.to && !self.closure.reaches(edge.to, edge.from))
    }

    /// Decides on an alternative. Returns `false` if it closes a cycle.
    fn decide(&mut self, constraint: usize, alternative: usize) -> bool {
        self.is_decided[constraint] = true;
        self.decided.push(constraint);
        let edges = self.edges(constraint, alternative);
        let fits = edges
            .iter()
            .all(|edge| self.closure.add(edge.from, edge.to));
        if !self.closure.records_undo {
            self.inferred.extend(edges);
        }
        fits
    }

    /// Decides constraints with one alternative left, until nothing changes.
    fn propagate(&mut self) -> Propagation {
        loop {
            let mut changed = false;
            let mut left = false;
            let pairs =
                |constraint: &Constraint| matches!(constraint, Constraint::WriteOrder { .. });
            let undecided_pairs = self.constraints.iter().zip(&self.is_decided);
            let mut pairs_are_decided = !undecided_pairs
                .clone()
                .any(|(constraint, &decided)| pairs(constraint) && !decided);
            for constraint in 0..self.constraints.len() {
                if self.is_decided[constraint] {
                    continue;
                }
                self.steps += 1;
                if self.steps.is_multiple_of(256)
                    && self.deadline.is_some_and(|at| Instant::now() > at)
                {
                    return Propagation::TimedOut;
                }
                if self.must_wait(constraint, pairs_are_decided) {
                    left = true;
                    continue;
                }
                let mut feasible = (0..self.alternative_count(constraint))
                    .filter(|&alternative| self.is_feasible(&self.edges(constraint, alternative)));
                match (feasible.next(), feasible.next()) {
                    (None, _) => return Propagation::Conflict(constraint),
                    (Some(only), None) => {
                        if !self.decide(constraint, only) {
                            return Propagation::Conflict(constraint);
                        }
                        changed = true;
                    }
                    (Some(_), Some(_)) => {
                        left = true;
                        pairs_are_decided &= !pairs(&self.constraints[constraint]);
                    }
                }
            }
            match (left, changed) {
                (false, _) => return Propagation::Complete,
                (true, false) => {
                    return self
                        .find_conflict()
                        .map_or(Propagation::Undecided, Propagation::Conflict);
                }
                (true, true) => {}
            }
        }
    }

    /// Finds an uncertain read without a possible source, whatever is decided later. Finding it
    /// only after its key is ordered would mean trying every order of all other writes first.
    fn find_conflict(&self) -> Option<usize> {
        (0..self.constraints.len()).find(|&constraint| {
            !self.is_decided[constraint]
                && !(0..self.alternative_count(constraint))
                    .any(|alternative| self.is_feasible(&self.edges(constraint, alternative)))
        })
    }

    /// Returns all nodes in an order that agrees with the closure.
    fn topological_order(&self) -> Vec<u32> {
        let words = self.closure.words;
        let count = |node: u32| -> u32 {
            let start = node as usize * words;
            self.closure.bits[start..start + words]
                .iter()
                .map(|word| word.count_ones())
                .sum()
        };
        // A node reaches more nodes than any of its successors, so sorting by that number is
        // topological.
        let mut order: Vec<u32> = (0..self.problem.graph.nodes()).collect();
        order.sort_by_cached_key(|&node| Reverse(count(node)));
        order
    }

    /// Returns up to twelve transactions whose order was tried.
    fn writers_of(&self, tried: &[usize]) -> Vec<u32> {
        let mut found = Vec::new();
        for &constraint in tried {
            let slots = match self.constraints[constraint] {
                Constraint::WriteOrder { one, two, .. } => vec![one, two],
                Constraint::ReadSource(read) => {
                    self.problem.uncertain_reads[read as usize].slots.clone()
                }
            };
            for writer in slots
                .into_iter()
                .filter_map(|slot| self.problem.slots.writer(slot))
            {
                if !found.contains(&writer) && found.len() < 12 {
                    found.push(writer);
                }
            }
        }
        found
    }
}

fn inferred_edge(from: u32, to: u32, kind: EdgeKind, key: u32) -> GraphEdge {
    let label = Label::new(kind, key).inferred();
    GraphEdge { from, to, label }
}
