//! Starts the narrowest [`Search`] that has a slot for each open operation of a part.

use super::{
    automaton::Automaton,
    model::{Model, Operation},
    schedule::Schedule,
    search::{Progress, Search},
};

/// A search with any number of slots.
pub(super) trait AnySearch {
    fn run(&mut self, steps: u64, bytes: usize) -> Progress;
    fn steps(&self) -> u64;
    fn bytes(&self) -> usize;
}

impl<M: Model, const N: usize> AnySearch for Search<'_, M, N> {
    fn run(&mut self, steps: u64, bytes: usize) -> Progress {
        Search::run(self, steps, bytes)
    }

    fn steps(&self) -> u64 {
        Search::steps(self)
    }

    fn bytes(&self) -> usize {
        Search::bytes(self)
    }
}

/// Starts a search through `part`. Returns `None` if too many operations are open at the same time.
pub(super) fn new_search<'m, M: Model>(
    model: &'m M,
    part: &[&'m Operation<M::Op>],
) -> Option<Box<dyn AnySearch + Send + 'm>> {
    let (automaton, class) = Automaton::new(model, part);
    let schedule = Schedule::new(model, part, class);
    match schedule.words() {
        0..=1 => Some(Box::new(Search::<M, 1>::new(automaton, schedule))),
        2 => Some(Box::new(Search::<M, 2>::new(automaton, schedule))),
        3..=4 => Some(Box::new(Search::<M, 4>::new(automaton, schedule))),
        5..=16 => Some(Box::new(Search::<M, 16>::new(automaton, schedule))),
        17..=64 => Some(Box::new(Search::<M, 64>::new(automaton, schedule))),
        _ => None,
    }
}

/// Returns whether `part` is proven illegal within `steps` transitions, and the transitions used.
pub(super) fn is_illegal<M: Model>(
    model: &M,
    part: &[&Operation<M::Op>],
    steps: u64,
) -> (bool, u64) {
    /// Sufficient for these short searches.
    const BYTES_MAX: usize = 256 << 20;
    let Some(mut search) = new_search(model, part) else {
        return (false, 0);
    };
    let illegal = matches!(search.run(steps, BYTES_MAX), Progress::Illegal(_));
    (illegal, search.steps())
}
