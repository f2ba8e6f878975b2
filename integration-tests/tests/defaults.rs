//! With no flag, the data stays, nobody gets in, and a client can stay with its database.

use std::{fs, path::Path, process::Command};

use trandb_integration_tests::{
    cluster::ProcessCluster,
    eventually,
    process::{ServerProcess, run_to_exit},
    raw_http::{Request, Response, send_request},
};
use trandb_processes::{Signal, command_without_trandb_variables, profile_dir};

const DATABASE: &str = "trandb-database";

fn server_in(folder: &Path) -> Command {
    let mut command = command_without_trandb_variables(&profile_dir().join("trandb-server"));
    command.current_dir(folder);
    command
}

/// Returns the last words of a server that must not start.
fn refusal(server: &mut Command) -> String {
    // A server that starts by mistake cannot listen at this address of the documentation, and so ends too.
    let server = server.args(["--listen=192.0.2.1:1", "--insecure"]);
    let output = server.output().expect("the server");
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let log = String::from_utf8(output.stderr).expect("text");
    log.lines().last().expect("a line").to_owned()
}

async fn send(server: &ServerProcess, request: Request) -> Response {
    send_request(server.address(), &request).await
}

#[tokio::test]
async fn data_and_its_id_survive_a_restart() {
    let folder = tempfile::tempdir().expect("a folder");
    let start = || ServerProcess::start_command(server_in(folder.path()), &[]);
    let mut server = start();
    let written = send(&server, Request::put("/keys/a", "1").header(DATABASE, "?")).await;
    let id = written.header(DATABASE).expect("the id");
    let log = server.log();
    let directory = folder.path().join("trandb-data").display().to_string();
    assert!(log.lines().next().expect("a line").contains(&directory));

    let in_use = refusal(&mut server_in(folder.path()));
    for part in ["in use", "--data-dir", "--in-memory"] {
        assert!(in_use.contains(part), "{in_use}");
    }

    server.signal(Signal::SIGINT);
    server.wait_for_exit().await;
    let read = send(&start(), Request::get("/keys/a").header(DATABASE, id)).await;
    assert_eq!(read.text(), "1");
}

#[test]
fn lone_founder_without_data_founds_no_cluster() {
    let folder = tempfile::tempdir().expect("a folder");
    for flag in ["--log=info", "--in-memory", "--peers=127.0.0.1:1"] {
        let mut server = server_in(folder.path());
        server.args(["--name=n1", "--bootstrap-expect=1", flag]);
        server.args(["--peer-listen=127.0.0.1:0", "--peer-advertise=127.0.0.1:1"]);
        let message = refusal(&mut server);
        assert!(message.contains("only from the data"), "{flag}: {message}");
    }
}

#[tokio::test]
async fn server_does_not_start_open_by_mistake() {
    let listen = ["--listen=192.0.2.1:1"];
    let link = [
        ("TRANDB_NAME", "/app/trandb"),
        ("TRANDB_PORT", "tcp://192.0.2.2:8080"),
        ("TRANDB_ENV_TRANDB_ADMIN_TOKEN", "x"),
        ("TRANDB_TESTING", "true"),
    ];
    let blank = [("TRANDB_ADMIN_TOKEN", " "), ("TRANDB_INSECURE", "true")];
    for (variables, expected) in [
        (&[][..], "export TRANDB_ADMIN_TOKEN="),
        (&[("TRANDB_INSECURE", "false")], "TRANDB_INSECURE=true"),
        (&blank, "it is blank"),
        (&[("TRANDB_ADMIN_TOKEN", "hunter2")], "16 characters"),
        // This server has passed all checks.
        (&link, "cannot listen"),
    ] {
        let refused = run_to_exit(&listen, variables).await;
        assert_eq!(refused.code, Some(1));
        assert!(refused.stderr.contains(expected), "{}", refused.stderr);
        assert!(!refused.stderr.contains("hunter2"), "{}", refused.stderr);
    }
}

#[tokio::test]
async fn admin_token_follows_its_file() {
    let (old, new) = ("0123456789abcdef", "fedcba9876543210");
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, format!("\u{feff}{old}\r\n")).expect("writable");
    let flag = format!("--admin-token-file={}", file.path().display());
    let server = ServerProcess::start(&[&flag]);
    let status = async |token: &str| {
        let request = Request::get("/diagnostics");
        let request = request.header("authorization", format!("Bearer {token}"));
        send(&server, request).await.status
    };
    assert_eq!([status(old).await, status(new).await], [200, 401]);
    fs::write(&file, new).expect("writable");
    eventually("the new token counts", async || status(new).await == 200).await;
    assert_eq!(status(old).await, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn request_for_another_database_changes_nothing() {
    let (cluster, single) = (ProcessCluster::start(2).await, ServerProcess::start(&[]));
    let node = cluster.address(0);
    let ask = Request::get("/keys/n").header(DATABASE, "?");
    let (of_cluster, of_single) = (send_request(node, &ask).await, send(&single, ask).await);
    let id = |response: &Response| response.header(DATABASE).expect("the id").to_owned();
    let (of_cluster, of_single) = (id(&of_cluster), id(&of_single));
    let mut sums = [0, 0];
    // The statuses at the node and at the single server.
    for (value, statuses) in [
        (of_cluster.clone(), [200, 421]),
        (of_single.clone(), [421, 200]),
        ("?".to_owned(), [200, 200]),
        ("any".to_owned(), [400, 400]),
    ] {
        let servers = [(node, &of_cluster), (single.address(), &of_single)];
        for (index, (address, id)) in servers.into_iter().enumerate() {
            let add = Request::post("/keys/n/add", "1").header(DATABASE, &value);
            let response = send_request(address, &add).await;
            assert_eq!(response.status, statuses[index], "{value} at {address}");
            if response.status == 200 {
                sums[index] += 1;
                assert_eq!(response.text(), sums[index].to_string(), "{value}");
                let named = (value != *id).then_some(id.as_str());
                assert_eq!(response.header(DATABASE), named, "{value}");
            } else if response.status == 421 {
                response.assert_problem(421, "wrong_database");
            }
        }
    }
}
