//! The files that each release has written open whole. `integration-tests/releases/record.py` describes them.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    net::SocketAddr,
    path::Path,
    process::Stdio,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use flate2::read::GzDecoder;
use futures_util::TryStreamExt as _;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};
use trandb_client::Client;
use trandb_database::{clock::wall_clock, protocol::SUPPORTED};
use trandb_integration_tests::{
    TEST_TIMEOUT,
    cluster::ProcessCluster,
    eventually,
    process::{ServerProcess, cli_command, run_cli, run_to_exit},
    raw_http::{Request, Response, send_request},
};
use trandb_processes::ChildProcess;
use trandb_storage::DataDir;

const RELEASES: [&str; 5] = ["77a65ac", "a10e4ed", "11a1cf2f", "7c92d88c", "0156cf43"];

/// A copy gives this key the time to live of its session, which has ended long ago.
const SESSION_KEY: &str = "of-session";

/// The content of `expected.json`.
#[derive(Deserialize)]
struct Expected {
    /// In seconds since 1970.
    recorded_at: u64,
    transaction: String,
    token: String,
    single: Database,
    cluster: Database,
}

#[derive(Deserialize)]
struct Database {
    keys: BTreeMap<String, Entry>,
    session: Option<String>,
    #[serde(default)]
    retries: Vec<Retry>,
}

/// A write of one key under an id, and its first response.
#[derive(Deserialize)]
struct Retry {
    method: String,
    target: String,
    body: String,
    id: String,
    text: String,
    etag: Option<String>,
}

#[derive(Deserialize)]
struct Entry {
    /// In base64.
    value: String,
    etag: String,
    ttl: Option<u64>,
}

/// The unpacked files of one release.
struct Release {
    folder: TempDir,
    expected: Expected,
}

/// Sends a request until its shard has a leader.
async fn send(address: SocketAddr, request: Request) -> Response {
    let mut served = None;
    eventually("the request is served", async || {
        let response = send_request(address, &request).await;
        served = (!matches!(response.status, 503 | 504)).then_some(response);
        served.is_some()
    })
    .await;
    served.expect("waited for")
}

async fn get_json(address: SocketAddr, target: &str) -> serde_json::Value {
    let response = send(address, Request::get(target)).await;
    response.assert_status(200);
    serde_json::from_slice(&response.body).expect("JSON")
}

fn get_key(key: &str) -> Request {
    Request::get(format!(
        "/keys/{}",
        utf8_percent_encode(key, NON_ALPHANUMERIC)
    ))
}

#[track_caller]
fn run(address: SocketAddr, arguments: &[&str], input: impl Into<Stdio>) {
    let output = run_cli(address, arguments, input);
    assert_eq!(output.code, Some(0), "{arguments:?}: {}", output.stderr);
}

impl Retry {
    async fn assert_same_response(&self, address: SocketAddr) {
        let request = match &*self.method {
            "PUT" => Request::put(&self.target, &self.body),
            "POST" => Request::post(&self.target, &self.body),
            _ => Request::delete(&self.target),
        };
        let response = send(address, request.header("idempotency-key", &self.id)).await;
        assert!(response.status < 300, "{}", response.text());
        assert_eq!(response.text(), self.text, "{}", self.target);
        assert_eq!(response.header("etag"), self.etag.as_deref());
    }
}

/// Runs the jobs of `fill_queue.py` that are due. The delayed job and the dead letter must stay.
async fn run_jobs(address: SocketAddr) {
    let client = Client::connect(format!("http://{address}")).expect("an endpoint");
    let mails = client.queue("mails");
    assert_eq!(mails.count().await.expect("counted"), 3);
    let worker = mails.work(|tx, job: String| async move { Ok(tx.add(format!("ran/{job}"), 1)?) });
    let drained = timeout(TEST_TIMEOUT, async {
        while mails.count().await.expect("counted") > 1 {
            sleep(Duration::from_millis(10)).await;
        }
    });
    assert!(worker.run_until(drained, TEST_TIMEOUT).await);
    for job in ["ran/leased", "ran/waiting"] {
        assert_eq!(send(address, get_key(job)).await.text(), "1", "{job}");
    }
    assert_eq!(mails.count().await.expect("counted"), 1);
    let letters: Vec<_> = mails.dead_letters().try_collect().await.expect("listed");
    let letters: Vec<_> = letters.iter().map(|it| (&*it.error, &*it.value)).collect();
    assert_eq!(letters, [("ValueError: dead", &b"\"dead\""[..])]);
}

