//! The surroundings of the process: the destination of its log, and its limit of open files.

use std::{
    fs::{self, File},
    io::{BufRead as _, BufReader},
    path::Path,
    process::Stdio,
};

use nix::pty::openpty;
use serde_json::Value as Json;
use trandb_integration_tests::{
    eventually,
    process::ServerProcess,
    raw_http::{Connection, Request, send_request},
};
use trandb_processes::{
    ChildProcess, command_without_trandb_variables, profile_dir, redirect_output,
};

/// Returns the first line that a server logs, to a terminal or to a pipe.
fn first_line(format: &str, to_terminal: bool) -> String {
    let pty = openpty(None, None).expect("a terminal");
    let mut command = command_without_trandb_variables(&profile_dir().join("trandb-server"));
    command
        .args([
            "--in-memory",
            "--listen=127.0.0.1:0",
            "--log-format",
            format,
        ])
        .stderr(if to_terminal {
            Stdio::from(pty.slave)
        } else {
            Stdio::piped()
        });
    let mut server = ChildProcess::spawn(&mut command).expect("the binary can be started");
    // Its handle would keep the terminal open after a failed start.
    drop(command);
    let line = match server.take_pipes() {
        (_, Some(pipe)) => BufReader::new(pipe).lines().next(),
        (_, None) => BufReader::new(File::from(pty.master)).lines().next(),
    };
    line.expect("a line").expect("text")
}

#[test]
fn log_format_follows_flag_and_terminal() {
    for (format, to_terminal, is_json) in [
        ("auto", true, false),
        ("auto", false, true),
        ("text", false, false),
        ("json", true, true),
    ] {
        let line = first_line(format, to_terminal);
        let parsed = serde_json::from_str::<Json>(&line);
        assert_eq!(parsed.is_ok(), is_json, "{format}, {to_terminal}: {line}");
    }
}

#[tokio::test]
async fn broken_connection_is_a_debug_line() {
    let server = ServerProcess::start(&["--log", "debug"]);
    let mut connection = Connection::open(server.address()).await;
    connection.send("no HTTP\r\n\r\n").await;
    let is_about_it = |line: &str| line.contains("connection ended early");
    eventually("the connection is logged", async || {
        is_about_it(&server.log())
    })
    .await;
    let log = server.log();
    let mut lines = log.lines().filter(|line| is_about_it(line));
    assert!(lines.all(|line| line.contains("DEBUG")), "{log}");
}

#[tokio::test]
async fn connection_limit_follows_the_hard_limit_of_files() {
    const SCRIPT: &str =
        r#"ulimit -S -n 64; ulimit -H -n 256; exec "$0" --in-memory --listen 127.0.0.1:0"#;
    let log = tempfile::NamedTempFile::new().expect("a file");
    let mut command = command_without_trandb_variables(Path::new("sh"));
    command
        .args(["-c", SCRIPT])
        .arg(profile_dir().join("trandb-server"));
    redirect_output(&mut command, log.path()).expect("a file");
    let _server = ChildProcess::spawn(&mut command).expect("the shell can be started");
    let address = || {
        let log = fs::read_to_string(log.path()).expect("text");
        log.lines().find_map(|line| {
            let line: Json = serde_json::from_str(line).ok()?;
            line["fields"]["address"].as_str()?.parse().ok()
        })
    };
    eventually("the server listens", async || address().is_some()).await;
    let limits = send_request(address().expect("logged"), &Request::get("/limits")).await;
    let limits: Json = serde_json::from_str(&limits.text()).expect("JSON");
    assert_eq!(limits["connections_max"], 192, "a quarter is reserved");
}
