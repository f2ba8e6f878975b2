//! Timelines: they tell a node that has missed a recovery from a node that has gone on without this one.
//!
//! Each recovery of the members group begins a *timeline*. The cluster map records the
//! [epoch](crate::cluster_map::ClusterMap::cluster_epoch) in which each earlier timeline has ended. Two nodes have
//! *diverged* if each knows a recovery that the other lacks. Their epochs cannot be compared then, and either node may
//! have acknowledged writes since. So [diverged nodes refuse each other](crate::peer), and both keep their data.
//!
//! An operator's recovery counts even if it restarts no group. The nodes may be a majority that was declared dead, and
//! has outlived its survivor. That survivor must not overrule them when it returns.
//!
//! A caller names its recoveries only from protocol version 13 on. So a node also takes the messages of shards only from
//! callers in its own timeline.
//!
//! Tests: here, and `nodes/diverged.rs` of `cluster-tests`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trandb_engine::ShardId;

use crate::{cluster_map::IncarnationId, ids::Epoch};

/// The number of ended timelines that a map remembers. A recovered node of an older timeline counts as diverged.
const ENDED_TIMELINES_MAX: usize = 64;

/// Identifies a timeline by the recovery that began it. The default is the timeline of the founders.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TimelineId {
    /// The epoch of the members group.
    pub members_epoch: Epoch,
    /// The survivor. Diverged clusters may give one node id to different nodes, but not one incarnation.
    pub survivor: IncarnationId,
}

/// The latest recovery that a node knows. The default stands for none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TimelinePoint {
    /// The timeline.
    pub timeline: TimelineId,
    /// The epoch of the cluster.
    pub epoch: Epoch,
}

impl TimelinePoint {
    /// Whether the node knows of any recovery.
    pub fn has_recovery(self) -> bool {
        self != Self::default()
    }

    /// Orders all points. Among those of diverged nodes the order is arbitrary.
    pub(crate) fn rank(self) -> impl Ord {
        let timeline = self.timeline;
        (self.epoch, timeline.members_epoch, timeline.survivor)
    }
}

/// All recoveries that a node knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    pub(crate) present: TimelinePoint,
    /// The last point of each earlier timeline, the oldest first.
    pub(crate) ended: Vec<TimelinePoint>,
    /// Whether all members can read a point in a handshake.
    pub(crate) is_announced: bool,
}

impl History {
    /// The point that a node names when it calls another one.
    pub(crate) fn announced(&self) -> TimelinePoint {
        if self.is_announced {
            self.present
        } else {
            TimelinePoint::default()
        }
    }

    /// Whether a node at `point` is in this timeline, or knows only recoveries that led to it.
    pub(crate) fn includes(&self, point: TimelinePoint) -> bool {
        let leads_to =
            |end: &TimelinePoint| end.timeline == point.timeline && point.epoch <= end.epoch;
        !point.has_recovery()
            || point.timeline == self.present.timeline
            || self.ended.iter().any(leads_to)
    }

    /// Whether this history proves that a node at `point` has diverged. If that node has a later epoch, only its own
    /// history can prove it.
    pub(crate) fn excludes(&self, point: TimelinePoint) -> bool {
        point.epoch <= self.present.epoch && !self.includes(point)
    }

    /// Whether each history has a recovery that the other lacks.
    pub(crate) fn has_diverged_from(&self, other: &Self) -> bool {
        self.excludes(other.present) || other.excludes(self.present)
    }
}

/// The part of a [`History`] that the cluster map stores.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Timelines {
    present: TimelineId,
    ended: Vec<TimelinePoint>,
    /// Whether the present timeline is [settling](crate::cluster_map::ClusterMap::is_settling).
    pub(crate) is_settling: bool,
    /// The settlements that a further one has followed. They hold for ever, so the last at each number of shards is enough.
    final_settlements: BTreeMap<u16, Settlement>,
    /// The last settlement and its number of shards. Only this one can be taken back.
    pub(crate) last_settlement: Option<(u16, Settlement)>,
    /// The number of an operator's recoveries that have restarted no group.
    pub(crate) raised_epochs: u64,
}

