//! The commands of a shard: plain data that a replicated log can carry.

use std::{iter, sync::Arc};

use serde::{Deserialize, Serialize};
use trandb_common::{Key, Value, Version};

use super::encoded::Encoded;
#[cfg(doc)]
use crate::Reply;
use crate::{
    Annotation, AttemptId, Check, Condition, Decision, Digest, Extension, FailedCheck, LockRequest,
    LogTime, Mutation, NodeRoom, OutcomeNote, PartVersions, SessionCommand, ShardId, SplitCommand,
    Stamp, Ticket, TransactionId, TransactionOps, VersionedValue, ViewCommand, WriteIdentity,
};

/// A command that changes a shard.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Command {
    /// Sets the value of a key if the condition holds.
    Put {
        /// The key.
        key: Key,
        /// The new value.
        value: Value,
        /// The precondition, checked atomically with the write.
        condition: Condition,
    },
    /// Removes the value of a key if the condition holds. Deleting an absent key succeeds.
    Delete {
        /// The key.
        key: Key,
        /// The precondition, checked atomically with the write.
        condition: Condition,
    },
    /// Participant: locks the keys, checks, reads, and retains the writes until the decision.
    Prepare(Box<Prepare>),
    /// Home: the commit point.
    Commit(Box<Commit>),
    /// [`Resolve`](Self::Resolve) as in older logs: every abort may use the reserve for
    /// short-lived records.
    LegacyResolve(Resolve),
    /// Participant: carries out the home's decision.
    Finalize(Finalize),
    /// Home: drops outcomes that are no longer needed.
    Forget(Forget),
    /// A step of a backup.
    Backup(Backup),
    /// A plain write that depends on time.
    Write(Box<TimedWrite>),
    /// Removes those of the keys that are due. Replies: [`Ack`](Reply::Ack), or [`Locked`](Reply::Locked) if one
    /// of them stays.
    Expire {
        /// The keys.
        keys: Vec<Key>,
        /// The proposer's time.
        now: LogTime,
    },
    /// Starts the change log, or extends its lifetime. Reply: [`Logging`](Reply::Logging).
    LogChanges {
        /// The end of the lifetime.
        expires: LogTime,
        /// The proposer's time.
        now: LogTime,
    },
    /// Another command, with the earliest stamp of its records in the change log.
    Stamped(Stamp, Box<Command>),
    /// Independent commands, which are applied in order. Reply: [`Batch`](Reply::Batch).
    Batch(Batch),
    /// Home: returns the decision, and records an abort if there is none yet.
    Resolve(Resolve),
    /// Adds a request to the lock queue, or extends its lifetime. Reply: [`Ack`](Reply::Ack).
    Enqueue {
        /// The request.
        request: Arc<LockRequest>,
        /// The end of the lifetime.
        expires: LogTime,
        /// The proposer's time.
        now: LogTime,
    },
    /// Removes a request from the lock queue. Reply: [`Finalized`](Reply::Finalized).
    Dequeue {
        /// The request's ticket.
        ticket: Ticket,
        /// The proposer's time.
        now: LogTime,
    },
    /// Another command, with the shard's [steady time](crate::Shard::steady_time) as its leader has counted it.
    Steady(LogTime, Box<Command>),
    /// Like [`LogChanges`](Self::LogChanges). Until it ends, the log also records changes of deadlines, which
    /// listings show and watchers do not.
    LogChangesAndDeadlines {
        /// The end of the lifetime.
        expires: LogTime,
        /// The proposer's time.
        now: LogTime,
    },
    /// A `Prepare`, `Commit` or `Enqueue` with conditions, ranges or results to retain, or a `Resolve` with its number
    /// of shards. Its reply may be [`Detailed`](Reply::Detailed).
    Extended(Arc<Extension>, Box<Command>),
    /// A step of a view.
    View(Box<ViewCommand>),
    /// A step of a session.
    Session(SessionCommand),
    /// Like [`LogChanges`](Self::LogChanges). Until it ends, the log is *full*: it records all that a copy of the keys
    /// needs, large values and deadlines included. The reply has the stamp after which it does.
    LogFullChanges {
        /// The end of the lifetime.
        expires: LogTime,
        /// The proposer's time.
        now: LogTime,
    },
    /// A step of a split.
    Split(Box<SplitCommand>),
    /// Another command, under the account of its node's memory. The room replaces the shard's own budget for outcomes.
    /// A `Forget` also removes a backlog of expired records, and the large changes for which the node has no room. It
    /// names the acknowledged transactions that the shard lacks. The keys that a transaction takes out of a session make
    /// room for those that it adds.
    Accounted(NodeRoom, Box<Command>),
    /// A `Commit` or a `Resolve`, with a note for the record of its outcome. The reply to a repeat has the
    /// [failure](crate::ReplyExtension::Failure) of the first copy.
    Noted(Box<OutcomeNote>, Box<Command>),
    /// Another command, with optional fields.
    Annotated(Box<[Annotation]>, Box<Command>),
    /// The first copy of a transaction that only writes one key, under a client's id. It needs no coordinator.
    ///
    /// Replies: those of a successful [`Write`](Self::Write), which also leaves the record of a commit. After any other
    /// reply nothing is written or recorded, and the transaction runs by a [`Commit`]. Only that command answers repeats,
    /// waits for locks, and records failures.
    WriteOnce(Box<TimedWrite>, WriteIdentity),
}

