//! Finds and starts the measured servers.
//!
//! Every server listens on a free loopback port, uses one thread for requests, and runs on
//! [`SERVER_CORE`] unless stated otherwise. Only etcd writes its data to files, in memory if
//! possible.

use std::{
    ffi::OsStr,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context, bail};
use clap::ValueEnum;
use serde_json::json;
use trandb_processes::free_address;

use crate::{
    baseline::Baseline,
    load::Targets,
    process::{CLIENT_CORE, Process, SERVER_CORE},
    protocol::{CONSTANT_BODY, Protocol},
};

/// A third-party server to compare with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peer {
    /// An in-memory key-value store.
    Redis,
    /// A fork of Redis.
    Valkey,
    /// An in-memory cache.
    Memcached,
    /// A web server, with a constant response.
    Nginx,
    /// An HTTP interface to Redis.
    Webdis,
    /// A replicated key-value store, here with a single node.
    Etcd,
}

impl Peer {
    /// Returns the name of the program, and where to get its package.
    pub fn program_and_package(self) -> (&'static str, &'static str) {
        match self {
            Self::Redis => ("redis-server", "Debian: redis-server"),
            Self::Valkey => ("valkey-server", "conda-forge: valkey-server"),
            Self::Memcached => ("memcached", "Debian: memcached"),
            Self::Nginx => ("nginx", "Debian: nginx-light"),
            Self::Webdis => ("webdis", "Debian: webdis"),
            Self::Etcd => ("etcd", "Debian: etcd-server"),
        }
    }

    /// Returns the protocol of the server.
    pub fn protocol(self) -> Protocol {
        match self {
            Self::Redis | Self::Valkey => Protocol::Redis,
            Self::Memcached => Protocol::Memcached,
            Self::Nginx => Protocol::Constant,
            Self::Webdis => Protocol::Webdis,
            Self::Etcd => Protocol::Etcd,
        }
    }

    /// Returns the path of the program, or `None` if it is not installed.
    pub fn find(self) -> Option<PathBuf> {
        find_program(self.program_and_package().0)
    }
}

/// Finds a program in `PATH` or in the `sbin` directories, which `PATH` often lacks.
pub fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain(["/usr/sbin", "/usr/local/sbin"].map(PathBuf::from))
        .map(|directory| directory.join(name))
        .find(|program| program.is_file())
}

/// A running server. It consists of one process, of several nodes, or of a frontend and its
/// backend.
pub struct Server {
    name: String,
    /// All processes. With a backend, the frontend comes first.
    processes: Vec<Process>,
    /// The addresses for clients.
    addresses: Vec<SocketAddr>,
    /// The leader of each shard, if clients connect to leaders.
    leaders: Option<Vec<SocketAddr>>,
    /// The protocol of the server.
    pub protocol: Protocol,
}

impl Server {
    /// Creates a server whose clients are distributed over `addresses`.
    ///
    /// # Errors
    ///
    /// `processes` or `addresses` is empty.
    pub fn new(
        name: &str,
        processes: Vec<Process>,
        addresses: Vec<SocketAddr>,
        protocol: Protocol,
    ) -> anyhow::Result<Self> {
        if processes.is_empty() || addresses.is_empty() {
            bail!("{name} has no process or no address");
        }
        Ok(Self {
            name: name.to_owned(),
            processes,
            addresses,
            leaders: None,
            protocol,
        })
    }

    /// Sends each request to the leader of its shard. `leaders` contains their addresses by shard
    /// number. `None` restores the distribution over all addresses.
    pub fn set_leaders(&mut self, leaders: Option<Vec<SocketAddr>>) {
        self.leaders = leaders;
    }

    /// Returns the name of the server for reports.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the address of the server, or of its first node.
    pub fn address(&self) -> SocketAddr {
        self.addresses[0]
    }

    /// Returns the addresses for clients.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Removes the first address from [`addresses`](Self::addresses), and returns it.
    pub fn take_first_address(&mut self) -> SocketAddr {
        self.addresses.remove(0)
    }

