//! Combines the requests to a shard that arrive together.
//!
//! A batch is routed, forwarded, admitted, logged and answered like one request, so its members share these
//! costs. No request waits for another one: a batch has the requests that were ready in one turn of the
//! scheduler.
//!
//! A batch changes no result. Its members are sent again one by one if the leader has refused it for lack of
//! space, which a delete among them does not need.

use std::{collections::BTreeMap, iter, sync::Arc};

use tokio::{
    sync::{mpsc, oneshot},
    task::yield_now,
    time::Instant,
};
use trandb_engine::{Command, Mutation, Reply, Shard, ShardId, TransactionOps, Update};

use crate::{
    group::StateMachine as _,
    limits::{BATCH_BYTES, BATCH_DEADLINE_SPREAD, BATCH_QUEUE_MAX},
    peer::network::Network,
    protocol, task,
};

use super::{
    leader_client::LeaderClient,
    shard_request::{RequestError, ShardRequest, ShardResponse},
};

type Responder = oneshot::Sender<Result<ShardResponse, RequestError>>;

/// The queue of a node's requests. Clones share it.
#[derive(Clone)]
pub(super) struct RequestBatcher(mpsc::Sender<QueuedRequest>);

struct QueuedRequest {
    shard: ShardId,
    request: ShardRequest,
    deadline: Instant,
    responder: Responder,
}

impl RequestBatcher {
    /// Creates a batcher with its task, which ends when the batcher is dropped.
    pub(super) fn spawn<N: Network>(leaders: Arc<LeaderClient<N>>) -> Self {
        let (sender, queue) = mpsc::channel(BATCH_QUEUE_MAX);
        task::spawn(run(leaders, queue));
        Self(sender)
    }

    /// Sends a request that [may share a batch](may_share_batch).
    pub(super) fn send(
        &self,
        shard: ShardId,
        request: ShardRequest,
        deadline: Instant,
    ) -> impl Future<Output = Result<ShardResponse, RequestError>> + use<> {
        let (responder, response) = oneshot::channel();
        let lost = if request.is_command() {
            RequestError::Unknown
        } else {
            RequestError::Unavailable
        };
        let queued = self.0.try_send(QueuedRequest {
            shard,
            request,
            deadline,
            responder,
        });
        let queued = queued.map_err(|_| RequestError::Overloaded);
        async move {
            queued?;
            response.await.unwrap_or(Err(lost))
        }
    }
}

/// Whether a request is a read of one key, or a small command with a small reply.
pub(super) fn may_share_batch(request: &ShardRequest) -> bool {
    let is_append = |write: &Mutation| matches!(write, Mutation::Update { update, .. } if matches!(update, Update::Append(_)));
    let returns_values =
        |part: &TransactionOps| !part.reads.is_empty() || part.writes.iter().any(is_append);
    let ShardRequest::Execute(command) = request else {
        return matches!(request, ShardRequest::Read(_));
    };
    let has_small_reply = match command {
        Command::Put { .. }
        | Command::Delete { .. }
        | Command::Finalize(_)
        | Command::Forget(_) => true,
        Command::Write(write) => !is_append(&write.mutation),
        Command::Prepare(prepare) => !returns_values(&prepare.part),
        Command::Commit(commit) => !returns_values(&commit.part),
        _ => false,
    };
    has_small_reply && Shard::command_bytes(command) <= BATCH_BYTES
}

async fn run<N: Network>(leaders: Arc<LeaderClient<N>>, mut queue: mpsc::Receiver<QueuedRequest>) {
    while let Some(first) = queue.recv().await {
        // Requests that have arrived with the first one join its batch.
        yield_now().await;
        let requests = iter::once(first).chain(iter::from_fn(|| queue.try_recv().ok()));
        let has_batches = leaders.protocol() >= protocol::BATCHES;
        let mut open = BTreeMap::<(ShardId, bool), Batch>::new();
        for queued in requests.take(BATCH_QUEUE_MAX) {
            let kind = (queued.shard, queued.request.is_command());
            match open.get_mut(&kind) {
                Some(batch) if has_batches && batch.accepts(&queued) => batch.push(queued),
                _ => {
                    if let Some(full) = open.insert(kind, Batch::new(queued)) {
                        full.spawn(&leaders);
                    }
                }
            }
        }
        for batch in open.into_values() {
            batch.spawn(&leaders);
        }
    }
}

