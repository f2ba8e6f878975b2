//! The errors of the database as problems. Each says what became of the write, and what to do.

use trandb_common::{
    ErrorCode, MutationError, Problem, Reason,
    claim::{CLAIMS_MAX, ClaimPurpose},
    limits::{self, RANGE_KEYS_MAX, SNAPSHOTS_MAX, TRANSACTION_BYTES_MAX},
    transaction::Place,
    wire::transaction::FailedCheck,
};
use trandb_database::{
    self as database, backup::BackupError, cluster_admin::AdminError, transactions,
    watch::WatchError,
};
use trandb_engine::{ClaimRefusal, ViewError};

use crate::rejection::{Rejection, to_sentence};

/// The response to a write that does not apply. `write` is its index in a transaction.
fn inapplicable(error: MutationError, write: Option<usize>) -> Rejection {
    let detail = format!("{} This request changed nothing.", to_sentence(&error));
    let mut problem = Problem::new(error.code(), detail);
    if let Some(write) = write {
        let at = format!("writes[{write}]");
        problem.detail = format!("{at}: {}", problem.detail);
        problem.at = Some(at);
    }
    match error {
        MutationError::SessionRequired => {
            Rejection::from(problem).with_reason(Reason::SessionRequired)
        }
        MutationError::ValueTooLarge => problem.with_limit(limits::VALUE_BYTES_MAX, None).into(),
        _ => problem.into(),
    }
}

impl From<database::Error> for Rejection {
    fn from(error: database::Error) -> Self {
        match error {
            database::Error::LockTimeout => Self::new(
                ErrorCode::LockTimeout,
                "The key stayed locked for one second. This request changed nothing. Try again.",
            ),
            database::Error::MemoryFull { limit, used } => {
                let mut problem = Problem::new(
                    ErrorCode::MemoryFull,
                    "The stored data has reached the memory limit, or the server its memory ceiling. This request changed \
                     nothing. Reads and deletes still work. Delete keys, or give the server more memory and a higher limit.",
                );
                (problem.limit, problem.actual) = (Some(limit), Some(used));
                problem.into()
            }
            database::Error::DiskFull => Self::new(
                ErrorCode::DiskFull,
                "A server's disk is full. This request changed nothing. Values are refused until keys are \
                 deleted, or space is freed on the disk of the data directory. A delete or a read is refused \
                 only until a snapshot has shortened the log: try it again, and free space if that lasts.",
            ),
            database::Error::ShardUnavailable => Self::new(
                ErrorCode::ShardUnavailable,
                "The key's shard is unreachable, has no majority, or its disk is stalled or full. This request \
                 changed nothing. Try again.",
            ),
            database::Error::Inapplicable(error) => inapplicable(error, None),
            database::Error::Claim(refusal) => refusal.into(),
            database::Error::Snapshot(error) => error.into(),
            database::Error::TooManySnapshots => Self::new(
                ErrorCode::Overloaded,
                format!(
                    "{SNAPSHOTS_MAX} snapshots are open, their budget is full, or too many wait to be opened. Delete \
                     those that are no longer read, and try again."
                ),
            )
            .with_reason(Reason::TooManySnapshots),
            database::Error::SessionEnded => Self::new(
                ErrorCode::Conflict,
                "The session has ended, and its keys are deleted or about to be. This request changed nothing. Open \
                 a new session, and write the keys again.",
            )
            .with_reason(Reason::SessionEnded),
            database::Error::Overloaded => Self::new(
                ErrorCode::Overloaded,
                "A shard has too many transactions in progress. This request changed nothing. Try again later.",
            ),
            database::Error::TooStale => Self::new(
                ErrorCode::ShardUnavailable,
                "This node's replica is older than `max_age_ms` allows, and the node reaches no leader. Try another \
                 node, or allow a greater age.",
            )
            .with_reason(Reason::TooStale),
            database::Error::NoReplica => Self::new(
                ErrorCode::ShardUnavailable,
                "This node has no replica that could answer the stale read, and it reaches no leader. Try another node.",
            )
            .with_reason(Reason::NoReplica),
            database::Error::Loading => Self::new(
                ErrorCode::NotReady,
                "A restore or a mirror has written only a part of these keys. This request changed nothing. Wait for \
                 its end, or repeat its command if it was interrupted. /claims shows its claim.",
            )
            .with_reason(Reason::Loading),
            database::Error::Unknown => Self::new(
                ErrorCode::OutcomeUnknown,
                "The write may have taken effect, or may still do so. Read the key to find out. A write with \
                 an Idempotency-Key can be retried.",
            ),
            // If a write arrives twice, the second copy fails because of the first.
            database::Error::PreconditionFailed(current) => Self::precondition_failed(current)
                .with_detail(
                    "This request changed nothing, but an earlier copy of it may have, if a proxy or client \
                     sent one. Read the key again.",
                ),
        }
    }
}

