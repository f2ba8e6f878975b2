//! A cluster of three TranDB nodes on the loopback interface. Nodes can be killed and restarted.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    num::NonZeroU16,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use trandb_common::wire::cluster::{ClusterStatus, GroupStatus};
use trandb_processes::free_addresses;

use crate::{
    process::{CLIENT_CORE, Process, SERVER_CORE, sleep},
    protocol::Protocol,
    servers::{Server, ServerLauncher},
};

/// Number of nodes.
pub(super) const NODES: usize = 3;

/// Cores of every node. The load generator shares one of them.
pub(super) const CORES: [usize; 2] = [SERVER_CORE, CLIENT_CORE];

const READY_TIMEOUT: Duration = Duration::from_mins(1);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The nodes of a cluster. They are killed on drop.
pub(crate) struct Nodes {
    program: PathBuf,
    nodes: Vec<Node>,
}

struct Node {
    name: String,
    flags: Vec<String>,
    address: SocketAddr,
    /// `None` while the node is not running.
    process: Option<Process>,
}

impl Nodes {
    /// Starts all nodes in memory with additional flags, and waits until they are ready.
    pub(crate) fn start(launcher: &ServerLauncher, flags: &[&str]) -> anyhow::Result<Self> {
        Self::start_with(launcher, |_| {
            let flags = flags.iter().chain(&["--in-memory"]);
            flags.map(ToString::to_string).collect()
        })
    }

    /// Starts all nodes with data directories in `directory`, and waits until they are ready.
    pub(crate) fn start_on_disk(
        launcher: &ServerLauncher,
        directory: &Path,
        flags: &[&str],
    ) -> anyhow::Result<Self> {
        let directory = directory.to_str().context("the path is not UTF-8")?;
        Self::start_with(launcher, |name| {
            let flags = flags.iter().map(ToString::to_string);
            flags
                .chain([format!("--data-dir={directory}/{name}")])
                .collect()
        })
    }

    /// Starts all nodes. `flags` maps the name of a node to its additional flags.
    fn start_with(
        launcher: &ServerLauncher,
        flags: impl Fn(&str) -> Vec<String>,
    ) -> anyhow::Result<Self> {
        let addresses = free_addresses(2 * NODES);
        let (clients, peers) = addresses.split_at(NODES);
        let peer_list: Vec<String> = peers.iter().map(ToString::to_string).collect();
        let peer_list = peer_list.join(",");
        let node = |number: usize| {
            let name = format!("n{}", number + 1);
            let own_flags = [
                ("--name", name.clone()),
                ("--listen", clients[number].to_string()),
                ("--peer-listen", peers[number].to_string()),
                ("--peers", peer_list.clone()),
                ("--bootstrap-expect", NODES.to_string()),
                // Three nodes share two cores, so more threads would not help.
                ("--threads", "1".to_owned()),
            ];
            let own_flags = own_flags
                .into_iter()
                .flat_map(|(flag, value)| [flag.to_owned(), value]);
            Node {
                flags: own_flags.chain(flags(&name)).collect(),
                address: clients[number],
                process: None,
                name,
            }
        };
        let mut nodes = Self {
            program: launcher.trandb_path().to_owned(),
            nodes: (0..NODES).map(node).collect(),
        };
        for number in 0..NODES {
            nodes.start_node(number)?;
        }
        nodes.wait_until_ready()?;
        Ok(nodes)
    }

