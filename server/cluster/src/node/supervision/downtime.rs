//! Lets times to live count the time in which all nodes were down.
//!
//! Each node stores the cluster's time beside that of its wall clock. After a restart its wall clock thus gives an
//! *estimate* of the time that the cluster would have reached. Before the node serves, it asks the other members for
//! their estimates. It believes the latest time that two clocks confirm, so one wrong clock expires nothing early.
//! The confirmed time since its last log entry is its [`Downtime`], which its shards add to their steady time.

use std::sync::{Arc, atomic::Ordering};

use tokio::time::Instant;
use trandb_database::{protocol::DOWNTIME, task::run_blocking};
use trandb_engine::LogTime;

use crate::{
    cluster_map::ClusterMap,
    node::{
        context::Context,
        messages::peer_request::{self, PeerRequest},
        replicas::steady_clock::Downtime,
    },
};

/// The property of a node's directory with the cluster's time and the wall clock's time at one moment.
const CLOCKS: &str = "clocks";

/// The drift between the two clocks at which they are stored again, in milliseconds.
const DRIFT_MAX_MS: u64 = 100;

/// The part of a downtime that does not count, in milliseconds. It covers that drift, and the error between nodes.
const MARGIN_MS: u64 = 3 * DRIFT_MAX_MS;

impl Context {
    /// The cluster's time when the clocks were stored, and the estimate for the present.
    fn stored_clocks(&self) -> Option<(LogTime, LogTime)> {
        let text = self.disk.as_ref()?.journal().directory().property(CLOCKS)?;
        let (time, wall) = text.split_once(' ')?;
        let (time, wall): (u64, u64) = (time.parse().ok()?, wall.parse().ok()?);
        let estimate = time.saturating_add((self.config.wall_clock)().0);
        Some((LogTime(time), LogTime(estimate.saturating_sub(wall))))
    }

    /// Whether this node serves, and its estimate. A node that serves knows the cluster's time.
    pub(in crate::node) fn estimated_time(&self) -> (bool, LogTime) {
        let is_waiting = self.groups.awaits_majority.load(Ordering::Relaxed);
        let stored = self.stored_clocks().filter(|_| is_waiting);
        (
            !is_waiting,
            stored.map_or_else(|| self.clock.now(), |(_, estimate)| estimate),
        )
    }

    /// Returns the downtime of a node that does not serve yet. Its logs end at `log_end`.
    pub(super) async fn measure_downtime(&self, log_end: LogTime) -> Option<Downtime> {
        let is_waiting = self.groups.awaits_majority.load(Ordering::Relaxed);
        let (stored_at, own) = self.stored_clocks().filter(|_| is_waiting)?;
        let others = self.groups.other_members();
        let answers =
            peer_request::send_to_all(&self.peers, &others, &PeerRequest::EstimatedTime).await;
        let mut estimates: Vec<(bool, LogTime)> = answers.into_iter().map(|(_, it)| it).collect();
        estimates.push((false, own));
        estimates.sort_unstable();
        let until = match estimates[..] {
            // The time of a node that serves outranks all estimates.
            [.., (true, time)] => own.min(time),
            [.., (_, second_latest), _] => second_latest,
            _ => others.is_empty().then_some(own)?,
        };
        Some(Downtime {
            since: log_end.max(stored_at),
            until: LogTime(until.0.saturating_sub(MARGIN_MS)),
            ended_at: Instant::now(),
        })
    }

    /// Stores the clocks if they have drifted. An earlier release would not keep them up to date.
    pub(super) async fn store_clocks(&self) {
        let now = self.clock.now();
        let is_stored = |(_, estimate): (_, LogTime)| estimate.0.abs_diff(now.0) <= DRIFT_MAX_MS;
        if let Some(disk) = self.disk.as_ref().map(Arc::clone)
            && !self.groups.awaits_majority.load(Ordering::Relaxed)
            && self.groups.map(ClusterMap::protocol) >= DOWNTIME
            && !self.stored_clocks().is_some_and(is_stored)
        {
            let clocks = format!("{} {}", now.0, (self.config.wall_clock)().0);
            // The next round tries again. Until then, the other nodes limit this node's estimate.
            let _ = run_blocking(move || disk.journal().directory().set_property(CLOCKS, &clocks))
                .await;
        }
    }
}
