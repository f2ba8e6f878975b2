//! The invariant of snapshots: a replica that started from a snapshot of this moment would equal the original.
//!
//! Faults cause only a few snapshots in a run, and seldom while a shard holds locks.

use trandb_cluster::cluster_map::ClusterMap;
use trandb_engine::{Shard, SnapshotRestorer};

const CHUNK_BYTES: usize = 2_000;

pub(super) fn check_shard(shard: &Shard) -> Result<(), String> {
    let (mut source, mut restorer) = (shard.clone(), SnapshotRestorer::default());
    let (mut cursor, mut restored) = (source.begin_snapshot(), None);
    while let Some(chunk) = source.next_chunk(&mut cursor, CHUNK_BYTES) {
        let added = restorer.add(&chunk);
        restored = added.map_err(|error| format!("a snapshot is refused: {error}"))?;
    }
    if restored.as_ref() != Some(shard) {
        return Err(format!(
            "a snapshot differs from its shard:\n{restored:?}\n{shard:?}"
        ));
    }
    Ok(())
}

pub(super) fn check_map(map: &ClusterMap) -> Result<(), String> {
    let restored = ClusterMap::decode(&map.encode()).ok();
    if restored.as_ref() != Some(map) {
        return Err(format!(
            "a snapshot differs from its map:\n{restored:?}\n{map:?}"
        ));
    }
    Ok(())
}
