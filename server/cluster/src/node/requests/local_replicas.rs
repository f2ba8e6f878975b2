//! Runs requests at the shards that this node leads.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, timeout_at};
use trandb_database::{clock::Clock, protocol::BOUNDED_DELETIONS};
use trandb_engine::{
    Annotation, Command, Decisions, GateRequest, ListQuery, LogTime, Query, ShardId, ViewRead,
};
use trandb_trace::{Instrument as _, Stage};

use super::{
    admission::AdmissionControl,
    gate_queue::GateQueue,
    long_counts,
    read_index::{self, Confirmation, ReadIndexSender},
    time_jumps,
};
use crate::{
    cluster_map::ClusterMap,
    group::{RaftGroup, ReadError},
    limits::READ_ATTEMPT_TIMEOUT,
    node::{
        health::local_health::LocalHealth,
        lifecycle::Lifecycle,
        messages::{
            request_error::{RequestError, RouteError},
            shard_request::ShardRequest,
            shard_response::{RouteResult, ShardResponse},
        },
        replicas::{groups::Groups, replica::Replica, steady_clock::may_need_time},
    },
};

/// Time between two checks whether a new leader has applied the entries of earlier terms.
const NEW_LEADER_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The longest wait of an optimistic read for the decision about a locked key.
const OBSERVE_WAIT_MAX: Duration = Duration::from_millis(100);

/// The lead of a shard's log time beyond which the cluster's time follows it, in milliseconds. Following the
/// rounding errors below that would speed the time up.
const LOG_TIME_LEAD_MAX_MS: u64 = 10;

/// Runs requests at the shards that this node leads.
pub(crate) struct LocalReplicas {
    pub(crate) groups: Arc<Groups>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) admission: AdmissionControl,
    pub(crate) health: Arc<LocalHealth>,
    pub(crate) clock: Clock,
    pub(crate) read_index: ReadIndexSender,
    pub(crate) gates: GateQueue,
}

impl LocalReplicas {
    /// Runs a request if this node leads the shard. A forwarded read may come with a `confirmation`.
    pub(crate) async fn run(
        &self,
        shard: ShardId,
        operation: &ShardRequest,
        confirmation: Option<Confirmation>,
        deadline: Instant,
    ) -> RouteResult {
        let group = self.led_replica(shard)?;
        let response = match operation {
            ShardRequest::Execute(command) => match Decisions::in_command(command) {
                Some(decisions) => {
                    let request = GateRequest::Decided(command.clone(), decisions);
                    self.gates
                        .execute(shard, request, Duration::ZERO, deadline)
                        .await?
                }
                None => self.propose(&group, command, deadline).await?,
            },
            ShardRequest::ExecuteGated { command, wait } => {
                let request = GateRequest::Command(command.clone());
                self.gates.execute(shard, request, *wait, deadline).await?
            }
            _ => {
                self.barrier(shard, &group, confirmation, deadline).await?;
                self.read(shard, &group, operation, deadline).await?
            }
        };
        if response.has_met_lock() {
            group.hurry();
        }
        Ok(response)
    }

    /// Answers a request that has passed its barrier.
    async fn read(
        &self,
        shard: ShardId,
        group: &RaftGroup<Replica>,
        operation: &ShardRequest,
        deadline: Instant,
    ) -> RouteResult {
        if let Some(range) = operation.range() {
            // Boxed because it is rare: its future would enlarge that of every request.
            Box::pin(self.decide_expiry(group, range, deadline)).await?;
        }
        if let ShardRequest::Query(query) = operation
            && matches!(**query, Query::Observe { .. })
        {
            return Box::pin(self.read_at_gate(shard, group, query, OBSERVE_WAIT_MAX, deadline))
                .await;
        }
        if let ShardRequest::Query(query) = operation
            && let Query::Count(range) = &**query
            && group.read_with(|replica| replica.shard().has_leftovers())
        {
            return Box::pin(long_counts::count_beside_leftovers(group, range.clone())).await;
        }
        if let ShardRequest::Query(query) = operation
            && let Query::View(view, read) = &**query
            && let ViewRead::Count(range) = &**read
        {
            return Box::pin(long_counts::count_in_view(group, *view, range.clone())).await;
        }
        let response = time_jumps::read(group, operation, &self.clock, self.groups.downtime.get());
        match (operation, response) {
            (ShardRequest::Query(query), Some(ShardResponse::Query(reply)))
                if reply.is_locked() =>
            {
                Box::pin(self.read_at_gate(shard, group, query, Duration::ZERO, deadline)).await
            }
            (_, response) => response.ok_or(RouteError::Failed(RequestError::Unknown)),
        }
    }

    /// The replica of `shard`, unless it knows that it does not lead.
    pub(crate) fn led_replica(&self, shard: ShardId) -> Result<RaftGroup<Replica>, RouteError> {
        let group = self
            .groups
            .replica(shard)
            .filter(|_| !self.groups.is_paused())
            .ok_or(RouteError::NotLeader(None))?;
        if let Some(leader) = group.other_leader() {
            return Err(RouteError::NotLeader(Some(leader)));
        }
        if !group.is_member() || self.lacks_a_split(shard, &group) {
            return Err(RouteError::NotLeader(None));
        }
        Ok(group)
    }

