//! The search for a legal order of the operations.
//!
//! The search processes calls and returns in order. An operation takes effect *just in time*: at
//! its own return, or before another return that depends on it (Lowe 2017). A *configuration*
//! consists of the state, the open operations that have taken effect, and the unknown operations
//! used so far. Visited configurations are remembered and never searched again (Wing and Gong 1993,
//! with Lowe's memoisation).
//!
//! Four rules reduce the search without losing a legal order:
//!
//! - **Reads take effect immediately.** A read takes effect as soon as the state allows it, since
//!   it could be moved there in any legal order. This does not apply to writes that leave the state
//!   unchanged: they may be needed later, when they do change it.
//! - **Unknown operations must be observed.** An unknown operation is used only directly before an
//!   operation whose result depends on it. Otherwise it could be omitted.
//! - **Fewer unknown operations are better.** A configuration is dropped if an otherwise equal one
//!   used a subset of its unknown operations.
//! - **Ranks are respected.** If the history records an order of operations, no other order is
//!   tried.
//!
//! Tests: `checker-tests/tests/it/linearizability`, against a brute-force oracle.

use foldhash::fast::FixedState;
use hashbrown::{HashMap, hash_map::Entry};

use super::{
    automaton::{Automaton, Class, ILLEGAL, INITIAL, State},
    bit_set::BitSet,
    model::{Model, Rank},
    schedule::{Event, Index, Schedule, UnknownGroup},
};

/// Marks a slot without an open operation.
const FREE_SLOT: Index = Index::MAX;

/// The state of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// A legal order exists.
    Legal,
    /// No legal order exists. Holds the operation whose return stopped the longest attempt.
    Illegal(Index),
    /// The budget is used up. The search can continue.
    Paused,
}

/// The part of the past that affects the future.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Configuration<const N: usize> {
    state: State,
    /// Slots of open operations that have taken effect.
    linearized: BitSet<N>,
    /// Slots of unknown operations that have taken effect.
    used: BitSet<N>,
}

/// A branch of the search that has not been explored.
#[derive(Debug, Clone, Copy)]
struct Attempt<const N: usize> {
    /// Index of the next event.
    next_event: usize,
    configuration: Configuration<N>,
    /// The state before the last operation, if that was an unknown one that no other operation has
    /// observed.
    unseen: Option<State>,
    /// Whether the next event is a return whose operation must now take effect after others. The
    /// direct way has been tried.
    others_first: bool,
}

/// A search through one part of a history, with `64 * N` slots for operations of either kind.
pub(super) struct Search<'m, M: Model, const N: usize> {
    automaton: Automaton<'m, M>,
    schedule: Schedule,
    /// Index of the next event. `open` and `called` describe the moment before it.
    next_event: usize,
    /// The open operation in each slot.
    open: Vec<Index>,
    /// The number of called operations in each unknown group.
    called: Vec<usize>,
    /// Branches to explore, the next one last.
    stack: Vec<Attempt<N>>,
    visited: Visited<N>,
    /// The latest return at which an operation had to take effect, with that operation.
    deepest: Option<(usize, Index)>,
}

impl<'m, M: Model, const N: usize> Search<'m, M, N> {
    /// Creates a search. `N` must be at least [`Schedule::words`].
    pub(super) fn new(automaton: Automaton<'m, M>, schedule: Schedule) -> Self {
        let start = Attempt {
            next_event: 0,
            configuration: Configuration {
                state: INITIAL,
                linearized: BitSet::EMPTY,
                used: BitSet::EMPTY,
            },
            unseen: None,
            others_first: false,
        };
        Self {
            open: vec![FREE_SLOT; schedule.slots],
            called: vec![0; schedule.unknown_groups.len()],
            next_event: 0,
            stack: vec![start],
            visited: Visited::default(),
            deepest: None,
            automaton,
            schedule,
        }
    }

    /// Returns the number of transitions requested so far.
    pub(super) fn steps(&self) -> u64 {
        self.automaton.steps()
    }

