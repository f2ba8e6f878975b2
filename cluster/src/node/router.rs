//! Routes requests to the leaders of their shards.

use std::{num::NonZeroU16, sync::Arc, time::Duration};

use tokio::{
    sync::{Notify, futures::OwnedNotified},
    time::{Instant, sleep, sleep_until},
};
use trandb_common::{Key, TransactionId, limits::PEER_BODY_BYTES_MAX, wire::ListedKey};
use trandb_engine::{
    AttemptId, BackupPage, Command, ListQuery, ListedEntry, LogTime, Query, QueryReply, ReadReply,
    Reply, Shard, ShardId, TransactionStatus,
};
use trandb_trace::{Instrument as _, Stage};

use crate::{
    cluster_map::ClusterMap,
    codec::decode,
    group::{Group as _, RaftGroup},
    limits::READ_ATTEMPT_TIMEOUT,
    peer::{
        Peers,
        network::{Network, Tcp},
    },
    protocol::{self, ProtocolVersion},
    transport::{Address, Transport as _, TransportError},
};

use super::{
    groups::Groups,
    lifecycle::Lifecycle,
    local_shards::LocalShards,
    peer_request::{ForwardedRequest, PeerRequest, TracedResult},
    replica::Replica,
    shard_request::{
        RequestError, RouteError, RouteResult, ShardRequest, ShardResponse, Unresolved,
    },
};

/// Delay before the next search for a leader. A notification of the group's next change would not
/// do: every request to the group is a change too.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Time between two polls for the locks or changes of a shard that this node has no replica of.
const REMOTE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Sends requests to any shard, whichever node leads it. Clones share their state.
///
/// Dropping a returned future abandons the request. A command is then still applied as a whole or
/// not at all.
#[derive(Clone)]
pub struct Router<N: Network = Tcp> {
    pub(super) groups: Arc<Groups>,
    pub(super) local_shards: Arc<LocalShards>,
    pub(super) peers: Arc<Peers<N>>,
    pub(super) lifecycle: Arc<Lifecycle>,
}

impl<N: Network> Router<N> {
    /// Number of shards, fixed for the lifetime of the cluster.
    pub fn shard_count(&self) -> NonZeroU16 {
        self.groups.shard_count
    }

    /// Shows this node's replica of `shard` and its number of writes to `inspect`, for monitoring.
    /// The replica may be out of date. Returns `None` if there is none.
    pub fn inspect_replica<R>(
        &self,
        shard: ShardId,
        inspect: impl FnOnce(&Shard, u64) -> R,
    ) -> Option<R> {
        let group = self.groups.replica(shard)?;
        Some(group.read_with(|replica| inspect(replica.shard(), replica.writes())))
    }

    /// Reads `key` at `shard`. The read is linearizable.
    ///
    /// # Errors
    ///
    /// The error always [changed nothing](RequestError::changed_nothing).
    pub async fn read(
        &self,
        shard: ShardId,
        key: &Key,
        deadline: Instant,
    ) -> Result<ReadReply, RequestError> {
        match self
            .route(shard, ShardRequest::Read(key.clone()), deadline)
            .await?
        {
            ShardResponse::Read(read) => Ok(read),
            _ => Err(RequestError::Unavailable),
        }
    }

    /// Executes `command` at `shard`, at most once.
    ///
    /// # Errors
    ///
    /// [`RequestError::changed_nothing`] says whether the command certainly has no effect.
    pub async fn execute(
        &self,
        shard: ShardId,
        command: &Command,
        deadline: Instant,
    ) -> Result<Reply, RequestError> {
        let operation = ShardRequest::Execute(command.clone());
        match self.route(shard, operation, deadline).await? {
            ShardResponse::Executed(reply) => Ok(reply),
            _ => Err(RequestError::Unknown),
        }
    }

