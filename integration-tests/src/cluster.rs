//! Clusters of real nodes. [`TestCluster`] is the interface for injecting faults, and
//! [`ProcessCluster`] runs the nodes as local processes.

use std::{collections::BTreeMap, future::Future, net::SocketAddr, path::PathBuf, time::Duration};

use tempfile::TempDir;
use tokio::sync::watch;
use trandb_processes::{Signal, free_addresses};

use crate::{
    eventually,
    faults::nodes::NodeFault,
    peer_proxy::{self, LinkRules},
    process::ServerProcess,
    raw_http::{self, Request},
};

/// A cluster whose nodes can be made to fail.
pub trait TestCluster {
    /// Faults that this cluster can inject. A fault listed twice is twice as likely.
    fn supported_faults(&self) -> &'static [NodeFault];

    /// Number of nodes.
    fn len(&self) -> usize;

    /// Whether there are no nodes.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Client URLs of the nodes.
    fn endpoints(&self) -> Vec<String>;

    /// Injects a fault into a node.
    fn inject(&mut self, number: usize, fault: NodeFault) -> impl Future<Output = ()>;

    /// Ends a fault.
    fn end_fault(&mut self, number: usize, fault: NodeFault) -> impl Future<Output = ()>;

    /// Waits until every node is ready.
    fn ensure_ready(&mut self) -> impl Future<Output = ()>;
}

/// A cluster of server processes on the loopback address. They are killed on drop.
#[derive(Debug)]
pub struct ProcessCluster {
    members: Vec<Member>,
    /// Peer addresses of the initial nodes, as the `--peers` flag takes them.
    peers: String,
    /// Rules of the proxies between the nodes, if there are any.
    link_rules: Option<watch::Sender<LinkRules>>,
    /// The parent of the data directories, if the nodes have any.
    folder: Option<TempDir>,
    /// The binary of the next starts, if it is not the one built with the tests.
    binary: Option<PathBuf>,
}

/// Address and flags of a node, whether it runs or not.
#[derive(Debug)]
struct Member {
    flags: Vec<String>,
    address: SocketAddr,
    /// `None` while the node is down.
    process: Option<ServerProcess>,
}

impl Member {
    fn new(number: usize, address: SocketAddr, peer_address: SocketAddr, peers: &str) -> Self {
        let flags = [
            ("--name", format!("n{}", number + 1)),
            ("--listen", address.to_string()),
            ("--peer-listen", peer_address.to_string()),
            ("--peers", peers.to_owned()),
        ];
        Self {
            flags: flags
                .into_iter()
                .flat_map(|(flag, value)| [flag.to_owned(), value])
                .collect(),
            address,
            process: None,
        }
    }
}

impl ProcessCluster {
    /// Starts `count` nodes with four shards, so that transactions need two-phase commit. Waits until they are ready.
    pub async fn start(count: usize) -> Self {
        Self::start_with(count, &["--shards", "4"]).await
    }

    /// Starts `count` nodes with `flags`, which should name the shards. Waits until they are ready.
    pub async fn start_with(count: usize, flags: &[&str]) -> Self {
        let flags: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        Self::start_with_node_flags(count, |_| flags.clone()).await
    }

    /// Like [`start_with`](Self::start_with), with other flags for each node.
    pub async fn start_with_node_flags(count: usize, flags: impl Fn(usize) -> Vec<String>) -> Self {
        let mut cluster = Self::new(count, flags);
        cluster.ensure_ready().await;
        cluster
    }

    /// Like [`start_with`](Self::start_with), with a data directory for each node.
    pub async fn start_on_disk(count: usize, flags: &[&str]) -> Self {
        let mut cluster = Self::on_disk(count, flags);
        cluster.ensure_ready().await;
        cluster
    }

    /// Like [`start_on_disk`](Self::start_on_disk), but starts no node yet.
    pub fn on_disk(count: usize, flags: &[&str]) -> Self {
        let mut cluster = Self::new(count, |_| {
            flags.iter().map(|flag| (*flag).to_owned()).collect()
        });
        cluster.add_directories();
        cluster
    }

    fn add_directories(&mut self) {
        self.folder = Some(tempfile::tempdir().expect("a folder"));
        for number in 0..self.members.len() {
            let flag = format!("--data-dir={}", self.directory(number).display());
            self.members[number].flags.push(flag);
        }
    }

    /// The data directory of a node.
    pub fn directory(&self, number: usize) -> PathBuf {
        let folder = self.folder.as_ref().expect("a cluster on disk");
        folder.path().join(format!("n{}", number + 1))
    }

