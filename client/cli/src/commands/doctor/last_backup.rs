//! The last backup in the doctor's report.

use std::{fmt, time::Duration};

use indicatif::HumanDuration;
use serde::{Serialize, Serializer};
use trandb_archive::Time;

/// The latest moment that a node's `--backup-dir` can restore.
#[derive(Debug, Clone, Serialize)]
pub(super) struct LastBackup {
    #[serde(serialize_with = "serialize_as_text")]
    pub(super) time: Time,
    pub(super) age_seconds: u64,
    /// `regular` or `continuous`.
    pub(super) kind: &'static str,
    pub(super) node: String,
}

impl fmt::Display for LastBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = humantime::format_rfc3339_seconds(self.time.into());
        let age = HumanDuration(Duration::from_secs(self.age_seconds));
        write!(f, "{time}, {age} ago ({}, at {})", self.kind, self.node)
    }
}

fn serialize_as_text<S: Serializer>(time: &impl fmt::Display, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(time)
}
