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
    /// The running processes of the machines that are [apart](Machine::is_apart). No client or invariant sees them.
    pub(super) apart: BTreeMap<usize, Process>,
    /// The first call from a copy to its original.
    pub(super) stray_call: Option<String>,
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
    /// Hosts whose nodes have yielded to a successor, and must start again.
    pub(super) rejoining: Vec<usize>,
    /// Hosts whose processes have exited because their disks failed.
    pub(super) failed: Vec<usize>,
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

    /// Whether a host belongs to another side than the one that the clients use.
    pub(super) fn is_apart(&self, host: usize) -> bool {
        self.machines.get(&host).is_some_and(|it| it.is_apart)
    }

    /// Returns the running processes on the side of a host.
    pub(super) fn side_of(&mut self, host: usize) -> &mut BTreeMap<usize, Process> {
        if self.is_apart(host) {
            &mut self.apart
        } else {
            &mut self.processes
        }
    }

    /// Returns the running node of a host on any side.
    pub(super) fn any_node(&self, host: usize) -> Option<&Node> {
        self.node(host)
            .or_else(|| self.apart.get(&host)?.node.as_ref())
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

    /// Checks a shard's reply to `host` for violations of atomic commitment.
    pub(super) fn check_reply(
        &mut self,
        host: usize,
        shard: ShardId,
        command: &Command,
        reply: &Reply,
    ) {
        if !self.may_break_commitments
            && !self.is_apart(host)
            && let Err(violation) = self.atomic_commitment.check(shard, command, reply)
        {
            self.violation.get_or_insert(violation);
        }
    }

    /// Forgets the process of a host, and closes its queues.
    pub(super) fn remove_process(&mut self, host: usize) {
        let map = self
            .side_of(host)
            .remove(&host)
            .and_then(|process| process.node?.map());
        if let Some((machine, map)) = self.machines.get_mut(&host).zip(map) {
            machine.epoch = map.cluster_epoch();
            if let Some(used) = &mut machine.disk {
                used.cluster = Some(map.cluster());
            }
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
        if self.is_apart(host) {
            return None;
        }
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
