//! The server binary as a child process.

use std::{
    fs,
    io::{BufRead as _, BufReader, read_to_string},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Stdio},
    sync::{Arc, Mutex, PoisonError, mpsc},
    thread,
    time::SystemTime,
};

use trandb_processes::{
    ChildProcess, Signal, command_without_trandb_variables, profile_dir, usage,
};

use crate::TEST_TIMEOUT;

/// A running server process. It is killed on drop.
#[derive(Debug)]
pub struct ServerProcess {
    child: ChildProcess,
    address: SocketAddr,
    log: Arc<Mutex<String>>,
}

/// Exit code and output of a process.
#[derive(Debug)]
pub struct ProcessOutput {
    /// `None` if a signal ended the process.
    pub code: Option<i32>,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl ServerProcess {
    /// Starts the server and waits until it accepts clients: on a free loopback port, unless the flags
    /// set another address. A node of a cluster is not ready yet.
    pub fn start(flags: &[&str]) -> Self {
        Self::start_binary(&binary_of_same_profile(), flags)
    }

    /// Like [`start`](Self::start), with the release binary of the image that `just image` builds.
    pub fn start_release(flags: &[&str]) -> Self {
        let binary = workspace_root().join("docker/context/trandb-server");
        Self::start_binary(&assert_up_to_date(binary, "just image"), flags)
    }

    /// Like [`start`](Self::start), with any binary.
    pub fn start_binary(binary: &Path, flags: &[&str]) -> Self {
        Self::start_command(command_without_trandb_variables(binary), flags)
    }

    /// Like [`start`](Self::start), with any command that takes the server's flags, such as an emulator.
    pub fn start_command(mut command: Command, flags: &[&str]) -> Self {
        let listen: &[&str] = if flags.contains(&"--listen") {
            &[]
        } else {
            &["--listen", "127.0.0.1:0"]
        };
        keep_data_in_memory(&mut command, flags);
        command
            .args(listen)
            .args(["--log-format", "json"])
            .args(flags)
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let mut child = ChildProcess::spawn(&mut command).expect("the binary can be started");
        let (_, stderr) = child.take_pipes();
        let log = Arc::new(Mutex::new(String::new()));
        let (ready, address) = mpsc::channel();
        let lines = BufReader::new(stderr.expect("piped")).lines();
        let kept = Arc::clone(&log);
        // The thread ends when the process closes the pipe.
        thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                if let Some(address) = parse_listen_address(&line) {
                    let _ = ready.send(address);
                }
                let mut kept = kept.lock().unwrap_or_else(PoisonError::into_inner);
                kept.push_str(&line);
                kept.push('\n');
            }
        });
        // Created before the wait, so that a server that never becomes ready is killed.
        let mut process = Self {
            child,
            address: SocketAddr::from(([0; 4], 0)),
            log,
        };
        process.address = address
            .recv_timeout(TEST_TIMEOUT)
            .unwrap_or_else(|_| panic!("the server did not become ready: {}", process.log()));
        process
    }

    /// Address of the listener.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Log of the server so far.
    pub fn log(&self) -> String {
        self.log
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        self.child.signal(signal).expect("our own child");
    }

    /// Waits until the process exits.
    pub async fn wait_for_exit(&mut self) -> ExitStatus {
        let status = wait_for_exit(&mut self.child).await;
        // The thread that reads the log has the other reference.
        crate::eventually("the log ends", async || Arc::strong_count(&self.log) == 1).await;
        status
    }

    /// Resident memory in bytes.
    pub fn memory_bytes(&self) -> u64 {
        usage::resident_bytes(self.child.pid()).expect("a running process")
    }

    /// Peak resident memory in bytes.
    pub fn peak_memory_bytes(&self) -> u64 {
        usage::peak_resident_bytes(self.child.pid()).expect("a running process")
    }
}

/// Keeps a server from creating its default data directory in the checkout.
fn keep_data_in_memory(command: &mut Command, flags: &[&str]) {
    let has_directory = flags.iter().any(|flag| flag.starts_with("--data-dir"));
    if !has_directory && command.get_current_dir().is_none() {
        command.env("TRANDB_IN_MEMORY", "true");
    }
}

/// Waits until a child exits. Fails after [`TEST_TIMEOUT`].
pub async fn wait_for_exit(child: &mut ChildProcess) -> ExitStatus {
    let mut status = None;
    crate::eventually("the process exits", async || {
        status = child.try_wait().expect("our own child");
        status.is_some()
    })
    .await;
    status.expect("waited for")
}

