//! The reasons why a restore cannot begin, or is not verified.

use trandb_client::Key;

use crate::time::Time;

/// The reason why a restore cannot begin, or is not verified.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// A new restore has found this key.
    #[error("the database is not empty: it has the key {0:?}")]
    NotEmpty(Key),
    /// The target has the record of another restore.
    #[error("the database holds an unfinished restore of other keys, as of {0}")]
    OtherOrigin(Time),
    /// The target has a key with another value, a key that a client has just written, or keys that the origin lacks.
    #[error("the database holds other data: {0}")]
    OtherData(String),
    /// A continued restore has not found this key, and no claim has kept clients away.
    #[error("the database lacks the key {0:?}, which a client may have deleted")]
    MayBeDeleted(Key),
    /// The record has changed meanwhile, or the claim has ended.
    #[error(
        "the restore was stopped: another one has taken over, its claim was ended, or the database has lost its data"
    )]
    Overtaken,
    /// The origin is the copy of a mirror that was incomplete.
    #[error(
        "the backup is that of a mirror in the middle of a copy or of a large transaction, so keys may be missing"
    )]
    IncompleteMirror,
    /// The origin is the copy of a database that was being restored.
    #[error("the backup was taken in the middle of a restore, so keys may be missing")]
    IncompleteRestore,
    /// The target does not have what was written.
    #[error(
        "the restored database differs from the backup: it has {found}, and should have {expected}"
    )]
    Differs {
        /// The count and the digest of the origin.
        expected: String,
        /// The count and the digest of the target.
        found: String,
    },
}
