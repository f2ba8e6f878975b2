//! The choice among the endpoints of a client.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::time::Instant;

use crate::{Endpoint, mutex::Mutex};

/// The time for which spread requests avoid an endpoint after its failure.
const AVOID_TIME: Duration = Duration::from_secs(10);

/// The endpoints and the index of the current one.
#[derive(Debug)]
pub(crate) struct Balancer {
    /// Never empty.
    pub(crate) all: Vec<Arc<Endpoint>>,
    /// Whether each call moves on to the next endpoint. Otherwise only a failure does.
    spreads: bool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    current: usize,
    /// If calls are spread: for each endpoint whose last attempt has failed, the time of its next trial.
    avoided_until: Vec<Option<Instant>>,
}

impl Balancer {
    pub(crate) fn new(all: Vec<Arc<Endpoint>>, spreads: bool) -> Self {
        let state = Mutex::new(State {
            current: 0,
            avoided_until: vec![None; all.len()],
        });
        Self {
            all,
            spreads,
            state,
        }
    }

    pub(crate) fn index_of(&self, endpoint: &Arc<Endpoint>) -> Option<usize> {
        self.all.iter().position(|it| it == endpoint)
    }

    pub(crate) fn current(&self) -> usize {
        self.state.lock().current
    }

    /// Returns the first endpoint, from the current one on, that is not among `tried`. If all are, returns the first one
    /// whose index is not among `excluded`.
    pub(crate) fn pick(
        &self,
        tried: &[Arc<Endpoint>],
        excluded: &BTreeSet<usize>,
    ) -> Arc<Endpoint> {
        let state = &mut *self.state.lock();
        let is_avoided =
            |index: usize| state.avoided_until[index].is_some_and(|it| it > Instant::now());
        let order = (state.current..self.all.len()).chain(0..state.current);
        let order = order.filter(|index| !excluded.contains(index));
        let index =
            order.min_by_key(|&index| (tried.contains(&self.all[index]), is_avoided(index)));
        let index = index.unwrap_or(state.current);
        if self.spreads {
            state.current = (index + 1) % self.all.len();
            // Only one call finds out whether the endpoint is back.
            if let Some(until) = &mut state.avoided_until[index] {
                *until = Instant::now() + AVOID_TIME;
            }
        }
        Arc::clone(&self.all[index])
    }

    /// Makes `endpoint` the current one, since it has answered.
    pub(crate) fn record_answer(&self, endpoint: &Arc<Endpoint>) {
        match self.index_of(endpoint) {
            Some(index) if self.spreads => self.state.lock().avoided_until[index] = None,
            Some(index) => self.state.lock().current = index,
            None => {}
        }
    }

    /// Makes the next endpoint the current one, if `endpoint` is the current one.
    pub(crate) fn leave(&self, endpoint: &Arc<Endpoint>) {
        let mut state = self.state.lock();
        match self.index_of(endpoint) {
            Some(index) if self.spreads => {
                state.avoided_until[index] = Some(Instant::now() + AVOID_TIME);
            }
            Some(index) if index == state.current => state.current = (index + 1) % self.all.len(),
            _ => {}
        }
    }
}