/// Runs the binary until it exits.
pub async fn run_to_exit(arguments: &[&str], variables: &[(&str, &str)]) -> ProcessOutput {
    let mut command = command_without_trandb_variables(&binary_of_same_profile());
    keep_data_in_memory(&mut command, arguments);
    command
        .envs(variables.iter().copied())
        .args(arguments)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = ChildProcess::spawn(&mut command).expect("the binary can be started");
    // The output fits into the pipe's buffer, and can be read after the exit.
    let code = wait_for_exit(&mut child).await.code();
    let (stdout, stderr) = child.take_pipes();
    ProcessOutput {
        code,
        stdout: read_to_string(stdout.expect("piped")).expect("text"),
        stderr: read_to_string(stderr.expect("piped")).expect("text"),
    }
}

/// Returns the command `trandb` for `endpoint`, without a subcommand.
pub fn cli_command(endpoint: SocketAddr) -> Command {
    let binary = binary_of_same_profile().with_file_name("trandb");
    let mut command = command_without_trandb_variables(&binary);
    command
        .env("TRANDB_ENDPOINT", format!("http://{endpoint}"))
        .args(["--timeout=1m", "--retries=20"]);
    command
}

/// Runs the command `trandb` against `endpoint`, with `input` on its standard input.
pub fn run_cli(endpoint: SocketAddr, arguments: &[&str], input: impl Into<Stdio>) -> ProcessOutput {
    let output = cli_command(endpoint)
        .args(arguments)
        .stdin(input)
        .output()
        .expect("`cargo build --workspace` has built the command");
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    ProcessOutput {
        code: output.status.code(),
        stdout: text(&output.stdout),
        stderr: text(&output.stderr),
    }
}

/// Returns the binary built with the same profile as this test.
fn binary_of_same_profile() -> PathBuf {
    let profile = profile_dir();
    let release = if profile.ends_with("release") {
        " --release"
    } else {
        ""
    };
    let build = format!("cargo build --workspace{release}");
    assert_up_to_date(profile.join("trandb-server"), &build)
}

/// Fails if a source file is newer than the binary.
fn assert_up_to_date(binary: PathBuf, build: &str) -> PathBuf {
    let remedy = format!("build it with `{build}`");
    let built = modified_at(&binary)
        .unwrap_or_else(|| panic!("{} is not there: {remedy}", binary.display()));
    for source in source_folders() {
        if let Some(newer) = newer_file(&source, built) {
            panic!(
                "{} is older than {}: {remedy}",
                binary.display(),
                newer.display()
            );
        }
    }
    binary
}

/// Returns the folders with the server's sources: `src` of every crate below `server`, and of the
/// common crates that it uses.
fn source_folders() -> impl Iterator<Item = PathBuf> {
    let root = workspace_root();
    let below_server = fs::read_dir(root.join("server")).expect("the server's folder");
    let below_server = below_server.map(|entry| entry.expect("an entry").path().join("src"));
    ["common/src", "common/access/src", "server/src"]
        .map(|folder| root.join(folder))
        .into_iter()
        .chain(below_server.filter(|folder| folder.is_dir()))
}

fn workspace_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn modified_at(path: &Path) -> Option<SystemTime> {
    fs::metadata(path)
        .and_then(|metadata| metadata.modified())
        .ok()
}

/// Returns a file below `folder` that was modified after `time`.
fn newer_file(folder: &Path, time: SystemTime) -> Option<PathBuf> {
    let entries = fs::read_dir(folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
    entries
        .filter_map(Result::ok)
        .map(|entry| entry.path())
        .find_map(|path| {
            if path.is_dir() {
                newer_file(&path, time)
            } else {
                modified_at(&path)
                    .is_some_and(|changed| changed > time)
                    .then_some(path)
            }
        })
}

/// Extracts the address from the log line of the listener. Earlier releases have only the line `ready`.
fn parse_listen_address(line: &str) -> Option<SocketAddr> {
    let line: serde_json::Value = serde_json::from_str(line).ok()?;
    let fields = &line["fields"];
    let is_listening = fields["message"] == "listening for clients" || fields["message"] == "ready";
    is_listening.then(|| fields["address"].as_str()?.parse().ok())?
}