    /// Sets the binary of the next starts; `None` for the one built with the tests.
    pub fn set_binary(&mut self, binary: Option<PathBuf>) {
        self.binary = binary;
    }

    /// Adds a flag without a value to the next starts of a node.
    pub fn add_flag(&mut self, number: usize, flag: &str) {
        self.members[number].flags.push(flag.to_owned());
    }

    /// Removes a flag without a value from the next starts of a node.
    pub fn remove_flag(&mut self, number: usize, flag: &str) {
        self.members[number].flags.retain(|other| other != flag);
    }

    /// The value of a flag that every node has, such as `--peers`.
    pub fn flag(&self, number: usize, flag: &str) -> &str {
        let mut rest = self.members[number]
            .flags
            .iter()
            .skip_while(|other| *other != flag);
        rest.nth(1).expect("a flag with a value")
    }

    /// Sets a flag with a value for the next starts of a node.
    pub fn set_flag(&mut self, number: usize, flag: &str, value: &str) {
        let flags = &mut self.members[number].flags;
        match flags.iter().position(|other| other == flag) {
            Some(position) => value.clone_into(&mut flags[position + 1]),
            None => flags.extend([flag, value].map(str::to_owned)),
        }
    }

    /// Gives a node other addresses for clients and for peers, from its next start on.
    pub fn assign_new_addresses(&mut self, number: usize) {
        let addresses = free_addresses(2);
        self.members[number].address = addresses[0];
        self.set_flag(number, "--listen", &addresses[0].to_string());
        self.set_flag(number, "--peer-listen", &addresses[1].to_string());
    }

    /// Sets the `--peers` of all nodes to their current addresses.
    pub fn update_peers(&mut self) {
        let all = 0..self.members.len();
        let peers = all.clone().map(|number| self.flag(number, "--peer-listen"));
        let peers = peers.collect::<Vec<_>>().join(",");
        all.for_each(|number| self.set_flag(number, "--peers", &peers));
        self.peers = peers;
    }

    fn new(count: usize, flags: impl Fn(usize) -> Vec<String>) -> Self {
        let addresses = free_addresses(2 * count);
        let (clients, peers) = addresses.split_at(count);
        let all: Vec<String> = peers.iter().map(ToString::to_string).collect();
        let all = all.join(",");
        let member = |number: usize| {
            let mut member = Member::new(number, clients[number], peers[number], &all);
            let expect = ["--bootstrap-expect".to_owned(), count.to_string()];
            member.flags.extend(expect);
            member.flags.extend(flags(number));
            member
        };
        Self {
            members: (0..count).map(member).collect(),
            peers: all.clone(),
            link_rules: None,
            folder: None,
            binary: None,
        }
    }

    /// Starts `count` nodes with four shards. They are connected by proxies, which can block and delay messages.
    pub async fn start_behind_proxies(count: usize) -> Self {
        let mut proxies = Vec::new();
        for _ in 0..count {
            let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await;
            proxies.push(proxy.expect("a free port"));
        }
        let at = |proxy: &tokio::net::TcpListener| proxy.local_addr().expect("bound").to_string();
        let all: Vec<String> = proxies.iter().map(at).collect();
        let addresses = free_addresses(2 * count);
        let (clients, peers) = addresses.split_at(count);
        let rules = watch::Sender::new(LinkRules::default());
        for (number, proxy) in proxies.into_iter().enumerate() {
            let rules = rules.subscribe();
            tokio::spawn(peer_proxy::run(proxy, number, peers[number], rules));
        }
        let peers_flag = all.join(",");
        let member = |number: usize| {
            let mut member = Member::new(number, clients[number], peers[number], &peers_flag);
            let more = [
                "--shards=4",
                "--peer-advertise",
                &all[number],
                "--bootstrap-expect",
                &count.to_string(),
            ];
            member.flags.extend(more.map(str::to_owned));
            member
        };
        let mut cluster = Self {
            members: (0..count).map(member).collect(),
            peers: peers_flag.clone(),
            link_rules: Some(rules),
            folder: None,
            binary: None,
        };
        cluster.ensure_ready().await;
        cluster
    }

