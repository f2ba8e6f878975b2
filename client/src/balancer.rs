//! The choice among the endpoints of a client.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use crate::Endpoint;

/// The time for which spread requests avoid an endpoint after its failure.
const AVOID_TIME: Duration = Duration::from_secs(10);

/// The endpoints and the index of the current one.
#[derive(Debug)]
pub(crate) struct Balancer {
    /// Never empty.
    all: Vec<Endpoint>,
    /// Whether each call moves on to the next endpoint. Otherwise only a failure does.
    spreads: bool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    current: usize,
    /// For each endpoint whose last attempt has failed, the time of its next trial.
    avoided_until: Vec<Option<Instant>>,
}

impl Balancer {
    /// Returns `None` if `all` is empty.
    pub(crate) fn new(all: Vec<Endpoint>, spreads: bool) -> Option<Self> {
        let state = Mutex::new(State {
            current: 0,
            avoided_until: vec![None; all.len()],
        });
        (!all.is_empty()).then_some(Self {
            all,
            spreads,
            state,
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn get(&self, index: usize) -> &Endpoint {
        &self.all[index]
    }

    pub(crate) fn index_of(&self, endpoint: &Endpoint) -> Option<usize> {
        self.all.iter().position(|it| it == endpoint)
    }

    /// Returns the index of the endpoint for the next call, without taking its turn.
    pub(crate) fn current(&self) -> usize {
        self.choose(&self.state())
    }

    /// Returns the index of the endpoint at which a call begins.
    pub(crate) fn pick(&self) -> usize {
        let mut state = self.state();
        let index = self.choose(&state);
        if self.spreads {
            state.current = (index + 1) % self.len();
            // Only one call finds out whether the endpoint is back.
            if let Some(until) = &mut state.avoided_until[index] {
                *until = Instant::now() + AVOID_TIME;
            }
        }
        index
    }

    fn choose(&self, state: &State) -> usize {
        let is_usable =
            |index: &usize| state.avoided_until[*index].is_none_or(|until| until <= Instant::now());
        let mut order = (state.current..self.len()).chain(0..state.current);
        order.find(is_usable).unwrap_or(state.current)
    }

    /// Records that the endpoint has served a request.
    pub(crate) fn record_response(&self, index: usize) {
        if self.spreads {
            self.state().avoided_until[index] = None;
        }
    }

    /// Returns the endpoint after `failed`. Later calls avoid `failed` too.
    pub(crate) fn fail_over(&self, failed: usize) -> usize {
        let (mut state, next) = (self.state(), (failed + 1) % self.len());
        if self.spreads {
            state.avoided_until[failed] = Some(Instant::now() + AVOID_TIME);
        } else if state.current == failed {
            state.current = next;
        }
        next
    }
}
