//! Searches for an order of the steps that agrees with real time, the events and the specification.
//!
//! This is the search for linearizability of Wing and Gong, with Lowe's memory of the states that were tried. The
//! events keep it small: a step can change a key only as the next event of that key says. An observation happens as
//! soon as it holds, since it cannot be in the way of another step. A write that would change nothing stays pending
//! until its response, since it may still cause an event.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    fmt::Write as _,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    time::Duration,
};

use super::{Event, History, Moment, actions::Action, steps::Step};
use crate::{
    api::{ChangeKind, Key},
    spec::{Now, Store},
};

/// The search gives up after this many states. Most legal histories need a few for each step, but many writes with
/// unknown outcomes can take over 100,000.
const STATES_MAX: usize = 1_000_000;

/// A *guess* is a step with an unknown outcome that happens without an event. Guesses multiply the states, and few
/// histories need one. Before each guess, the search therefore tries other orders of about this many earlier steps.
const GUESS_PENALTY: i64 = 20;

/// A moment after every run.
const NEVER: Moment = Moment {
    time: Duration::from_hours(24),
    tick: 0,
};

/// Finds an order.
///
/// # Errors
///
/// Why the longest partial order cannot go on.
pub(super) fn find_order(steps: &[Step<'_>], history: &History) -> Result<(), String> {
    let search = Search {
        steps,
        history,
        predecessors: predecessors(history),
    };
    let mut first = State {
        store: Store::new(history.environment.limits),
        has_happened: vec![false; history.events.len()],
        begun: 0,
        pending: Vec::new(),
        excused: BTreeSet::new(),
    };
    search.settle(&mut first);
    // The state with the highest score comes next. Among equal scores, the newest state does.
    let mut queue = BTreeMap::from([((0, 0), first.clone())]);
    let (mut tried, mut furthest, mut queued) = (HashSet::new(), first, 0_u64);
    while let Some(((score, _), mut state)) = queue.pop_last() {
        search.settle(&mut state);
        if search.horizon(&state) == NEVER {
            return Ok(());
        }
        let mut hasher = DefaultHasher::new();
        state.hash(&mut hasher);
        if !tried.insert(hasher.finish()) {
            continue;
        }
        if tried.len() > STATES_MAX {
            return Err(format!(
                "the search has given up; so far {}",
                search.explain(&furthest)
            ));
        }
        for (gain, next) in search.successors(&state).into_iter().rev() {
            queued += 1;
            queue.insert((score + gain, queued), next);
        }
        if search.progress(&state) >= search.progress(&furthest) {
            furthest = state;
        }
    }
    Err(search.explain(&furthest))
}

/// For each event, the events that have to happen before it.
fn predecessors(history: &History) -> Vec<Vec<usize>> {
    let (mut last_of_key, mut last_write) = (BTreeMap::<&Key, usize>::new(), None);
    let of_event = |(index, event): (usize, _)| {
        let mut earlier: Vec<_> = Event::keys(event)
            .filter_map(|key| last_of_key.insert(key, index))
            .collect();
        // A key is gone for reads before the event of its expiry.
        if !history.environment.is_cluster && event.changes[0].kind != ChangeKind::Expire {
            earlier.extend(last_write.replace(index));
        }
        earlier.dedup();
        earlier
    };
    history.events.iter().enumerate().map(of_event).collect()
}

/// A partial order of the steps.
#[derive(Clone, Hash)]
struct State {
    store: Store,
    /// For each event, whether it has happened.
    has_happened: Vec<bool>,
    /// The number of steps that have begun.
    begun: usize,
    /// The indexes of the steps that have begun, and have not happened yet.
    pending: Vec<usize>,
    /// The pending steps that could have happened without a change. They need not happen any more.
    excused: BTreeSet<usize>,
}

struct Search<'a> {
    steps: &'a [Step<'a>],
    history: &'a History,
    predecessors: Vec<Vec<usize>>,
}

