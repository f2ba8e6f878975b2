//! Removed nodes that still have a part, or that start again.

use serde_json::json;
use trandb_integration_tests::{
    cluster::ProcessCluster,
    eventually,
    raw_http::{Request, send_request},
};

use super::{
    availability::{cluster_status, get, put, write},
    growth::post,
    recovery::{recover, wait_until_replicated},
};

/// Removes n3 while n2 is down. The remaining voters have no live majority, so n3 keeps its votes.
async fn remove_needed_node(cluster: &mut ProcessCluster) {
    cluster.kill(1);
    cluster.request_removal(2).await;
    eventually("the node knows that it was removed", async || {
        let status = cluster_status(cluster, 2).await;
        status["members"].as_array().map(Vec::len) == Some(2)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_node_votes_but_serves_no_client() {
    let mut cluster = ProcessCluster::start_on_disk(3, &["--shards=1"]).await;
    remove_needed_node(&mut cluster).await;
    eventually("the node refuses clients", async || {
        get(&cluster, 2, "k").await.0 == 503
    })
    .await;
    write(&cluster, 0, "k", "with the vote of n3").await;
    for path in [
        "/keys/k",
        "/keys",
        "/values?key=k",
        "/watch",
        "/backup",
        "/readyz",
    ] {
        let refusal = send_request(cluster.address(2), &Request::get(path)).await;
        assert!(refusal.problem().detail.contains("was removed"), "{path}");
    }
    let removed = &cluster_status(&cluster, 0).await["removed"][0];
    assert_eq!(
        (&removed["name"], &removed["holds"]),
        (&json!("n3"), &json!(1))
    );

    cluster.start_node(1);
    assert!(cluster.wait_for_exit(2).await.0.success());
    eventually("the cluster forgets the node", async || {
        cluster_status(&cluster, 0).await["removed"].is_null()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn removed_nodes_end_when_they_start_again() {
    let mut cluster = ProcessCluster::start_on_disk(3, &["--shards=1"]).await;
    write(&cluster, 0, "k", "old").await;
    wait_until_replicated(&cluster, 3).await;
    cluster.kill(1);
    cluster.kill(2);
    recover(&cluster, 0, "dead=n2&dead=n3").await;
    for name in ["n2", "n3"] {
        let path = format!("/cluster/remove?member={name}");
        post(&cluster, 0, &path).await.assert_status(202);
    }
    write(&cluster, 0, "k", "new").await;
    cluster.start_node(1);
    cluster.start_node(2);
    for number in [1, 2] {
        let (status, log) = cluster.wait_for_exit(number).await;
        assert!(status.success(), "{log}");
        assert!(log.contains("removed from the cluster"), "{log}");
    }
    assert_eq!(put(&cluster, 0, "k", "newer").await, 200);
}