/// A sequence of commands, with the properties that a leader needs to admit and log it.
///
/// A batch stays encoded until it is applied. It is thus forwarded, replicated and written to disk by one copy,
/// and takes one allocation in a log.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Batch {
    pub(crate) commands: Encoded,
    pub(crate) growth_max: u64,
    pub(crate) writes_values: bool,
    pub(crate) spans_shards: bool,
}

impl Batch {
    /// The size of the encoded commands, in bytes.
    pub fn bytes(&self) -> usize {
        self.commands.0.len()
    }

    /// Decodes the commands, up to the first invalid one.
    pub fn commands(&self) -> impl Iterator<Item = Command> {
        let mut rest = &self.commands.0[..];
        iter::from_fn(move || {
            let command;
            (command, rest) = postcard::take_from_bytes(rest).ok()?;
            Some(command)
        })
    }
}

/// Any write of one key. A key that is due counts as absent.
///
/// Replies: those of `Put` and `Delete`, [`Updated`](Reply::Updated) or [`Refused`](Reply::Refused).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TimedWrite {
    /// The write.
    pub mutation: Mutation,
    /// The precondition, checked atomically with the write.
    pub condition: Condition,
    /// The proposer's time.
    pub now: LogTime,
}

/// A step of a backup, which reads all shards at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Backup {
    /// The attempt to take the backup.
    pub attempt: AttemptId,
    /// The step.
    pub step: BackupStep,
    /// The end of the lifetime: the shard ends the backup by itself once its log time is later.
    pub expires: LogTime,
    /// The proposer's time.
    pub now: LogTime,
}

/// The steps of a [`Backup`], in their order. Each may be repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BackupStep {
    /// Blocks new writes. Replies: [`Ack`](Reply::Ack) if the entries stand still,
    /// [`Busy`](Reply::Busy) while prepared writes or readers of due keys remain, [`Locked`](Reply::Locked) if such a
    /// reader is a view, or [`Refused`](Reply::Refused). That view may wait for the backup at another shard, so the
    /// backup must then give way.
    Lock,
    /// Keeps a view of the entries, lets writes go on, and extends the lifetime. Replies:
    /// [`Finalized`](Reply::Finalized), or [`Refused`](Reply::Refused) if the backup has expired.
    Read,
    /// Drops the lock or the view. Reply: [`Finalized`](Reply::Finalized).
    End,
}

impl Command {
    /// Creates a [`Forget`] of the outcomes that clients have received. Without any it only advances log time.
    pub fn forget_acknowledged(acknowledged: Vec<TransactionId>, now: LogTime) -> Self {
        Self::Forget(Forget {
            finalized: Vec::new(),
            acknowledged,
            now,
        })
    }