    /// Lists keys of `shard`.
    ///
    /// # Errors
    ///
    /// See [`read`](Self::read).
    pub async fn list(
        &self,
        shard: ShardId,
        query: &ListQuery,
        deadline: Instant,
    ) -> Result<Vec<ListedEntry>, RequestError> {
        let operation = match query.clone() {
            ListQuery {
                prefix,
                start: None,
                after,
                before,
                reverse: false,
                limit,
                ..
            } if self.protocol() < protocol::KEY_FEATURES => ShardRequest::ListForward {
                prefix,
                after,
                before,
                limit,
            },
            query => ShardRequest::List(Box::new(query)),
        };
        let row = |ListedKey { key, version, size }| ListedEntry {
            key,
            version,
            size,
            ttl: None,
        };
        match self.route(shard, operation, deadline).await? {
            ShardResponse::Listed(keys) => Ok(keys),
            ShardResponse::ListedForward(keys) => Ok(keys.into_iter().map(row).collect()),
            _ => Err(RequestError::Unavailable),
        }
    }

    /// Answers a query from the current state of `shard`.
    ///
    /// # Errors
    ///
    /// See [`read`](Self::read).
    pub async fn query(
        &self,
        shard: ShardId,
        query: &Query,
        deadline: Instant,
    ) -> Result<QueryReply, RequestError> {
        match self
            .route(
                shard,
                ShardRequest::Query(Box::new(query.clone())),
                deadline,
            )
            .await?
        {
            ShardResponse::Query(reply) => Ok(reply),
            _ => Err(RequestError::Unavailable),
        }
    }

    /// The cluster's version of the protocol, as far as this node knows.
    pub fn protocol(&self) -> ProtocolVersion {
        self.groups.map(ClusterMap::protocol)
    }

    /// Returns the status of a transaction as `shard` has it.
    ///
    /// # Errors
    ///
    /// See [`read`](Self::read).
    pub async fn transaction_status(
        &self,
        shard: ShardId,
        transaction: TransactionId,
        deadline: Instant,
    ) -> Result<Option<TransactionStatus>, RequestError> {
        let operation = ShardRequest::TransactionStatus(transaction);
        match self.route(shard, operation, deadline).await? {
            ShardResponse::TransactionStatus(status) => Ok(status),
            _ => Err(RequestError::Unavailable),
        }
    }

    /// Returns the transactions of `shard` that are unresolved since log time `since` or longer, at
    /// most `limit` of each kind.
    ///
    /// # Errors
    ///
    /// See [`read`](Self::read).
    pub async fn unresolved(
        &self,
        shard: ShardId,
        since: LogTime,
        limit: usize,
        deadline: Instant,
    ) -> Result<Unresolved, RequestError> {
        let operation = ShardRequest::Unresolved { since, limit };
        match self.route(shard, operation, deadline).await? {
            ShardResponse::Unresolved(unresolved) => Ok(unresolved),
            _ => Err(RequestError::Unavailable),
        }
    }

    /// Returns a [page of a backup](trandb_engine::Shard::backup_page).
    ///
    /// # Errors
    ///
    /// See [`read`](Self::read).
    pub async fn backup_page(
        &self,
        shard: ShardId,
        attempt: AttemptId,
        after: Option<&Key>,
        deadline: Instant,
    ) -> Result<Option<BackupPage>, RequestError> {
        let operation = ShardRequest::BackupPage {
            attempt,
            after: after.cloned(),
        };
        match self.route(shard, operation, deadline).await? {
            ShardResponse::BackupPage(page) => Ok(Some(page)),
            ShardResponse::PermanentEntries(entries) => Ok(entries.map(|entries| BackupPage {
                entries: entries
                    .into_iter()
                    .map(|(key, value)| (key, value, None))
                    .collect(),
            })),
            _ => Err(RequestError::Unavailable),
        }
    }

