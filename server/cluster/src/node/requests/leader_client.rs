//! Finds the leader of a shard, and sends it a request.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::Either};
use tokio::time::{Instant, sleep_until};
use trandb_common::limits::PEER_BODY_BYTES_MAX;
use trandb_engine::{Limit, ShardId};
use trandb_trace::{Instrument as _, Stage};

use super::{
    forward_window::ForwardWindows, local_replicas::LocalReplicas, read_index::confirmed_claim,
};
use crate::{
    codec::decode,
    ids::Epoch,
    limits::READ_ATTEMPT_TIMEOUT,
    node::{
        lifecycle::Lifecycle,
        messages::{
            peer_request::{ForwardedRequest, PeerRequest, TracedResult},
            request_error::{RequestError, RouteError},
            shard_request::ShardRequest,
            shard_response::{RouteResult, ShardResponse},
        },
        replicas::groups::Groups,
    },
    peer::Peers,
    transport::{Address, TransportError},
};

/// Delay before the next search for a leader. A notification of the group's next change would not
/// do: every request to the group is a change too.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Sends requests to the leaders of their shards, on this node or on another one.
pub(crate) struct LeaderClient {
    pub(crate) groups: Arc<Groups>,
    pub(crate) local_shards: Arc<LocalReplicas>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) windows: ForwardWindows,
}

/// The destination of requests: a [`LeaderClient`], or a test's double of it.
pub(crate) trait Leaders: Send + Sync + 'static {
    /// Finds the leader of the shard and sends it the request. Retries until the deadline.
    fn send_to_leader(
        &self,
        shard: ShardId,
        request: &ShardRequest,
        deadline: Instant,
    ) -> impl Future<Output = Result<ShardResponse, RequestError>> + Send;
}

impl Leaders for LeaderClient {
    async fn send_to_leader(
        &self,
        shard: ShardId,
        operation: &ShardRequest,
        deadline: Instant,
    ) -> Result<ShardResponse, RequestError> {
        let (mut attempts, routed_by) = (0_usize, self.groups.layout.get());
        loop {
            // A recovery has undone a split that the caller has routed by.
            if attempts > 0 && self.groups.layout.get().count() < routed_by.count() {
                return Err(RequestError::Unavailable);
            }
            let mut result = self
                .local_shards
                .run(shard, operation, None, deadline)
                .await;
            if matches!(result, Err(RouteError::NotLeader(_)))
                && !self.follows_leader(shard)
                && !self.groups.is_paused()
            {
                result = self
                    .send_to_likely_leader(shard, operation, deadline, attempts)
                    .await;
            }
            // The first node may name a newer leader.
            for _ in 0..2 {
                let Err(RouteError::NotLeader(Some(leader))) = &result else {
                    break;
                };
                if leader.node == self.groups.node {
                    break;
                }
                result = self.send_to(leader, shard, operation, deadline).await;
            }
            match result {
                Ok(response) => return Ok(response),
                Err(RouteError::Failed(error)) => return Err(error),
                Err(RouteError::NotLeader(_)) => {}
            }
            let now = Instant::now();
            if now >= deadline || self.lifecycle.is_stopping() {
                return Err(RequestError::Unavailable);
            }
            sleep_until(deadline.min(now + RETRY_DELAY))
                .in_span(Stage::Queue)
                .await;
            // A command that is proposed without any time left would end with an unknown outcome.
            if Instant::now() >= deadline {
                return Err(RequestError::Unavailable);
            }
            attempts += 1;
        }
    }
}

impl LeaderClient {
    /// Whether a replica here learns of each new leader of `shard`. A replica that is still arriving does not,
    /// nor one that is leaving, nor one whose disk hangs.
    fn follows_leader(&self, shard: ShardId) -> bool {
        self.groups.should_hold(shard)
            && self
                .groups
                .replica(shard)
                .is_some_and(|replica| replica.is_member())
            && !self.local_shards.health.is_stalled()
    }

