//! The logs from which recoveries have continued.
//!
//! A replica whose log ends no later than the survivor's has no committed write that the survivor lacks (Raft, section
//! 5.4.1). Its node can therefore replace it without a checkpoint.

use trandb_engine::ShardId;

use super::{ClusterMap, MapReply, SurvivorLog};
use crate::{
    group::LogPosition,
    ids::{Epoch, NodeId},
};

impl ClusterMap {
    pub(crate) fn recover_from(
        &mut self,
        shard: ShardId,
        survivor: NodeId,
        log: SurvivorLog,
    ) -> MapReply {
        let version = self.version;
        let reply = self.recover(shard, log.continued_in, survivor);
        if self.version > version {
            self.survivor_logs.insert(shard, log);
        }
        reply
    }

    /// Whether the last recovery of some shard has restarted it without all its keys.
    pub(crate) fn has_emptied_shard(&self) -> bool {
        let mut logs = self.survivor_logs.values();
        logs.any(|log| log.epoch == Epoch(0))
    }

    /// Whether `shard` is known to have all committed writes of a log that ends at `last` in `epoch`.
    pub(crate) fn has_continued(&self, shard: ShardId, epoch: Epoch, last: LogPosition) -> bool {
        let continued = self.continued_log(shard);
        continued.is_some_and(|(its_epoch, its_last)| its_epoch == epoch && last <= its_last)
    }

    /// The epoch and the end of the log that the present epoch of `shard` has continued.
    pub(crate) fn continued_log(&self, shard: ShardId) -> Option<(Epoch, LogPosition)> {
        // A log from before a split may have the last copy of an emptied child's keys.
        let log = self.survivor_logs.get(&shard)?;
        (!self.has_emptied_shard() && log.continued_in == self.shard_epoch(shard))
            .then_some((log.epoch, log.last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster_map::{MapCommand, tests::initial_map},
        group::StateMachine as _,
    };

    #[test]
    fn only_shorter_logs_of_the_same_epoch_are_continued_until_the_next_recovery() {
        let (shard, survivor) = (ShardId(0), NodeId(1));
        let at = |term, index| LogPosition { term, index };
        let log = SurvivorLog {
            epoch: Epoch(2),
            last: at(3, 10),
            continued_in: Epoch(3),
        };
        let mut map = initial_map();
        let _ = map.apply(&MapCommand::RecoverFrom(shard, survivor, log));
        let mut map = ClusterMap::decode(&map.encode()).unwrap();
        for (epoch, last, expected) in [
            (2, at(3, 10), true),
            (2, at(2, 11), true),
            (2, at(3, 11), false),
            (2, at(4, 9), false),
            (1, at(3, 10), false),
        ] {
            let found = map.has_continued(shard, Epoch(epoch), last);
            assert_eq!(found, expected, "{last:?} in epoch {epoch}");
        }
        let (mut emptied, epoch) = (map.clone(), Epoch(0));
        emptied.recover_from(ShardId(1), survivor, SurvivorLog { epoch, ..log });
        assert!(!emptied.has_continued(shard, Epoch(2), at(3, 10)));
        let _ = map.apply(&MapCommand::Recover {
            shard,
            epoch: Epoch(4),
            survivor,
        });
        assert!(!map.has_continued(shard, Epoch(2), at(3, 10)));
    }
}