/// Commands, or reads, for one shard.
struct Batch {
    shard: ShardId,
    /// The deadline of the first request.
    deadline: Instant,
    requests: Vec<ShardRequest>,
    responders: Vec<Responder>,
    /// The size of the requests.
    bytes: usize,
}

impl Batch {
    fn new(first: QueuedRequest) -> Self {
        let mut batch = Self {
            shard: first.shard,
            deadline: first.deadline,
            requests: Vec::new(),
            responders: Vec::new(),
            bytes: 0,
        };
        batch.push(first);
        batch
    }

    fn accepts(&self, queued: &QueuedRequest) -> bool {
        let spread = queued.deadline.max(self.deadline) - queued.deadline.min(self.deadline);
        self.bytes < BATCH_BYTES && spread <= BATCH_DEADLINE_SPREAD
    }

    fn push(&mut self, queued: QueuedRequest) {
        self.bytes += match &queued.request {
            ShardRequest::Execute(command) => Shard::command_bytes(command),
            ShardRequest::Read(key) => key.as_bytes().len(),
            _ => 0,
        };
        self.requests.push(queued.request);
        self.responders.push(queued.responder);
    }

    fn spawn<N: Network>(self, leaders: &Arc<LeaderClient<N>>) {
        task::spawn(self.send(Arc::clone(leaders)));
    }

    /// Sends the requests, and hands each response to its caller. Callers may have given up.
    async fn send<N: Network>(self, leaders: Arc<LeaderClient<N>>) {
        let Self {
            shard,
            deadline,
            requests,
            responders,
            ..
        } = self;
        let request = combine(requests);
        let result = leaders.send_to_leader(shard, &request, deadline).await;
        let mut responders = responders.into_iter();
        let count = responders.len();
        let mut respond = |result| drop(responders.next().map(|responder| responder.send(result)));
        match result {
            result if count == 1 => respond(result),
            Ok(ShardResponse::Executed(Reply::Batch(replies))) => {
                replies
                    .into_iter()
                    .map(ShardResponse::Executed)
                    .map(Ok)
                    .for_each(respond);
                return;
            }
            Ok(ShardResponse::ReadBatch(replies)) => {
                replies
                    .into_iter()
                    .map(ShardResponse::Read)
                    .map(Ok)
                    .for_each(respond);
            }
            Err(RequestError::MemoryFull { .. } | RequestError::DiskFull) => {}
            result => iter::repeat_n(result, count).for_each(respond),
        }
        // The rest has had no effect.
        for (index, responder) in (count - responders.len()..).zip(responders) {
            let request = member(&request, index);
            Self::new(QueuedRequest {
                shard,
                request,
                deadline,
                responder,
            })
            .spawn(&leaders);
        }
    }
}

/// Combines requests of one kind. A single request stays as it is.
fn combine(mut requests: Vec<ShardRequest>) -> ShardRequest {
    if requests.len() == 1 {
        return requests.remove(0);
    }
    let (mut commands, mut keys) = (Vec::new(), Vec::new());
    for request in requests {
        match request {
            ShardRequest::Execute(command) => commands.push(command),
            ShardRequest::Read(key) => keys.push(key),
            other => unreachable!("{other:?} shares no batch"),
        }
    }
    if keys.is_empty() {
        ShardRequest::Execute(Command::Batch(commands.into()))
    } else {
        ShardRequest::ReadBatch(keys)
    }
}

/// Returns one of the requests that were [combined](combine).
fn member(batch: &ShardRequest, index: usize) -> ShardRequest {
    match batch {
        ShardRequest::Execute(Command::Batch(commands)) => {
            ShardRequest::Execute(commands[index].clone())
        }
        ShardRequest::ReadBatch(keys) => ShardRequest::Read(keys[index].clone()),
        single => single.clone(),
    }
}
