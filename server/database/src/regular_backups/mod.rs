//! Regular backups into a directory, which the nodes of a cluster may share.

mod countdown;
mod directory;
mod ownership;
mod schedule;

pub use self::{
    directory::{BackupDirectory, latest_backup},
    schedule::{BackupSchedule, BackupTask, system_time},
};