    /// Whether the replica has yet to apply a split that this node knows of, or has lost it in a recovery.
    fn lacks_a_split(&self, shard: ShardId, group: &RaftGroup<Replica>) -> bool {
        let layout = self.groups.layout.get();
        let share = layout.has_split().then(|| layout.share(shard)).flatten();
        share.is_some_and(|share| !group.read_with(|replica| replica.shard().has_reached(share)))
    }

    /// Waits until the replica has applied all that was acknowledged before the call, or applied by another replica.
    async fn barrier(
        &self,
        shard: ShardId,
        group: &RaftGroup<Replica>,
        confirmation: Option<Confirmation>,
        deadline: Instant,
    ) -> Result<(), ReadError> {
        let announced = group.announced_commit();
        let is_confirmed = group.leadership().is_ok_and(|leadership| {
            leadership.has_lease()
                || confirmation
                    .is_some_and(|confirmation| confirmation.suffices(shard, &leadership))
        });
        let until = || deadline.min(Instant::now() + READ_ATTEMPT_TIMEOUT);
        if !is_confirmed {
            read_index::barrier(&self.read_index, shard, until())
                .in_span(Stage::Consensus)
                .await?;
        }
        if !group.has_applied(announced) {
            // Boxed because it is rare: its future would enlarge that of every request.
            Box::pin(group.await_applied(announced, until())).await?;
        }
        Ok(())
    }

    /// Answers an optimistic read with the decisions about its keys, for which it waits at most `wait`.
    async fn read_at_gate(
        &self,
        shard: ShardId,
        group: &RaftGroup<Replica>,
        query: &Query,
        wait: Duration,
        deadline: Instant,
    ) -> RouteResult {
        let keys = query.observed_keys();
        let has_several_keys = keys.len() > 1;
        let decisions = self.gates.decisions(shard, keys, wait);
        let decisions = decisions.in_span(Stage::Lock).await;
        // A decision may be newer than the last barrier, and the other keys must not be older than it. An abort may
        // also be a resolver's word about a commit that a later leader has finalized.
        if (has_several_keys && !decisions.is_empty()) || decisions.has_abort() {
            self.barrier(shard, group, None, deadline).await?;
        }
        let reply = group.read_with(|replica| replica.shard().query_after(query, &decisions));
        Ok(ShardResponse::Query(reply))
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

    pub(crate) async fn propose(
        &self,
        group: &RaftGroup<Replica>,
        command: &Command,
        deadline: Instant,
    ) -> RouteResult {
        if self.groups.is_paused() {
            return Err(RouteError::NotLeader(None));
        }
        if self.lifecycle.is_stopping() || self.health.is_stalled() {
            // This node may never reply. The next leader can.
            return Err(RouteError::NotLeader(None));
        }
        let _booking = self.admission.book(group, command)?;
        let space = timeout_at(deadline, self.admission.reserve_disk(group, command)).await;
        let space = space.map_err(|_| RouteError::Failed(RequestError::Unavailable))?;
        let _space = space.map_err(|_| RouteError::Failed(RequestError::DiskFull))?;
        let command = self.annotate(group, command.clone(), deadline).await?;
        let reply = group
            .propose(command, deadline)
            .in_span(Stage::Consensus)
            .await?;
        Ok(ShardResponse::Executed(reply))
    }

    /// Adds the leader's facts that `command` needs.
    async fn annotate(
        &self,
        group: &RaftGroup<Replica>,
        command: Command,
        deadline: Instant,
    ) -> Result<Command, ReadError> {
        let room = command.needs_account().then(|| {
            let shards = self.groups.layout.get().count();
            Annotation::Room(self.admission.outcome_room(group, &command, shards))
        });
        let log_end = group.read_with(|replica| replica.shard().change_log_end());
        let stamp = log_end.map(|end| {
            // Watchers read the change log at their own nodes.
            group.hurry();
            Annotation::Stamp(self.clock.stamp_after(end))
        });
        let steady = self.steady_time(group, &command, deadline).await?;
        let may_delete = command.deletes_ranges() || matches!(command, Command::Batch(_));
        let bound = (may_delete && self.groups.map(ClusterMap::protocol) >= BOUNDED_DELETIONS)
            .then_some(Annotation::BoundedDeletion);
        let annotations = [room, stamp, steady.map(Annotation::Steady), bound];
        Ok(command.annotated(annotations.into_iter().flatten()))
    }

    /// The steady time for `command`, if it needs one. A new leader first waits until it knows the end of its log.
    async fn steady_time(
        &self,
        group: &RaftGroup<Replica>,
        command: &Command,
        deadline: Instant,
    ) -> Result<Option<LogTime>, ReadError> {
        if !may_need_time(command) {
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
            replica
                .steady_clock()
                .steady_time(shard, &leadership, self.groups.downtime.get())
        })))
    }
}