    /// Creates a [`Forget`] of the participants that have applied their commits.
    pub fn forget_finalized(finalized: Vec<FinalizedPart>, now: LogTime) -> Self {
        Self::Forget(Forget {
            finalized,
            acknowledged: Vec::new(),
            now,
        })
    }

    /// Adds the annotations, if there are any.
    #[must_use]
    pub fn annotated(self, annotations: impl IntoIterator<Item = Annotation>) -> Self {
        let annotations: Box<[_]> = annotations.into_iter().collect();
        if annotations.is_empty() {
            return self;
        }
        Self::Annotated(annotations, Box::new(self))
    }

    /// The key of a write of one key; `None` for the commands of a coordinator.
    pub fn key(&self) -> Option<&Key> {
        match self {
            Self::Put { key, .. } | Self::Delete { key, .. } => Some(key),
            Self::Write(write) | Self::WriteOnce(write, _) => Some(write.mutation.key()),
            Self::Stamped(_, command)
            | Self::Steady(_, command)
            | Self::Accounted(_, command)
            | Self::Annotated(_, command) => command.key(),
            _ => None,
        }
    }

    /// The latest time that the command carries.
    pub fn time(&self) -> Option<LogTime> {
        match self {
            Self::Put { .. } | Self::Delete { .. } => None,
            Self::Prepare(prepare) => Some(prepare.now),
            Self::Commit(commit) => Some(commit.now),
            Self::Write(write) | Self::WriteOnce(write, _) => Some(write.now),
            Self::View(view) => Some(view.now),
            Self::Session(session) => Some(session.now),
            Self::Split(step) => step.time(),
            Self::Resolve(Resolve { now, .. })
            | Self::LegacyResolve(Resolve { now, .. })
            | Self::Enqueue { now, .. }
            | Self::Dequeue { now, .. }
            | Self::Finalize(Finalize { now, .. })
            | Self::Forget(Forget { now, .. })
            | Self::Backup(Backup { now, .. })
            | Self::Expire { now, .. }
            | Self::LogChanges { now, .. }
            | Self::LogFullChanges { now, .. }
            | Self::LogChangesAndDeadlines { now, .. } => Some(*now),
            Self::Stamped(stamp, command) => command.time().max(Some((*stamp).into())),
            Self::Annotated(annotations, command) => {
                let times = annotations.iter().filter_map(|it| it.time());
                times.chain(command.time()).max()
            }
            Self::Steady(_, command)
            | Self::Extended(_, command)
            | Self::Accounted(_, command)
            | Self::Noted(_, command) => command.time(),
            Self::Batch(batch) => batch.commands().filter_map(|command| command.time()).max(),
        }
    }

    /// Whether other shards may rely on the command: it is a step of two-phase commit, of a backup, of a view,
    /// of a session or of a split, or it lets the next transaction begin.
    pub fn spans_shards(&self) -> bool {
        match self {
            Self::Put { .. }
            | Self::Delete { .. }
            | Self::Write(_)
            | Self::WriteOnce(..)
            | Self::Expire { .. }
            | Self::LogChanges { .. }
            | Self::LogFullChanges { .. }
            | Self::Enqueue { .. }
            | Self::LogChangesAndDeadlines { .. }
            | Self::Forget(_) => false,
            Self::Commit(commit) => !commit.participants.is_empty(),
            Self::Prepare(_)
            | Self::Resolve(_)
            | Self::LegacyResolve(_)
            | Self::Dequeue { .. }
            | Self::Finalize(_)
            | Self::View(_)
            | Self::Split(_)
            | Self::Session(_)
            | Self::Backup(_) => true,
            Self::Stamped(_, command)
            | Self::Steady(_, command)
            | Self::Extended(_, command)
            | Self::Accounted(_, command)
            | Self::Noted(_, command)
            | Self::Annotated(_, command) => command.spans_shards(),
            Self::Batch(batch) => batch.spans_shards,
        }
    }

