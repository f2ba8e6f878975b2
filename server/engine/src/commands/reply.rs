//! The replies of a shard, and what it reports of its transactions.

use serde::{Deserialize, Serialize};
use trandb_common::Version;

use crate::{
    AttemptId, ClaimRefusal, FailedCheck, LogTime, MutationError, ReplyExtension, SessionState,
    ShardId, Stamp, TransactionId, VersionedValue,
};

/// The decision about one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Decision {
    /// The writes are applied.
    Commit,
    /// The writes are dropped.
    Abort,
}

/// The versions of one shard's writes. Each write takes the next counter, deletes included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PartVersions {
    /// The shard.
    pub shard: ShardId,
    /// The version of the first write; meaningless if there are no writes.
    pub first_version: Version,
}

impl PartVersions {
    /// The version of the write at `index`.
    pub fn version_of(&self, index: usize) -> Version {
        Version {
            epoch: self.first_version.epoch,
            counter: self.first_version.counter + index as u64,
        }
    }
}

/// The reply to a read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[must_use]
pub enum ReadReply {
    /// The value, or `None` if the key is absent.
    Done(Option<VersionedValue>),
    /// The key is exclusively locked by this attempt, whose outcome determines the value. Retry
    /// after the lock is released.
    Locked(AttemptId),
    /// The value has this deadline. A reader whose time has reached it sends [`Expire`](crate::Command::Expire) and
    /// retries.
    Expiring(VersionedValue, LogTime),
}

/// The reply to a command.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[must_use]
pub enum Reply {
    /// The value was stored with this version.
    Written(Version),
    /// The key has no value.
    Deleted,
    /// The condition does not hold and nothing changed. Contains the key's current version, if it
    /// has a value.
    ConditionFailed(Option<Version>),
    /// The key is locked by this attempt and nothing changed. Retry after the lock is released.
    Locked(AttemptId),
    /// The participant votes yes: all keys are locked, and the checks hold until the decision.
    VoteYes {
        /// The results of the part's reads, then those of its updates, in order.
        reads: Vec<Option<VersionedValue>>,
        /// The version that the first write will have; see [`PartVersions`].
        first_version: Version,
    },
    /// The participant votes no and holds no locks.
    VoteNo {
        /// The checks that failed. Without any, a condition has failed.
        failed: Vec<FailedCheck>,
    },
    /// Another attempt holds one of the keys, or an older request waits for it. Nothing changed and nothing
    /// is locked.
    Busy {
        /// The attempt that holds it, or that of the request's ticket.
        holder: AttemptId,
    },
    /// The home's recorded decision.
    Decided(Box<HomeDecision>),
    /// The attempt is finalized here and holds no locks. Requests that wait for keys should try again.
    Finalized,
    /// The command was carried out.
    Ack,
    /// The command was not carried out. Except as the reason says, only log time may have changed.
    Refused(Refusal),
    /// An update has stored this value.
    Updated(VersionedValue),
    /// The change log is kept, and ends at this stamp.
    Logging(Stamp),
    /// The replies to the commands of a batch, in order.
    Batch(Vec<Reply>),
    /// Another reply with an addition, to a command that has one.
    Detailed(Box<Reply>, Box<ReplyExtension>),
    /// The state of a session after its step.
    Session(SessionState),
}

impl Reply {
    /// The reply without its details.
    pub fn plain(&self) -> &Self {
        match self {
            Self::Detailed(reply, _) => reply,
            reply => reply,
        }
    }

    /// The acknowledged transactions that the shard has no record of, in the reply to a `Forget`.
    pub fn into_unknown(self) -> Vec<TransactionId> {
        match self.split() {
            (_, Some(ReplyExtension::Unknown(unknown))) => unknown,
            _ => Vec::new(),
        }
    }