impl Search<'_> {
    /// The moment by which the next step or event must happen: the first response or event that is not explained yet.
    fn horizon(&self, state: &State) -> Moment {
        let responses = state
            .pending
            .iter()
            .filter_map(|step| self.steps[*step].completed);
        let event = state
            .has_happened
            .iter()
            .position(|has_happened| !has_happened);
        responses
            .chain(event.map(|event| self.history.events[event].arrived))
            .min()
            .unwrap_or(NEVER)
    }

    fn progress(&self, state: &State) -> (Moment, usize) {
        let events = state
            .has_happened
            .iter()
            .filter(|has_happened| **has_happened)
            .count();
        (
            self.horizon(state),
            events + state.begun - state.pending.len(),
        )
    }

    /// Begins the steps before the horizon, and takes each step that cannot block another step.
    fn settle(&self, state: &mut State) {
        let pending = std::mem::take(&mut state.pending);
        state.pending = pending
            .into_iter()
            .filter(|step| !self.takes_at_once(*step, state))
            .collect();
        let mut horizon = self.horizon(state);
        while let Some(step) = self
            .steps
            .get(state.begun)
            .filter(|step| step.invoked < horizon)
        {
            let index = state.begun;
            state.begun += 1;
            if !self.takes_at_once(index, state) {
                state.pending.push(index);
                horizon = step
                    .completed
                    .map_or(horizon, |completed| completed.min(horizon));
            }
        }
    }

    fn takes_at_once(&self, step: usize, state: &mut State) -> bool {
        let step = &self.steps[step];
        match &step.action {
            Action::Observe(_) => self.observe(step, state).is_ok(),
            Action::BeginClosing(id) => {
                state.store.sessions.begin_closing(id);
                true
            }
            Action::Commit(transaction, _) if transaction.is_read_only() => {
                self.take(step, None, state).is_ok()
            }
            _ => false,
        }
    }

    fn observe(&self, step: &Step<'_>, state: &State) -> Result<(), String> {
        let Action::Observe(facts) = &step.action else {
            unreachable!("no observation");
        };
        let now = self.time_of(step, None);
        let events = (&self.history.events[..], &state.has_happened[..]);
        facts
            .iter()
            .try_for_each(|fact| fact.check(&state.store, events, now))
    }

    fn time_of(&self, step: &Step<'_>, event: Option<&Event>) -> Now {
        let latest = step.completed.or(event.map(|event| event.arrived));
        self.history.between(step.invoked, latest.unwrap_or(NEVER))
    }

    fn take(&self, step: &Step<'_>, event: Option<&Event>, state: &State) -> Result<Store, String> {
        let mut now = self.time_of(step, event);
        if matches!(step.action, Action::SeeEnded(_)) {
            now.latest = self.horizon(state).time;
        }
        step.action.carry_out(&state.store, event, now)
    }

    /// The events that may happen next.
    fn next_events<'s>(&'s self, state: &'s State) -> impl Iterator<Item = (usize, &'s Event)> {
        let is_next = |(index, _): &(usize, _)| {
            !state.has_happened[*index]
                && self.predecessors[*index]
                    .iter()
                    .all(|earlier| state.has_happened[*earlier])
        };
        self.history.events.iter().enumerate().filter(is_next)
    }

    /// The state after an event that no call has caused: an expiry, or the end of a session.
    fn without_call(&self, event: &Event, state: &State) -> Option<Store> {
        let all_are = |kind| event.changes.iter().all(|change| change.kind == kind);
        if !all_are(ChangeKind::Expire) && !all_are(ChangeKind::Delete) {
            return None;
        }
        let (mut store, now) = (
            state.store.clone(),
            self.history.between(Moment::default(), self.horizon(state)),
        );
        let is_legal = if all_are(ChangeKind::Expire) {
            event.keys().all(|key| store.expire(key, now))
        } else {
            store.delete_session_keys(&event.keys().collect::<Vec<_>>(), now)
        };
        is_legal.then_some(store)
    }

    /// The states after one more step or event, the likeliest first. Each comes with the change of its score.
    fn successors(&self, state: &State) -> Vec<(i64, State)> {
        let writers = || {
            let pending = state
                .pending
                .iter()
                .map(|index| (*index, &self.steps[*index]));
            pending.filter(|(_, step)| !matches!(step.action, Action::Observe(_)))
        };
        let (mut likely, mut unlikely) = (Vec::new(), Vec::new());
        let mut excused = state.excused.clone();
        for (index, step) in writers() {
            match (self.take(step, None, state), step.completed) {
                (Ok(store), Some(_)) if store == state.store => _ = excused.insert(index),
                (Ok(store), Some(_)) => likely.push((store, Some(index), None)),
                (Ok(store), None) if store != state.store => {
                    unlikely.push((store, Some(index), None));
                }
                _ => {}
            }
        }
        for (number, event) in self.next_events(state) {
            for (index, step) in writers().filter(|(_, step)| step.action.may_cause(event)) {
                let moves = if step.completed.is_some() {
                    &mut likely
                } else {
                    &mut unlikely
                };
                let store = self.take(step, Some(event), state);
                moves.extend(store.map(|store| (store, Some(index), Some(number))));
            }
            let store = self.without_call(event, state);
            likely.extend(store.map(|store| (store, None, Some(number))));
        }
        let horizon = Some(self.horizon(state));
        let ending = excused
            .iter()
            .find(|step| self.steps[**step].completed == horizon);
        likely.extend(ending.map(|step| (state.store.clone(), Some(*step), None)));
        let after = |(store, step, event): (_, Option<usize>, Option<usize>)| {
            let mut has_happened = state.has_happened.clone();
            if let Some(event) = event {
                has_happened[event] = true;
            }
            let stays = |other: &usize| Some(*other) != step;
            let next = State {
                store,
                has_happened,
                begun: state.begun,
                pending: state.pending.iter().copied().filter(stays).collect(),
                excused: excused.iter().copied().filter(stays).collect(),
            };
            let is_unknown = |step: usize| self.steps[step].completed.is_none();
            let is_guess = event.is_none() && step.is_some_and(is_unknown);
            (if is_guess { -GUESS_PENALTY } else { 1 }, next)
        };
        likely.into_iter().chain(unlikely).map(after).collect()
    }

    /// Says why a state cannot go on: the reason of the step or event at its horizon, and then all that is pending.
    fn explain(&self, state: &State) -> String {
        let mut pending: Vec<_> = state
            .pending
            .iter()
            .map(|step| &self.steps[*step])
            .collect();
        pending.sort_by_key(|step| step.completed.unwrap_or(NEVER));
        let reason = |step: &Step<'_>| {
            if matches!(step.action, Action::Observe(_)) {
                return self.observe(step, state).err();
            }
            let events = self
                .next_events(state)
                .map(|(_, event)| event)
                .filter(|event| step.action.may_cause(event));
            events
                .map(Some)
                .chain([None])
                .find_map(|event| self.take(step, event, state).err())
        };
        let late = pending
            .first()
            .filter(|step| step.completed == Some(self.horizon(state)));
        let mut text = late
            .and_then(|step| reason(step))
            .unwrap_or_else(|| "an event has no cause".to_owned());
        text.push_str(": no order explains the history. The longest one ends with");
        for step in pending.into_iter().take(12) {
            let _ = write!(
                text,
                "\n  {}\n    {}",
                step.origin,
                reason(step).unwrap_or_default()
            );
        }
        for (_, event) in self.next_events(state).take(6) {
            let _ = write!(text, "\n  next {event}");
        }
        let _ = write!(text, "\n  {:.3000}", format!("{:?}", state.store));
        text
    }
}
