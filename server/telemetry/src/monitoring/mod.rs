//! The settings and surroundings of the process, for `/metrics` and `/diagnostics`.

mod disk_space;
mod process;

pub(crate) use self::disk_space::DiskSpace;
pub use self::process::ProcessInfo;
