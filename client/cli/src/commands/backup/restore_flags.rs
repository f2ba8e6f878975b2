//! The arguments of the command `restore`.

use std::{num::NonZeroUsize, path::PathBuf};

use clap::Args;
use trandb_archive::Time;

use crate::options::times::moment;

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct Restore {
    /// Backup file, `-` for standard input, or a directory with backups of any kind
    pub(super) file: PathBuf,
    /// The time to restore, such as 2030-01-31T12:00:00Z, 2030-01-31T13:00:00+01:00 or '5m ago': that moment of a
    /// continuous backup, or else the last single backup before it [default: the newest state in the directory]
    #[arg(long, value_name = "TIME", value_parser = moment)]
    pub(super) at: Option<Time>,
    /// If the database's clock was set back, the time of --at may have occurred more than once. Give 1 for its first
    /// occurrence, 2 for the second, and so on
    #[arg(long, value_name = "N", requires = "at")]
    pub(super) occurrence: Option<NonZeroUsize>,
    /// Continue an interrupted restore that has no claim, or whose database was recovered. Missing keys are written
    /// only with --if-absent. Any other restore is continued without this flag
    #[arg(long, group = "in_use")]
    pub(super) resume: bool,
    /// Restore only the keys with this prefix, into a database that is in use
    #[arg(long, group = "in_use")]
    pub(super) prefix: Option<String>,
    /// With --prefix: write only the missing keys, and keep those that have changed or are new. With --resume:
    /// write the missing keys, even those that clients have deleted
    #[arg(long, requires = "in_use")]
    pub(super) if_absent: bool,
    /// With --prefix: also overwrite the keys that have changed, and delete those that are new
    #[arg(long, requires = "prefix", conflicts_with_all = ["if_absent", "resume"])]
    pub(super) replace: bool,
    /// Show what would be written and deleted, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
}
