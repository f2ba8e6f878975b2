//! Reads the keys in a node's directory without starting the node. The cluster map plays no part, so the replicas may
//! be from before a recovery or a split.

use std::{collections::BTreeSet, mem};

use trandb_engine::{
    AttemptId, Command, Decision, Finalize, ListQuery, LogTime, Query, QueryReply, RangeRow,
    SessionQuery, SessionReply, Shard, ShardId,
};
use trandb_storage::{DataDir, Journal, JournalOptions, JournalReplay};

use super::{LoadError, StoredGroups, node_file::NodeFile};
use crate::{
    bootstrap::Commitment,
    cluster_map::ClusterMap,
    group::{Settings, StateMachine as _},
    ids::Epoch,
};

/// A replica of a shard, with its whole log applied.
pub struct StoredReplica {
    /// The shard.
    pub shard: ShardId,
    /// The epoch of the replica.
    pub epoch: Epoch,
    pub(super) state: Shard,
}

impl StoredReplica {
    /// The time of the replica's last command.
    pub fn time(&self) -> LogTime {
        self.state.clock()
    }

    /// The keys at the time of the replica's last command, without the writes that are in doubt. A key of a session has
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

    /// The values of the prepared transactions that no replica in the directory knows to be committed. Any of them may
    /// have been acknowledged.
    pub fn into_rows_in_doubt(mut self) -> Vec<RangeRow> {
        let keys: BTreeSet<_> = self.state.prepared_keys().cloned().collect();
        self.commit_prepared(|_| true);
        self.rows().filter(|row| keys.contains(&row.key)).collect()
    }

    fn commit_prepared(&mut self, is_committed: impl Fn(AttemptId) -> bool) {
        let now = self.state.clock();
        for prepared in self.state.in_doubt(now, usize::MAX) {
            if is_committed(prepared.attempt) {
                let _ = self.state.apply(&Command::Finalize(Finalize {
                    attempt: prepared.attempt,
                    decision: Decision::Commit,
                    expires: prepared.expires,
                    now,
                }));
            }
        }
    }
}

/// Loads all replicas of shards from the directory of a node, and finalizes the commits that they know. Blocks for the
/// disk.
pub fn read_replicas(
    directory: &DataDir,
    options: JournalOptions,
) -> Result<Vec<StoredReplica>, LoadError> {
    let groups = read_groups(directory, options, |_, _| {})?;
    let replicas = groups
        .into_iter()
        .flat_map(|(groups, _)| whole_replicas(groups));
    Ok(finalize_commits(replicas.collect()))
}

/// The same for the `shards` of a single server.
pub fn replicas_of(shards: Vec<Option<Shard>>) -> Vec<StoredReplica> {
    let replicas = (0..).map(ShardId).zip(shards).filter_map(|(shard, state)| {
        let (epoch, state) = (Epoch::FIRST, state?);
        Some(StoredReplica {
            shard,
            epoch,
            state,
        })
    });
    finalize_commits(replicas.collect())
}

/// Replays the directory of a node, after `prepare`. Returns its groups and its map, or `None` if it has no cluster.
pub(super) fn read_groups(
    directory: &DataDir,
    options: JournalOptions,
    prepare: impl FnOnce(&mut StoredGroups, &mut JournalReplay),
) -> Result<Option<(StoredGroups, ClusterMap)>, LoadError> {
    let in_directory = |error| LoadError::of_replay(error, directory);
    let (_journal, mut replay) = Journal::open(directory, options)?;
    let file = NodeFile::load(&replay).map_err(in_directory)?;
    let Some(Commitment { plan, .. }) = &file.commitment else {
        return Ok(None);
    };
    let mut groups = StoredGroups::new(plan, &Settings::default());
    groups.fetched_map = file.fetched_map;
    prepare(&mut groups, &mut replay);
    groups.replay(replay, plan).map_err(in_directory)?;
    let map = groups.map(plan);
    Ok(Some((groups, map)))
}

/// Applies the whole log of each replica.
pub(super) fn whole_replicas(groups: StoredGroups) -> impl Iterator<Item = StoredReplica> {
    let slots = (0..).map(ShardId).zip(groups.shards);
    slots.filter_map(|(shard, slot)| {
        let (replica, mut state) = (slot.replica?, Shard::new(0));
        let log = replica.unapplied_commands();
        replica.update_local_state(|replica| {
            for command in log {
                replica.apply_unobserved(&command);
            }
            mem::swap(replica.shard_mut(), &mut state);
        });
        let epoch = replica.epoch();
        Some(StoredReplica {
            shard,
            epoch,
            state,
        })
    })
}

fn finalize_commits(mut replicas: Vec<StoredReplica>) -> Vec<StoredReplica> {
    let committed: BTreeSet<_> = replicas
        .iter()
        .flat_map(|home| home.state.unfinalized(home.state.clock(), usize::MAX))
        .map(|commit| commit.attempt)
        .collect();
    for replica in &mut replicas {
        replica.commit_prepared(|attempt| committed.contains(&attempt));
    }
    replicas
}