    /// Returns the targets of a load.
    pub fn targets(&self) -> Targets<'_> {
        match &self.leaders {
            Some(leaders) => Targets::Leaders(leaders),
            None => Targets::AnyNode(&self.addresses),
        }
    }

    /// Returns the CPU time used by all processes of the server.
    pub fn cpu_time(&self) -> anyhow::Result<Duration> {
        self.processes.iter().map(Process::cpu_time).sum()
    }

    /// Returns the resident memory of the first process in bytes.
    pub fn resident_bytes(&self) -> anyhow::Result<u64> {
        self.processes[0].resident_bytes()
    }

    /// Returns the peak resident memory of the first process in bytes, since the start or the
    /// previous call.
    pub fn take_peak_resident_bytes(&self) -> anyhow::Result<u64> {
        self.processes[0].take_peak_resident_bytes()
    }

    /// Stops all processes with SIGTERM and waits until they have exited.
    pub fn stop(self) -> anyhow::Result<()> {
        self.processes.into_iter().try_for_each(Process::stop)
    }

    pub(crate) fn from_process(process: Process, protocol: Protocol) -> Self {
        Self {
            name: process.name().to_owned(),
            addresses: vec![process.address],
            processes: vec![process],
            leaders: None,
            protocol,
        }
    }
}

/// Starts servers, and owns the temporary directory for their files.
pub struct ServerLauncher {
    trandb: PathBuf,
    scratch: tempfile::TempDir,
}

impl ServerLauncher {
    /// Creates a launcher. `trandb` is the path of the server binary, by default `trandb-server` in
    /// the directory of this program.
    ///
    /// # Errors
    ///
    /// The server binary does not exist.
    pub fn new(trandb: Option<PathBuf>) -> anyhow::Result<Self> {
        let trandb = match trandb {
            Some(path) => path,
            None => std::env::current_exe()?.with_file_name("trandb-server"),
        };
        if !trandb.is_file() {
            bail!(
                "{} does not exist: run the bench by `just bench`, or set --server",
                trandb.display()
            );
        }
        // A file system in memory, if there is one, so that etcd does not wait for a disk.
        let shared_memory = Path::new("/dev/shm");
        let scratch = if shared_memory.is_dir() {
            tempfile::tempdir_in(shared_memory)
        } else {
            tempfile::tempdir()
        };
        Ok(Self {
            trandb,
            scratch: scratch.context("cannot create a temporary directory")?,
        })
    }

    /// Returns the directory for files of servers. It is deleted when this value is dropped.
    pub fn scratch_path(&self) -> &Path {
        self.scratch.path()
    }

    /// Returns the path of the server binary.
    pub fn trandb_path(&self) -> &Path {
        &self.trandb
    }

    /// Starts TranDB with additional flags. Its data is in memory, unless they name a directory.
    pub fn trandb(&self, flags: &[&str]) -> anyhow::Result<Server> {
        self.trandb_on(&[SERVER_CORE], flags)
    }

    /// Starts TranDB on both cores, one of which it shares with the load generator.
    pub fn trandb_on_both_cores(&self) -> anyhow::Result<Server> {
        self.trandb_on(&[SERVER_CORE, CLIENT_CORE], &[])
    }

    fn trandb_on(&self, cores: &[usize], flags: &[&str]) -> anyhow::Result<Server> {
        let address = free_address();
        let mut command = Command::new(&self.trandb);
        command.arg("--listen").arg(address.to_string()).args(flags);
        if !flags.iter().any(|flag| flag.starts_with("--data-dir")) {
            command.arg("--in-memory");
        }
        let process = Process::start_on(cores, "TranDB", command, address)?;
        Ok(Server::from_process(process, Protocol::Trandb))
    }

    /// Starts a third-party server. Returns `None` if it is not installed.
    pub fn peer(&self, peer: Peer) -> anyhow::Result<Option<Server>> {
        let Some(program) = peer.find() else {
            return Ok(None);
        };
        let address = free_address();
        let mut backend = Vec::new();
        let mut command = Command::new(program);
        match peer {
            Peer::Redis | Peer::Valkey => {
                add_redis_arguments(&mut command, address, self.scratch.path());
            }
            Peer::Memcached => add_memcached_arguments(&mut command, address),
            Peer::Nginx => {
                let file = self.write("nginx.conf", &nginx_config(address, self.scratch.path()))?;
                command.arg("-c").arg(file);
            }
            Peer::Webdis => {
                let Some(redis) = self.peer(Peer::Redis)? else {
                    return Ok(None);
                };
                command.arg(self.write("webdis.json", &webdis_config(address, redis.address()))?);
                backend = redis.processes;
            }
            Peer::Etcd => add_etcd_arguments(&mut command, address, self.scratch.path()),
        }
        let process = Process::start(peer.program_and_package().0, command, address)?;
        let mut server = Server::from_process(process, peer.protocol());
        server.processes.extend(backend);
        Ok(Some(server))
    }

