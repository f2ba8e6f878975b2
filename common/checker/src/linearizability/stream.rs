//! Checks linearizability while a history is recorded: [`Stream`].
//!
//! The stream runs the same just-in-time search, but breadth-first: after each return it keeps only
//! the configurations that are still possible. Memory is bounded by the open operations and the
//! states of the objects, not by the length of the history. An open operation delays the check of
//! everything called after it, because its result is needed first. Clients with timeouts keep this
//! delay short.
//!
//! The evidence is limited to the offending operation and those open at the same time, because
//! earlier operations are forgotten. Unknown operations stay open forever.
//!
//! Tests: `checker-tests/tests/it/linearizability/stream.rs`; other tests compare it with
//! [`check`](super::check).

use std::collections::{HashMap, VecDeque, hash_map};

use foldhash::fast::FixedState;

use super::{
    bit_set::BitSet,
    evidence::ANOMALY,
    model::{Model, Operation},
};
use crate::{
    evidence::{Evidence, Shown, Verdict},
    history::OperationId,
};

/// Number of 64-bit words for the slots of a part's open operations.
const SLOT_WORDS: usize = 4;

/// Maximum number of different unknown operations in a part.
const UNKNOWN_GROUPS_MAX: usize = 256;

/// Maximum number of configurations of a part.
const CONFIGURATIONS_MAX: usize = 1 << 16;

/// Maximum number of events waiting for the result of an earlier operation.
const WAITING_MAX: usize = 1 << 20;

/// A check of a growing history. Calls and returns must be reported in order.
pub struct Stream<'m, M: Model> {
    model: &'m M,
    parts: HashMap<M::Part, Part<M>, FixedState>,
    waiting: VecDeque<Event>,
    statuses: HashMap<OperationId, OperationStatus<M::Op>, FixedState>,
    /// The final verdict, once there is one.
    verdict: Option<Verdict>,
}

enum Event {
    Call(OperationId),
    Return(OperationId),
}

/// The status of a called operation.
enum OperationStatus<O> {
    Pending,
    Ok(O),
    Failed,
    Unknown(O),
}

impl<'m, M: Model> Stream<'m, M> {
    /// Creates a check that starts with the initial states of the model.
    pub fn new(model: &'m M) -> Self {
        Self {
            model,
            parts: HashMap::default(),
            waiting: VecDeque::new(),
            statuses: HashMap::default(),
            verdict: None,
        }
    }

    /// Checks a recorded history by replaying its events. Unknown outcomes are reported at the end.
    pub fn judge(model: &'m M, history: &[Operation<M::Op>]) -> Verdict {
        let calls = history
            .iter()
            .map(|operation| (operation.interval.call, operation, false));
        let known = history.iter().filter(|operation| !operation.unknown);
        let returns = known.map(|operation| (operation.interval.ret, operation, true));
        let mut events: Vec<_> = calls.chain(returns).collect();
        events.sort_by_key(|(tick, ..)| *tick);
        let mut stream = Self::new(model);
        for (_, operation, is_return) in events {
            if is_return {
                stream.ok(operation.id, operation.op.clone());
            } else {
                stream.call(operation.id);
            }
        }
        for operation in history.iter().filter(|operation| operation.unknown) {
            stream.unknown(operation.id, operation.op.clone());
        }
        stream.finish()
    }

    /// Reports a call.
    pub fn call(&mut self, id: OperationId) {
        self.statuses.insert(id, OperationStatus::Pending);
        self.push(Event::Call(id));
    }

    /// Reports a return: the operation took effect with this result.
    pub fn ok(&mut self, id: OperationId, op: M::Op) {
        self.statuses.insert(id, OperationStatus::Ok(op));
        self.push(Event::Return(id));
    }

    /// Reports that an operation did not take effect.
    pub fn failed(&mut self, id: OperationId) {
        self.statuses.insert(id, OperationStatus::Failed);
        self.advance();
    }

    /// Reports that an operation may take effect at any time after its call, or never.
    pub fn unknown(&mut self, id: OperationId, op: M::Op) {
        self.statuses.insert(id, OperationStatus::Unknown(op));
        self.advance();
    }

    /// Returns the verdict, if no later event can change it.
    pub fn verdict(&self) -> Option<&Verdict> {
        self.verdict.as_ref()
    }