/// The epochs in which all shards have told their splits. The further splits of earlier replicas are undone.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Settlement {
    pub(crate) members_epoch: Epoch,
    pub(crate) shard_epochs: Vec<Epoch>,
}

impl Settlement {
    /// Whether a replica of `shard` in `epoch` was outdated by then.
    pub(crate) fn follows(&self, shard: ShardId, epoch: Epoch) -> bool {
        let told_in = self.shard_epochs.get(usize::from(shard.0));
        told_in.is_some_and(|told_in| epoch < *told_in)
    }
}

impl Timelines {
    /// Whether there is nothing to store.
    pub(crate) fn is_empty(&self) -> bool {
        self.ended.is_empty() && self.raised_epochs == 0
    }

    /// The last point of the oldest timeline that the map remembers.
    pub(crate) fn first_end(&self) -> Option<TimelinePoint> {
        self.ended.first().copied()
    }

    /// Ends the present timeline in this `epoch` of the cluster, and begins `next`.
    pub(crate) fn begin(&mut self, epoch: Epoch, next: TimelineId) {
        let timeline = std::mem::replace(&mut self.present, next);
        self.ended.push(TimelinePoint { timeline, epoch });
        self.is_settling = true;
        if self.ended.len() > ENDED_TIMELINES_MAX {
            self.ended.remove(0);
        }
    }

    /// Adds a settlement at `count` shards. The previous one becomes final.
    pub(crate) fn settle(&mut self, count: u16, settlement: Settlement) {
        let previous = self.last_settlement.replace((count, settlement));
        self.final_settlements.extend(previous);
    }

    /// The settlements at fewer than `count` shards.
    pub(crate) fn settlements_below(&self, count: u16) -> impl Iterator<Item = &Settlement> {
        let last = self
            .last_settlement
            .iter()
            .filter(move |(at, _)| *at < count);
        let earlier = self.final_settlements.range(..count).map(|(_, it)| it);
        earlier.chain(last.map(|(_, it)| it))
    }

    /// The history up to this `epoch` of the cluster.
    pub(crate) fn history(&self, epoch: Epoch, is_announced: bool) -> History {
        let timeline = self.present;
        History {
            present: TimelinePoint { timeline, epoch },
            ended: self.ended.clone(),
            is_announced,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use trandb_engine::ShardId;

    use crate::{
        cluster_map::{ClusterMap, MapCommand, tests::initial_map},
        group::StateMachine as _,
        ids::NodeId,
    };

    /// Applies recoveries to a copy of `map`. Group 0 is the members group, and 3 stands for no group.
    fn recovered(map: &ClusterMap, survivor: u64, groups: &[u16]) -> ClusterMap {
        let (mut map, survivor) = (map.clone(), NodeId(survivor));
        for group in groups {
            if *group == 3 {
                let _ = map.apply(&MapCommand::RaiseEpoch);
            } else if let Some(shard) = group.checked_sub(1).map(ShardId) {
                let epoch = map.shard_epoch(shard).next();
                let _ = map.apply(&MapCommand::Recover {
                    shard,
                    epoch,
                    survivor,
                });
            } else {
                map.begin_epoch(map.members_placement().epoch.next(), survivor);
            }
        }
        ClusterMap::decode(&map.encode()).expect("its own encoding")
    }

    proptest! {
        /// Node 3 continues from a common map, while node 1 makes the `missed` recoveries.
        #[test]
        fn maps_diverge_only_if_each_has_a_recovery_of_its_own(
            common in prop::collection::vec(0..4_u16, 0..4),
            missed in prop::collection::vec(0..4_u16, 0..4),
            later in prop::collection::vec(0..4_u16, 0..4),
        ) {
            let common = recovered(&initial_map(), 2, &common);
            let theirs = recovered(&common, 1, &missed).history();
            let ours = recovered(&recovered(&common, 3, &[0]), 3, &later).history();
            prop_assert_eq!(ours.has_diverged_from(&theirs), !missed.is_empty());
            prop_assert!(!theirs.has_diverged_from(&common.history()));
        }
    }
}
