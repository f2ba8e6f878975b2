//! Backups: all entries at one moment, read while writes go on.
//!
//! A [`BackupReader`] pages through a [snapshot](crate::snapshots) of all keys.
//! [`encode`] turns it into the bytes of a file, for `GET /backup` and for
//! [regular backups](crate::regular_backups).

mod reader;
mod stream;

pub use self::{
    reader::{BackupError, BackupReader},
    stream::encode,
};
