//! The file `chain.json`: the place of a chain among the others, and its database. All functions block for the disk.

use std::{fs, path::Path};

use serde::{Deserialize, Serialize};

use crate::{
    database::{Database, Place},
    error::Error,
    files::GrowingFile,
};

/// The metadata of a chain, recorded when its base is complete.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    /// The id of the directory in which the chain was written. A bucket may get the chains of several. Numbers and ages
    /// can be compared only within one lineage. It is empty if an earlier release has begun the directory.
    #[serde(default)]
    pub(crate) lineage: String,
    /// The sequence number of the chain. Names cannot order the chains, since they come from a clock that may be wrong.
    pub(crate) number: u64,
    /// Whether the chain with the previous number reaches the beginning of this one. Otherwise a gap lies between them.
    pub(crate) continues: bool,
    /// The [age of the archive](trandb_backup::changes::Position::followed_ms) at the beginning of the chain.
    pub(crate) followed_ms: u64,
    pub(crate) database: Database,
    /// `None` if the chain had no manifest at first.
    pub(crate) place: Option<Place>,
}

impl Manifest {
    /// Returns `None` if the file is missing or damaged. A chain can be restored without it.
    pub(super) fn read(path: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(path).ok()?).ok()
    }

    pub(crate) fn write(&self, path: &Path) -> Result<(), Error> {
        let json = serde_json::to_string(self).expect("a manifest is plain data");
        GrowingFile::create(path.to_owned())?.publish(format!("{json}\n").as_bytes())
    }

    /// Whether no gap lies between the chain of `previous` and this one.
    pub(crate) fn follows(&self, previous: &Self) -> bool {
        self.continues && self.lineage == previous.lineage && self.number <= previous.number + 1
    }
}