impl Release {
    fn unpack(name: &str) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("releases/{name}.tar.gz"));
        let mut files = tar::Archive::new(GzDecoder::new(File::open(path).expect("stored")));
        let folder = tempfile::tempdir().expect("a folder");
        files.unpack(&folder).expect("an archive");
        let expected = fs::read(folder.path().join("expected.json")).expect("stored");
        Self {
            expected: serde_json::from_slice(&expected).expect("JSON"),
            folder,
        }
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    /// The time since the recording.
    fn age(&self) -> Duration {
        let recorded_at = Duration::from_secs(self.expected.recorded_at);
        Duration::from_millis(wall_clock()).saturating_sub(recorded_at)
    }

    fn has_queue(&self) -> bool {
        let mut keys = self.expected.cluster.keys.keys();
        keys.any(|key| key.starts_with("queue/"))
    }

    /// Checkpoints and claims came with the same release.
    fn has_checkpoints_and_claims(&self) -> bool {
        Path::new(&self.path("r2")).exists()
    }

    /// Checks the names, values and times to live of all keys but the session's.
    async fn assert_has_keys(&self, address: SocketAddr, database: &Database) {
        let page = get_json(address, "/keys?limit=1000").await;
        let rows = page["keys"].as_array().expect("a page");
        let listed = rows.iter().map(|row| row["key"].as_str().expect("a key"));
        let listed: Vec<_> = listed.filter(|key| *key != SESSION_KEY).collect();
        let keys = || database.keys.iter().filter(|(key, _)| *key != SESSION_KEY);
        assert_eq!(listed, keys().map(|(key, _)| key).collect::<Vec<_>>());
        for (key, entry) in keys() {
            let response = send(address, get_key(key)).await;
            assert!(STANDARD.encode(&response.body) == entry.value, "{key}");
            let ttl = response
                .header("ttl")
                .map(|it| it.parse().expect("seconds"));
            assert_eq!(ttl.is_some(), entry.ttl.is_some(), "{key}");
            if let Some((ttl, recorded)) = ttl.zip(entry.ttl) {
                // The copies were made moments before the recording.
                let error_max = self.age().as_secs() + 600;
                assert!(recorded.abs_diff(ttl) <= error_max, "{key}: {ttl}");
            }
        }
    }

    /// Checks all that a data directory keeps.
    async fn assert_is_whole(&self, address: SocketAddr, database: &Database) {
        for retry in &database.retries {
            retry.assert_same_response(address).await;
        }
        self.assert_has_keys(address, database).await;
        for (key, entry) in &database.keys {
            let response = send(address, get_key(key)).await;
            assert_eq!(response.header("etag"), Some(&*entry.etag), "{key}");
        }
        let outcome = format!("/transactions/{}", self.expected.transaction);
        assert_eq!(get_json(address, &outcome).await["outcome"], "committed");
        if let Some(session) = &database.session {
            let close = Request::delete(format!("/sessions/{session}"));
            send(address, close).await.assert_status(204);
            send(address, get_key(SESSION_KEY)).await.assert_status(404);
        }
    }

    async fn open_single_server(&self) {
        // The server's clock goes on from the recording, so that its session and its outcomes have not expired.
        let offset = format!("-{}", self.age().as_millis());
        DataDir::open(Path::new(&self.path("single")))
            .expect("a data directory")
            .set_property("clock-offset", &offset)
            .expect("writable");
        let server = ServerProcess::start(&["--data-dir", &self.path("single")]);
        self.assert_is_whole(server.address(), &self.expected.single)
            .await;
        if self.has_queue() {
            run_jobs(server.address()).await;
        }
    }

    /// Starts two nodes, which must serve all data, and then the third node.
    async fn open_cluster(&self) -> ProcessCluster {
        let mut cluster = ProcessCluster::on_disk(3, &[]);
        for (number, name) in ["n1", "n2", "n3"].into_iter().enumerate() {
            fs::rename(self.path(name), cluster.directory(number)).expect("one file system");
            cluster.set_flag(number, "--zone", &name.replace('n', "z"));
        }
        cluster.start_node(1);
        cluster.start_node(2);
        self.assert_is_whole(cluster.address(1), &self.expected.cluster)
            .await;
        cluster.ensure_ready().await;
        eventually("the protocol version rises", async || {
            get_json(cluster.address(0), "/cluster").await["protocol_version"] == SUPPORTED.newest.0
        })
        .await;
        self.assert_has_keys(cluster.address(0), &self.expected.cluster)
            .await;
        cluster
    }

    /// Runs the command against an empty server, which must then have the keys of the cluster.
    async fn load_copy(&self, arguments: &[&str], input: impl Into<Stdio>) {
        let server = ServerProcess::start(&[]);
        run(server.address(), arguments, input);
        self.assert_has_keys(server.address(), &self.expected.cluster)
            .await;
        if self.has_queue() {
            run_jobs(server.address()).await;
        }
    }

    /// Promotes the mirror. With a `source`, the mirror first follows one further write and its deletion.
    async fn promote_mirror(&self, source: Option<SocketAddr>) {
        let mirror = ServerProcess::start(&["--data-dir", &self.path("mirror")]);
        if self.has_checkpoints_and_claims() {
            let refusal = send(mirror.address(), Request::put("/keys/new", "")).await;
            assert!(
                refusal.text().contains(r#""reason":"claimed""#),
                "{}",
                refusal.text()
            );
        }
        if let Some(source) = source {
            let mut command = cli_command(source);
            command.args(["mirror", "--to", &mirror.address().to_string()]);
            let _follower = ChildProcess::spawn(&mut command).expect("the command");
            for (write, status) in [
                (Request::put("/keys/new", ""), 200),
                (Request::delete("/keys/new"), 404),
            ] {
                assert!(send(source, write).await.status < 300);
                eventually("the mirror follows", async || {
                    send(mirror.address(), get_key("new")).await.status == status
                })
                .await;
            }
        }
        run(mirror.address(), &["mirror", "promote"], Stdio::null());
        self.assert_has_keys(mirror.address(), &self.expected.cluster)
            .await;
    }

    /// Exports the checkpoint of a node that has returned after a recovery, and starts that cluster, which lists it.
    async fn open_recovered_cluster(&self) {
        let export = [
            "export",
            "--all",
            &self.path("r2/checkpoints/1"),
            &self.path("kept"),
        ];
        assert_eq!(run_to_exit(&export, &[]).await.code, Some(0));
        let lines = fs::read_to_string(self.path("kept/shard-0-epoch-1.jsonl")).expect("an export");
        assert!(lines.contains("\"lost\""), "{lines}");

        let mut cluster = ProcessCluster::on_disk(3, &[]);
        for (number, name) in ["r1", "r2"].into_iter().enumerate() {
            fs::rename(self.path(name), cluster.directory(number)).expect("one file system");
            cluster.start_node(number);
        }
        for (key, status) in [("before", 200), ("lost", 404), ("after", 200)] {
            let response = send(cluster.address(1), get_key(key)).await;
            response.assert_status(status);
        }
        let path = cluster.directory(1).join("checkpoints/1");
        assert_eq!(
            get_json(cluster.address(1), "/cluster").await["checkpoints"],
            serde_json::json!([{"member": "n2", "path": path}])
        );
    }

    async fn use_token(&self) {
        let server = ServerProcess::start(&["--tokens", &self.path("tokens.jsonl")]);
        for (key, status) in [("k/0", 404), ("other", 403)] {
            let bearer = format!("Bearer {}", self.expected.token);
            let request = get_key(key).header("authorization", bearer);
            send(server.address(), request).await.assert_status(status);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just check"]
async fn files_of_each_release_open_whole() {
    for name in RELEASES {
        println!("release {name}");
        let release = Release::unpack(name);
        release.use_token().await;
        release.open_single_server().await;
        let cluster = release.open_cluster().await;
        let export = File::open(release.path("all.jsonl")).expect("stored");
        release.load_copy(&["import"], export).await;
        let backup = release.path("all.backup");
        release
            .load_copy(&["restore", &backup], Stdio::null())
            .await;
        // The first release with a data directory has no continuous backups and no mirrors.
        if name != RELEASES[0] {
            let archive = release.path("archive");
            release
                .load_copy(&["restore", &archive], Stdio::null())
                .await;
            release.promote_mirror(Some(cluster.address(0))).await;
            Release::unpack(name).promote_mirror(None).await;
        }
        if release.has_queue() {
            run_jobs(cluster.address(0)).await;
        }
        if release.has_checkpoints_and_claims() {
            release.open_recovered_cluster().await;
        }
    }
}
