//! Availability of a cluster, as seen by clients and operators.

use serde_json::Value as Json;
use trandb_integration_tests::{
    cluster::ProcessCluster,
    eventually,
    process::{ServerProcess, run_to_exit},
    raw_http::{Request, Response, send_request},
};
use trandb_processes::{Signal, free_address};

pub(crate) async fn cluster_status(cluster: &ProcessCluster, number: usize) -> Json {
    let response = send_request(cluster.address(number), &Request::get("/cluster")).await;
    response.assert_status(200);
    serde_json::from_str(&response.text()).expect("JSON")
}

pub(crate) async fn put(cluster: &ProcessCluster, number: usize, key: &str, value: &str) -> u16 {
    let request = Request::put(format!("/keys/{key}"), value);
    send_request(cluster.address(number), &request).await.status
}

pub(crate) async fn get(cluster: &ProcessCluster, number: usize, key: &str) -> (u16, String) {
    let request = Request::get(format!("/keys/{key}"));
    let response = send_request(cluster.address(number), &request).await;
    (response.status, response.text())
}

/// Retries a request while its shard has no leader. A late heartbeat on a busy machine can cause an
/// election. The request must be idempotent.
pub(crate) async fn send_until_available(
    cluster: &ProcessCluster,
    number: usize,
    request: &Request,
) -> Response {
    let mut served = None;
    eventually("the shard has a leader", async || {
        let response = send_request(cluster.address(number), request).await;
        served = (!matches!(response.status, 503 | 504)).then_some(response);
        served.is_some()
    })
    .await;
    served.expect("waited for")
}

/// Writes a key. Waits for an election if necessary.
pub(crate) async fn write(cluster: &ProcessCluster, number: usize, key: &str, value: &str) {
    let request = Request::put(format!("/keys/{key}"), value);
    send_until_available(cluster, number, &request)
        .await
        .assert_status(200);
}

/// Reads a key. Waits for an election if necessary.
pub(crate) async fn read(cluster: &ProcessCluster, number: usize, key: &str) -> (u16, String) {
    let request = Request::get(format!("/keys/{key}"));
    let response = send_until_available(cluster, number, &request).await;
    (response.status, response.text())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn crashed_node_loses_no_keys() {
    let mut cluster = ProcessCluster::start(3).await;
    for number in 0..30 {
        let key = format!("k{number}");
        write(&cluster, number % 3, &key, &key).await;
    }
    let before = cluster_status(&cluster, 1).await;
    cluster.kill(0);
    for number in 0..30 {
        let key = format!("k{number}");
        eventually("the other nodes serve every key", async || {
            get(&cluster, 1 + number % 2, &key).await == (200, key.clone())
        })
        .await;
    }
    cluster.ensure_ready().await;
    for number in 0..30 {
        let key = format!("k{number}");
        assert_eq!(read(&cluster, 0, &key).await, (200, key));
    }
    let shown = send_request(cluster.address(0), &Request::get("/metrics"))
        .await
        .text();
    for sample in [
        "trandb_cluster_ready 1",
        "trandb_cluster_members{state=\"up\"} 3",
        "trandb_group_has_leader{group=\"members\"} 1",
        "trandb_group_epoch{group=\"0\"} 1",
    ] {
        assert!(
            shown.lines().any(|line| line == sample),
            "{sample}: {shown}"
        );
    }
    let after = cluster_status(&cluster, 0).await;
    assert_eq!(after["cluster"], before["cluster"], "the same cluster");
    assert_eq!(after["node"], 4, "a new node id");
    let members = after["members"].as_array().expect("a list");
    let names: Vec<_> = members.iter().map(|member| &member["name"]).collect();
    assert_eq!(names, ["n1", "n2", "n3"]);
    for group in after["groups"].as_array().expect("a list") {
        assert_eq!(group["voters"], serde_json::json!([2, 3, 4]), "{group}");
    }
}

/// A node without a majority must reject requests rather than serve stale data.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn minority_rejects_reads_and_writes() {
    let mut cluster = ProcessCluster::start(3).await;
    write(&cluster, 0, "k", "before").await;
    cluster.signal(1, Signal::SIGSTOP);
    cluster.signal(2, Signal::SIGSTOP);
    eventually("the remaining node rejects requests", async || {
        get(&cluster, 0, "k").await.0 == 503
    })
    .await;
    let status = put(&cluster, 0, "k", "alone").await;
    assert!(status == 503 || status == 504, "{status}");
    assert_eq!(get(&cluster, 0, "k").await.0, 503);
    eventually("the remaining node is not ready", async || {
        let ready = send_request(cluster.address(0), &Request::get("/readyz")).await;
        ready.status == 503
    })
    .await;
    eventually("the remaining node knows no leader", async || {
        let seen = cluster_status(&cluster, 0).await;
        let groups = seen["groups"].as_array().expect("a list");
        groups.iter().all(|group| group["leader"].is_null())
    })
    .await;
    let alive = send_request(cluster.address(0), &Request::get("/livez")).await;
    assert_eq!(alive.status, 200);
    cluster.signal(1, Signal::SIGCONT);
    cluster.signal(2, Signal::SIGCONT);
    cluster.ensure_ready().await;
    let (status_after, value) = read(&cluster, 2, "k").await;
    assert_eq!(status_after, 200);
    // 503 guarantees that nothing was written. After 504 both values are possible.
    assert!(
        value == "before" || (status == 504 && value == "alone"),
        "{status}: {value}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn planned_stop_exits_successfully() {
    let mut cluster = ProcessCluster::start(3).await;
    for number in 0..3 {
        let status = cluster.stop(number).await;
        assert!(status.success(), "{status}");
        let key = format!("k{number}");
        write(&cluster, (number + 1) % 3, &key, "v").await;
        cluster.ensure_ready().await;
    }
    for number in 0..3 {
        let (status, value) = read(&cluster, number, "k0").await;
        assert_eq!(
            (status, value.as_str()),
            (200, "v"),
            "all nodes were replaced"
        );
    }
}

/// The drain timeout exceeds the timeout of the test.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn simultaneous_stops_do_not_block() {
    let mut cluster =
        ProcessCluster::start_with(3, &["--shards=4", "--drain-timeout", "10m"]).await;
    for number in 0..3 {
        cluster.signal(number, Signal::SIGTERM);
    }
    for number in 0..3 {
        let (status, log) = cluster.wait_for_exit(number).await;
        assert!(status.success(), "{status}: {log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn node_rejects_different_shard_count() {
    let mut cluster = ProcessCluster::start(3).await;
    cluster.kill(2);
    let mut flags = cluster.flags(2);
    let flag = flags.iter().position(|flag| *flag == "--shards");
    flags[flag.expect("the cluster names its shards") + 1] = "3";
    let exited = run_to_exit(&flags, &[]).await;
    assert_eq!(exited.code, Some(1), "{}", exited.stderr);
    assert!(exited.stderr.contains("--shards 4"), "{}", exited.stderr);
}

fn free_addresses() -> [String; 2] {
    [(); 2].map(|()| free_address().to_string())
}

/// Simulates a node that was paused while another one was started under its name.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn superseded_node_exits_with_reason() {
    let mut cluster = ProcessCluster::start(3).await;
    cluster.signal(2, Signal::SIGSTOP);
    let flags = cluster.flags(2);
    let [clients, peers] = free_addresses();
    let elsewhere: Vec<&str> = flags
        .chunks(2)
        .flat_map(|pair| match pair[0] {
            "--listen" => ["--listen", &clients],
            "--peer-listen" => ["--peer-listen", &peers],
            other => [other, pair[1]],
        })
        .collect();
    let successor = ServerProcess::start(&elsewhere);
    eventually("the successor is ready", async || {
        let ready = send_request(successor.address(), &Request::get("/readyz")).await;
        ready.status == 200
    })
    .await;
    cluster.signal(2, Signal::SIGCONT);
    let (status, log) = cluster.wait_for_exit(2).await;
    assert_eq!(status.code(), Some(1), "{log}");
    assert!(log.contains("has replaced this one"), "{log}");
    write(&cluster, 0, "k", "v").await;
}

/// The other members could not replicate to a node that they cannot reach.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn unreachable_node_cannot_replace_its_predecessor() {
    let mut cluster = ProcessCluster::start(3).await;
    cluster.kill(2);
    let mut flags = cluster.flags(2);
    // No process listens on port 1.
    flags.extend(["--peer-advertise", "127.0.0.1:1"]);
    let unreached = ServerProcess::start(&flags);
    eventually("the log explains the problem", async || {
        unreached.log().contains("see --peer-advertise")
    })
    .await;
    let seen = cluster_status(&cluster, 0).await;
    assert_eq!(
        seen["members"][2]["node"], 3,
        "the predecessor is still a member"
    );
}

