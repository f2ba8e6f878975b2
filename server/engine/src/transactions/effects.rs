//! The inputs and effects of the transaction state machines, [`Coordinator`](crate::Coordinator)
//! and [`Resolver`](crate::Resolver).

use trandb_common::Version;

use crate::{
    AttemptId, Command, Digest, FailedCheck, FailedPredicate, Failure, MutationError, RangeResults,
    Reply, ShardId, TransactionId, ValidTransaction, VersionedValue,
};

/// A transaction requested by a client.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Transaction {
    /// The client's id, or a generated one.
    pub id: TransactionId,
    /// Whether the client chose the id and may query the outcome by it. The outcome is then
    /// retained.
    pub retain_outcome: bool,
    /// The checks, reads and writes.
    pub body: ValidTransaction,
}

impl Transaction {
    /// The digest by which the home recognises the body.
    pub(crate) fn digest(&self) -> Digest {
        if self.retain_outcome {
            self.body.digest()
        } else {
            Digest::NONE
        }
    }
}

/// The identity of a command that was sent. Its reply or failure carries the same identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Call {
    /// The attempt.
    pub attempt: AttemptId,
    /// The kind of command.
    pub step: Step,
    /// The shard that it was sent to.
    pub shard: ShardId,
}

/// The kind of a transaction command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Step {
    /// [`Command::Prepare`]
    Prepare,
    /// [`Command::Commit`]
    Commit,
    /// [`Command::Resolve`]
    Resolve,
    /// [`Command::Finalize`]
    Finalize,
    /// [`Command::Forget`]
    Forget,
    /// [`Command::Resolve`] of the attempt, after the home has refused the abort of the transaction
    ResolveAgain,
}

/// An event that the driver reports.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Input {
    /// The command was applied.
    Replied {
        /// The command.
        call: Call,
        /// The shard's reply.
        reply: Reply,
    },
    /// There will be no reply.
    Failed {
        /// The command.
        call: Call,
        /// Whether the command may have been applied.
        failure: SendFailure,
    },
    /// The backoff requested by [`Effect::RetryLater`] is over.
    Retry {
        /// An unused id for the next attempt.
        attempt: AttemptId,
    },
    /// Instead of `Retry`: a [precheck](crate::Precheck) during the backoff has found these failed checks.
    ChecksFailed(Vec<FailedCheck>),
    /// Instead of `Retry`, in a transaction over several shards: one of them does not respond. An attempt would only
    /// lock the others.
    ShardDown,
    /// Instead of `Retry`: a [size check](crate::SizeCheck) has found too many keys in the range with this index.
    TooManyKeys(usize),
    /// Instead of `Retry`: a size check has found at least this many bytes, which are too many.
    TooMuchRead(u64),
    /// The client's timeout has passed. Reported at most once.
    Timeout,
}

/// The failure of a command without a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SendFailure {
    /// The command was refused before it entered the shard's log, for this reason. It was not
    /// applied and never will be.
    NotLogged(NotCommittedReason),
    /// The command may have been applied, or may still be.
    Unknown,
    /// A [gate](crate::Gate) has kept the command out of the log. It was not applied and never will be.
    TurnedAway,
}

/// An action that the driver carries out.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Effect {
    /// Apply the command at the call's shard, and report [`Input::Replied`] or [`Input::Failed`].
    ///
    /// The effects of one step may be sent immediately and in any order. Their preconditions
    /// already hold: a `Commit` follows a yes vote of every other participant, a `Finalize` the
    /// decision, and a `Forget` the participants' `Finalized`.
    ///
    /// The protocol tolerates duplicates. However, a driver that resends a `Commit` without having
    /// seen a reply must report [`Refusal::Expired`](crate::Refusal::Expired) as
    /// [`SendFailure::Unknown`]: the first copy may have been applied and its record dropped.
    Send {
        /// The identity of the command.
        call: Call,
        /// The command.
        command: Command,
    },
    /// Report the outcome to the client. Requested exactly once, unless the coordinator disappears.
    Respond(TransactionOutcome),
    /// Wait with jitter, then report [`Input::Retry`]. If the client's timeout passes first, report
    /// [`Input::Timeout`] instead.
    RetryLater {
        /// The attempt whose lock caused the conflict, with its shard, if known.
        holder: Option<(ShardId, AttemptId)>,
    },
    /// The machine is finished and can be dropped.
    Done,
}

/// The outcome of a transaction, as reported to the client.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TransactionOutcome {
    /// The transaction is committed.
    Committed {
        /// The versions of the writes, in the order of the body; `None` for one that sets no value.
        versions: Vec<Option<Version>>,
        /// The results of the reads, then those of the updates, in the order of the body. `None` if the
        /// transaction was committed earlier or the reply was lost, and the home has not retained the results.
        reads: Option<Vec<Option<VersionedValue>>>,
        /// The results of the ranges. Empty without `reads`.
        ranges: RangeResults,
    },
    /// The transaction is aborted permanently: checks failed, or it was aborted by id.
    Conflict {
        /// The failed checks of every shard that could evaluate them. Empty if the decision was
        /// made earlier, and the home has retained no failure.
        failed: Vec<FailedCheck>,
        /// The same for conditions and checks of ranges.
        unmet: Vec<FailedPredicate>,
    },
    /// The transaction is aborted permanently: it reads or deletes a range with more than
    /// [`RANGE_KEYS_MAX`](trandb_common::limits::RANGE_KEYS_MAX) keys.
    TooManyKeys {
        /// The index among the [ranges](trandb_common::predicate::Predicates::ranges).
        range: usize,
    },
    /// The transaction is aborted permanently: its reads return more than
    /// [`TRANSACTION_BYTES_MAX`](trandb_common::limits::TRANSACTION_BYTES_MAX).
    TooMuchRead {
        /// The size of the values that were counted, in bytes.
        bytes: u64,
    },
    /// The transaction is aborted permanently: a write does not apply to the value of its key.
    Inapplicable {
        /// The index of the write in the body.
        write: usize,
        /// The reason.
        error: MutationError,
    },
    /// The id was used with another body. This transaction is not committed.
    IdReused,
    /// The transaction is not committed. The client may send it again under the same id.
    NotCommitted(NotCommittedReason),
    /// The transaction may be committed, now or later. Its id can be queried.
    Unknown,
}

impl From<Failure> for TransactionOutcome {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Conflict(failed, unmet) => Self::Conflict { failed, unmet },
            Failure::TooManyKeys(range) => Self::TooManyKeys { range },
            Failure::TooMuchRead(bytes) => Self::TooMuchRead { bytes },
            Failure::Inapplicable(write, error) => Self::Inapplicable { write, error },
        }
    }
}

/// The reason why a transaction without failed checks is not committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NotCommittedReason {
    /// Until the timeout, other attempts held its keys or other commands held a shard.
    LockTimeout,
    /// A shard did not reply in time.
    ShardUnavailable,
    /// A shard has no room for another attempt or outcome.
    Overloaded,
    /// A shard has reached its memory limit.
    MemoryFull,
    /// The disk has no room for a shard's log.
    DiskFull,
}

impl SendFailure {
    /// The reason reported to the client if nothing more specific is known.
    pub(crate) fn reason(self) -> NotCommittedReason {
        match self {
            Self::NotLogged(reason) => reason,
            Self::Unknown => NotCommittedReason::ShardUnavailable,
            Self::TurnedAway => NotCommittedReason::LockTimeout,
        }
    }
}