    /// Returns the number of operations and events in memory: open ones, waiting ones, and groups
    /// of equal unknown ones.
    pub fn held(&self) -> usize {
        let parts = self
            .parts
            .values()
            .map(|part| part.open.iter().flatten().count() + part.unknown_groups.len());
        self.waiting.len() + self.statuses.len() + parts.sum::<usize>()
    }

    /// Returns the verdict on the whole history. The verdict is [`Verdict::Unknown`] if an
    /// operation neither returned nor was reported as [`Stream::unknown`].
    pub fn finish(self) -> Verdict {
        let is_open = |event: &Event| match event {
            Event::Call(id) | Event::Return(id) => Verdict::Unknown(format!("{id} never returned")),
        };
        let open = self.waiting.front().map(is_open);
        self.verdict.or(open).unwrap_or(Verdict::Ok)
    }

    fn push(&mut self, event: Event) {
        if self.verdict.is_none() {
            self.waiting.push_back(event);
            self.advance();
            if self.waiting.len() > WAITING_MAX {
                self.end_undecided("too many events wait for an operation that stays open");
            }
        }
    }

    /// Processes events until one needs a result that is not known yet.
    fn advance(&mut self) {
        while let (None, Some(event)) = (&self.verdict, self.waiting.front()) {
            match event {
                Event::Call(id) => match self.statuses.get(id) {
                    Some(OperationStatus::Pending) | None => return,
                    Some(OperationStatus::Failed) => _ = self.statuses.remove(&id.clone()),
                    Some(OperationStatus::Ok(op)) => {
                        let part = part(&mut self.parts, self.model, op);
                        if !part.call(self.model, *id, op.clone()) {
                            self.end_undecided("too many operations are open at the same time");
                        }
                    }
                    Some(OperationStatus::Unknown(_)) => self.call_unknown(*id),
                },
                Event::Return(id) => self.complete(*id),
            }
            self.waiting.pop_front();
        }
        if self.verdict.is_some() {
            self.waiting.clear();
            self.statuses.clear();
            self.parts.clear();
        }
    }

    fn call_unknown(&mut self, id: OperationId) {
        if let Some(OperationStatus::Unknown(op)) = self.statuses.remove(&id) {
            let part = part(&mut self.parts, self.model, &op);
            if !part.call_unknown(op) {
                self.end_undecided("there are too many different unknown operations");
            }
        }
    }

    fn complete(&mut self, id: OperationId) {
        let Some(OperationStatus::Ok(op)) = self.statuses.remove(&id) else {
            return;
        };
        match part(&mut self.parts, self.model, &op).complete(self.model, id) {
            ReturnOutcome::Legal => {}
            ReturnOutcome::Illegal(evidence) => {
                self.verdict = Some(Verdict::Illegal(vec![evidence]));
            }
            ReturnOutcome::LimitReached => {
                self.end_undecided("too many orders are possible at the same time");
            }
        }
    }

    fn end_undecided(&mut self, reason: &str) {
        self.verdict
            .get_or_insert_with(|| Verdict::Unknown(reason.into()));
    }
}

fn part<'p, M: Model>(
    parts: &'p mut HashMap<M::Part, Part<M>, FixedState>,
    model: &M,
    op: &M::Op,
) -> &'p mut Part<M> {
    match parts.entry(model.part(op)) {
        hash_map::Entry::Occupied(entry) => entry.into_mut(),
        hash_map::Entry::Vacant(entry) => entry.insert(Part::new(model)),
    }
}

/// The possible configurations of one part.
struct Part<M: Model> {
    /// The open operation in each slot.
    open: Vec<Option<(OperationId, M::Op)>>,
    /// Different unknown operations, with the number of calls of each.
    unknown_groups: Vec<(M::Op, u32)>,
    configurations: Vec<Configuration<M::State>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Configuration<S> {
    state: S,
    /// Slots of open operations that have taken effect.
    linearized: BitSet<SLOT_WORDS>,
    /// The number of operations used from each unknown group. Missing entries at the end are zero.
    used: Vec<u32>,
    /// The state before the last operation, if that was an unknown one that no other operation has
    /// observed.
    unseen: Option<S>,
}

enum ReturnOutcome {
    Legal,
    Illegal(Evidence),
    LimitReached,
}

impl<M: Model> Part<M> {
    fn new(model: &M) -> Self {
        let start = Configuration {
            state: model.initial(),
            linearized: BitSet::EMPTY,
            used: Vec::new(),
            unseen: None,
        };
        Self {
            open: Vec::new(),
            unknown_groups: Vec::new(),
            configurations: vec![start],
        }
    }

