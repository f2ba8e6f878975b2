//! The measured servers as processes: pinning, readiness, and the clean-up after a signal.
//!
//! A child is killed when its [`Process`] is dropped, even by a panic. SIGINT and SIGTERM also kill
//! all children ([`kill_children_on_signals`]). Only processes started here are killed, by their
//! id.

use std::{
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::Command,
    sync::{LazyLock, Mutex},
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use nix::sys::signal::kill;
use trandb_processes::{ChildProcess, Pid, Signal, read_log, redirect_output, usage};

use crate::system;

/// Core of the measured servers.
pub const SERVER_CORE: usize = 0;
/// Core of the load generator.
pub const CLIENT_CORE: usize = 1;

const START_TIMEOUT: Duration = Duration::from_secs(30);
const STOP_TIMEOUT: Duration = Duration::from_mins(1);

/// Short, because the duration of a start is measured.
const START_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// All running children.
static CHILDREN: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

fn children() -> std::sync::MutexGuard<'static, Vec<Pid>> {
    CHILDREN
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// The path of every [`Directory`].
static DIRECTORIES: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

fn directories() -> std::sync::MutexGuard<'static, Vec<PathBuf>> {
    DIRECTORIES
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// A temporary directory for the data of a server. It is deleted on drop, SIGINT and SIGTERM.
pub struct Directory(tempfile::TempDir);

impl Directory {
    /// Creates an empty directory in `parent`.
    pub fn new(parent: &Path) -> anyhow::Result<Self> {
        let directory = tempfile::TempDir::with_prefix_in("trandb-bench-", parent)
            .with_context(|| format!("cannot create a directory in {}", parent.display()))?;
        directories().push(directory.path().to_owned());
        Ok(Self(directory))
    }

    /// Returns the path.
    pub fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        directories().retain(|path| path != self.path());
    }
}

/// Determined before any thread is pinned, because a pinned thread sees only its own cores.
static HAS_TWO_CORES: LazyLock<bool> =
    LazyLock::new(|| std::thread::available_parallelism().is_ok_and(|cores| cores.get() >= 2));

/// Returns whether server and load generator can each have their own core. Otherwise no process is
/// pinned, and measurements are not reliable.
pub fn has_two_cores() -> bool {
    *HAS_TWO_CORES
}

/// Pins the calling thread to `cores`. Threads and processes that it starts later inherit this. Has
/// no effect on a machine with one core, or on another system than Linux.
pub fn pin(cores: &[usize]) -> anyhow::Result<()> {
    if !has_two_cores() || !cfg!(target_os = "linux") {
        return Ok(());
    }
    system::set_affinity(cores).with_context(|| format!("cannot pin the thread to cores {cores:?}"))
}

/// Starts a thread that waits for SIGINT or SIGTERM, then kills all children, deletes every
/// [`Directory`] and exits.
pub fn kill_children_on_signals() -> anyhow::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let guard = runtime.enter();
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    drop(guard);
    std::thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! { biased; _ = interrupt.recv() => (), _ = terminate.recv() => () }
        });
        // Locked until the exit, so that no other child starts.
        let children = children();
        for &child in children.iter() {
            // Fails if the child has already exited.
            let _ = kill(child, Signal::SIGKILL);
        }
        for directory in directories().iter() {
            let _ = std::fs::remove_dir_all(directory);
        }
        std::process::exit(130);
    });
    Ok(())
}

/// A running server, killed when dropped.
pub struct Process {
    child: ChildProcess,
    /// Output of the server, shown in errors.
    log: tempfile::NamedTempFile,
    name: String,
    /// The address on which the server listens.
    pub address: SocketAddr,
}

impl Process {
    /// Starts a server on [`SERVER_CORE`] and waits until it accepts connections on `address`. Then
    /// pins the calling thread to [`CLIENT_CORE`].
    ///
    /// # Errors
    ///
    /// The program does not start, exits, or does not listen within 30 seconds.
    pub fn start(name: &str, command: Command, address: SocketAddr) -> anyhow::Result<Self> {
        Self::start_on(&[SERVER_CORE], name, command, address)
    }

    /// Starts a server on `cores`, otherwise like [`Self::start`].
    pub fn start_on(
        cores: &[usize],
        name: &str,
        command: Command,
        address: SocketAddr,
    ) -> anyhow::Result<Self> {
        let mut process = Self::spawn(cores, name, command, address)?;
        process.wait_until_ready(START_TIMEOUT, || Ok(TcpStream::connect(address)?))?;
        Ok(process)
    }

    /// Like [`Self::start_on`], but does not wait for the server.
    pub fn spawn(
        cores: &[usize],
        name: &str,
        mut command: Command,
        address: SocketAddr,
    ) -> anyhow::Result<Self> {
        let log = tempfile::NamedTempFile::new()?;
        redirect_output(&mut command, log.path())?;
        pin(cores)?;
        let mut list = children();
        let spawned = ChildProcess::spawn(&mut command);
        pin(&[CLIENT_CORE])?;
        let child = spawned.with_context(|| format!("cannot start {name}: {command:?}"))?;
        list.push(child.pid());
        drop(list);
        Ok(Self {
            child,
            log,
            name: name.to_owned(),
            address,
        })
    }