impl From<ClaimRefusal> for Rejection {
    fn from(refusal: ClaimRefusal) -> Self {
        let (reason, detail) = match refusal {
            ClaimRefusal::Claimed(id, ClaimPurpose::Mirror) => (
                Reason::Claimed,
                format!(
                    "These keys are a mirror of another database, and only its claim {id} may write them. This \
                     request changed nothing. Write to the source instead, or switch over with `trandb mirror promote`."
                ),
            ),
            ClaimRefusal::Claimed(id, _) => (
                Reason::Claimed,
                format!(
                    "These keys are being restored, and only the restore's claim {id} may write them. This request \
                     changed nothing. Let `trandb restore` finish, or give it up with `trandb claim end {id}`."
                ),
            ),
            ClaimRefusal::Ended => (
                Reason::ClaimEnded,
                "The transaction's claim has ended, or the database has lost it. This request changed nothing. Other \
                 clients may have written the keys since."
                    .to_owned(),
            ),
            ClaimRefusal::TooMany => (
                Reason::TooManyClaims,
                format!(
                    "The database has {CLAIMS_MAX} claims, which is the limit. This request changed nothing. \
                     `trandb claim list` shows them."
                ),
            ),
        };
        Self::new(ErrorCode::Forbidden, detail).with_reason(reason)
    }
}

impl From<ViewError> for Rejection {
    fn from(error: ViewError) -> Self {
        match error {
            ViewError::Ended => Self::new(
                ErrorCode::CursorExpired,
                "The snapshot was deleted, or its time to live has ended. Open a new one, and read again from the \
                 start.",
            )
            .with_reason(Reason::SnapshotEnded),
            ViewError::Lost => Self::new(
                ErrorCode::CursorExpired,
                "A shard no longer has the old values of the snapshot: they have exceeded the budget for old \
                 values, or a server has restarted or moved the shard. Open a new snapshot, and read again from the \
                 start. One with a longer prefix retains less.",
            )
            .with_reason(Reason::SnapshotLost),
            ViewError::Outside => Self::new(
                ErrorCode::InvalidQuery,
                "The snapshot has only the keys of the prefix that it was opened with. Name such keys, or a `prefix` \
                 that starts with it.",
            )
            .with_reason(Reason::OutsideSnapshot),
            ViewError::TooMuchRead(bytes) => transactions::Error::TooMuchRead { bytes }.into(),
        }
    }
}

/// Status 409 with the checks that have failed.
pub fn conflict(detail: &str, failed: Vec<FailedCheck>) -> Rejection {
    let mut problem = Problem::new(ErrorCode::Conflict, detail);
    problem.failed = Some(failed);
    problem.into()
}

/// The problem of a range, at `place` in its transaction, that has too many keys.
pub(crate) fn too_many_keys(place: Option<Place>) -> Problem {
    let detail = format!(
        "A range that a transaction reads may have at most {RANGE_KEYS_MAX} keys. Its deleted ranges may have as many \
         together, whose names take at most 1 MiB. This request changed nothing. Read in pages with `limit`, or \
         delete in steps with DELETE /keys."
    );
    Problem {
        at: place.map(|place| place.to_string()),
        ..Problem::new(ErrorCode::TransactionTooLarge, detail).with_limit(RANGE_KEYS_MAX, None)
    }
}

