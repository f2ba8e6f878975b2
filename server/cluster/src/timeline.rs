//! Timelines: the line of recoveries that has led to a cluster map.
//!
//! Each recovery of the members group begins a *timeline*, and the map remembers those that have ended. So two maps of
//! one database show which [side](crate::cluster_map::Side) each is of the other.
//!
//! The recoveries of release `7c92d88c` have kept the cluster's id. So a caller also names its timeline in the handshake.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{cluster_map::IncarnationId, ids::Epoch};

/// The number of ended timelines that a map remembers. A node of an older timeline counts as a sibling.
const ENDED_TIMELINES_MAX: usize = 64;

/// Identifies a timeline by the recovery that began it. The default is the timeline of the founders.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TimelineId {
    /// The epoch of the members group.
    pub members_epoch: Epoch,
    /// The id of the successor. Release `7c92d88c` has stored the incarnation of the survivor.
    pub survivor: IncarnationId,
}

/// A timeline up to some epoch of its cluster. The default stands for no recovery.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TimelinePoint {
    /// The timeline.
    pub timeline: TimelineId,
    /// The [epoch of the cluster](crate::cluster_map::ClusterMap::cluster_epoch).
    pub epoch: Epoch,
}

impl TimelinePoint {
    /// The whole `timeline`, with all its epochs.
    pub(crate) fn end_of(timeline: TimelineId) -> Self {
        let epoch = Epoch(u64::MAX);
        Self { timeline, epoch }
    }

    /// Whether the point follows any recovery.
    pub fn has_recovery(self) -> bool {
        self != Self::default()
    }
}

/// The timelines of a cluster map. Only commands of release `7c92d88c` change the last four fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Timelines {
    pub(crate) present: TimelineId,
    /// The last point of each earlier timeline, the oldest first.
    pub(crate) ended: Vec<TimelinePoint>,
    /// Whether the present timeline is [settling](crate::cluster_map::ClusterMap::is_settling).
    pub(crate) is_settling: bool,
    /// The settlements that a further one has followed: the last one at each number of shards.
    pub(crate) final_settlements: BTreeMap<u16, Settlement>,
    /// The last settlement and its number of shards. Only this one can be taken back.
    pub(crate) last_settlement: Option<(u16, Settlement)>,
    /// The number of an operator's recoveries that have restarted no group.
    pub(crate) raised_epochs: u64,
}

/// The epochs in which all shards have told their splits.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Settlement {
    pub(crate) members_epoch: Epoch,
    pub(crate) shard_epochs: Vec<Epoch>,
}

impl Timelines {
    /// Ends the present timeline in this `epoch` of the cluster, and begins `next`.
    pub(crate) fn begin(&mut self, epoch: Epoch, next: TimelineId) {
        let timeline = std::mem::replace(&mut self.present, next);
        self.ended.push(TimelinePoint { timeline, epoch });
        if self.ended.len() > ENDED_TIMELINES_MAX {
            self.ended.remove(0);
        }
    }
}