    /// Replaces the rules of the proxies: blocks the directions in `held`, and delays messages to
    /// the nodes in `slow`.
    ///
    /// # Panics
    ///
    /// The nodes have no proxies.
    pub async fn set_link_rules(&self, held: &[(usize, usize)], slow: &[(usize, Duration)]) {
        let mut places = BTreeMap::new();
        for (place, member) in self.members.iter().enumerate() {
            if member.process.is_some()
                && let Some(node) = fetch_node_id(member.address).await
            {
                places.insert(node, place);
            }
        }
        let rules = LinkRules {
            node_positions: places,
            blocked: held.iter().copied().collect(),
            latencies: slow.iter().copied().collect(),
        };
        let sender = self.link_rules.as_ref().expect("a cluster with proxies");
        sender.send_replace(rules);
    }

    /// Adds a node and waits until it is ready. Returns its number.
    pub async fn add(&mut self) -> usize {
        let addresses = free_addresses(2);
        let number = self.members.len();
        let member = Member::new(number, addresses[0], addresses[1], &self.peers);
        self.members.push(member);
        self.ensure_ready().await;
        number
    }

    /// Removes a node through another one, and waits until its process exits.
    pub async fn remove(&mut self, number: usize) {
        self.request_removal(number).await;
        let (status, log) = self.wait_for_exit(number).await;
        assert!(status.success(), "removed node exited with {status}: {log}");
    }

    /// Asks the next node to remove this one, and waits until the removal is decided.
    pub async fn request_removal(&self, number: usize) {
        let other = (number + 1) % self.members.len();
        let request = Request::post(format!("/cluster/remove?member=n{}", number + 1), "");
        let request = request.header("content-type", "application/json");
        eventually("the member is removed", async || {
            let status = raw_http::send_request(self.address(other), &request)
                .await
                .status;
            // 404: an earlier attempt removed the node, but its response was lost.
            status == 202 || status == 404
        })
        .await;
    }

    /// Client address of a node.
    pub fn address(&self, number: usize) -> SocketAddr {
        self.members[number].address
    }

    /// Command-line flags of a node.
    pub fn flags(&self, number: usize) -> Vec<&str> {
        let flags = self.members[number].flags.iter();
        flags.map(String::as_str).collect()
    }

    /// Starts a node.
    pub fn start_node(&mut self, number: usize) {
        if self.members.len() == 1 {
            self.run_single_server();
        }
        let process = match &self.binary {
            Some(binary) => ServerProcess::start_binary(binary, &self.flags(number)),
            None => ServerProcess::start(&self.flags(number)),
        };
        self.members[number].process = Some(process);
    }

    /// Gives the only node the directory of a single server, which it needs to found a cluster, unless it has one.
    fn run_single_server(&mut self) {
        if self.folder.is_none() {
            self.add_directories();
        }
        let directory = self.directory(0);
        if directory.exists() {
            return;
        }
        let flags = self.flags(0).join("=");
        let shards = flags.split('=').skip_while(|it| *it != "--shards").nth(1);
        let directory = format!("--data-dir={}", directory.display());
        ServerProcess::start(&[&directory, "--shards", shards.unwrap_or("1")]);
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, number: usize) {
        self.members[number].process = None;
    }

    /// Kills all nodes at once.
    pub fn kill_all(&mut self) {
        let all = 0..self.members.len();
        all.clone()
            .for_each(|number| self.signal(number, Signal::SIGKILL));
        all.for_each(|number| self.kill(number));
    }

    /// Sends a signal to a node if it is running.
    pub fn signal(&self, number: usize, signal: Signal) {
        if let Some(process) = &self.members[number].process {
            process.signal(signal);
        }
    }

    /// Stops a node gracefully and waits until it exits.
    pub async fn stop(&mut self, number: usize) -> std::process::ExitStatus {
        let mut process = self.members[number].process.take().expect("a running node");
        process.signal(Signal::SIGTERM);
        process.wait_for_exit().await
    }

    /// Waits until a node exits. Returns its status and log.
    pub async fn wait_for_exit(&mut self, number: usize) -> (std::process::ExitStatus, String) {
        let mut process = self.members[number].process.take().expect("a running node");
        let status = process.wait_for_exit().await;
        (status, process.log())
    }

    /// Starts missing nodes, and waits until all are ready.
    pub async fn ensure_ready(&mut self) {
        for number in 0..self.members.len() {
            if self.members[number].process.is_none() {
                self.start_node(number);
            }
        }
        for member in &self.members {
            let what = format!("the node at {} is ready", member.address);
            eventually(&what, async || is_ready(member.address).await).await;
        }
    }

    /// Peak memory of a node, in bytes.
    pub fn peak_memory_bytes(&self, number: usize) -> u64 {
        let process = self.members[number].process.as_ref();
        process.expect("a running node").peak_memory_bytes()
    }

