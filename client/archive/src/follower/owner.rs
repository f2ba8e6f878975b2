//! Decides whether an archive belongs to a database.
//!
//! An archive belongs to the databases of its chains. A database that has lost all its data has a new id, and its backups
//! must go on. So an archive also accepts a *successor*: a database in the place of the last one.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    archive::chain::ListedChain,
    database::{Database, Fate},
};

/// The place in which a follower finds its database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Place {
    /// The follower is a command with these endpoints.
    Endpoints(Vec<String>),
    /// The follower is part of a server with a data directory.
    ServerOnDisk,
    /// The follower is part of a server without a data directory.
    ServerInMemory,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Endpoints(endpoints) => write!(f, "at {}", endpoints.join(",")),
            Self::ServerOnDisk | Self::ServerInMemory => f.write_str("with --backup-follow"),
        }
    }
}

/// Returns the archive's owner in words, if that is another database. `was_empty` tells whether the follower has seen
/// `database` without data of its own.
pub(super) fn other_owner(
    chains: &[ListedChain],
    database: &Database,
    place: &Place,
    was_empty: bool,
) -> Option<String> {
    let mut manifests = chains.iter().map(|listed| &listed.manifest);
    let is_known = manifests.clone().any(|manifest| {
        matches!(
            database.fate_since(&manifest.database),
            Fate::Kept | Fate::Recovered
        )
    });
    // The owner of an archive without manifests is unknown. Its last chain stays, as before any gap.
    let (owner, old_place) = manifests
        .rfind(|manifest| manifest.place.is_some())
        .and_then(|it| Some((&it.database, it.place.as_ref()?)))?;
    let is_successor = match (old_place, place) {
        (Place::Endpoints(old), Place::Endpoints(new)) => {
            new.iter().any(|endpoint| old.contains(endpoint))
        }
        (_, Place::Endpoints(_)) => false,
        // Each start of such a server is a loss of all data.
        (Place::ServerInMemory, Place::ServerInMemory) => true,
        (_, Place::ServerOnDisk | Place::ServerInMemory) => was_empty,
    };
    let id = owner.id.as_deref().unwrap_or("one without an id");
    (!is_known && !is_successor).then(|| format!("{id} {old_place}"))
}
