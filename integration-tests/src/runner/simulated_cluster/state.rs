//! The state that the processes of a simulated cluster share with their clients and the simulation.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Request, Response};
use tokio::sync::{Notify, mpsc, oneshot};
use trandb_client::{Endpoint, TransportError};
use trandb_cluster::node::Node;
use trandb_engine::{Command, Reply, ShardId};
use trandb_simulation::{AdminQueues, AtomicCommitment, SharedState};

use crate::{
    faults::network::Upload,
    scenario::{CommitStage, Failpoint, TransactionKind},
};

pub(super) type ChunkSender = mpsc::Sender<Result<Bytes, TransportError>>;

/// A request from a client to a process.
pub(super) struct QueuedRequest {
    pub(super) endpoint: Endpoint,
    pub(super) request: Request<Bytes>,
    pub(super) upload: Upload,
    pub(super) response: oneshot::Sender<Result<Response<Bytes>, TransportError>>,
    /// The receiver of a streamed body.
    pub(super) chunks: Option<ChunkSender>,
}

/// A coordinator that waits at a failpoint.
#[derive(Debug)]
pub(super) struct PausedCoordinator {
    pub(super) failpoint: Failpoint,
    /// Host of the coordinator.
    pub(super) host: usize,
    /// Shard that has replied, or is about to receive the command.
    pub(super) shard: ShardId,
    pub(super) resume: Resume,
}

/// Resumes the coordinator. A duration makes it repeat its command after that time.
pub(super) type Resume = oneshot::Sender<Option<Duration>>;

/// A running process.
pub(super) struct Process {
    pub(super) incarnation: u64,
    pub(super) node: Node,
    pub(super) requests: mpsc::UnboundedSender<QueuedRequest>,
    pub(super) stop: Arc<Notify>,
}

/// The processes and failpoints of a run.
#[derive(Default)]
pub(super) struct ClusterState {
    /// Running processes by host.
    pub(super) processes: BTreeMap<usize, Process>,
    pub(super) admin: AdminQueues,
    pub(super) incarnations: u64,
    /// Failpoints that are active.
    pub(super) armed_failpoints: Vec<Failpoint>,
    pub(super) paused_coordinators: Vec<PausedCoordinator>,
    /// Hosts whose nodes were removed and have exited.
    pub(super) removed: Vec<usize>,
    /// Whether the clients have ended, so that all open snapshots are abandoned.
    pub(super) has_no_clients: bool,
    atomic_commitment: AtomicCommitment,
    /// First violation found in the replies of the shards.
    pub(super) violation: Option<String>,
}

impl ClusterState {
    /// Returns the running nodes by host.
    pub(super) fn nodes(&self) -> impl Iterator<Item = (usize, &Node)> + Clone {
        let processes = self.processes.iter();
        processes.map(|(host, process)| (*host, &process.node))
    }

    /// Checks a shard's reply for violations of atomic commitment.
    pub(super) fn check_reply(&mut self, shard: ShardId, command: &Command, reply: &Reply) {
        if let Err(violation) = self.atomic_commitment.check(shard, command, reply) {
            self.violation.get_or_insert(violation);
        }
    }

    /// Forgets the process of a host, and closes its queues.
    pub(super) fn remove_process(&mut self, host: usize) {
        self.processes.remove(&host);
        self.admin.close(host);
    }

    /// Triggers a failpoint for this stage, if one is active. Returns a receiver that the
    /// coordinator has to await.
    pub(super) fn pause_at_failpoint(
        &mut self,
        stage: CommitStage,
        kind: Option<TransactionKind>,
        host: usize,
        shard: ShardId,
    ) -> Option<oneshot::Receiver<Option<Duration>>> {
        let place = self
            .armed_failpoints
            .iter()
            .position(|one| one.stage == stage && (one.kind.is_none() || one.kind == kind))?;
        let failpoint = self.armed_failpoints.remove(place);
        let (resume, waiting): (Resume, _) = oneshot::channel();
        self.paused_coordinators.push(PausedCoordinator {
            failpoint,
            host,
            shard,
            resume,
        });
        Some(waiting)
    }
}

/// Handle of the shared state.
pub(super) type SharedCluster = SharedState<ClusterState>;
