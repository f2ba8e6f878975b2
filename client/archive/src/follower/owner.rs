//! Decides whether an archive belongs to a database.
//!
//! An archive belongs to the databases of its chains. A database that has lost all its data has a new id, and its
//! backups must go on. So an archive also accepts a *successor*: a database in the place of the last one.

use crate::{
    archive::chain::ListedChain,
    database::{Database, Fate, Place},
};

/// Returns the archive's owner in words, if that is another database. `is_new` tells whether the follower has seen
/// `database` empty, or with data of the archive.
pub(super) fn other_owner(
    chains: &[ListedChain],
    database: &Database,
    place: &Place,
    is_new: bool,
) -> Option<String> {
    let mut manifests = chains.iter().map(|listed| &listed.manifest);
    let is_known = manifests.clone().any(|manifest| {
        matches!(
            database.fate_since(&manifest.database),
            Fate::Kept | Fate::Crashed | Fate::Recovered
        )
    });
    // An archive without manifests does not name its owner.
    let (owner, old_place) = manifests
        .rfind(|manifest| manifest.place.is_some())
        .and_then(|it| Some((&it.database, it.place.as_ref()?)))?;
    let is_successor = match (old_place, place) {
        (Place::Endpoints(old), Place::Endpoints(new)) => {
            new.iter().any(|endpoint| old.contains(endpoint))
        }
        (_, Place::Endpoints(_)) => false,
        // A server without a data directory loses all data at each restart.
        (Place::ServerInMemory, Place::ServerInMemory) => true,
        (_, Place::ServerOnDisk | Place::ServerInMemory) => is_new,
    };
    let id = owner.id.as_deref().unwrap_or("one without an id");
    (!is_known && !is_successor).then(|| format!("{id} {old_place}"))
}