    /// Whether the command does nothing but start the change log, or extend its lifetime.
    pub fn keeps_change_log(&self) -> bool {
        matches!(
            self,
            Self::LogChanges { .. }
                | Self::LogChangesAndDeadlines { .. }
                | Self::LogFullChanges { .. }
        )
    }

    /// Whether the command only cleans up after decided attempts.
    pub fn is_cleanup(&self) -> bool {
        match self.unstamped() {
            Self::Finalize(_) => true,
            Self::Forget(forget) => !forget.finalized.is_empty(),
            Self::Batch(batch) => {
                batch.spans_shards && batch.commands().all(|command| command.is_cleanup())
            }
            _ => false,
        }
    }

    /// Whether its node [accounts](Self::Accounted) for the command: it may add or remove records of outcomes, or add
    /// keys to a session. A batch is not decoded for that.
    pub fn needs_account(&self) -> bool {
        match self.unstamped() {
            Self::Commit(_)
            | Self::WriteOnce(..)
            | Self::Resolve(_)
            | Self::Forget(_)
            | Self::Batch(_) => true,
            Self::Prepare(_) => self
                .extension()
                .is_some_and(|one| one.predicates.joins().next().is_some()),
            _ => false,
        }
    }

    /// Wraps the command if there is a note.
    pub(crate) fn noted(self, note: Option<OutcomeNote>) -> Self {
        match note {
            Some(note) => Self::Noted(Box::new(note), Box::new(self)),
            None => self,
        }
    }

    /// Wraps the command if there is an extension.
    pub(crate) fn extended(self, extension: Option<Extension>) -> Self {
        match extension {
            Some(extension) => Self::Extended(Arc::new(extension), Box::new(self)),
            None => self,
        }
    }

    /// The extension, if the command has one.
    pub fn extension(&self) -> Option<&Extension> {
        match self {
            Self::Extended(extension, _) => Some(extension),
            Self::Stamped(_, command)
            | Self::Steady(_, command)
            | Self::Accounted(_, command)
            | Self::Noted(_, command)
            | Self::Annotated(_, command) => command.extension(),
            _ => None,
        }
    }

    /// Whether the command may delete ranges. A batch is not decoded for that.
    pub fn deletes_ranges(&self) -> bool {
        self.extension()
            .is_some_and(|it| !it.predicates.range_deletes.is_empty())
    }

    /// The command without its stamp and all other wrappers.
    pub fn unstamped(&self) -> &Self {
        match self {
            Self::Stamped(_, command)
            | Self::Steady(_, command)
            | Self::Extended(_, command)
            | Self::Accounted(_, command)
            | Self::Noted(_, command)
            | Self::Annotated(_, command) => command.unstamped(),
            command => command,
        }
    }
}

/// Prepares one participant's part: shared locks for checks and reads, exclusive locks for writes,
/// all or none.
///
/// Replies: [`VoteYes`](Reply::VoteYes), [`VoteNo`](Reply::VoteNo), [`Busy`](Reply::Busy) or
/// [`Refused`](Reply::Refused).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Prepare {
    /// The transaction.
    pub transaction: TransactionId,
    /// The attempt.
    pub attempt: AttemptId,
    /// The shard that decides. It is asked if the attempt stays in doubt.
    pub home: ShardId,
    /// The command is refused once the shard's log time is later.
    pub expires: LogTime,
    /// The proposer's time.
    pub now: LogTime,
    /// The operations of this shard.
    pub part: Arc<TransactionOps>,
}

