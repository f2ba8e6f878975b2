//! Repeated restarts of one node, and restarts of the whole cluster.

use std::time::Duration;

use serde_json::json;
use tokio::time::sleep;
use trandb_integration_tests::{cluster::ProcessCluster, raw_http::Request};
use trandb_processes::Signal;

use super::{
    availability::{cluster_status, read, send_until_available, write},
    recovery::read_version,
    writers::BackgroundWriters,
};

const KEYS: usize = 20;

/// Data is only held in memory. A full restart creates a new cluster without data, which rejects
/// versions of the old one.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn full_restart_creates_an_empty_cluster() {
    let mut cluster = ProcessCluster::start(3).await;
    for are_killed in [false, true] {
        for n in 0..KEYS {
            write(&cluster, n % 3, &format!("k{n}"), "before").await;
        }
        let before = cluster_status(&cluster, 0).await;
        let version = read_version(&cluster, 0, "k0").await;
        if are_killed {
            (0..3).for_each(|number| cluster.kill(number));
        } else {
            (0..3).for_each(|number| cluster.signal(number, Signal::SIGTERM));
            for number in 0..3 {
                let (status, log) = cluster.wait_for_exit(number).await;
                assert!(status.success(), "{status}: {log}");
            }
        }
        cluster.ensure_ready().await;
        let after = cluster_status(&cluster, 0).await;
        assert_ne!(after["cluster"], before["cluster"], "another cluster");
        for number in 0..3 {
            for n in 0..KEYS {
                let (status, _) = read(&cluster, number, &format!("k{n}")).await;
                assert_eq!(status, 404, "k{n}");
            }
            let request = Request::put("/keys/k0", "new").header("if-match", &version);
            send_until_available(&cluster, number, &request)
                .await
                .assert_status(412);
        }
    }
}

/// Each process ends before it has taken over the vote of its predecessor.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn repeatedly_restarted_node_regains_its_vote() {
    let mut cluster = ProcessCluster::start(3).await;
    let writers = BackgroundWriters::start(&cluster);
    for lives_ms in [50, 400, 100, 600, 200, 800, 300, 500] {
        cluster.kill(1);
        cluster.start_node(1);
        sleep(Duration::from_millis(lives_ms)).await;
    }
    cluster.kill(1);
    cluster.ensure_ready().await;
    writers.stop_and_verify(&cluster).await;
    let status = cluster_status(&cluster, 1).await;
    let me = &status["node"];
    for group in status["groups"].as_array().expect("a list") {
        assert_eq!(group["voters"], json!([1, 3, me]), "{group}");
    }
}
