//! Stored epochs: a node has a recovered replica only after it has stored the map of that recovery. Otherwise the node
//! could restart with new replicas beside an old map. It would tell that map to returning nodes, and a further recovery
//! would mix the new replicas with the old children.

use trandb_cluster::{group::Progress, ids::Epoch};
use trandb_engine::ShardId;

/// Compares the replicas of one process in two ticks. `stored_epoch` returns the epoch of a shard in the node's stored
/// map, or `None` if the node need not store it.
///
/// # Errors
///
/// A new replica is ahead of the stored map.
pub fn check_stored_epochs(
    before: &[Progress],
    now: &[Progress],
    stored_epoch: impl Fn(ShardId) -> Option<Epoch>,
) -> Result<(), String> {
    // The replicas of a process that has just started come from its disk.
    let is_new = |new: &&Progress| {
        let is_same = |old: &Progress| (old.group, old.epoch) == (new.group, new.epoch);
        !before.is_empty() && !before.iter().any(is_same)
    };
    for new in now.iter().filter(is_new) {
        if let Some(stored) = new.group.shard().and_then(&stored_epoch)
            && stored < new.epoch
        {
            return Err(format!(
                "node {} has group {} in epoch {}, but has stored epoch {stored} in its map",
                new.id.node, new.group, new.epoch
            ));
        }
    }
    Ok(())
}
