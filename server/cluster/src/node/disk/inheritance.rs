//! Finds the keys of a checkpoint that its recovered cluster has had too.
//!
//! The cluster may have deleted such a key since, so an import must not bring it back. The map tells where the log of each
//! survivor has ended. A replay of the checkpoint up to there has all keys of that survivor (Raft, section 5.4.1).

use std::collections::BTreeSet;

use trandb_common::Key;
use trandb_engine::ShardId;
use trandb_storage::{DataDir, JournalOptions, StreamId};

use super::{
    LoadError,
    replicas::{read_groups, whole_replicas},
};
use crate::ids::GroupId;

/// The keys with which a recovered cluster has begun, as far as a checkpoint tells.
#[derive(Debug, Default)]
pub struct Inheritance {
    /// The shards whose keys are known.
    pub shards: BTreeSet<ShardId>,
    /// The keys of these shards, with those of undecided transactions.
    pub keys: BTreeSet<Key>,
}

impl Inheritance {
    /// Reads a checkpoint. Blocks for the disk.
    pub fn read(directory: &DataDir, options: &JournalOptions) -> Result<Self, LoadError> {
        let stream = |shard| StreamId(GroupId::of_shard(shard).0.into());
        let without_shards = read_groups(directory, options.clone(), |_, replay| {
            replay.skip_streams_from(stream(ShardId(0)));
        });
        let Some((_, map)) = without_shards? else {
            return Ok(Self::default());
        };
        let shortened = read_groups(directory, options.clone(), |groups, _| {
            for shard in map.layout().shards() {
                if let Ok(Some(slot)) = groups.shard(stream(shard)) {
                    slot.last_wanted = map.continued_log(shard);
                }
            }
        });
        let Some((groups, _)) = shortened? else {
            return Ok(Self::default());
        };
        let (mut found, mut is_recovered) = (Self::default(), false);
        for (shard, slot) in map.layout().shards().zip(&groups.shards) {
            let Some(replica) = &slot.replica else {
                continue;
            };
            let continued = slot
                .last_wanted
                .filter(|(epoch, _)| *epoch == replica.epoch());
            is_recovered |= continued.is_some();
            // A snapshot may be later than the survivor's log. A shard that has kept its epoch has lost nothing.
            if continued.is_some_and(|(_, last)| replica.last_applied() <= Some(last))
                || map.shard_epoch(shard) == replica.epoch()
            {
                found.shards.insert(shard);
            }
        }
        // The checkpoint has no map from after the recovery.
        if !is_recovered {
            return Ok(Self::default());
        }
        for replica in whole_replicas(groups).filter(|it| found.shards.contains(&it.shard)) {
            found.keys.extend(replica.rows().map(|row| row.key));
            found.keys.extend(replica.state.prepared_keys().cloned());
        }
        Ok(found)
    }
}