    /// Returns the addresses for clients.
    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.address).collect()
    }

    /// Starts a node.
    ///
    /// # Errors
    ///
    /// The node is already running, or does not start.
    pub(super) fn start_node(&mut self, number: usize) -> anyhow::Result<()> {
        let node = &mut self.nodes[number];
        ensure!(node.process.is_none(), "{} is already running", node.name);
        let mut command = Command::new(&self.program);
        command.args(&node.flags);
        let name = format!("TranDB {}", node.name);
        node.process = Some(Process::start_on(&CORES, &name, command, node.address)?);
        Ok(())
    }

    /// Kills a node with SIGKILL and waits until it has exited.
    pub(super) fn kill(&mut self, number: usize) {
        self.nodes[number].process = None;
    }

    /// Waits until every node is ready, which means that it is a voter in all groups.
    pub(super) fn wait_until_ready(&self) -> anyhow::Result<()> {
        let start = Instant::now();
        for node in &self.nodes {
            while !matches!(http_get(node.address, "/readyz"), Ok((200, _))) {
                if start.elapsed() > READY_TIMEOUT {
                    bail!("{} is not ready after {READY_TIMEOUT:?}", node.name);
                }
                sleep(POLL_INTERVAL);
            }
        }
        Ok(())
    }

    /// Returns the number of shards.
    pub(super) fn shards(&self) -> anyhow::Result<NonZeroU16> {
        let status = status(self.nodes[0].address)?;
        let shards = status.groups.iter().filter(|group| group.shard.is_some());
        let shards = NonZeroU16::new(u16::try_from(shards.count())?);
        shards.context("the cluster has no shards")
    }

    /// Returns the number of the node that leads `shard`. Waits until there is a leader.
    pub(super) fn leader(&self, shard: u16) -> anyhow::Result<usize> {
        let start = Instant::now();
        loop {
            for node in self.nodes.iter().filter(|node| node.process.is_some()) {
                if let Some(leader) = self.leader_known_to(node.address, shard)? {
                    return Ok(leader);
                }
            }
            ensure!(
                start.elapsed() < READY_TIMEOUT,
                "shard {shard} has no leader"
            );
            sleep(POLL_INTERVAL);
        }
    }

    /// Returns the leader of `shard` according to the node at `address`.
    fn leader_known_to(&self, address: SocketAddr, shard: u16) -> anyhow::Result<Option<usize>> {
        let status = status(address)?;
        let mut groups = status.groups.iter();
        let group = groups.find(|group| group.shard == Some(shard));
        let Some(leader) = group.and_then(|group| group.leader) else {
            return Ok(None);
        };
        let mut members = status.members.iter();
        let leader = members.find(|member| member.node == leader);
        Ok(leader.and_then(|leader| {
            let mut nodes = self.nodes.iter();
            nodes.position(|node| node.name == leader.name)
        }))
    }

    /// Combines the nodes into one server.
    pub(crate) fn into_server(self) -> anyhow::Result<Server> {
        let addresses = self.addresses();
        let processes = self.nodes.into_iter().filter_map(|node| node.process);
        Server::new(
            "TranDB, 3 nodes",
            processes.collect(),
            addresses,
            Protocol::Trandb,
        )
    }
}

/// Returns the client address of each shard's leader, according to the node at `address`.
pub(crate) fn leaders(address: SocketAddr) -> anyhow::Result<Vec<SocketAddr>> {
    let status = status(address)?;
    let mut shards: Vec<_> = status.groups.iter().filter(|g| g.shard.is_some()).collect();
    shards.sort_unstable_by_key(|group| group.shard);
    let leader = |group: &&GroupStatus| {
        let mut members = status.members.iter();
        let leader = members.find(|member| Some(member.node) == group.leader);
        let address = &leader.context("a shard has no leader")?.address;
        Ok(address.parse()?)
    };
    shards.iter().map(leader).collect()
}

/// Returns the status of the cluster according to the node at `address`.
fn status(address: SocketAddr) -> anyhow::Result<ClusterStatus> {
    let (_, body) = http_get(address, "/cluster")?;
    serde_json::from_slice(&body)
        .with_context(|| format!("invalid response to /cluster from {address}"))
}

/// Sends a GET over a new connection. Returns the status and the body.
pub(crate) fn http_get(address: SocketAddr, path: &str) -> anyhow::Result<(u16, Vec<u8>)> {
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
    exchange(address, path, &request)
}

/// Like [`http_get`], for a POST of JSON.
pub(crate) fn http_post(
    address: SocketAddr,
    path: &str,
    json: &str,
) -> anyhow::Result<(u16, Vec<u8>)> {
    let request = format!(
        "POST {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{json}",
        json.len()
    );
    exchange(address, path, &request)
}

fn exchange(address: SocketAddr, path: &str, request: &str) -> anyhow::Result<(u16, Vec<u8>)> {
    let mut stream = TcpStream::connect_timeout(&address, RESPONSE_TIMEOUT)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    stream.write_all(request.as_bytes())?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response)?;
    parse_response(&response).with_context(|| format!("invalid response to {path} from {address}"))
}

fn parse_response(response: &[u8]) -> anyhow::Result<(u16, Vec<u8>)> {
    let mut headers = [httparse::EMPTY_HEADER; 32];
    let mut head = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(head_bytes) = head.parse(response)? else {
        bail!("the response has an incomplete head");
    };
    Ok((
        head.code.unwrap_or_default(),
        response[head_bytes..].to_vec(),
    ))
}

/// Returns the numbers of all keys in `shard`. `shards` is the number of shards.
pub(super) fn keys_in_shard(shard: u16, shards: NonZeroU16) -> impl Iterator<Item = u64> {
    (0..).filter(move |&number| {
        let text = crate::workload::key_text(number);
        let key = trandb_common::Key::try_from(&text[..]);
        key.is_ok_and(|key| trandb_engine::route(&key, shards).0 == shard)
    })
}