    /// Stops a node gracefully, and returns its log up to the last line.
    pub async fn stop_and_read_log(&mut self, number: usize) -> String {
        let mut process = self.members[number].process.take().expect("a running node");
        process.signal(Signal::SIGTERM);
        process.wait_for_exit().await;
        eventually("the last line has arrived", async || {
            process.log().contains(r#""message":"stopped""#)
        })
        .await;
        process.log()
    }

    /// The log of a running node.
    pub fn node_log(&self, number: usize) -> String {
        let process = self.members[number].process.as_ref();
        process.expect("a running node").log()
    }

    /// Logs of all running nodes.
    pub fn log(&self) -> String {
        let processes = self.members.iter().filter_map(|m| m.process.as_ref());
        processes.map(ServerProcess::log).collect()
    }
}

/// Delay of messages to a slow node. A round trip exceeds the election timeout.
const SLOW_NODE_LATENCY: Duration = Duration::from_millis(150);

impl TestCluster for ProcessCluster {
    fn supported_faults(&self) -> &'static [NodeFault] {
        const BEHIND_PROXIES: &[NodeFault] = &[
            NodeFault::Crash,
            NodeFault::Pause,
            NodeFault::Isolate,
            NodeFault::Partition,
            NodeFault::Mute,
            NodeFault::Slow,
        ];
        const KINDS: &[NodeFault] = &[
            NodeFault::Crash,
            NodeFault::Crash,
            NodeFault::Pause,
            NodeFault::Pause,
            NodeFault::Stop,
            NodeFault::Remove,
        ];
        match self.link_rules {
            Some(_) => BEHIND_PROXIES,
            None if self.folder.is_some() => &[
                NodeFault::Crash,
                NodeFault::CrashAll,
                NodeFault::Crash,
                NodeFault::CrashAll,
                NodeFault::Stop,
            ],
            None => KINDS,
        }
    }

    fn len(&self) -> usize {
        self.members.len()
    }

    fn endpoints(&self) -> Vec<String> {
        let members = self.members.iter();
        members
            .map(|member| format!("http://{}", member.address))
            .collect()
    }

    async fn inject(&mut self, number: usize, fault: NodeFault) {
        match fault {
            NodeFault::Crash => self.kill(number),
            NodeFault::CrashAll => self.kill_all(),
            NodeFault::Pause => self.signal(number, Signal::SIGSTOP),
            NodeFault::Stop => {
                let status = self.stop(number).await;
                let log = self.log();
                assert!(status.success(), "stopped node exited with {status}: {log}");
            }
            NodeFault::Remove => self.remove(number).await,
            NodeFault::Isolate | NodeFault::Partition | NodeFault::Mute => {
                let others = (0..self.members.len()).filter(|other| *other != number);
                let ways: Vec<(usize, usize)> = match fault {
                    NodeFault::Partition => {
                        let next = (number + 1) % self.members.len();
                        vec![(number, next), (next, number)]
                    }
                    NodeFault::Mute => others.map(|other| (number, other)).collect(),
                    _ => others
                        .flat_map(|other| [(number, other), (other, number)])
                        .collect(),
                };
                self.set_link_rules(&ways, &[]).await;
            }
            NodeFault::Slow => {
                self.set_link_rules(&[], &[(number, SLOW_NODE_LATENCY)])
                    .await;
            }
        }
    }

    async fn end_fault(&mut self, number: usize, fault: NodeFault) {
        match fault {
            NodeFault::Crash | NodeFault::Stop | NodeFault::Remove => self.start_node(number),
            NodeFault::CrashAll => self.ensure_ready().await,
            NodeFault::Pause => self.signal(number, Signal::SIGCONT),
            NodeFault::Isolate | NodeFault::Partition | NodeFault::Mute | NodeFault::Slow => {
                self.set_link_rules(&[], &[]).await;
            }
        }
    }

    async fn ensure_ready(&mut self) {
        Self::ensure_ready(self).await;
    }
}

/// Returns the node's id in its cluster.
async fn fetch_node_id(address: SocketAddr) -> Option<u64> {
    let response = raw_http::send_request(address, &Request::get("/cluster")).await;
    let status: serde_json::Value = serde_json::from_str(&response.text()).ok()?;
    status["node"].as_u64()
}

async fn is_ready(address: SocketAddr) -> bool {
    raw_http::send_request(address, &Request::get("/readyz"))
        .await
        .status
        == 200
}
