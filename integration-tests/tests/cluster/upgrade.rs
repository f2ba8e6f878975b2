//! Rolling upgrades, and the version of the protocol.

use std::{env, path::PathBuf};

use serde_json::json;
use trandb_cluster::protocol::{PREVIOUS_RELEASE, SUPPORTED};
use trandb_integration_tests::{
    cluster::ProcessCluster,
    eventually,
    raw_http::{Request, send_request},
};

use super::{
    availability::{cluster_status, send_until_available},
    resharding::shard_count,
    writers::BackgroundWriters,
};

const HOLD: &str = "--hold-version";
const SECRET: &str = "--peer-secret=shared-by-all-nodes";
const PLAIN_PEERS: &str = "--allow-plain-peers";

async fn restart(cluster: &mut ProcessCluster, number: usize, writers: &BackgroundWriters) {
    assert!(cluster.stop(number).await.success());
    writers.wait_for_progress().await;
    cluster.ensure_ready().await;
}

/// Restarts each node without its hold and plain peers. The version must rise after the last one, and not earlier.
async fn release_holds(cluster: &mut ProcessCluster, writers: &BackgroundWriters) {
    for number in 0..3 {
        assert_eq!(
            cluster_status(cluster, 0).await["protocol_version"],
            SUPPORTED.oldest.0
        );
        cluster.remove_flag(number, HOLD);
        cluster.remove_flag(number, PLAIN_PEERS);
        restart(cluster, number, writers).await;
    }
    eventually("the version rises", async || {
        cluster_status(cluster, 0).await["protocol_version"] == SUPPORTED.newest.0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn version_rises_after_the_last_hold() {
    let mut cluster = ProcessCluster::start_on_disk(3, &[HOLD, "--shards=1"]).await;
    let writers = BackgroundWriters::start(&cluster);
    release_holds(&mut cluster, &writers).await;
    writers.stop_and_verify(&cluster).await;
}

/// Follows the steps of the changelog, with a rollback after the first round of restarts.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the binary of the previous release: just upgrade-test"]
async fn previous_release_upgrades_and_comes_back() {
    let previous = PathBuf::from(env::var_os("TRANDB_PREVIOUS").expect("a binary"));
    let mut cluster = ProcessCluster::on_disk(3, &["--shards=4"]);
    cluster.set_binary(Some(previous.clone()));
    cluster.ensure_ready().await;
    let writers = BackgroundWriters::start(&cluster);
    for binary in [None, Some(previous), None] {
        let set_flag = match binary {
            None => ProcessCluster::add_flag,
            Some(_) => ProcessCluster::remove_flag,
        };
        cluster.set_binary(binary);
        for number in 0..3 {
            for flag in [HOLD, SECRET, PLAIN_PEERS] {
                set_flag(&mut cluster, number, flag);
            }
        }
        for number in 0..3 {
            restart(&mut cluster, number, &writers).await;
            if number == 0 {
                change_leaders_between_releases(&mut cluster, &writers).await;
            }
        }
    }
    release_holds(&mut cluster, &writers).await;
    writers.stop_and_verify(&cluster).await;
}

/// The previous release founds a held cluster at its older version, which this release only replays.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the binary of the previous release: just upgrade-test"]
async fn previous_release_at_an_old_version_upgrades_only_by_a_full_restart() {
    let previous = PathBuf::from(env::var_os("TRANDB_PREVIOUS").expect("a binary"));
    let mut cluster = ProcessCluster::on_disk(3, &[HOLD, "--shards=2"]);
    cluster.set_binary(Some(previous.clone()));
    cluster.ensure_ready().await;
    let write = Request::put("/keys/k", "kept");
    send_until_available(&cluster, 0, &write)
        .await
        .assert_status(200);

    assert!(cluster.stop(0).await.success());
    cluster.set_binary(None);
    cluster.start_node(0);
    let (status, log) = cluster.wait_for_exit(0).await;
    assert!(!status.success() && log.contains(PREVIOUS_RELEASE), "{log}");
    cluster.set_binary(Some(previous.clone()));
    cluster.ensure_ready().await;

    cluster.kill_all();
    cluster.set_binary(None);
    (0..2).for_each(|number| cluster.start_node(number));
    let read = Request::get("/keys/k");
    assert_eq!(
        send_until_available(&cluster, 0, &read).await.text(),
        "kept"
    );
    let version = &cluster_status(&cluster, 0).await["protocol_version"];
    assert_eq!(*version, SUPPORTED.oldest.0);
    cluster.set_binary(Some(previous));
    cluster.ensure_ready().await;
    assert_eq!(
        send_until_available(&cluster, 2, &read).await.text(),
        "kept"
    );
}

/// Node 0 has another release than the others. The leadership of a shard goes to each node in turn. Then node 2 dies as
/// the leader, so that its successor needs the vote of the other release.
async fn change_leaders_between_releases(
    cluster: &mut ProcessCluster,
    writers: &BackgroundWriters,
) {
    for name in ["n2", "n1", "n3"] {
        let transfer = Request::post(format!("/cluster/transfer?shard=0&to={name}"), "")
            .header("content-type", "application/json");
        eventually("the node has caught up and leads", async || {
            send_request(cluster.address(0), &transfer).await.status == 200
        })
        .await;
    }
    cluster.kill(2);
    // A listing needs a leader of each shard.
    send_until_available(cluster, 0, &Request::get("/keys"))
        .await
        .assert_status(200);
    writers.wait_for_progress().await;
    cluster.ensure_ready().await;
}

/// Without a hold the nodes of both releases share the newest version of the previous one.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the binary of the previous release: just upgrade-test"]
async fn previous_release_upgrades_from_its_newest_version() {
    let previous = PathBuf::from(env::var_os("TRANDB_PREVIOUS").expect("a binary"));
    let mut cluster = ProcessCluster::on_disk(3, &[]);
    cluster.set_binary(Some(previous));
    cluster.ensure_ready().await;
    let shards = shard_count(&cluster, 0).await;
    let lock = Request::put("/keys/lock", "held").header("ttl", "3600");
    send_until_available(&cluster, 0, &lock)
        .await
        .assert_status(200);
    let writers = BackgroundWriters::start(&cluster);
    cluster.set_binary(None);
    for number in 0..3 {
        restart(&mut cluster, number, &writers).await;
        use_all_features(&cluster, number).await;
    }
    eventually("the version rises", async || {
        cluster_status(&cluster, 0).await["protocol_version"] == SUPPORTED.newest.0
    })
    .await;
    use_all_features(&cluster, 3).await;
    assert_eq!(shard_count(&cluster, 0).await, shards);
    writers.stop_and_verify(&cluster).await;
}

/// Sends each kind of request to each node. `round` makes the keys unique.
async fn use_all_features(cluster: &ProcessCluster, round: usize) {
    for number in 0..3 {
        let send = async |request: Request| {
            let response = send_until_available(cluster, number, &request).await;
            response.assert_status(200);
            response
        };
        let prefix = format!("job{round}{number}-");
        let put = |n| json!({"op": "put", "key": format!("{prefix}{n}"), "text": "v", "ttl": 600});
        let body = json!({"writes": (0..8).map(put).collect::<Vec<_>>()}).to_string();
        send(Request::post("/transactions", body).header("content-type", "application/json")).await;
        let keys = (0..8)
            .map(|n| format!("key={prefix}{n}"))
            .collect::<Vec<_>>();
        let values = send(Request::get(format!("/values?{}", keys.join("&")))).await;
        assert_eq!(values.text().matches("\"v\"").count(), 8);
        let count = send(Request::get(format!(
            "/count?prefix={prefix}&consistent=true"
        )))
        .await;
        assert!(count.text().contains("\"count\":8"), "{}", count.text());
        let lock = send(Request::get("/keys/lock")).await;
        let ttl: u32 = lock
            .header("ttl")
            .expect("an expiry")
            .parse()
            .expect("seconds");
        assert!(ttl <= 3_600, "{ttl}");
        send(Request::get("/claims")).await;
        send(Request::get("/backup")).await;
    }
}