    /// Returns the approximate memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.automaton.bytes() + self.visited.bytes() + self.stack.len() * size_of::<Attempt<N>>()
    }

    /// Searches until a decision, or until about `steps` more transitions or `bytes` of memory are
    /// used.
    pub(super) fn run(&mut self, steps: u64, bytes: usize) -> Progress {
        let end = self.steps().saturating_add(steps);
        while let Some(attempt) = self.stack.pop() {
            if self.steps() >= end || self.bytes() > bytes {
                self.stack.push(attempt);
                return Progress::Paused;
            }
            self.rewind(attempt.next_event);
            if attempt.others_first {
                self.try_others_first(attempt);
            } else if self.follow(attempt, end) {
                return Progress::Legal;
            }
        }
        match self.deepest {
            Some((_, index)) => Progress::Illegal(index),
            None => Progress::Legal,
        }
    }

    /// Reverts calls and returns back to event `at`.
    fn rewind(&mut self, at: usize) {
        while self.next_event > at {
            self.next_event -= 1;
            match self.schedule.events[self.next_event] {
                Event::Call(index) => {
                    let slot = self.slot(index);
                    self.open[slot] = FREE_SLOT;
                }
                Event::Return(index) => {
                    let slot = self.slot(index);
                    self.open[slot] = index;
                }
                Event::CallUnknown(group) => self.called[group as usize] -= 1,
            }
        }
    }

    /// Follows a branch to its end and pushes alternatives on the stack. Returns whether it passed
    /// all events.
    fn follow(&mut self, attempt: Attempt<N>, end: u64) -> bool {
        let Attempt {
            mut configuration,
            mut unseen,
            ..
        } = attempt;
        while let Some(event) = self.schedule.events.get(self.next_event).copied() {
            match event {
                Event::Call(index) => self.call(index, &mut configuration),
                Event::CallUnknown(group) => self.called[group as usize] += 1,
                Event::Return(index) => {
                    let slot = self.slot(index);
                    if !configuration.linearized.contains(slot) {
                        let attempt = Attempt {
                            next_event: self.next_event,
                            configuration,
                            unseen,
                            others_first: false,
                        };
                        if self.steps() >= end {
                            self.stack.push(attempt);
                            return false;
                        }
                        let Some(next) = self.linearize_returning(attempt, index) else {
                            return false;
                        };
                        configuration = next;
                        unseen = None;
                    }
                    configuration.linearized.remove(slot);
                    self.open[slot] = FREE_SLOT;
                }
            }
            self.next_event += 1;
        }
        true
    }

    fn call(&mut self, index: Index, configuration: &mut Configuration<N>) {
        let slot = self.slot(index);
        self.open[slot] = index;
        if self.is_enabled_read(index, configuration.state) {
            configuration.linearized.insert(slot);
        }
    }

    /// Lets the returning operation take effect now, and pushes the alternative that others precede
    /// it. Returns `None` if that is illegal or leads to a visited configuration.
    fn linearize_returning(
        &mut self,
        attempt: Attempt<N>,
        index: Index,
    ) -> Option<Configuration<N>> {
        if self.deepest.is_none_or(|(at, _)| at < self.next_event) {
            self.deepest = Some((self.next_event, index));
        }
        self.stack.push(Attempt {
            others_first: true,
            ..attempt
        });
        let reached = self.linearize(&attempt, index)?;
        self.visited
            .insert(VisitPoint::After(self.next_event), &reached)
            .then_some(reached)
    }

    /// Tries every other operation that may take effect before the returning one.
    fn try_others_first(&mut self, attempt: Attempt<N>) {
        for group in (0..self.schedule.unknown_groups.len()).rev() {
            if let Some((configuration, unseen)) = self.linearize_unknown(&attempt, group) {
                self.push_unvisited(attempt.next_event, configuration, unseen);
            }
        }
        for slot in (0..self.open.len()).rev() {
            let index = self.open[slot];
            if index != FREE_SLOT
                && self.schedule.events[attempt.next_event] != Event::Return(index)
                && !attempt.configuration.linearized.contains(slot)
                && let Some(configuration) = self.linearize(&attempt, index)
            {
                self.push_unvisited(attempt.next_event, configuration, None);
            }
        }
    }

    fn push_unvisited(
        &mut self,
        at: usize,
        configuration: Configuration<N>,
        unseen: Option<State>,
    ) {
        if self
            .visited
            .insert(VisitPoint::Before(at, unseen), &configuration)
        {
            self.stack.push(Attempt {
                next_event: at,
                configuration,
                unseen,
                others_first: false,
            });
        }
    }

    /// Lets an open operation take effect, followed by all reads that this enables.
    fn linearize(&mut self, attempt: &Attempt<N>, index: Index) -> Option<Configuration<N>> {
        let mut configuration = attempt.configuration;
        if self.is_out_of_order(&configuration, index) {
            return None;
        }
        let class = self.schedule.class[index as usize];
        configuration.state = self.step(attempt, class)?;
        configuration.linearized.insert(self.slot(index));
        self.linearize_reads(&mut configuration);
        Some(configuration)
    }

    /// Lets the next operation of an unknown group take effect, if it changes the state. Also
    /// returns the previous state, unless a read has observed the change.
    fn linearize_unknown(
        &mut self,
        attempt: &Attempt<N>,
        group: usize,
    ) -> Option<(Configuration<N>, Option<State>)> {
        let mut configuration = attempt.configuration;
        let before = configuration.state;
        let UnknownGroup {
            class, first_slot, ..
        } = self.schedule.unknown_groups[group];
        let mut slots = first_slot..first_slot + self.called[group];
        let slot = slots.find(|slot| !configuration.used.contains(*slot))?;
        configuration.state = self.step(attempt, class).filter(|state| *state != before)?;
        configuration.used.insert(slot);
        let linearized = configuration.linearized;
        self.linearize_reads(&mut configuration);
        let unseen = (configuration.linearized == linearized).then_some(before);
        Some((configuration, unseen))
    }

    /// Returns the state after `class`, if it is legal and observes a pending unknown operation.
    fn step(&mut self, attempt: &Attempt<N>, class: Class) -> Option<State> {
        let state = self.automaton.step(attempt.configuration.state, class);
        let is_blind = attempt
            .unseen
            .is_some_and(|earlier| self.automaton.step(earlier, class) == state);
        (state != ILLEGAL && !is_blind).then_some(state)
    }

    /// Lets all enabled reads take effect.
    fn linearize_reads(&mut self, configuration: &mut Configuration<N>) {
        for slot in 0..self.open.len() {
            let index = self.open[slot];
            if index != FREE_SLOT
                && !configuration.linearized.contains(slot)
                && self.is_enabled_read(index, configuration.state)
            {
                configuration.linearized.insert(slot);
            }
        }
    }

    /// Returns whether `index` is a read that `state` allows. Reads that still change the state, by
    /// revealing a version, do not count.
    fn is_enabled_read(&mut self, index: Index, state: State) -> bool {
        self.schedule.is_read[index as usize] && {
            let class = self.schedule.class[index as usize];
            self.automaton.step(state, class) == state
        }
    }

    /// Returns whether an open operation with a lower rank has not taken effect yet.
    fn is_out_of_order(&self, configuration: &Configuration<N>, index: Index) -> bool {
        let Some(rank) = self.rank(index) else {
            return false;
        };
        let mut waiting = (0..self.open.len()).filter(|slot| {
            self.open[*slot] != FREE_SLOT && !configuration.linearized.contains(*slot)
        });
        waiting.any(|slot| self.rank(self.open[slot]).is_some_and(|other| other < rank))
    }

    fn rank(&self, index: Index) -> Option<Rank> {
        self.schedule.rank.get(index as usize).copied().flatten()
    }

    fn slot(&self, index: Index) -> usize {
        self.schedule.slot[index as usize] as usize
    }
}

