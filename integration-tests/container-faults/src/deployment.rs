//! The hosts of a run, their nodes, and the operator's means to change them.

use std::{
    cell::{Cell, RefCell},
    fmt::{Display, Write as _},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use futures_util::future::{join_all, try_join_all};
use testcontainers::bollard::Docker;
use tokio::sync::Mutex;
use trandb_client::{Client, ClientBuilder, RetryPolicy};

use crate::{
    credentials::Credentials,
    docker::{CLIENT_PORT, HOSTS_MAX, Host, Network, Output, PEER_PORT, Process},
    retry::retry,
    schedule::{HostId, Schedule},
    settings::Settings,
};

/// The limit of a request. It is longer than the server's own, so that most failures have a response.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);

const PEER_SECRET: &str = "the-secret-of-this-run";

/// The tags of the images.
pub(crate) struct Images {
    pub(crate) current: String,
    pub(crate) previous: Option<String>,
}

impl Images {
    pub(crate) fn tags(&self) -> impl Iterator<Item = &str> {
        let tags = self.previous.iter().chain([&self.current]);
        tags.map(String::as_str)
    }
}

/// A node's progress in the upgrade from the last release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The last release, which has no peer secret.
    Previous,
    /// The image under test, with `--hold-version`, and with `--allow-plain-peers` beside a peer secret.
    Mixed,
    Current,
}

/// A host, and the node that runs or last ran on it.
struct Node {
    // Dropped before its host.
    process: Mutex<Option<Process>>,
    host: Host,
    client: Client,
    name: RefCell<String>,
    is_member: Cell<bool>,
    is_founder: Cell<bool>,
    stage: Cell<Stage>,
    moves: Cell<usize>,
    /// The logs of the host's ended processes.
    log: RefCell<String>,
}

/// A single server or a cluster.
pub(crate) struct Deployment<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) network: Network,
    docker: &'a Docker,
    images: &'a Images,
    credentials: Option<Credentials>,
    nodes: Vec<Node>,
    names_used: Cell<usize>,
    began: Instant,
    /// What was done when.
    pub(crate) timeline: RefCell<String>,
}

impl<'a> Deployment<'a> {
    /// Creates the hosts. No node runs yet.
    pub(crate) async fn create(
        docker: &'a Docker,
        images: &'a Images,
        schedule: &'a Schedule,
    ) -> anyhow::Result<Self> {
        ensure!(
            schedule.hosts <= HOSTS_MAX,
            "the schedule has too many hosts"
        );
        let settings = &schedule.settings;
        let mut deployment = Self {
            settings,
            docker,
            images,
            credentials: settings.is_secure.then(Credentials::generate).transpose()?,
            network: Network::create(docker).await?,
            nodes: Vec::new(),
            names_used: Cell::new(0),
            began: Instant::now(),
            timeline: RefCell::default(),
        };
        let nodes = (0..schedule.hosts).map(|host| deployment.create_node(HostId(host), schedule));
        deployment.nodes = try_join_all(nodes).await?;
        for host in (0..settings.founders).map(HostId) {
            deployment.admit(host)?;
            deployment.nodes[host.0].is_founder.set(true);
        }
        Ok(deployment)
    }

    async fn create_node(&self, id: HostId, schedule: &Schedule) -> anyhow::Result<Node> {
        let secrets = self.credentials.as_ref().map(Credentials::folder);
        let host = Host::start(self.docker, secrets).await?;
        let address = self.network.address(id, 0);
        self.network.connect(host.id(), address).await?;
        let client = self.client_builder_for(&host).retries(RetryPolicy::none());
        let is_previous = schedule.begins_with_upgrade() && id.0 < self.settings.founders;
        Ok(Node {
            process: Mutex::default(),
            client: client.build()?,
            host,
            name: RefCell::default(),
            is_member: Cell::new(false),
            is_founder: Cell::new(false),
            stage: Cell::new(if is_previous {
                Stage::Previous
            } else {
                Stage::Current
            }),
            moves: Cell::new(0),
            log: RefCell::default(),
        })
    }

    /// Removes all containers and the network. Returns the log of each host.
    pub(crate) async fn remove(mut self) -> anyhow::Result<Vec<(HostId, String)>> {
        let ended = join_all(self.hosts().map(|host| self.end(host, "the run ends"))).await;
        let logs = self.hosts().map(|host| (host, self.node(host).log.take()));
        let logs = logs.collect();
        self.nodes.clear();
        self.network.remove().await?;
        ended.into_iter().collect::<anyhow::Result<()>>()?;
        Ok(logs)
    }

    /// Adds a line to the timeline.
    pub(crate) fn note(&self, event: impl Display) {
        let seconds = self.began.elapsed().as_secs_f32();
        let _ = writeln!(self.timeline.borrow_mut(), "{seconds:7.1} s  {event}");
    }

