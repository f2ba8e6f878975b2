//! A cluster of three etcd nodes. By default clients connect to its leader.
//!
//! By default the data is never synced to disk, so that the comparison shows the cost of consensus.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::ensure;
use trandb_processes::free_addresses;

use super::nodes::{CORES, NODES, http_get};
use crate::{
    process::{Process, sleep},
    protocol::{Protocol, find},
    servers::Server,
};

/// Name of the cluster in reports.
pub(super) const NAME: &str = "etcd, 3 nodes";

const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The configuration of the nodes. It is the same after a restart.
pub(super) struct EtcdCluster {
    clients: Vec<SocketAddr>,
    peers: Vec<SocketAddr>,
    directory: PathBuf,
    syncs: bool,
    /// Whether clients are distributed over all nodes.
    clients_anywhere: bool,
}

impl EtcdCluster {
    /// Chooses free ports. The data directories are in `directory`.
    pub(super) fn new(directory: &Path) -> Self {
        let mut clients = free_addresses(2 * NODES);
        let peers = clients.split_off(NODES);
        Self {
            clients,
            peers,
            directory: directory.to_owned(),
            syncs: false,
            clients_anywhere: false,
        }
    }

    /// Enables etcd's normal syncs.
    pub(super) fn with_syncs(self) -> Self {
        Self {
            syncs: true,
            ..self
        }
    }

    /// Distributes clients over all nodes.
    pub(super) fn with_clients_anywhere(self) -> Self {
        Self {
            clients_anywhere: true,
            ..self
        }
    }

    /// Starts all nodes and waits for a leader.
    pub(super) fn start(&self, program: &Path) -> anyhow::Result<Server> {
        // A node accepts clients only when there is a leader, which needs a second node. So this
        // waits for the peer ports, which are open immediately.
        let processes = (0..NODES).map(|number| {
            let command = self.command(program, number);
            Process::start_on(&CORES, "etcd", command, self.peers[number])
        });
        let processes = processes.collect::<anyhow::Result<Vec<_>>>()?;
        let leader = self.wait_for_leader()?;
        let addresses = if self.clients_anywhere {
            self.clients.clone()
        } else {
            vec![leader]
        };
        Server::new(NAME, processes, addresses, Protocol::EtcdGrpc)
    }

    fn command(&self, program: &Path, number: usize) -> Command {
        let url = |address: &SocketAddr| format!("http://{address}");
        let name = |number: usize| format!("e{}", number + 1);
        let (client, peer) = (url(&self.clients[number]), url(&self.peers[number]));
        let all: Vec<String> = (0..NODES)
            .map(|other| format!("{}={}", name(other), url(&self.peers[other])))
            .collect();
        let mut command = Command::new(program);
        command
            .args(["--name", &name(number)])
            .arg("--data-dir")
            .arg(self.directory.join(name(number)))
            .args(["--listen-client-urls", &client])
            .args(["--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer])
            .args(["--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", &all.join(",")])
            .args(["--log-level", "error"]);
        if !self.syncs {
            command.arg("--unsafe-no-fsync");
        }
        command
    }

    /// Returns the client address of the leader.
    fn wait_for_leader(&self) -> anyhow::Result<SocketAddr> {
        let start = Instant::now();
        loop {
            for &address in &self.clients {
                let is_leader = b"\netcd_server_is_leader 1\n";
                let metrics = http_get(address, "/metrics");
                if metrics.is_ok_and(|(_, body)| find(&body, is_leader).is_some()) {
                    return Ok(address);
                }
            }
            let is_in_time = start.elapsed() < LEADER_TIMEOUT;
            ensure!(is_in_time, "etcd has no leader after {LEADER_TIMEOUT:?}");
            sleep(POLL_INTERVAL);
        }
    }
}
