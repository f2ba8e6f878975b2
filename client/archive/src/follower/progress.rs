//! The events that a follower reports.

use std::fmt;

use trandb_backup::RESTORE_KEY;

use crate::{error::Error, time::Time};

/// An event of a [`Follower`](super::Follower). It is displayed as a sentence for its operator.
#[derive(Debug, Clone, Copy)]
pub enum Progress<'a> {
    /// A base is complete.
    Began(Time),
    /// The newest chain is continued.
    Resumed(Time),
    /// The newest chain can be restored up to this time.
    Saved(Time),
    /// The changes after this time are lost.
    Gap(Time),
    /// The newest chain has lost a file, or a file is damaged.
    Damaged(&'a Error),
    /// The database is being restored, so it gets no new chain.
    AwaitsRestore,
    /// The chain that began at this time is deleted.
    Pruned(Time),
    /// The chain that began at this time is expired. It stays, because a gap follows it.
    Kept(Time),
    /// A new base has failed. The old chain goes on.
    NoNewBase(&'a Error),
}

impl fmt::Display for Progress<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Began(time) => write!(f, "saved all keys as of {time}; their changes follow"),
            Self::Resumed(time) => write!(f, "continuing with the changes after {time}"),
            Self::Saved(time) => write!(f, "saved all changes up to {time}"),
            Self::Gap(time) => write!(
                f,
                "GAP: the database no longer has the changes after {time}. No moment between then and the next \
                 full backup can be restored. That begins now, or with the first key"
            ),
            Self::Damaged(error) => write!(
                f,
                "DAMAGED: the latest changes cannot be restored, and a new full backup begins: {}",
                with_cause(error)
            ),
            Self::AwaitsRestore => write!(
                f,
                "no full backup begins while the database is being restored, or is a mirror whose copy is incomplete. \
                 If a restore was interrupted, repeat its command. To give it up, end its claim with `trandb claim end`, \
                 and delete the key {RESTORE_KEY}"
            ),
            Self::Pruned(time) => write!(f, "deleted the backup of {time} and its changes"),
            Self::Kept(time) => write!(
                f,
                "keeping the expired backup of {time}: a gap follows it, so it may be the last copy of some keys. \
                 Delete its directory {} when you no longer need it",
                time.to_file_name()
            ),
            Self::NoNewBase(error) => write!(
                f,
                "no new full backup, so changes go on after the old one: {}",
                with_cause(error)
            ),
        }
    }
}

fn with_cause(error: &Error) -> String {
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}