    /// Starts nginx with a certificate and its key.
    pub(crate) fn nginx_with_tls(
        &self,
        program: &Path,
        certificate: &str,
        key: &str,
    ) -> anyhow::Result<Server> {
        let address = free_address();
        let listen = format!("listen {address}");
        let tls = format!(
            "ssl_protocols TLSv1.3; ssl_certificate {certificate}; ssl_certificate_key {key}; {listen} ssl"
        );
        let config = nginx_config(address, self.scratch.path()).replace(&listen, &tls);
        let mut command = Command::new(program);
        command.arg("-c").arg(self.write("nginx.conf", &config)?);
        Ok(Server::from_process(
            Process::start("nginx", command, address)?,
            Protocol::Constant,
        ))
    }

    fn write(&self, name: &str, text: &str) -> anyhow::Result<PathBuf> {
        let path = self.scratch.path().join(name);
        std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(path)
    }
}

/// Starts a baseline server: this program in another process.
pub fn start_baseline(baseline: Baseline) -> anyhow::Result<Server> {
    let (name, protocol) = match baseline {
        Baseline::Axum => ("axum, a constant", Protocol::Constant),
        Baseline::Hyper => ("hyper, a constant", Protocol::Constant),
        Baseline::Plain => ("axum, one RwLock<HashMap>", Protocol::TrandbBare),
    };
    let address = free_address();
    let kind = baseline
        .to_possible_value()
        .context("the baseline has no name")?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args([
        "baseline",
        kind.get_name(),
        "--listen",
        &address.to_string(),
    ]);
    Ok(Server::from_process(
        Process::start(name, command, address)?,
        protocol,
    ))
}

fn add_redis_arguments(command: &mut Command, address: SocketAddr, directory: &Path) {
    command
        .args(["--bind", "127.0.0.1", "--port", &address.port().to_string()])
        .args(["--save", "", "--appendonly", "no", "--daemonize", "no"])
        .args([OsStr::new("--dir"), directory.as_os_str()]);
}

fn add_memcached_arguments(command: &mut Command, address: SocketAddr) {
    command
        .args([
            "-l",
            "127.0.0.1",
            "-U",
            "0",
            "-p",
            &address.port().to_string(),
        ])
        .args(["-t", "1", "-m", "4096"]);
    if nix::unistd::Uid::effective().is_root() {
        command.args(["-u", "root"]);
    }
}

fn nginx_config(address: SocketAddr, directory: &Path) -> String {
    let directory = directory.display();
    format!(
        "worker_processes 1;
daemon off;
master_process off;
pid {directory}/nginx.pid;
error_log stderr;
events {{ worker_connections 1024; }}
http {{
    access_log off;
    keepalive_requests 1000000000;
    client_body_temp_path {directory}/nginx-body;
    proxy_temp_path {directory}/nginx-proxy;
    fastcgi_temp_path {directory}/nginx-fastcgi;
    uwsgi_temp_path {directory}/nginx-uwsgi;
    scgi_temp_path {directory}/nginx-scgi;
    default_type text/plain;
    server {{
        listen {address};
        location / {{ return 200 \"{CONSTANT_BODY}\"; }}
    }}
}}
"
    )
}

fn webdis_config(address: SocketAddr, redis: SocketAddr) -> String {
    json!({
        "redis_host": "127.0.0.1",
        "redis_port": redis.port(),
        "http_host": "127.0.0.1",
        "http_port": address.port(),
        "threads": 1,
        "daemonize": false,
        "database": 0,
        "acl": [],
        "verbosity": 0,
        "logfile": "/dev/null",
    })
    .to_string()
}

/// Sets etcd's arguments. The data directory is the same after a restart, which the comparison
/// needs.
fn add_etcd_arguments(command: &mut Command, address: SocketAddr, directory: &Path) {
    let client = format!("http://{address}");
    let peer = format!("http://{}", free_address());
    command
        .arg("--data-dir")
        .arg(directory.join("etcd"))
        .args([
            "--listen-client-urls",
            &client,
            "--advertise-client-urls",
            &client,
        ])
        .args([
            "--listen-peer-urls",
            &peer,
            "--initial-advertise-peer-urls",
            &peer,
        ])
        .args(["--initial-cluster", &format!("default={peer}")])
        .args(["--log-level", "error"]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn installed_programs_are_found() {
        assert!(find_program("sh").is_some());
        assert_eq!(find_program("no-such-program"), None);
    }

    #[test]
    fn missing_server_binary_is_reported() {
        let error = ServerLauncher::new(Some("/nonexistent/trandb-server".into()))
            .err()
            .unwrap();
        assert!(
            error
                .to_string()
                .contains("/nonexistent/trandb-server does not exist")
        );
    }
}