impl From<transactions::Error> for Rejection {
    fn from(error: transactions::Error) -> Self {
        match error {
            transactions::Error::Conflict(failed, _) => {
                let detail = match failed.as_slice() {
                    [] => {
                        "The transaction with this id was aborted earlier, and the id cannot be used again. \
                         Send it with a new id."
                    }
                    _ => {
                        "The versions of some keys do not match the checks. This request changed nothing. \
                         Read the keys again."
                    }
                };
                conflict(detail, failed)
            }
            transactions::Error::TooManyKeys { .. } => too_many_keys(None).into(),
            transactions::Error::Claim(refusal) => refusal.into(),
            transactions::Error::TooMuchRead { bytes } => {
                let limit = TRANSACTION_BYTES_MAX as u64;
                let detail = format!(
                    "The values that a transaction reads, or the keys that it deletes, may have at most {limit} bytes \
                     in total. These have at least {bytes}. This request changed nothing. Split it into several \
                     transactions."
                );
                let mut problem = Problem::new(ErrorCode::TransactionTooLarge, detail);
                (problem.limit, problem.actual) = (Some(limit), Some(bytes));
                problem.into()
            }
            transactions::Error::Inapplicable { write, error } => inapplicable(error, Some(write)),
            transactions::Error::IdReused => Self::new(
                ErrorCode::IdReused,
                "A transaction with another body already has this id. This one had no effect. Use a new id \
                 for every transaction.",
            ),
            transactions::Error::LockTimeout => Self::new(
                ErrorCode::LockTimeout,
                "Other transactions kept the keys locked until the timeout. This request changed nothing. \
                 Try again.",
            ),
            transactions::Error::ShardUnavailable => Self::new(
                ErrorCode::ShardUnavailable,
                "A shard did not respond. This request changed nothing. Try again.",
            ),
            transactions::Error::Overloaded => Self::new(
                ErrorCode::Overloaded,
                "The server's budget for outcomes is full, or it is beyond its memory ceiling. This request changed nothing. \
                 Try again later. Outcomes with an id are kept for ten minutes: acknowledge them. Those without one take \
                 free memory for some seconds: delete keys. Or give the server more memory.",
            )
            .with_reason(Reason::OutcomesFull),
            transactions::Error::MemoryFull { limit, used } => {
                database::Error::MemoryFull { limit, used }.into()
            }
            transactions::Error::DiskFull => database::Error::DiskFull.into(),
            transactions::Error::Unknown {
                id,
                has_client_id: promised,
            } => {
                let detail = if promised {
                    "The transaction may have taken effect. Request its outcome at `transaction`, or send it \
                     again with the same id."
                } else {
                    "The transaction may have taken effect. Request its outcome at `transaction`. A \
                     transaction with an id could be retried."
                };
                let mut problem = Problem::new(ErrorCode::OutcomeUnknown, detail);
                problem.transaction = Some(format!("/transactions/{id}"));
                problem.into()
            }
        }
    }
}

impl From<BackupError> for Rejection {
    fn from(error: BackupError) -> Self {
        let (code, remedy) = match error {
            BackupError::InProgress | BackupError::TooManySnapshots => {
                (ErrorCode::Overloaded, " Try again later.")
            }
            BackupError::DiskFull => (
                ErrorCode::DiskFull,
                " Try again when a snapshot has shortened the log. If that lasts, free some space.",
            ),
            BackupError::Unavailable | BackupError::Lost => {
                (ErrorCode::ShardUnavailable, " Try again.")
            }
        };
        Self::new(code, format!("No backup was taken: {error}.{remedy}"))
    }
}

impl From<AdminError> for Rejection {
    fn from(error: AdminError) -> Self {
        let code = match error {
            AdminError::LastMember
            | AdminError::CannotLead
            | AdminError::UnknownZone
            | AdminError::MemberAlive(_)
            | AdminError::WouldStartEmpty(_)
            | AdminError::SurvivorRemoved(_)
            | AdminError::MissedMember(_)
            | AdminError::EarlierRelease(_)
            | AdminError::NotMember
            | AdminError::NeedsUpgrade(_)
            | AdminError::UnreachableShardCount(_)
            | AdminError::LacksMemory { .. }
            | AdminError::PartitionsFixed(_)
            | AdminError::MayHoldNewerData(_) => ErrorCode::ClusterConflict,
            AdminError::UnknownMember => ErrorCode::MemberNotFound,
            AdminError::UnknownShard => ErrorCode::InvalidQuery,
            AdminError::AlreadyRecovered | AdminError::Interrupted | AdminError::Unknown => {
                ErrorCode::OutcomeUnknown
            }
        };
        Self::new(code, to_sentence(&error))
    }
}

/// The problem of a watch that cannot begin or go on.
pub fn watch_problem(error: WatchError) -> Problem {
    match error {
        WatchError::CursorExpired => Problem::new(
            ErrorCode::CursorExpired,
            "The changes after this id are no longer retained. To go on without a gap, begin a watch without \
             an id and with `initial=true`.",
        ),
        WatchError::Unavailable => Problem::new(
            ErrorCode::ShardUnavailable,
            "A watch needs all shards, and one does not respond or has a full disk. Try again.",
        ),
    }
}
