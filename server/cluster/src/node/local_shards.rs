//! Runs requests at the shards that this node leads.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, timeout_at};
use trandb_database::{clock::Clock, protocol};
use trandb_engine::{Command, ListQuery, LogTime, ShardId};
use trandb_trace::{Instrument as _, Stage};

use super::{
    admission::AdmissionControl,
    groups::Groups,
    lifecycle::Lifecycle,
    local_health::LocalHealth,
    pace::may_need_time,
    read_index::{self, Confirmation, ReadIndexSender},
    replica::Replica,
    shard_request::{RequestError, RouteError, RouteResult, ShardRequest, ShardResponse},
};
use crate::{
    cluster_map::ClusterMap,
    group::{Group as _, Leadership, RaftGroup, ReadError},
    limits::READ_ATTEMPT_TIMEOUT,
};

/// Time between two checks whether a new leader has applied the entries of earlier terms.
const NEW_LEADER_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The lead of a shard's log time beyond which the cluster's time follows it, in milliseconds. Following the
/// rounding errors below that would speed the time up.
const LOG_TIME_LEAD_MAX_MS: u64 = 10;

/// Runs requests at the shards that this node leads.
pub(super) struct LocalReplicas {
    pub(super) groups: Arc<Groups>,
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) admission: AdmissionControl,
    pub(super) health: Arc<LocalHealth>,
    pub(super) clock: Clock,
    pub(super) read_index: ReadIndexSender,
}

impl LocalReplicas {
    /// Runs a request if this node leads the shard. A forwarded read may come with a `confirmation`.
    pub(super) async fn run(
        &self,
        shard: ShardId,
        operation: &ShardRequest,
        confirmation: Option<Confirmation>,
        deadline: Instant,
    ) -> RouteResult {
        let slot = self.groups.slot(shard);
        let slot = slot.ok_or(RouteError::Failed(RequestError::Unavailable))?;
        let group = slot.current_replica().ok_or(RouteError::NotLeader(None))?;
        if let Some(leader) = group.other_leader() {
            return Err(RouteError::NotLeader(Some(leader)));
        }
        if !group.is_member() {
            return Err(RouteError::NotLeader(None));
        }
        if let ShardRequest::Execute(command) = operation {
            return self.propose(&group, command, deadline).await;
        }
        let is_confirmed = group.leadership().is_ok_and(|leadership| {
            self.may_use_lease(&leadership)
                || confirmation
                    .is_some_and(|confirmation| confirmation.suffices(shard, &leadership))
        });
        if !is_confirmed {
            let until = deadline.min(Instant::now() + READ_ATTEMPT_TIMEOUT);
            read_index::barrier(&self.read_index, shard, until)
                .in_span(Stage::Consensus)
                .await?;
        }
        if let Some(range) = operation.range() {
            // Boxed because it is rare: its future would enlarge that of every request.
            Box::pin(self.decide_expiry(&group, range, deadline)).await?;
        }
        let response = group.read_with(|replica| operation.read_from(replica.shard()));
        response.ok_or(RouteError::Failed(RequestError::Unknown))
    }

    /// Logs the reader's time if a key of `range` seems due. The reader's time may have jumped, and a key that
    /// was seen expired must not return under another leader.
    async fn decide_expiry(
        &self,
        group: &RaftGroup<Replica>,
        range: &ListQuery,
        deadline: Instant,
    ) -> Result<(), RouteError> {
        if !group.read_with(|replica| replica.shard().has_undecided_expiry(range)) {
            return Ok(());
        }
        let (keys, now) = (Vec::new(), range.now);
        let logged = self
            .propose(group, &Command::Expire { keys, now }, deadline)
            .await;
        // The read is repeated, which is safe.
        logged.map(drop).map_err(|_| RouteError::NotLeader(None))
    }

    fn may_use_lease(&self, leadership: &Leadership) -> bool {
        leadership.has_lease() && self.groups.map(ClusterMap::protocol) >= protocol::READ_LEASES
    }

    async fn propose(
        &self,
        group: &RaftGroup<Replica>,
        command: &Command,
        deadline: Instant,
    ) -> RouteResult {
        if self.lifecycle.is_stopping() || self.health.is_stalled() {
            // This node may never reply. The next leader can.
            return Err(RouteError::NotLeader(None));
        }
        self.admission.check(group, command)?;
        let space = timeout_at(deadline, self.admission.reserve_disk(group, command)).await;
        let space = space.map_err(|_| RouteError::Failed(RequestError::Unavailable))?;
        let _space = space.map_err(|_| RouteError::Failed(RequestError::DiskFull))?;
        let command = match group.read_with(|replica| replica.shard().change_log_end()) {
            None => command.clone(),
            Some(end) => Command::Stamped(self.clock.stamp_after(end), Box::new(command.clone())),
        };
        let command = match self.steady_time(group, &command, deadline).await? {
            Some(steady) => Command::Steady(steady, Box::new(command)),
            None => command,
        };
        let reply = group
            .propose(command, deadline)
            .in_span(Stage::Consensus)
            .await?;
        Ok(ShardResponse::Executed(reply))
    }

    /// The steady time for `command`, if it needs one. A new leader first waits until it knows the end of its log.
    async fn steady_time(
        &self,
        group: &RaftGroup<Replica>,
        command: &Command,
        deadline: Instant,
    ) -> Result<Option<LogTime>, ReadError> {
        let is_paced = || {
            group.read_with(|replica| replica.shard().is_paced())
                || self.groups.map(ClusterMap::protocol) >= protocol::STEADY_TIME
        };
        if !may_need_time(command) || !is_paced() {
            return Ok(None);
        }
        let until = deadline.min(Instant::now() + READ_ATTEMPT_TIMEOUT);
        let leadership = loop {
            match group.leadership() {
                // Boxed because it is rare: its future would enlarge that of every request.
                Err(ReadError::NoMajority) if Instant::now() < until => {
                    Box::pin(sleep(NEW_LEADER_POLL_INTERVAL)).await;
                }
                leadership => break leadership?,
            }
        };
        Ok(Some(group.read_with(|replica| {
            let shard = replica.shard();
            let log_time = shard.clock().0.saturating_sub(LOG_TIME_LEAD_MAX_MS);
            self.clock.advance_to(LogTime(log_time));
            replica.pace().steady_time(shard, &leadership)
        })))
    }
}
