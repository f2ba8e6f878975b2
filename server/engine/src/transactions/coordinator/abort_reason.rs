//! The reasons to give up an attempt.

use crate::{
    AttemptId, FailedCheck, FailedPredicate, Failure, MutationError, NotCommittedReason,
    SendFailure, ShardId, Step,
};

/// The reason to give up an attempt.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum AbortReason {
    /// Checks failed: a retry cannot succeed.
    Conflict(Vec<FailedCheck>, Vec<FailedPredicate>),
    /// A [precheck](crate::Precheck) has found these failed checks in all shards.
    Precheck(Vec<FailedCheck>),
    /// The range with this index has too many keys: a retry cannot succeed.
    TooManyKeys(usize),
    /// The reads return this many bytes, more than the limit: a retry cannot succeed.
    TooMuchRead(u64),
    /// The write with this index does not apply: a retry cannot succeed.
    Inapplicable(usize, MutationError),
    /// A lock conflict: another attempt may succeed. Names the lock holder, if known.
    Busy(Option<(ShardId, AttemptId)>),
    /// A [gate](crate::Gate) has turned a command away: another attempt may succeed.
    TurnedAway,
    /// The reply to the `Commit` is lost, as in a failover. If the home responds again, another attempt may succeed.
    CommitLost,
    /// A shard cannot serve the attempt now.
    Unavailable(NotCommittedReason),
    /// The home has no room for a permanent abort. The client cannot be told the failure, which would be
    /// a promise for every copy of its request (I7).
    Unrecorded,
    /// The home takes no permanent abort during its split, nor from a sender that does not know of it. Another attempt
    /// finds the failure again.
    HomeSplits,
}

impl AbortReason {
    /// The step of the `Resolve` for this reason.
    pub(super) fn step(&self) -> Step {
        match self {
            Self::Unrecorded | Self::HomeSplits => Step::ResolveAgain,
            _ => Step::Resolve,
        }
    }

    /// Whether the whole transaction is aborted, and not only the attempt.
    pub(super) fn is_permanent(&self) -> bool {
        self.failure().is_some()
    }

    /// The failure of the whole transaction, if this reason is one.
    pub(super) fn failure(&self) -> Option<Failure> {
        Some(match self {
            Self::Conflict(failed, unmet) => Failure::Conflict(failed.clone(), unmet.clone()),
            Self::Precheck(failed) => Failure::Conflict(failed.clone(), Vec::new()),
            Self::TooManyKeys(range) => Failure::TooManyKeys(*range),
            Self::TooMuchRead(bytes) => Failure::TooMuchRead(*bytes),
            Self::Inapplicable(write, error) => Failure::Inapplicable(*write, *error),
            Self::Busy(_)
            | Self::TurnedAway
            | Self::CommitLost
            | Self::Unavailable(_)
            | Self::Unrecorded
            | Self::HomeSplits => return None,
        })
    }

    /// The more severe of two votes. Failed checks add up.
    pub(super) fn merge(self, later: Self) -> Self {
        match (self, later) {
            (Self::Conflict(failed, unmet), Self::Conflict(more, more_unmet)) => {
                Self::Conflict([failed, more].concat(), [unmet, more_unmet].concat())
            }
            (first @ (Self::Conflict(..) | Self::TooManyKeys(_)), _)
            | (first @ Self::Unavailable(_), Self::Busy(_) | Self::TurnedAway) => first,
            (_, later) => later,
        }
    }
}

impl From<SendFailure> for AbortReason {
    fn from(failure: SendFailure) -> Self {
        match failure {
            SendFailure::TurnedAway => Self::TurnedAway,
            _ => Self::Unavailable(failure.reason()),
        }
    }
}
