//! The decisions that a leader knows before its shard has applied them.

use std::collections::BTreeMap;

use crate::{AttemptId, Command, Decision};

/// Decisions that a shard has not applied yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Decisions(BTreeMap<AttemptId, Decision>);

impl Decisions {
    /// The decisions of a `Finalize`, or of those in a batch. Returns `None` if there are none.
    pub fn in_command(command: &Command) -> Option<Self> {
        let decision = |command: &Command| match command {
            Command::Finalize(finalize) => Some((finalize.attempt, finalize.decision)),
            _ => None,
        };
        let all: BTreeMap<_, _> = match command {
            Command::Batch(batch) if batch.spans_shards => batch
                .commands()
                .filter_map(|command| decision(&command))
                .collect(),
            command => BTreeMap::from([decision(command)?]),
        };
        (!all.is_empty()).then_some(Self(all))
    }

    /// Whether there is no decision.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one of the attempts is aborted.
    pub fn has_abort(&self) -> bool {
        self.0.values().any(|decision| *decision == Decision::Abort)
    }

    pub(crate) fn of(&self, attempt: AttemptId) -> Option<Decision> {
        self.0.get(&attempt).copied()
    }

    /// The decisions about `attempts`.
    pub(crate) fn about(&self, attempts: impl Iterator<Item = AttemptId>) -> Self {
        Self(
            attempts
                .filter_map(|attempt| Some((attempt, self.of(attempt)?)))
                .collect(),
        )
    }

    pub(crate) fn insert_all(&mut self, others: &Self) {
        self.0.extend(&others.0);
    }

    pub(crate) fn remove_all(&mut self, others: &Self) {
        for attempt in others.0.keys() {
            self.0.remove(attempt);
        }
    }
}
