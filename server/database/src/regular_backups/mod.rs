//! Regular backups into a directory, which the nodes of a cluster may share.

mod countdown;
mod directory;
mod ownership;
mod schedule;
mod status;

pub use self::{
    directory::BackupDirectory,
    schedule::{BackupSchedule, BackupTask},
    status::BackupStatus,
};
