//! Durability: acknowledged writes are never lost (Leader Completeness).

use trandb_cluster::ids::NodeId;
use trandb_engine::{ReadReply, Shard};

use super::History;

/// Checks a replica at any time: an acknowledged version has its acknowledged value.
pub(crate) fn check(node: NodeId, shard: &Shard, history: &History) -> Result<(), String> {
    for key in history.keys() {
        if let ReadReply::Done(Some(found)) = shard.read(key)
            && let Some(value) = history.acknowledged_value(key, found.version.counter)
            && *value != found.value
        {
            return Err(format!(
                "{key} {} was acknowledged as {value:?}, {node} has {:?}",
                found.version, found.value
            ));
        }
    }
    Ok(())
}