    /// Waits until an attempt may have released locks of `shard`, counted from this call. All
    /// waiters wake together, and each tries its lock again.
    ///
    /// Without a replica of the shard here it only waits for a short time. An isolated replica
    /// never notifies, so callers need a deadline.
    pub fn lock_released(&self, shard: ShardId) -> impl Future<Output = ()> + Send + use<N> {
        self.notified(shard, Replica::lock_released)
    }

    /// Like [`lock_released`](Self::lock_released), for new records in the change log of `shard`.
    pub fn changes_logged(&self, shard: ShardId) -> impl Future<Output = ()> + Send + use<N> {
        self.notified(shard, Replica::changes_logged)
    }

    fn notified(
        &self,
        shard: ShardId,
        notifier: fn(&Replica) -> Option<Arc<Notify>>,
    ) -> impl Future<Output = ()> + Send + use<N> {
        // `Notified` receives each `notify_waiters` after its creation, even before the first poll.
        let replica = self.groups.replica(shard).filter(RaftGroup::is_member);
        let notified: Option<OwnedNotified> =
            replica.and_then(|group| Some(group.read_with(notifier)?.notified_owned()));
        async move {
            match notified {
                Some(notified) => notified.await,
                None => sleep(REMOTE_POLL_INTERVAL).await,
            }
        }
    }

    /// Whether this node believes that it leads `shard`. Background work for a shard, such as
    /// resolving transactions, runs best at its leader.
    pub fn is_leader_of(&self, shard: ShardId) -> bool {
        let group = self.groups.replica(shard);
        group.is_some_and(|group| group.is_leader())
    }

    fn route(
        &self,
        shard: ShardId,
        operation: ShardRequest,
        deadline: Instant,
    ) -> impl Future<Output = Result<ShardResponse, RequestError>> {
        self.send_to_leader(shard, operation, deadline)
            .in_span(Stage::Shard(shard.0))
    }

    /// Finds the leader of the shard and sends it the request. Retries until the deadline.
    async fn send_to_leader(
        &self,
        shard: ShardId,
        operation: ShardRequest,
        deadline: Instant,
    ) -> Result<ShardResponse, RequestError> {
        if operation
            .added_in()
            .is_some_and(|version| version > self.protocol())
        {
            return Err(RequestError::Unavailable);
        }
        let mut attempts = 0_usize;
        loop {
            let mut result = self.local_shards.run(shard, &operation, deadline).await;
            if matches!(result, Err(RouteError::NotLeader(_))) && !self.groups.should_hold(shard) {
                result = self
                    .send_to_likely_leader(shard, &operation, deadline, attempts)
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
                result = self.send_to(leader, shard, &operation, deadline).await;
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
            attempts += 1;
        }
    }

    /// Sends the request of a shard without a replica here: first to the node that answered last,
    /// then to the shard's voters in turn.
    async fn send_to_likely_leader(
        &self,
        shard: ShardId,
        operation: &ShardRequest,
        deadline: Instant,
        attempts: usize,
    ) -> RouteResult {
        let Some(slot) = self.groups.slot(shard) else {
            return Err(RouteError::Failed(RequestError::Unavailable));
        };
        let next_voter = || {
            let voters = self.groups.map(|map| map.voter_addresses(shard));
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
        let last_responder = slot.last_responder();
        if answered && last_responder.as_ref() != Some(&to) {
            slot.set_last_responder(Some(to));
        } else if !answered && last_responder.is_some() {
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
        self.forward(to, shard, operation, deadline)
            .in_span(Stage::Peer)
    }

    /// Sends the request to another node.
    async fn forward(
        &self,
        to: &Address,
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
        let is_traced = trandb_trace::is_recording() && self.protocol() >= protocol::TRACES;
        let request = if is_traced {
            PeerRequest::TracedShard(request).to_request()
        } else {
            PeerRequest::Shard(request).to_request()
        };
        if request.body.len() > PEER_BODY_BYTES_MAX {
            let bytes = request.body.len() as u64;
            return Err(RouteError::Failed(RequestError::TooLarge { bytes }));
        }
        match self.peers.call(to, request, until).await {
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
