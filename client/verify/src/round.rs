//! Rounds: the units in which a run is recorded, judged and deleted.
//!
//! Clients never wait for each other. A full round takes no further operations, and is audited when
//! those in flight have returned.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicI64, AtomicUsize, Ordering},
    },
};

use tokio::sync::{OwnedRwLockReadGuard, OwnedSemaphorePermit, RwLock, Semaphore, mpsc};

use crate::{
    Entry, Error, Workload,
    feeds::Feeds,
    history::{Clock, Moment, Record},
    keyspace::Keyspace,
    lock,
};

/// Operations in a round.
const OPERATIONS_MAX: usize = 1000;

/// Unknown outcomes that end a round early. Each one can double the checker's search.
const UNKNOWN_MAX: usize = 32;

/// Rounds that are in use or await their verdict. Beyond that the clients wait.
const OPEN_MAX: usize = 16;

/// A set of fresh keys, and the operations on them.
pub(crate) struct Round {
    pub(crate) number: u64,
    pub(crate) start: Moment,
    /// The number of registers. The number of lists grows with it.
    pub(crate) width: usize,
    /// The latest read of each register, which the next compare-and-set expects.
    pub(crate) last_reads: Mutex<Vec<Option<Entry>>>,
    keyspace: Keyspace,
    records: Mutex<BTreeMap<Workload, Vec<Record>>>,
    next_value: AtomicI64,
    started: AtomicUsize,
    unknown: AtomicUsize,
    /// Each [`OperationPermit`] holds a read lock.
    in_flight: Arc<RwLock<()>>,
    _permit: OwnedSemaphorePermit,
}

impl Round {
    /// Returns the key in the store for a name in the history.
    pub(crate) fn key(&self, workload: Workload, name: &str) -> String {
        self.keyspace.of_round(workload, self.number) + name
    }

    /// Returns a value that no other write of this round has.
    pub(crate) fn unique_value(&self) -> i64 {
        self.next_value.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn record(&self, workload: Workload, record: Record) {
        if matches!(record.operation.result, Err(Error::Unknown(_))) {
            self.unknown.fetch_add(1, Ordering::Relaxed);
        }
        lock(&self.records)
            .entry(workload)
            .or_default()
            .push(record);
    }

    pub(crate) fn take_records(&self, workload: Workload) -> Vec<Record> {
        lock(&self.records).remove(&workload).unwrap_or_default()
    }

    /// Waits until all operation permits are dropped.
    pub(crate) async fn drained(&self) {
        drop(self.in_flight.write().await);
    }

    fn is_full(&self) -> bool {
        self.started.load(Ordering::Relaxed) >= OPERATIONS_MAX
            || self.unknown.load(Ordering::Relaxed) >= UNKNOWN_MAX
    }
}

/// The right to one operation in a round. It must be held until the operation is recorded.
pub(crate) struct OperationPermit {
    pub(crate) round: Arc<Round>,
    _in_flight: OwnedRwLockReadGuard<()>,
}

/// The sequence of rounds.
pub(crate) struct Rounds<'a> {
    keyspace: &'a Keyspace,
    clock: &'a Clock,
    feeds: &'a Feeds,
    width: usize,
    permits: Arc<Semaphore>,
    state: tokio::sync::Mutex<State>,
    closed: mpsc::Sender<Arc<Round>>,
}

#[derive(Default)]
struct State {
    current: Option<Arc<Round>>,
    opened: u64,
}

impl<'a> Rounds<'a> {
    /// Creates the sequence, and the receiver of each round that takes no further operations.
    pub(crate) fn new(
        keyspace: &'a Keyspace,
        clock: &'a Clock,
        feeds: &'a Feeds,
        width: usize,
    ) -> (Self, mpsc::Receiver<Arc<Round>>) {
        let (closed, receiver) = mpsc::channel(OPEN_MAX);
        let rounds = Self {
            keyspace,
            clock,
            feeds,
            width,
            permits: Arc::new(Semaphore::new(OPEN_MAX)),
            state: tokio::sync::Mutex::default(),
            closed,
        };
        (rounds, receiver)
    }

    /// Returns a permit for the current round, which it opens if necessary. Cancel safe.
    pub(crate) async fn admit_operation(&self) -> OperationPermit {
        let mut state = self.state.lock().await;
        if let Some(full) = state.current.take_if(|round| round.is_full()) {
            self.close(full);
        }
        let round = if let Some(round) = &state.current {
            Arc::clone(round)
        } else {
            let round = self.open(state.opened).await;
            state.opened += 1;
            Arc::clone(state.current.insert(round))
        };
        round.started.fetch_add(1, Ordering::Relaxed);
        let in_flight = Arc::clone(&round.in_flight).read_owned().await;
        OperationPermit {
            round,
            _in_flight: in_flight,
        }
    }

    /// Closes the last round, and ends the receiver.
    pub(crate) fn finish(mut self) {
        if let Some(last) = self.state.get_mut().current.take() {
            self.close(last);
        }
    }

    async fn open(&self, number: u64) -> Arc<Round> {
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        self.feeds.open_round(number);
        Arc::new(Round {
            number,
            start: self.clock.now(),
            width: self.width,
            last_reads: Mutex::new(vec![None; self.width]),
            keyspace: self.keyspace.clone(),
            records: Mutex::default(),
            next_value: AtomicI64::new(1),
            started: AtomicUsize::new(0),
            unknown: AtomicUsize::new(0),
            in_flight: Arc::default(),
            _permit: permit.expect("the semaphore is never closed"),
        })
    }

    fn close(&self, round: Arc<Round>) {
        let sent = self.closed.try_send(round);
        assert!(sent.is_ok(), "the channel has room for all open rounds");
    }
}
