//! The reports of a single server: its first log lines, a log output that fails, and its notification to systemd.

use std::{
    fs::File,
    io::{BufRead as _, BufReader, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    os::unix::net::UnixDatagram,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

const BINARY: &str = env!("CARGO_BIN_EXE_trandb-server");

/// Much longer than a server takes to start.
const START_TIMEOUT: Duration = Duration::from_mins(1);

/// A server process that is killed at the end of the test.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn free_address() -> SocketAddr {
    let free = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    free.expect("a free port")
}

fn is_alive(address: SocketAddr) -> bool {
    let asked = Command::new(BINARY)
        .args(["healthcheck", "--listen", &address.to_string()])
        .stderr(Stdio::null())
        .status();
    asked.expect("the binary runs").success()
}

/// Returns the response to a GET, with its head.
fn get(address: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("a connection");
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("sent");
    std::io::read_to_string(stream).expect("a response")
}

/// Starts a server with this standard error, to which it logs immediately, and waits until it
/// serves.
fn assert_serves_with(standard_error: Stdio) {
    let address = free_address();
    let child = Command::new(BINARY)
        .args(["--in-memory", "--listen", &address.to_string()])
        .stderr(standard_error)
        .spawn();
    let mut server = Server(child.expect("the binary runs"));
    drop(server.0.stderr.take());
    let deadline = Instant::now() + START_TIMEOUT;
    while !is_alive(address) {
        let ended = server.0.try_wait().expect("our own child");
        assert_eq!(ended, None, "the server has ended");
        assert!(Instant::now() < deadline, "the server does not answer");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux has /dev/full")]
fn server_survives_a_full_log_disk() {
    let full = File::options().write(true).open("/dev/full");
    assert_serves_with(full.expect("Linux has it").into());
}

#[test]
fn server_survives_a_closed_log_pipe() {
    assert_serves_with(Stdio::piped());
}

#[test]
fn start_names_the_page_the_release_and_the_lack_of_a_directory() {
    let address = free_address();
    let child = Command::new(BINARY)
        .args(["--in-memory", "--listen", &address.to_string()])
        .stderr(Stdio::piped())
        .spawn();
    let mut server = Server(child.expect("the binary runs"));
    let lines = BufReader::new(server.0.stderr.take().expect("piped")).lines();
    let mut log = String::new();
    for line in lines.map_while(Result::ok) {
        log += &line;
        if line.contains(r#""message":"ready""#) {
            break;
        }
    }
    assert!(log.contains(&format!("http://{address}/")), "{log}");
    assert!(log.contains("in memory only"), "{log}");

    let (version, commit) = (env!("CARGO_PKG_VERSION"), env!("PROGRAM_COMMIT"));
    let fields = format!(r#""version":"{version}","commit":"{commit}""#);
    for json in [log, get(address, "/cluster"), get(address, "/diagnostics")] {
        assert!(json.contains(&fields), "{json}");
    }
    let metric = format!(r#"trandb_build_info{{version="{version}",commit="{commit}"}} 1"#);
    assert!(get(address, "/metrics").contains(&metric));
}

#[test]
fn systemd_learns_that_the_server_is_ready() {
    let folder = tempfile::tempdir().expect("a folder");
    let (path, address) = (folder.path().join("notify"), free_address());
    let systemd = UnixDatagram::bind(&path).expect("a socket");
    systemd
        .set_read_timeout(Some(START_TIMEOUT))
        .expect("not 0");
    let child = Command::new(BINARY)
        .args(["--in-memory", "--listen", &address.to_string()])
        .env("NOTIFY_SOCKET", &path)
        .stderr(Stdio::null())
        .spawn();
    let _server = Server(child.expect("the binary runs"));
    let mut message = [0; 64];
    let length = systemd.recv(&mut message).expect("a notification");
    assert_eq!(&message[..length], b"READY=1\nSTATUS=serving\n");
    assert!(is_alive(address));
}