    /// Sends the request of a shard whose leader this node does not follow: first to the node that answered
    /// last, then to the shard's other voters in turn.
    async fn send_to_likely_leader(
        &self,
        shard: ShardId,
        operation: &ShardRequest,
        deadline: Instant,
        attempts: usize,
    ) -> RouteResult {
        let Some(slot) = self.groups.slot(shard) else {
            // A new shard may reach the map of this node later than its requests.
            return Err(RouteError::NotLeader(None));
        };
        let next_voter = || {
            let mut voters = self.groups.map(|map| map.voter_addresses(shard));
            voters.retain(|voter| voter.node != self.groups.node);
            voters.get(attempts % voters.len().max(1)).cloned()
        };
        let Some(mut to) = slot.last_responder().or_else(next_voter) else {
            return Err(RouteError::NotLeader(None));
        };
        let mut result = self.send_to(&to, shard, operation, deadline).await;
        if let Err(RouteError::NotLeader(Some(leader))) = &result
            && leader.node != self.groups.node
        {
            to = leader.clone();
            result = self.send_to(&to, shard, operation, deadline).await;
        }
        let answered = !matches!(result, Err(RouteError::NotLeader(_)));
        let is_last_responder = slot.last_responder().as_ref() == Some(&to);
        if answered && !is_last_responder {
            slot.set_last_responder(Some(to));
        } else if !answered && is_last_responder {
            slot.set_last_responder(None);
        }
        result
    }

    fn send_to(
        &self,
        to: &Address,
        shard: ShardId,
        operation: &ShardRequest,
        deadline: Instant,
    ) -> impl Future<Output = RouteResult> {
        let epoch = self.groups.layout.epoch();
        let forward = self.forward(to, epoch, shard, operation, deadline);
        let bytes = operation.command_bytes();
        // A batch of small commands needs no room in the window.
        let result = if bytes < 2 * Limit::BatchBytes.get() {
            Either::Left(forward)
        } else {
            let in_window = self.windows.run((to.node, shard), bytes, deadline, forward);
            Either::Right(Box::pin(in_window))
        };
        result
            .map(move |result: RouteResult| {
                let response = result?.without_layout(&self.groups.layout, epoch);
                response.ok_or_else(|| no_response(operation))
            })
            .in_span(Stage::Peer)
    }

    /// Sends the request to another node, which must be in the same `epoch` of the cluster.
    async fn forward(
        &self,
        to: &Address,
        epoch: Epoch,
        shard: ShardId,
        operation: &ShardRequest,
        deadline: Instant,
    ) -> RouteResult {
        let now = Instant::now();
        let until = if operation.is_command() {
            deadline
        } else {
            deadline.min(now + READ_ATTEMPT_TIMEOUT)
        };
        let time_left = until.saturating_duration_since(now).as_millis();
        let request = ForwardedRequest {
            shard,
            time_left: u64::try_from(time_left).unwrap_or(u64::MAX),
            operation: operation.clone(),
        };
        let is_traced = trandb_trace::is_recording();
        let request = if is_traced {
            PeerRequest::TracedShard(request)
        } else if !operation.is_command()
            && let Some(claim) = confirmed_claim(&self.groups, shard, to.node)
        {
            // A read confirms the claim of the leader on its way.
            PeerRequest::ConfirmingRead(request, claim)
        } else {
            PeerRequest::Shard(request)
        };
        let request = request.to_request_in(epoch);
        if request.body.len() > PEER_BODY_BYTES_MAX {
            let bytes = request.body.len() as u64;
            return Err(RouteError::Failed(RequestError::TooLarge { bytes }));
        }
        let until = operation.reply_deadline(until);
        match self
            .peers
            .call_patiently(to, request, until, deadline)
            .await
        {
            Ok(response) if is_traced => {
                let traced: TracedResult =
                    decode(&response).ok_or_else(|| no_response(operation))?;
                trandb_trace::adopt(&traced.node, &traced.spans);
                traced.result
            }
            Ok(response) => {
                decode::<RouteResult>(&response).unwrap_or_else(|| Err(no_response(operation)))
            }
            Err(error) if error.may_have_arrived() => Err(no_response(operation)),
            Err(TransportError::Overloaded) => Err(RouteError::Failed(RequestError::Overloaded)),
            Err(_) => Err(RouteError::NotLeader(None)),
        }
    }
}

/// The error of a request that may have arrived, but whose response is lost. A command must not be
/// sent again, since it may be in the log.
fn no_response(operation: &ShardRequest) -> RouteError {
    if operation.is_command() {
        RouteError::Failed(RequestError::Unknown)
    } else {
        RouteError::NotLeader(None)
    }
}
