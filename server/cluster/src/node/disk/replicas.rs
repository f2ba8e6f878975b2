//! Reads the keys in a node's directory without starting the node. The cluster map plays no part, so the replicas may
//! be from before a recovery or a split.

use std::mem;

use trandb_engine::{
    ListQuery, Query, QueryReply, RangeRow, SessionQuery, SessionReply, Shard, ShardId,
};
use trandb_storage::{DataDir, Journal, JournalOptions};

use super::{LoadError, StoredGroups, node_file::NodeFile};
use crate::{
    group::{Settings, StateMachine as _},
    ids::Epoch,
};

/// A replica of a shard, with its whole log applied.
pub struct StoredReplica {
    /// The shard.
    pub shard: ShardId,
    /// The epoch of the replica.
    pub epoch: Epoch,
    state: Shard,
}

impl StoredReplica {
    /// The keys at the time of the replica's last command, without writes that are only prepared. A key of a session has
    /// at most the session's time to live.
    pub fn rows(&self) -> impl Iterator<Item = RangeRow> {
        let now = self.state.clock();
        let all = ListQuery {
            now,
            ..ListQuery::new("", usize::MAX)
        };
        let reply = self
            .state
            .query(&Query::Sessions(SessionQuery::List(Box::new(all))));
        let QueryReply::Sessions(SessionReply::List(listed)) = reply else {
            unreachable!("a listing has a list as its reply");
        };
        listed.into_iter().filter_map(move |listed| {
            let (row, ttl) = (self.state.stale_row(&listed.key, now)?, listed.ttl);
            Some(RangeRow { ttl, ..row })
        })
    }
}

/// Loads all replicas of shards from the directory of a node. Blocks for the disk.
pub fn read_replicas(
    directory: &DataDir,
    options: JournalOptions,
) -> Result<Vec<StoredReplica>, LoadError> {
    let in_directory = |error| LoadError::of_replay(error, directory);
    let (_journal, recovery) = Journal::open(directory, options)?;
    let Some(commitment) = NodeFile::load(&recovery).map_err(in_directory)?.commitment else {
        return Ok(Vec::new());
    };
    let plan = &commitment.plan;
    let mut groups = StoredGroups::new(plan, &Settings::default());
    groups.replay(recovery, plan).map_err(in_directory)?;
    let slots = (0..).map(ShardId).zip(groups.shards);
    let replicas = slots.filter_map(|(shard, slot)| {
        let (replica, mut state) = (slot.replica?, Shard::new(0));
        let log = replica.unapplied_commands();
        replica.update_local_state(|replica| {
            for command in log {
                let _ = replica.apply(&command);
            }
            mem::swap(replica.shard_mut(), &mut state);
        });
        let epoch = replica.epoch();
        Some(StoredReplica {
            shard,
            epoch,
            state,
        })
    });
    Ok(replicas.collect())
}