    /// Opens an operation. Returns `false` if no slot is free.
    fn call(&mut self, model: &M, id: OperationId, op: M::Op) -> bool {
        let free = self.open.iter().position(Option::is_none);
        let slot = free.unwrap_or(self.open.len());
        if slot == BitSet::<SLOT_WORDS>::BITS {
            return false;
        }
        for configuration in &mut self.configurations {
            if is_enabled_read(model, &configuration.state, &op) {
                configuration.linearized.insert(slot);
            }
        }
        match free {
            Some(slot) => self.open[slot] = Some((id, op)),
            None => self.open.push(Some((id, op))),
        }
        true
    }

    /// Adds an unknown operation. Returns `false` if there are too many different ones.
    fn call_unknown(&mut self, op: M::Op) -> bool {
        match self
            .unknown_groups
            .iter_mut()
            .find(|(known, _)| *known == op)
        {
            Some((_, called)) => *called += 1,
            None => self.unknown_groups.push((op, 1)),
        }
        self.unknown_groups.len() <= UNKNOWN_GROUPS_MAX
    }

    /// Processes the return of an open operation.
    fn complete(&mut self, model: &M, id: OperationId) -> ReturnOutcome {
        let is_it =
            |open: &Option<(OperationId, M::Op)>| matches!(open, Some((own, _)) if *own == id);
        let Some(slot) = self.open.iter().position(is_it) else {
            return ReturnOutcome::Legal;
        };
        let mut reached = ReachedConfigurations {
            slot,
            linearized: MinimalConfigurations::default(),
            pending: MinimalConfigurations::default(),
        };
        for configuration in std::mem::take(&mut self.configurations) {
            reached.add(configuration);
        }
        let mut next = 0;
        while let Some(configuration) = reached.pending.all.get(next).cloned() {
            self.linearize_next(model, &configuration, &mut reached);
            if reached.pending.all.len() > CONFIGURATIONS_MAX {
                return ReturnOutcome::LimitReached;
            }
            next += 1;
        }
        let mut done = reached.linearized;
        if done.all.is_empty() {
            return ReturnOutcome::Illegal(self.evidence(model, slot));
        }
        for configuration in &mut done.all {
            configuration.linearized.remove(slot);
        }
        self.configurations = done.all;
        self.open[slot] = None;
        ReturnOutcome::Legal
    }

    /// Tries every operation that may take effect next.
    fn linearize_next(
        &self,
        model: &M,
        from: &Configuration<M::State>,
        reached: &mut ReachedConfigurations<M::State>,
    ) {
        for slot in 0..self.open.len() {
            if let Some(after) = self.linearize(model, from, slot) {
                reached.add(after);
            }
        }
        for group in 0..self.unknown_groups.len() {
            if let Some(after) = self.linearize_unknown(model, from, group) {
                reached.add(after);
            }
        }
    }

    fn linearize(
        &self,
        model: &M,
        from: &Configuration<M::State>,
        slot: usize,
    ) -> Option<Configuration<M::State>> {
        let (_, op) = self.open[slot]
            .as_ref()
            .filter(|_| !from.linearized.contains(slot))?;
        if self.is_out_of_order(model, from, op) {
            return None;
        }
        let state = step(model, from, op)?;
        let mut after = Configuration {
            state,
            unseen: None,
            ..from.clone()
        };
        after.linearized.insert(slot);
        self.linearize_reads(model, &mut after);
        Some(after)
    }

    fn linearize_unknown(
        &self,
        model: &M,
        from: &Configuration<M::State>,
        group: usize,
    ) -> Option<Configuration<M::State>> {
        let (op, called) = &self.unknown_groups[group];
        let mut used = from.used.clone();
        if used.len() <= group {
            used.resize(group + 1, 0);
        }
        used[group] += 1;
        if used[group] > *called {
            return None;
        }
        let state = step(model, from, op).filter(|state| *state != from.state)?;
        let mut after = Configuration {
            state,
            used,
            unseen: None,
            ..from.clone()
        };
        self.linearize_reads(model, &mut after);
        if after.linearized == from.linearized {
            after.unseen = Some(from.state.clone());
        }
        Some(after)
    }

