//! Backups: all entries at one moment, read while writes go on.
//!
//! A [`BackupReader`] takes the shards through the [steps](trandb_engine::BackupStep) of a backup.
//! [`encode`] turns it into the bytes of a file, for `GET /backup` and for
//! [regular backups](crate::regular_backups).

mod reader;
mod stream;

pub use self::{
    reader::{BackupError, BackupReader},
    stream::encode,
};
