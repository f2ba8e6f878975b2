//! The state that the processes of a simulated cluster share with their clients and the simulation.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Request, Response};
use tokio::sync::{Notify, mpsc, oneshot};
use trandb_client::{Endpoint, TransportError};
use trandb_cluster::node::{AdminError, Node, RecoveredGroup};
use trandb_engine::{Command, Reply, ShardId};
use trandb_simulation::{AdminQueues, AtomicCommitment, PEER_PORT, SharedState, host_name};

use super::machine::Machine;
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

/// An operator's `trandb cluster recover`.
pub(super) struct RecoveryRequest {
    pub(super) host: usize,
    pub(super) dead: Vec<String>,
    pub(super) may_start_empty: Vec<ShardId>,
    pub(super) result: oneshot::Sender<Result<Vec<RecoveredGroup>, AdminError>>,
}

/// A running process.
pub(super) struct Process {
    /// Its number, or that of the first process on its disk.
    pub(super) incarnation: u64,
    /// `None` in a single server.
    pub(super) node: Option<Node>,
    pub(super) requests: mpsc::UnboundedSender<QueuedRequest>,
    pub(super) stop: Arc<Notify>,
}

/// The processes and failpoints of a run.
#[derive(Default)]
pub(super) struct ClusterState {
    /// Running processes by host.
    pub(super) processes: BTreeMap<usize, Process>,
    /// The hosts of a deployment.
    pub(super) machines: BTreeMap<usize, Machine>,
    pub(super) admin: AdminQueues,
    /// A recovery that a process has yet to begin.
    pub(super) recovery: Option<RecoveryRequest>,
    pub(super) incarnations: u64,
    /// Failpoints that are active.
    pub(super) armed_failpoints: Vec<Failpoint>,
    pub(super) paused_coordinators: Vec<PausedCoordinator>,
    /// Hosts whose nodes were removed and have exited.
    pub(super) removed: Vec<usize>,
    /// Whether the clients have ended, so that all open snapshots are abandoned.
    pub(super) has_no_clients: bool,
    pub(super) atomic_commitment: AtomicCommitment,
    /// Whether a recent loss may have applied transactions in part.
    pub(super) may_break_commitments: bool,
    /// First violation found in the replies of the shards.
    pub(super) violation: Option<String>,
}

impl ClusterState {
    /// Returns the running nodes by host.
    pub(super) fn nodes(&self) -> impl Iterator<Item = (usize, &Node)> + Clone {
        let processes = self.processes.iter();
        processes.filter_map(|(host, process)| Some((*host, process.node.as_ref()?)))
    }

    /// Returns the running node of a host.
    pub(super) fn node(&self, host: usize) -> Option<&Node> {
        self.processes.get(&host)?.node.as_ref()
    }

    /// Returns a host of a deployment.
    pub(super) fn machine(&mut self, host: usize) -> &mut Machine {
        self.machines.entry(host).or_default()
    }

    /// Returns the present address of a host for its peers.
    pub(super) fn peer_address(&self, host: usize) -> String {
        format!("{}:{}", host_name(host), self.peer_port(host))
    }

    pub(super) fn peer_port(&self, host: usize) -> u16 {
        PEER_PORT + self.machines.get(&host).map_or(0, |machine| machine.moves)
    }

    /// Checks a shard's reply for violations of atomic commitment.
    pub(super) fn check_reply(&mut self, shard: ShardId, command: &Command, reply: &Reply) {
        if !self.may_break_commitments
            && let Err(violation) = self.atomic_commitment.check(shard, command, reply)
        {
            self.violation.get_or_insert(violation);
        }
    }

    /// Forgets the process of a host, and closes its queues.
    pub(super) fn remove_process(&mut self, host: usize) {
        let map = self
            .processes
            .remove(&host)
            .and_then(|process| process.node?.map());
        if let Some((machine, map)) = self.machines.get_mut(&host).zip(map) {
            machine.epoch = map.cluster_epoch();
        }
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
