//! Runs against TranDB.

use std::{fs, net::SocketAddr, time::Duration};

use serde_json::json;
use trandb_access::{TokenHash, trial};
use trandb_client::Client;
use trandb_integration_tests::{cluster::ProcessCluster, process::ServerProcess};
use trandb_processes::free_address;
use trandb_verify::{WorkloadKind, stores::Trandb};

use super::command::{Verify, assert_no_keys, progress};

fn url(address: SocketAddr) -> String {
    format!("http://{address}")
}

fn store(address: SocketAddr) -> Trandb {
    Trandb::new(Client::builder().endpoint(url(address))).expect("an endpoint")
}

#[tokio::test]
#[ignore = "slow: just check"]
async fn a_cluster_passes_despite_a_crash() {
    assert_passes_despite_a_crash("--shards=4").await;
}

#[tokio::test]
#[ignore = "slow: just check"]
async fn one_shard_passes_despite_a_crash() {
    assert_passes_despite_a_crash("--shards=1").await;
}

async fn assert_passes_despite_a_crash(shards: &str) {
    let mut cluster = ProcessCluster::start_on_disk(3, &[shards]).await;
    let store = store(cluster.address(0));
    let mut verify = Verify::start(&url(cluster.address(0)), &[]);
    verify.held().await;
    progress(&store).await;
    cluster.kill(1);
    progress(&store).await;
    cluster.start_node(1);
    cluster.ensure_ready().await;

    let ended = verify.finish().await;
    ended.assert_exit(0);
    assert_eq!(ended.report["verdict"], "passed");
    let nodes = ended.report["nodes"].as_array().expect("a list");
    assert_eq!(nodes.len(), 3);
    assert!(
        nodes.iter().all(|node| node["operations"]["ok"] != 0),
        "{nodes:?}"
    );
    assert_eq!(ended.report["phases"][1]["phase"], "during");
    assert_ne!(ended.report["watch_events"], 0);
    let all: Vec<_> = WorkloadKind::ALL.iter().map(|kind| kind.name()).collect();
    assert_eq!(ended.active_workloads(), all);
    assert_no_keys(&store).await;
}

#[tokio::test]
async fn lost_memory_is_an_anomaly() {
    let flags = ["--listen", &free_address().to_string()];
    let server = ServerProcess::start(&flags);
    let mut verify = Verify::start(&url(server.address()), &[]);
    verify.held().await;
    progress(&store(server.address())).await;
    drop(server);
    let server = ServerProcess::start(&flags);

    let ended = verify.finish().await;
    ended.assert_exit(1);
    let anomalies = ended.report["anomalies"].as_array().expect("a list");
    assert!(
        anomalies.iter().any(|found| found["workload"] == "audit"),
        "{anomalies:#?}"
    );
    verify.assert_saved(&ended);
    assert_no_keys(&store(server.address())).await;
}

#[tokio::test]
async fn ctrl_c_removes_the_keys() {
    let server = ServerProcess::start(&[]);
    let store = store(server.address());
    let mut verify = Verify::start(&url(server.address()), &[]);
    verify.held().await;
    progress(&store).await;
    verify.interrupt();

    let ended = verify.finish().await;
    ended.assert_exit(130);
    assert_eq!(ended.report["interrupted"], true);
    assert_no_keys(&store).await;
}

#[tokio::test]
async fn a_used_prefix_is_refused() {
    let server = ServerProcess::start(&[]);
    let client = Client::connect(url(server.address())).expect("an endpoint");
    client.put("users/1", "Ada").await.expect("written");

    let ended = Verify::start(&url(server.address()), &["--prefix=users/"])
        .wait()
        .await;
    ended.assert_exit(2);
    assert!(ended.stderr.contains("users/1"), "{}", ended.stderr);
    assert_eq!(client.list("").await.expect("a page").keys.len(), 1);
}

#[tokio::test]
async fn an_absent_server_gives_no_verdict() {
    let address = free_address().to_string();
    for (system, scheme) in [("trandb", "http"), ("etcd", "http"), ("redis", "redis")] {
        let ended = Verify::start(&format!("{scheme}://{address}"), &["--system", system])
            .wait()
            .await;
        ended.assert_exit(2);
        assert!(ended.stderr.contains("refused"), "{}", ended.stderr);
    }
}

#[tokio::test]
async fn workloads_are_chosen_by_name() {
    let server = ServerProcess::start(&[]);
    let mut verify = Verify::start(&url(server.address()), &["--workloads=locks,counters"]);
    verify.held().await;
    progress(&store(server.address())).await;
    let ended = verify.finish().await;
    ended.assert_exit(0);
    assert_eq!(ended.active_workloads(), ["counters", "locks"]);

    let redis = format!("redis://{}", free_address());
    let ended = Verify::start(&redis, &["--system=redis", "--workload=locks"])
        .wait()
        .await;
    ended.assert_exit(2);
    assert!(ended.stderr.contains("not supported"), "{}", ended.stderr);
}

#[tokio::test]
async fn a_token_for_the_prefix_suffices() {
    let folder = tempfile::tempdir().expect("a folder");
    trial::write_certificates(folder.path(), &[], Duration::from_hours(48)).expect("written");
    let path = |name: &str| folder.path().join(name).display().to_string();
    let token = "0123456789abcdef0123456789abcdef";
    let rights = json!({"name": "verify", "hash": TokenHash::of(token), "read": ["verify/"], "write": ["verify/"]});
    fs::write(path("tokens"), rights.to_string()).expect("written");
    let (certificate, key, tokens) = (path("server.pem"), path("server.key"), path("tokens"));
    let server = ServerProcess::start(&[
        "--tls-cert",
        &certificate,
        "--tls-key",
        &key,
        "--tokens",
        &tokens,
    ]);
    let endpoint = format!("https://{}", server.address());
    let credentials = ["--ca-cert", &path("ca.pem"), "--token", token];

    let outside = [&credentials[..], &["--prefix=other/"]].concat();
    Verify::start(&endpoint, &outside)
        .wait()
        .await
        .assert_exit(2);

    let authority = fs::read(path("ca.pem")).expect("a file");
    let builder = Client::builder()
        .endpoint(&endpoint)
        .token(token)
        .ca_certificates(authority);
    let mut verify = Verify::start(&endpoint, &credentials);
    verify.held().await;
    progress(&Trandb::new(builder).expect("valid settings")).await;
    let ended = verify.finish().await;
    ended.assert_exit(0);
    assert_eq!(ended.active_workloads().len(), WorkloadKind::ALL.len());
}