    /// Repeats `probe` until it succeeds.
    ///
    /// # Errors
    ///
    /// The server exits, or `probe` still fails after `timeout`.
    pub fn wait_until_ready<T>(
        &mut self,
        timeout: Duration,
        probe: impl Fn() -> anyhow::Result<T>,
    ) -> anyhow::Result<()> {
        let start = Instant::now();
        while let Err(error) = probe() {
            if let Some(status) = self.child.try_wait()? {
                bail!(
                    "{} exited during startup ({status}): {}",
                    self.name,
                    self.last_output()
                );
            }
            if start.elapsed() > timeout {
                bail!(
                    "{} is not ready on {} after {timeout:?} ({error:#}): {}",
                    self.name,
                    self.address,
                    self.last_output()
                );
            }
            sleep(START_POLL_INTERVAL);
        }
        Ok(())
    }

    /// Returns the last lines of the server's output.
    fn last_output(&self) -> String {
        const LINES: usize = 10;
        let text = read_log(self.log.path())
            .unwrap_or_else(|error| format!("(cannot read its output: {error})"));
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(LINES)..].join("\n")
    }

    /// Returns the name of the server for reports and messages.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the CPU time used by all threads of the server.
    pub fn cpu_time(&self) -> anyhow::Result<Duration> {
        usage::cpu_time(self.child.pid()).with_context(|| self.exit_message())
    }

    /// Returns the resident memory of the server in bytes.
    pub fn resident_bytes(&self) -> anyhow::Result<u64> {
        usage::resident_bytes(self.child.pid()).with_context(|| self.exit_message())
    }

    /// Returns the peak resident memory in bytes, since the start or the previous call.
    pub fn take_peak_resident_bytes(&self) -> anyhow::Result<u64> {
        let pid = self.child.pid();
        let bytes = usage::peak_resident_bytes(pid).with_context(|| self.exit_message())?;
        usage::reset_peak_resident_bytes(pid)
            .context("cannot reset the peak of resident memory")?;
        Ok(bytes)
    }

    fn exit_message(&self) -> String {
        format!("{} has exited: {}", self.name, self.last_output())
    }

    /// Stops the server with SIGTERM and waits until it has exited.
    ///
    /// # Errors
    ///
    /// The server does not exit within 60 seconds. It is killed.
    pub fn stop(mut self) -> anyhow::Result<()> {
        self.child.signal(Signal::SIGTERM)?;
        if self.child.wait_timeout(STOP_TIMEOUT)?.is_none() {
            bail!(
                "{} does not exit within {STOP_TIMEOUT:?} after SIGTERM",
                self.name
            );
        }
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let mut list = children();
        self.child.kill();
        list.retain(|&child| child != self.child.pid());
    }
}

/// Returns the number of TCP segments with data that the machine has sent. On the loopback interface
/// each small send makes one.
pub(crate) fn machine_tcp_sends() -> anyhow::Result<u64> {
    let statistics = std::fs::read_to_string("/proc/net/netstat")?;
    let mut lines = statistics
        .lines()
        .filter(|line| line.starts_with("TcpExt:"))
        .map(str::split_whitespace);
    let mut counters = lines.next().into_iter().flatten().zip(lines.flatten());
    let (_, sends) = counters
        .find(|(name, _)| *name == "TCPOrigDataSent")
        .context("the kernel does not count TCP segments")?;
    Ok(sends.parse()?)
}

/// Blocks the calling thread.
#[expect(clippy::disallowed_methods, reason = "no runtime on this thread")]
pub(crate) fn sleep(duration: Duration) {
    std::thread::sleep(duration);
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use trandb_processes::free_address;

    use super::*;

    #[test]
    fn startup_failure_includes_server_output() {
        let mut command = Command::new("sh");
        command.args(["-c", "echo no such configuration >&2; exit 3"]);
        let error = Process::start("broken", command, free_address())
            .err()
            .unwrap();
        let text = error.to_string();
        assert!(
            text.contains("exit status: 3") && text.contains("no such config"),
            "{text}"
        );
        assert!(Process::start("absent", Command::new("/nonexistent"), free_address()).is_err());
    }

    #[test]
    fn panic_kills_the_child() {
        // `sleep` does not listen, so the test does.
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let pid = std::thread::spawn(move || {
            let mut command = Command::new("sleep");
            command.arg("600");
            let process = Process::start("sleep", command, address).unwrap();
            let pid = process.child.pid();
            assert!(children().contains(&pid));
            if cfg!(target_os = "linux") {
                assert!(process.resident_bytes().unwrap() > 0);
            }
            std::panic::panic_any(pid);
        })
        .join()
        .unwrap_err();
        let pid = *pid.downcast::<Pid>().unwrap();
        assert!(kill(pid, None).is_err(), "the child still runs");
        assert!(!children().contains(&pid));
    }
}