    pub(crate) fn hosts(&self) -> impl Iterator<Item = HostId> + use<> {
        (0..self.nodes.len()).map(HostId)
    }

    /// Returns the hosts whose nodes should be members, running or not.
    pub(crate) fn members(&self) -> Vec<HostId> {
        self.hosts().filter(|&host| self.is_member(host)).collect()
    }

    pub(crate) fn is_member(&self, host: HostId) -> bool {
        self.node(host).is_member.get()
    }

    /// Returns another member for each `turn`.
    pub(crate) fn member_in_turn(&self, turn: usize) -> HostId {
        let members = self.members();
        members[turn % members.len()]
    }

    pub(crate) fn host(&self, host: HostId) -> &Host {
        &self.node(host).host
    }

    pub(crate) fn name(&self, host: HostId) -> String {
        self.node(host).name.borrow().clone()
    }

    /// Returns a client of one host that never retries.
    pub(crate) fn client(&self, host: HostId) -> &Client {
        &self.node(host).client
    }

    pub(crate) fn client_builder(&self, host: HostId) -> ClientBuilder {
        self.client_builder_for(self.host(host))
    }

    /// Runs `trandb` on a host, as the operator of its node.
    pub(crate) async fn operate(&self, host: HostId, arguments: &[&str]) -> anyhow::Result<Output> {
        let endpoint = format!("--endpoint={}://127.0.0.1:{CLIENT_PORT}", self.scheme());
        let credentials = Credentials::command_flags();
        let mut words = vec![endpoint.as_str()];
        if self.settings.is_secure {
            words.extend(credentials.iter().map(String::as_str));
        }
        words.extend(arguments);
        self.host(host).trandb(&words).await
    }

    /// Starts a host that has the secrets, and no node.
    pub(crate) async fn start_other_host(&self) -> anyhow::Result<Host> {
        Host::start(
            self.docker,
            self.credentials.as_ref().map(Credentials::folder),
        )
        .await
    }

    /// The addresses of all hosts for a command in the network of this machine, separated by commas.
    pub(crate) fn endpoints(&self) -> String {
        let endpoint = |host| format!("{}://127.0.0.1:{}", self.scheme(), self.host(host).port);
        self.hosts().map(endpoint).collect::<Vec<_>>().join(",")
    }

    /// Prepares a host for a new member: a new name, and an empty volume.
    pub(crate) fn admit(&self, host: HostId) -> anyhow::Result<()> {
        let node = self.node(host);
        self.names_used.update(|used| used + 1);
        node.name.replace(format!("n{}", self.names_used.get()));
        node.is_member.set(true);
        node.is_founder.set(false);
        node.host.erase_volume()
    }

    /// Removes a member, by asking the other members in turn.
    pub(crate) async fn remove_member(&self, host: HostId) -> anyhow::Result<()> {
        let name = self.name(host);
        self.node(host).is_member.set(false);
        let mut turns = 0..;
        let remove = async || {
            let other = self.member_in_turn(turns.next().unwrap_or_default());
            let command = ["cluster", "remove", &name, "--yes"];
            let Err(refusal) = self.operate(other, &command).await?.success() else {
                return Ok(());
            };
            // An attempt without a response may have removed it.
            let status = self.client(other).cluster().await?;
            let is_gone = status.ready && status.members.iter().all(|member| member.name != name);
            if is_gone { Ok(()) } else { Err(refusal) }
        };
        retry(&format!("{name} is removed"), remove).await?;
        self.note(format_args!("{name} on {host} is removed"));
        Ok(())
    }

    /// Gives a host another address. Its node must be down.
    pub(crate) async fn move_host(&self, host: HostId) -> anyhow::Result<()> {
        let node = self.node(host);
        node.moves.update(|moves| moves + 1);
        let address = self.network.address(host, node.moves.get());
        self.network.disconnect(node.host.id()).await?;
        self.network.connect(node.host.id(), address).await
    }

    /// Lets the next start use the image and the flags of a stage.
    pub(crate) fn upgrade(&self, host: HostId, stage: Stage) {
        self.node(host).stage.set(stage);
    }

    pub(crate) async fn start(&self, host: HostId) -> anyhow::Result<()> {
        let node = self.node(host);
        let previous = self.images.previous.as_ref();
        let tag = previous.filter(|_| node.stage.get() == Stage::Previous);
        let tag = tag.unwrap_or(&self.images.current);
        let flags = self.flags(host);
        let _ = writeln!(node.log.borrow_mut(), "=== {tag}: {}", flags.join(" "));
        let process = Process::start(&node.host, tag, flags).await?;
        *node.process.lock().await = Some(process);
        self.note(format_args!("{} starts on {host}", self.name(host)));
        Ok(())
    }

