//! The settings and surroundings of the process, for `/metrics` and `/diagnostics`.

mod backups;
mod disk_space;
mod measurement;
mod process;

pub use self::process::ProcessInfo;
pub(crate) use self::{backups::BackupStatus, disk_space::DiskSpace};