/// Covers both roles: the member that proposes the bootstrap, and one that responds.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn unreachable_initial_member_prevents_bootstrap() {
    for wrong in 0..2 {
        let all = [free_addresses(), free_addresses()];
        let seeds = format!("{},{}", all[0][1], all[1][1]);
        let nodes = [0, 1].map(|number| {
            let name = format!("n{}", number + 1);
            let [clients, peers] = &all[number];
            let mut flags = vec!["--name", &name, "--listen", clients, "--peer-listen", peers];
            flags.extend(["--peers", &seeds, "--bootstrap-expect", "2"]);
            if number == wrong {
                // No process listens on port 1.
                flags.extend(["--peer-advertise", "127.0.0.1:1"]);
            }
            ServerProcess::start(&flags)
        });
        eventually(
            "the other node's log names the unreachable one",
            async || {
                let log = nodes[1 - wrong].log();
                let name = format!("\"name\":\"n{}\"", wrong + 1);
                let mut lines = log.lines();
                lines.any(|line| line.contains("see its --peer-advertise") && line.contains(&name))
            },
        )
        .await;
        for node in &nodes {
            assert!(!node.log().contains("a member of the cluster"));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn node_without_cluster_logs_silent_peers() {
    let [listen, peers] = free_addresses();
    // No process listens on port 1.
    let silent = "127.0.0.1:1";
    let seeds = format!("{silent},{peers}");
    let node = ServerProcess::start(&[
        "--name",
        "n1",
        "--listen",
        &listen,
        "--peer-listen",
        &peers,
        "--peers",
        &seeds,
        "--bootstrap-expect",
        "2",
    ]);
    eventually("the log names the silent peer", async || {
        let log = node.log();
        let mut lines = log.lines();
        lines.any(|line| line.contains("still looking") && line.contains(silent))
    })
    .await;
    assert!(!node.log().contains("WARN"), "{}", node.log());
}