    /// Adds details, unless they are empty.
    pub(crate) fn with(self, details: ReplyExtension) -> Self {
        match &details {
            ReplyExtension::Ranges(parts) if parts.is_empty() => self,
            ReplyExtension::Failed(failed) if failed.is_empty() => self,
            ReplyExtension::Unknown(unknown) if unknown.is_empty() => self,
            _ => Self::Detailed(Box::new(self), Box::new(details)),
        }
    }

    /// Splits off the details.
    pub(crate) fn split(self) -> (Self, Option<ReplyExtension>) {
        match self {
            Self::Detailed(reply, details) => (*reply, Some(*details)),
            reply => (reply, None),
        }
    }
}

/// The home's decision about a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HomeDecision {
    /// The transaction is committed.
    Committed {
        /// The attempt that committed it. All others are aborted (I1).
        attempt: AttemptId,
        /// The versions of the writes: first the home's, then the participants' in the order of
        /// `Commit`.
        versions: Vec<PartVersions>,
        /// The results of the home's reads, then those of its updates, in order. Only the first reply to
        /// the `Commit` has them, unless they are one short result of an update.
        reads: Option<Vec<Option<VersionedValue>>>,
    },
    /// The attempt is aborted. Another attempt may commit the transaction.
    AttemptAborted,
    /// The transaction is aborted permanently.
    Aborted {
        /// The failed checks of the home's part. Checks on exclusively locked keys are omitted.
        /// Empty if the decision was made earlier.
        failed: Vec<FailedCheck>,
    },
}

impl HomeDecision {
    /// The decision about `attempt`.
    pub fn for_attempt(&self, attempt: AttemptId) -> Decision {
        match self {
            Self::Committed {
                attempt: winner, ..
            } if *winner == attempt => Decision::Commit,
            _ => Decision::Abort,
        }
    }
}

/// The reason why a transaction command was not carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// The shard's log time is past the attempt's expiry. The home will never commit this attempt.
    /// If it did so earlier, the record is gone and every participant has finalized.
    Expired {
        /// The shard's log time.
        clock: LogTime,
    },
    /// The `Prepare` is late: the attempt is already finalized here.
    AlreadyFinalized,
    /// The transaction id was used with another body. The attempt is aborted.
    IdReused,
    /// There is no room for another attempt or outcome. Retry later.
    Overloaded,
    /// The reads return more than
    /// [`TRANSACTION_BYTES_MAX`](trandb_common::limits::TRANSACTION_BYTES_MAX).
    TooMuchRead {
        /// The size of the values, in bytes. The home includes those of the other participants.
        bytes: u64,
    },
    /// A write does not apply to the value of its key.
    Inapplicable {
        /// The index of the write in this shard's part.
        write: usize,
        /// The reason.
        error: MutationError,
    },
    /// A split has moved keys of the command to another shard. Route it again.
    Moved,
    /// A claim covers the key of a plain write.
    Claim(ClaimRefusal),
}

/// The status of a transaction, as one shard knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionStatus {
    /// Committed.
    Committed,
    /// Aborted permanently.
    Aborted,
    /// Aborted by id, without knowledge of the body. The transaction is aborted only if every shard
    /// says so: a shard with another answer may be its home, which may have dropped the record of a
    /// commit.
    AbortedById,
    /// An attempt is prepared or was aborted here, and another one may still commit.
    InProgress,
}

/// A prepared attempt without a decision: the starting point of a [`Resolver`](crate::Resolver).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct InDoubtAttempt {
    /// The transaction.
    pub transaction: TransactionId,
    /// The attempt.
    pub attempt: AttemptId,
    /// The shard that decides.
    pub home: ShardId,
    /// The expiry from its `Prepare`.
    pub expires: LogTime,
}

/// A committed transaction that some participants may not have finalized: the starting point of a
/// [`Resolver`](crate::Resolver).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct UnfinalizedCommit {
    /// The transaction.
    pub transaction: TransactionId,
    /// The attempt that committed it.
    pub attempt: AttemptId,
    /// The expiry from its `Commit`.
    pub expires: LogTime,
    /// The participants that have not confirmed.
    pub shards: Vec<ShardId>,
}
