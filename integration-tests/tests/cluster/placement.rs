//! Shards that must not move: those of a node that has stopped as planned, and those for which no node has room.

use serde_json::Value as Json;
use trandb_integration_tests::{
    cluster::ProcessCluster,
    eventually,
    raw_http::{Request, send_request},
};

use super::availability::{cluster_status, read, send_until_available};

fn member<'a>(status: &'a Json, name: &str) -> &'a Json {
    let members = status["members"].as_array().expect("a list");
    let found = members.iter().find(|member| member["name"] == name);
    found.expect("a member")
}

/// n5 dies after n4 has stopped. When n5 is dead, n4 has been silent for even longer.
#[tokio::test(flavor = "multi_thread")]
async fn planned_stop_moves_no_shard() {
    let flags = ["--replicas=5", "--shards=1", "--dead-after=3s"];
    let mut cluster = ProcessCluster::start_with(5, &flags).await;
    assert!(cluster.stop(3).await.success());
    cluster.kill(4);
    eventually("the killed node is dead", async || {
        member(&cluster_status(&cluster, 0).await, "n5")["state"] == "dead"
    })
    .await;
    assert_eq!(
        member(&cluster_status(&cluster, 0).await, "n4")["state"],
        "left"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn shard_stays_short_of_a_replica_before_memory_runs_out() {
    const VALUE_BYTES: usize = 128 * 1024;
    let flags = [
        "--shards=4",
        "--replicas=3",
        "--memory-limit=16MiB",
        "--dead-after=3s",
    ];
    let mut cluster = ProcessCluster::start_with(4, &flags).await;
    eventually("each node holds three shards", async || {
        let status = cluster_status(&cluster, 0).await;
        (1..=4).all(|n| member(&status, &format!("n{n}"))["holds"] == 3)
    })
    .await;
    // 18.75 MiB: three quarters of them fit into a node, and all of them do not.
    let keys = || (0..150).map(|number| format!("k{number}"));
    for key in keys() {
        let put = Request::put(format!("/keys/{key}"), vec![b'v'; VALUE_BYTES]);
        send_until_available(&cluster, 0, &put)
            .await
            .assert_status(200);
    }
    cluster.kill(3);
    eventually("all three nodes decline a shard", async || {
        let status = cluster_status(&cluster, 0).await;
        let problems = status["problems"].as_array().into_iter().flatten();
        problems
            .filter(|it| it["kind"] == "shards_declined")
            .count()
            == 3
    })
    .await;
    let ready = |path| send_request(cluster.address(0), path);
    let (plain, strict) = (Request::get("/readyz"), Request::get("/readyz?strict"));
    assert!(ready(&plain).await.text().contains("shards_declined"));
    ready(&strict).await.assert_status(503);
    assert_eq!(read(&cluster, 0, "k0").await.0, 200);

    for key in keys().skip(50) {
        let delete = Request::delete(format!("/keys/{key}"));
        send_until_available(&cluster, 0, &delete).await;
    }
    eventually("the shards get their replicas", async || {
        let status = cluster_status(&cluster, 0).await;
        (1..=3).all(|n| member(&status, &format!("n{n}"))["holds"] == 4)
            && status["problems"].is_null()
    })
    .await;
}
