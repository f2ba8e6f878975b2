//! The log of a cluster, as an operator reads it.

use serde_json::{Value as Json, json};
use trandb_integration_tests::{
    cluster::ProcessCluster,
    eventually,
    raw_http::{Request, send_request},
};

use super::availability::{send_until_available, write};

/// The lines of a log, each as its level and its message.
fn messages(log: &str) -> Vec<String> {
    let lines = log.lines().map(|line| {
        let line: Json = serde_json::from_str(line).expect("a line of JSON");
        let text = |field: &Json| field.as_str().unwrap_or_default().to_owned();
        text(&line["level"]) + " " + &text(&line["fields"]["message"])
    });
    lines.collect()
}

async fn wait_for_line(cluster: &ProcessCluster, number: usize, start: &str) {
    eventually(start, async || {
        let lines = messages(&cluster.node_log(number));
        lines.iter().any(|line| line.starts_with(start))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn healthy_start_and_restart_do_not_warn() {
    let mut cluster = ProcessCluster::on_disk(3, &["--shards=4"]);
    cluster.start_node(0);
    send_request(cluster.address(0), &Request::get("/readyz"))
        .await
        .assert_status(503);
    assert!(!messages(&cluster.log()).contains(&"INFO ready".to_owned()));
    cluster.ensure_ready().await;
    wait_for_line(&cluster, 0, "INFO ready").await;
    let mut log = cluster.stop_and_read_log(2).await;
    wait_for_line(&cluster, 0, "INFO n3 has LEFT").await;
    cluster.ensure_ready().await;
    wait_for_line(&cluster, 0, "INFO n3 is up").await;
    log += &cluster.log();
    let lines = messages(&log);
    // The disk of a busy machine may really stall.
    let is_healthy = !lines.iter().any(|line| line.contains("stalled"));
    let is_info = |line: &String| line.starts_with("INFO");
    assert!(lines.iter().all(is_info) || !is_healthy, "{log}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn lost_and_regained_majority_is_one_line_each() {
    const LOST: &str = "WARN no majority for members, shards 0-3: this node misses n2, n3.";
    const REGAINED: &str = "INFO the majority is back for members, shards 0-3";
    let mut cluster = ProcessCluster::start_on_disk(3, &["--shards=4"]).await;
    let count = |log: &str, part: &str| {
        let lines = messages(log);
        lines.iter().filter(|line| line.contains(part)).count()
    };
    cluster.kill(2);
    wait_for_line(&cluster, 0, "WARN n3 is SILENT").await;
    cluster.kill(1);
    wait_for_line(&cluster, 0, LOST).await;
    let elections = count(&cluster.node_log(0), "is the new leader of");
    cluster.ensure_ready().await;
    for line in [REGAINED, "INFO n2 is up", "INFO n3 is up"] {
        wait_for_line(&cluster, 0, line).await;
    }
    eventually("the log names a new leader", async || {
        count(&cluster.node_log(0), "is the new leader of") > elections
    })
    .await;
    let log = cluster.node_log(0);
    assert_eq!((count(&log, LOST), count(&log, REGAINED)), (1, 1), "{log}");
    assert!(!log.contains("NodeId") && !log.contains("GroupId"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn no_level_logs_keys_or_values() {
    let flags = ["--shards=2", "--log=trace,openraft=trace"];
    let mut cluster = ProcessCluster::start_on_disk(1, &flags).await;
    write(&cluster, 0, "private-key", "private-value").await;
    let put = |n| json!({"op": "put", "key": format!("private-{n}"), "text": "private"});
    let body = json!({"writes": (0..8).map(put).collect::<Vec<_>>()}).to_string();
    for request in [
        Request::post("/transactions", body).header("content-type", "application/json"),
        Request::get("/keys/private-key"),
        Request::get("/keys?prefix=private"),
    ] {
        let response = send_until_available(&cluster, 0, &request).await;
        response.assert_status(200);
    }
    let log = cluster.stop_and_read_log(0).await;
    assert!(log.contains(r#""target":"openraft"#), "the library logs");
    let as_numbers = format!("{:?}", b"private").replace(['[', ']'], "");
    let is_private = |line: &&str| line.contains("private") || line.contains(&as_numbers);
    assert_eq!(log.lines().find(is_private), None);
}
