//! Runs requests at the shards that this node leads.

use std::sync::Arc;

use tokio::time::{Instant, timeout_at};
use trandb_engine::{Command, ShardId};
use trandb_trace::{Instrument as _, Stage};

use crate::{
    clock::Clock,
    cluster_map::ClusterMap,
    group::{Group as _, Leadership, RaftGroup},
    limits::READ_ATTEMPT_TIMEOUT,
    protocol,
};

use super::{
    admission::AdmissionControl,
    groups::Groups,
    lifecycle::Lifecycle,
    read_index::{self, Confirmation, ReadIndexSender},
    replica::Replica,
    shard_request::{RequestError, RouteError, RouteResult, ShardRequest, ShardResponse},
};

/// Runs requests at the shards that this node leads.
pub(super) struct LocalShards {
    pub(super) groups: Arc<Groups>,
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) admission: AdmissionControl,
    pub(super) clock: Clock,
    pub(super) read_index: ReadIndexSender,
}

impl LocalShards {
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
        let group = slot.replica().ok_or(RouteError::NotLeader(None))?;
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
        let response = group.read_with(|replica| operation.read_from(replica.shard()));
        response.ok_or(RouteError::Failed(RequestError::Unknown))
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
        if self.lifecycle.is_stopping() {
            // This node may stop before it could reply. The next leader can.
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
        let reply = group
            .propose(command, deadline)
            .in_span(Stage::Consensus)
            .await?;
        Ok(ShardResponse::Executed(reply))
    }
}