/// Commits a transaction after all other participants have voted yes.
///
/// Replies: [`Decided`](Reply::Decided), [`Busy`](Reply::Busy) or [`Refused`](Reply::Refused).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Commit {
    /// The transaction.
    pub transaction: TransactionId,
    /// Whether the client may query the outcome by transaction id. The outcome is then retained for
    /// [`OUTCOME_KEPT`](trandb_common::limits::OUTCOME_KEPT).
    pub retain_outcome: bool,
    /// The digest of the transaction's body.
    pub digest: Digest,
    /// The attempt.
    pub attempt: AttemptId,
    /// The shard that this command is sent to.
    pub home: ShardId,
    /// The command is refused once the shard's log time is later.
    pub expires: LogTime,
    /// The proposer's time.
    pub now: LogTime,
    /// The operations of the home.
    pub part: Arc<TransactionOps>,
    /// The other participants, with the versions of their yes votes.
    pub participants: Vec<PartVersions>,
    /// The total size of the values that the other participants read, in bytes.
    pub read_bytes: u64,
}

/// Asks the home for its decision, and records an abort if there is none yet.
///
/// Replies: [`Decided`](Reply::Decided) or [`Refused`](Reply::Refused).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Resolve {
    /// The transaction.
    pub transaction: TransactionId,
    /// The digest of the body, if the sender knows it. The home reports "committed" only for a
    /// matching body.
    pub digest: Option<Digest>,
    /// Whether one attempt or the whole transaction is resolved.
    pub scope: ResolveScope,
    /// The proposer's time.
    pub now: LogTime,
}

/// The scope of a [`Resolve`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ResolveScope {
    /// One attempt. Another attempt may still commit the transaction.
    Attempt {
        /// The attempt.
        attempt: AttemptId,
        /// The expiry from its `Prepare` and `Commit`.
        expires: LogTime,
    },
    /// The whole transaction, permanently.
    Transaction {
        /// The same as in [`Commit`].
        retain_outcome: bool,
        /// The latest expiry of any attempt that the sender knows of.
        expires: LogTime,
        /// The checks of the home's part, so that the reply can name the failed ones.
        checks: Vec<Check>,
    },
}

/// Carries out the home's decision: applies or drops the writes and releases the locks.
///
/// Sent only after the home has replied with this decision (I2). Replies:
/// [`Finalized`](Reply::Finalized) or [`Refused`](Reply::Refused).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Finalize {
    /// The attempt.
    pub attempt: AttemptId,
    /// The home's decision about the attempt.
    pub decision: Decision,
    /// The expiry from its `Prepare`.
    pub expires: LogTime,
    /// The proposer's time.
    pub now: LogTime,
}

/// Drops each outcome that the client has acknowledged and that all participants have finalized. An
/// empty command only advances log time.
///
/// Reply: [`Ack`](Reply::Ack), which may be [detailed](crate::ReplyExtension::Unknown).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Forget {
    /// The participants that have replied `Finalized`.
    pub finalized: Vec<FinalizedPart>,
    /// The transactions whose outcome the client has received.
    pub acknowledged: Vec<TransactionId>,
    /// The proposer's time.
    pub now: LogTime,
}

/// A participant that has applied a committed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FinalizedPart {
    /// The transaction.
    pub transaction: TransactionId,
    /// The attempt that committed it.
    pub attempt: AttemptId,
    /// The participant.
    pub shard: ShardId,
}

/// The total size of the values, in bytes.
pub(crate) fn read_bytes(reads: &[Option<VersionedValue>]) -> u64 {
    let found = reads.iter().flatten();
    found.map(|found| found.value.len() as u64).sum()
}

/// The failure of `check`, or `None` if `actual` is the expected version.
pub(crate) fn failed_check(check: &Check, actual: Option<Version>) -> Option<FailedCheck> {
    (check.version != actual).then(|| FailedCheck {
        key: check.key.clone(),
        expected: check.version,
        actual,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_writes_have_a_key() {
        let key = Key::new("k").expect("legal");
        let put = Command::Put {
            key: key.clone(),
            value: Value::default(),
            condition: Condition::default(),
        };
        let delete = Command::Delete {
            key: key.clone(),
            condition: Condition::default(),
        };
        let forget = Command::Forget(Forget {
            finalized: Vec::new(),
            acknowledged: Vec::new(),
            now: LogTime::default(),
        });
        let keys = [put.key(), delete.key(), forget.key()];
        assert_eq!(keys, [Some(&key), Some(&key), None]);
    }
}