    /// Lets all enabled reads take effect.
    fn linearize_reads(&self, model: &M, configuration: &mut Configuration<M::State>) {
        for (slot, open) in self.open.iter().enumerate() {
            if let Some((_, op)) = open
                && is_enabled_read(model, &configuration.state, op)
            {
                configuration.linearized.insert(slot);
            }
        }
    }

    /// Returns whether an open operation with a lower rank has not taken effect yet.
    fn is_out_of_order(&self, model: &M, from: &Configuration<M::State>, op: &M::Op) -> bool {
        let Some(rank) = model.rank(op) else {
            return false;
        };
        self.open.iter().enumerate().any(|(slot, open)| {
            let other = open.as_ref().filter(|_| !from.linearized.contains(slot));
            other
                .and_then(|(_, other)| model.rank(other))
                .is_some_and(|other| other < rank)
        })
    }

    fn evidence(&self, model: &M, stuck: usize) -> Evidence {
        let open = self.open.iter().enumerate();
        let mut operations: Vec<_> = open
            .filter_map(|(slot, open)| open.as_ref().map(|(id, op)| (slot, *id, op)))
            .map(|(slot, id, op)| Shown {
                id,
                text: model.describe(op),
                offending: slot == stuck,
            })
            .collect();
        operations.sort_by_key(|shown| shown.id);
        let offending = operations.iter().find(|shown| shown.offending);
        let what = offending.map_or_else(String::new, |o| format!("{} ({})", o.id, o.text));
        let beside = match operations.len() - 1 {
            0 => String::new(),
            open => format!(", with {open} other operations open"),
        };
        Evidence {
            anomaly: ANOMALY.into(),
            sentence: format!(
                "{what} has no legal place after the operations that returned before it{beside}."
            ),
            operations,
            edges: Vec::new(),
        }
    }
}

/// Returns the state after `op`, if it is legal and observes a pending unknown operation.
fn step<M: Model>(model: &M, from: &Configuration<M::State>, op: &M::Op) -> Option<M::State> {
    let state = model.step(&from.state, op)?;
    let sees = |before: &M::State| model.step(before, op).as_ref() != Some(&state);
    from.unseen.as_ref().is_none_or(sees).then_some(state)
}

fn is_enabled_read<M: Model>(model: &M, state: &M::State, op: &M::Op) -> bool {
    model.is_read(op) && model.step(state, op).as_ref() == Some(state)
}

/// The configurations reached while processing a return.
struct ReachedConfigurations<S> {
    /// Slot of the returning operation.
    slot: usize,
    /// Configurations in which it has taken effect.
    linearized: MinimalConfigurations<S>,
    /// Configurations in which it has not.
    pending: MinimalConfigurations<S>,
}

impl<S: Clone + Eq + std::hash::Hash> ReachedConfigurations<S> {
    fn add(&mut self, configuration: Configuration<S>) {
        if configuration.linearized.contains(self.slot) {
            self.linearized.add(configuration);
        } else {
            self.pending.add(configuration);
        }
    }
}

/// Configurations without those that used more unknown operations than an otherwise equal one.
struct MinimalConfigurations<S> {
    all: Vec<Configuration<S>>,
    by_state: HashMap<(S, BitSet<SLOT_WORDS>, Option<S>), Vec<usize>, FixedState>,
}

impl<S> Default for MinimalConfigurations<S> {
    fn default() -> Self {
        Self {
            all: Vec::new(),
            by_state: HashMap::default(),
        }
    }
}

impl<S: Clone + Eq + std::hash::Hash> MinimalConfigurations<S> {
    fn add(&mut self, configuration: Configuration<S>) {
        let Configuration {
            state,
            linearized,
            unseen,
            used,
        } = &configuration;
        let places = self
            .by_state
            .entry((state.clone(), *linearized, unseen.clone()))
            .or_default();
        if !places
            .iter()
            .any(|place| uses_at_most(&self.all[*place].used, used))
        {
            places.push(self.all.len());
            self.all.push(configuration);
        }
    }
}

fn uses_at_most(one: &[u32], other: &[u32]) -> bool {
    let others = other.iter().copied().chain(std::iter::repeat(0));
    one.iter().zip(others).all(|(one, other)| *one <= other)
}