/// The point at which a configuration was reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum VisitPoint {
    /// After the return with this event index.
    After(usize),
    /// Before that return, with the state before an unobserved unknown operation.
    Before(usize, Option<State>),
}

/// The configurations reached so far, with the sets of unknown operations that they used.
struct Visited<const N: usize> {
    /// For each point, state and set of linearized operations: the first entry of a linked list in
    /// `sets`.
    first: HashMap<(VisitPoint, State, BitSet<N>), usize, FixedState>,
    sets: Vec<(BitSet<N>, Option<usize>)>,
}

impl<const N: usize> Default for Visited<N> {
    fn default() -> Self {
        Self {
            first: HashMap::default(),
            sets: Vec::new(),
        }
    }
}

impl<const N: usize> Visited<N> {
    /// Adds a configuration. Returns `false` if it, or one that used fewer unknown operations, is
    /// known.
    fn insert(&mut self, place: VisitPoint, configuration: &Configuration<N>) -> bool {
        let new = self.sets.len();
        let next = match self
            .first
            .entry((place, configuration.state, configuration.linearized))
        {
            Entry::Vacant(entry) => {
                entry.insert(new);
                None
            }
            Entry::Occupied(mut entry) => {
                let mut known = Some(*entry.get());
                while let Some((used, next)) = known.map(|known| self.sets[known]) {
                    if used.is_subset(&configuration.used) {
                        return false;
                    }
                    known = next;
                }
                Some(entry.insert(new))
            }
        };
        self.sets.push((configuration.used, next));
        true
    }

    fn bytes(&self) -> usize {
        self.first.capacity()
            * (size_of::<(VisitPoint, State, BitSet<N>)>() + size_of::<usize>() + 1)
            + self.sets.capacity() * size_of::<(BitSet<N>, Option<usize>)>()
    }
}
