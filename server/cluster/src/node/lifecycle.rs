//! Lifecycle of a node: its phases, and the reason why it must exit.

use std::{future::pending, sync::OnceLock, time::Duration};

use tokio::sync::watch;
use trandb_database::{protocol::ProtocolVersion, task};

use crate::{
    cluster_map::ClusterMap,
    ids::{ClusterId, GroupId, NodeId},
};

/// A phase of a node. Phases may be skipped, but never come back.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// Looks for its cluster.
    #[default]
    Joining,
    /// Takes part in its cluster.
    Member,
    /// Hands over its leaderships. It still votes, since the new leaders need that to be elected.
    Stopping,
    /// No longer serves its peers.
    Closing,
    /// Has answered the last request of its peers.
    Closed,
}

/// Why a node must exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitReason {
    /// This node has taken its name.
    Superseded(NodeId),
    /// It was removed from the cluster, and other nodes hold its shards.
    Removed,
    /// Its replica of this group has failed while the group goes on elsewhere. The node is still a
    /// member: a process without data under its name replaces it and gets a new replica.
    ReplicaFailed(GroupId),
    /// This release does not speak this version of the protocol, which other nodes use.
    UnsupportedProtocol(ProtocolVersion),
    /// It has no data, and the member with its name still runs.
    NameInUse,
    /// It has started from a copy of the directory of a node that still runs.
    Copy,
    /// The node has gone on at another address, from a copy of this directory.
    MovedOn,
    /// It is an old node, and has met its cluster's successor. It must start again, and then joins empty.
    Rejoin,
    /// Most of its seeds belong to another database, or the old nodes of its recovery run without it.
    OtherCluster {
        /// The cluster of the directory.
        ours: ClusterId,
        /// The cluster of the seeds.
        theirs: ClusterId,
    },
}

impl ExitReason {
    /// Returns why the node `me` called `name` is no member in `map`. Returns `None` if it is one, or if the
    /// map is older than its registration.
    pub(crate) fn of_eviction(map: &ClusterMap, me: NodeId, name: &str) -> Option<Self> {
        if map.last_node_id() < me || map.member(me).is_some() {
            return None;
        }
        // Node ids only grow, so a higher id is a successor.
        let successor = map.name_owner(name).filter(|owner| owner.node > me);
        Some(successor.map_or(Self::Removed, |owner| Self::Superseded(owner.node)))
    }
}

/// The lifecycle of a node, shared by all of its tasks.
#[derive(Debug, Default)]
pub(crate) struct Lifecycle {
    phase: watch::Sender<Phase>,
    exit_reason: watch::Sender<Option<ExitReason>>,
    /// The peer addresses of the successor that this node yields to, separated by spaces.
    pub(crate) successor: OnceLock<String>,
}

impl Lifecycle {
    /// Enters `phase`, unless a later one has begun.
    pub(crate) fn enter(&self, phase: Phase) {
        self.phase.send_if_modified(|current| {
            let is_later = phase > *current;
            *current = phase.max(*current);
            is_later
        });
    }

    /// Waits until `phase` or a later one has begun. Returns the current phase.
    pub(crate) async fn reached(&self, phase: Phase) -> Phase {
        let mut phases = self.phase.subscribe();
        let reached = phases.wait_for(|current| *current >= phase).await;
        // The sender lives as long as `self`.
        reached.map_or(Phase::Closed, |current| *current)
    }

    /// Whether the node stops or has stopped.
    pub(crate) fn is_stopping(&self) -> bool {
        *self.phase.borrow() >= Phase::Stopping
    }

    /// Sleeps between two rounds of a background loop. Returns `false` if the loop must end, since
    /// the node stops.
    pub(crate) async fn next_round(&self, interval: Duration) -> bool {
        task::sleep_coalesced(interval).await;
        !self.is_stopping()
    }

    /// Asks the process to exit.
    pub(crate) fn request_exit(&self, reason: ExitReason) {
        self.exit_reason.send_replace(Some(reason));
    }

    /// Whether the process was asked to exit.
    pub(crate) fn must_exit(&self) -> bool {
        self.exit_reason.borrow().is_some()
    }

    /// Waits until the node must exit.
    pub(crate) async fn exit_reason(&self) -> ExitReason {
        let mut reasons = self.exit_reason.subscribe();
        let reason = reasons.wait_for(Option::is_some).await;
        match reason.ok().and_then(|reason| *reason) {
            Some(reason) => reason,
            None => pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn phases_never_come_back() {
        let lifecycle = Lifecycle::default();
        lifecycle.enter(Phase::Stopping);
        assert!(lifecycle.is_stopping());
        // The node has joined while it was stopped.
        lifecycle.enter(Phase::Member);
        assert!(lifecycle.is_stopping());
        assert_eq!(lifecycle.reached(Phase::Member).await, Phase::Stopping);
    }
}
