//! Spares the feed the changes that no topic needs.
//!
//! While there are few topics, the shards omit other changes from their pages. A new topic may need some that the
//! merge has skipped already. The merge then releases nothing more, and is rewound.

use trandb_engine::{ChangeMerger, Limit, Prefixes};

use super::selection::{Prefix, shared_bytes};

/// The rounds after a new topic that have no filter. A record takes two rounds, so the feed advances however often
/// topics appear.
const UNFILTERED_ROUNDS: usize = 8;

#[derive(Debug)]
pub(super) enum Filter {
    /// The merge has all changes. A filter is due after this many rounds.
    Off { rounds_left: usize },
    /// The merge has the changes under these prefixes.
    On(Prefixes),
    /// The merge may lack changes of a topic.
    Outdated,
}

impl Default for Filter {
    fn default() -> Self {
        Self::Off {
            rounds_left: UNFILTERED_ROUNDS,
        }
    }
}

impl Filter {
    pub(super) fn add_topic(&mut self, topic: &Prefix) {
        let topic = shared_bytes(topic);
        match self {
            Self::Off { .. } => *self = Self::default(),
            Self::On(prefixes) if prefixes.iter().any(|prefix| topic.starts_with(prefix)) => {}
            Self::On(_) | Self::Outdated => *self = Self::Outdated,
        }
    }

    pub(super) fn is_outdated(&self) -> bool {
        matches!(self, Self::Outdated)
    }

    /// Prepares `merger` for a round, and returns the prefixes that the round may be limited to.
    pub(super) fn begin_round<'a>(
        &mut self,
        merger: &mut ChangeMerger,
        topics: impl ExactSizeIterator<Item = &'a Prefix>,
    ) -> Option<Prefixes> {
        match self {
            Self::Outdated => {
                merger.rewind();
                *self = Self::default();
            }
            Self::Off { rounds_left: 0 } if !Limit::FilterTopics.is_exceeded_by(topics.len()) => {
                *self = Self::On(topics.map(|topic| shared_bytes(topic).to_vec()).collect());
            }
            Self::Off { rounds_left } => *rounds_left = rounds_left.saturating_sub(1),
            Self::On(_) => {}
        }
        match self {
            Self::On(prefixes) => Some(prefixes.clone()),
            Self::Off { .. } | Self::Outdated => None,
        }
    }
}
