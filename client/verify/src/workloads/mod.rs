//! The workloads: their operations, and the model that judges them.

mod counters;
mod registers;
mod transactions;
pub(crate) mod watch;

use fastrand::Rng;
use trandb_checker::{Verdict, history::Value};

use crate::{
    Error, Node, Workload,
    history::{Actor, History, Operation},
    round::Round,
};

impl Workload {
    /// Returns all keys that the workload may write in a round.
    pub(crate) fn keys(self, round: &Round) -> Vec<String> {
        let count = match self {
            Self::Registers => round.width,
            Self::Transactions => transactions::list_count(round),
            Self::Counters => 1,
            Self::Watch => watch::KEYS,
        };
        (0..count).map(|index| self.key(round, index)).collect()
    }

    /// Sends a random operation.
    pub(crate) async fn step(self, node: &Node, round: &Round, rng: &mut Rng) -> Operation {
        match self {
            Self::Registers => registers::step(node, round, rng).await,
            Self::Transactions => transactions::step(node, round, rng).await,
            Self::Counters => counters::step(node, round, rng).await,
            Self::Watch => watch::step(node, round, rng).await,
        }
    }

    /// Returns the number of reads that cover the workload's keys.
    pub(crate) fn read_count(self, round: &Round) -> usize {
        match self {
            Self::Registers => round.width,
            Self::Transactions => transactions::list_count(round) / 2,
            Self::Counters => 1,
            Self::Watch => 0,
        }
    }

    /// Sends one of the [`read_count`](Self::read_count) reads.
    pub(crate) async fn read(self, node: &Node, round: &Round, index: usize) -> Operation {
        match self {
            Self::Registers => registers::read(node, round, index).await,
            Self::Transactions => transactions::read_pair(node, round, index).await,
            Self::Counters => counters::read(node, round).await,
            Self::Watch => unreachable!("watchers are the only readers of their keys"),
        }
    }

    /// Judges a history. The error is the reason why the checker refuses it.
    pub(crate) fn check(self, history: &History) -> Result<Verdict, String> {
        match self {
            Self::Registers => registers::check(history),
            Self::Transactions | Self::Watch => transactions::check(history),
            Self::Counters => counters::check(history),
        }
    }

    fn key(self, round: &Round, index: usize) -> String {
        round.key(self, &key_name(index))
    }
}

impl Operation {
    /// Creates a write whose return repeats its argument.
    fn write(
        function: &'static str,
        key: Option<usize>,
        argument: Value,
        result: Result<(), Error>,
    ) -> Self {
        Self {
            function,
            key: key.map(|index| key_name(index).as_str().into()),
            result: result.map(|()| argument.clone()),
            argument,
            is_write: true,
        }
    }
}

/// Whether a history has both a client's acknowledged write and a successful read. Without them
/// it is legal whatever the store does.
pub(crate) fn is_exercised(history: &History) -> bool {
    let succeeded = || {
        history
            .records
            .iter()
            .filter(|record| record.operation.result.is_ok())
    };
    succeeded().any(|record| record.operation.is_write && record.actor != Actor::Auditor)
        && succeeded().any(|record| !record.operation.is_write)
}

/// Returns a key's name in histories.
fn key_name(index: usize) -> String {
    format!("k{index}")
}

/// Converts a stored integer. Any other text stays text, which no write explains.
fn parse_value(text: &str) -> Value {
    text.parse().map_or_else(|_| Value::from(text), Value::Int)
}

/// Returns `count` different indexes below `limit`.
fn choose_keys(rng: &mut Rng, limit: usize, count: usize) -> Vec<usize> {
    let mut indexes: Vec<_> = (0..limit).collect();
    rng.shuffle(&mut indexes);
    indexes.truncate(count);
    indexes
}