    /// Ends a node with SIGKILL.
    pub(crate) async fn kill(&self, host: HostId) -> anyhow::Result<()> {
        self.check_process(host).await?;
        self.end(host, "killed").await
    }

    /// Ends a node with SIGTERM. It must exit with 0.
    pub(crate) async fn stop(&self, host: HostId) -> anyhow::Result<()> {
        self.check_process(host).await?;
        let code = self.with_process(host, Process::stop).await?;
        ensure!(code == 0, "the node on {host} has stopped with {code}");
        self.end(host, "stopped").await
    }

    /// Pauses a node for the time of `meanwhile`, unless it was removed and has exited.
    pub(crate) async fn pause(
        &self,
        host: HostId,
        meanwhile: impl Future<Output = ()>,
    ) -> anyhow::Result<()> {
        if let Err(error) = self.with_process(host, Process::pause).await {
            let is_running = self.check_process(host).await?;
            return if is_running { Err(error) } else { Ok(()) };
        }
        meanwhile.await;
        self.with_process(host, Process::resume).await
    }

    /// Returns whether a node runs. Fails if it has exited by itself, unless it was removed and has exited with 0.
    pub(crate) async fn check_process(&self, host: HostId) -> anyhow::Result<bool> {
        let process = self.node(host).process.lock().await;
        let Some(process) = &*process else {
            return Ok(false);
        };
        match process.exit_code().await? {
            None => Ok(true),
            Some(0) if !self.is_member(host) => Ok(false),
            Some(code) => bail!("{} on {host} has exited with {code}", self.name(host)),
        }
    }

    /// Kills the process of a host, if it has one, and keeps its log.
    pub(crate) async fn end(&self, host: HostId, reason: &str) -> anyhow::Result<()> {
        let node = self.node(host);
        let Some(process) = node.process.lock().await.take() else {
            return Ok(());
        };
        // Docker refuses to kill a process that has exited.
        let _ = self.docker.kill_container(process.id(), None).await;
        self.note(format_args!("{} on {host}: {reason}", self.name(host)));
        let log = process.log().await?;
        let _ = writeln!(node.log.borrow_mut(), "{log}=== {reason}");
        process.remove().await
    }

    async fn with_process<T>(
        &self,
        host: HostId,
        action: impl AsyncFnOnce(&Process) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let process = self.node(host).process.lock().await;
        action(process.as_ref().context("the host has no process")?).await
    }

    fn flags(&self, host: HostId) -> Vec<String> {
        let (node, settings) = (self.node(host), self.settings);
        let mut flags = settings.flags();
        flags.push("--log-format=text".to_owned());
        if settings.is_secure {
            flags.extend(Credentials::server_flags(settings.is_cluster()));
        } else {
            flags.push("--insecure".to_owned());
        }
        let stage = node.stage.get();
        if !settings.has_disk() && stage != Stage::Previous {
            flags.push("--in-memory".to_owned());
        }
        if !settings.is_cluster() {
            return flags;
        }
        if settings.has_peer_secret() && stage != Stage::Previous {
            flags.push(format!("--peer-secret={PEER_SECRET}"));
        }
        if stage == Stage::Mixed {
            flags.push("--hold-version".to_owned());
            flags.extend(
                settings
                    .has_peer_secret()
                    .then(|| "--allow-plain-peers".to_owned()),
            );
        }
        let address = |host| {
            let address = self.network.address(host, self.node(host).moves.get());
            format!("{address}:{PEER_PORT}")
        };
        let peers = self.hosts().filter(|&it| it == host || self.is_member(it));
        let peers: Vec<_> = peers.map(address).collect();
        flags.extend([
            format!("--name={}", self.name(host)),
            format!("--advertise=127.0.0.1:{}", node.host.port),
            format!("--peer-listen=0.0.0.0:{PEER_PORT}"),
            format!("--peer-advertise={}", address(host)),
            format!("--peers={}", peers.join(",")),
        ]);
        // A server refuses to expect more founders than it has peers.
        if node.is_founder.get() && peers.len() >= settings.founders {
            flags.push(format!("--bootstrap-expect={}", settings.founders));
        }
        flags
    }

    fn client_builder_for(&self, host: &Host) -> ClientBuilder {
        let client = Client::builder()
            .endpoint(format!("{}://127.0.0.1:{}", self.scheme(), host.port))
            .timeout(REQUEST_TIMEOUT)
            .try_timeout(REQUEST_TIMEOUT);
        match &self.credentials {
            Some(credentials) => credentials.apply(client),
            None => client,
        }
    }

    fn scheme(&self) -> &'static str {
        if self.settings.is_secure {
            "https"
        } else {
            "http"
        }
    }

    fn node(&self, host: HostId) -> &Node {
        &self.nodes[host.0]
    }
}
