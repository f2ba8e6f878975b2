//! `trandb cluster reshard` on real nodes.

use std::process::Stdio;

use trandb_integration_tests::{cluster::ProcessCluster, eventually, process::run_cli};

use super::{availability::cluster_status, moments::cli, writers::BackgroundWriters};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn shards_double_twice_while_a_node_dies() {
    let mut cluster = ProcessCluster::start_on_disk(3, &["--shards=2"]).await;
    let (writers, address) = (BackgroundWriters::start(&cluster), cluster.address(1));
    assert!(cli(address, "cluster reshard 6", 3).contains("choose one of 2,4,8,16"));
    cli(address, "cluster reshard 8 --detach", 0);
    cluster.kill(0);
    assert!(cli(address, "cluster reshard 8", 0).contains("the cluster has 8 shards"));
    // A deployment that was rolled back asks for an earlier number.
    for command in ["cluster reshard 4 --detach", "cluster reshard 2"] {
        assert!(cli(address, command, 0).contains("already has 8 shards"));
    }
    cli(address, "cluster reshard 3", 3);
    writers.wait_for_progress().await;

    // The node returns with the founding number in its flags.
    cluster.ensure_ready().await;
    let added = cluster.add().await;
    let status = cluster_status(&cluster, added).await;
    assert_eq!(
        (
            &status["target_shards"],
            status["groups"].as_array().map(Vec::len)
        ),
        (&8.into(), Some(9))
    );
    writers.stop_and_verify(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn first_doubling_chooses_the_partitions() {
    let mut cluster = ProcessCluster::start_on_disk(3, &["--shards=1"]).await;
    let (writers, address) = (BackgroundWriters::start(&cluster), cluster.address(1));
    assert!(cli(address, "cluster reshard 4 --partition t/*", 4).contains("each `*` needs"));
    cli(
        address,
        "cluster reshard 4 --partition */ --partition w --detach",
        0,
    );
    cluster.kill(0);
    cli(address, "cluster reshard 4 --partition w,*/", 0);
    for other in [
        "cluster reshard 8 --partition w",
        "cluster reshard 2 --partition w",
    ] {
        assert!(cli(address, other, 3).contains("has the partitions `*/,w`"));
    }
    cluster.ensure_ready().await;
    // A restarted node can be ready before all of its peers have connected to it again.
    eventually("the status shows no trouble", async || {
        let status = run_cli(address, &["cluster", "status"], Stdio::null());
        status.code == Some(0) && status.stdout.contains("partitions: */ w")
    })
    .await;
    writers.stop_and_verify(&cluster).await;
}

pub(crate) async fn shard_count(cluster: &ProcessCluster, number: usize) -> usize {
    let status = cluster_status(cluster, number).await;
    // One group has the cluster map.
    status["groups"].as_array().expect("groups").len() - 1
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn new_cluster_has_one_shard_until_it_is_doubled() {
    let mut cluster = ProcessCluster::start_with(3, &[]).await;
    let writers = BackgroundWriters::start(&cluster);
    let added = cluster.add().await;
    assert_eq!(shard_count(&cluster, added).await, 1);
    assert!(cli(cluster.address(0), "cluster reshard 2", 0).contains("the cluster has 2 shards"));
    writers.stop_and_verify(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn nodes_without_the_flag_keep_the_shards_of_their_cluster() {
    let mut cluster = ProcessCluster::start_on_disk(3, &["--shards=4"]).await;
    for number in 0..3 {
        cluster.kill(number);
        cluster.remove_flag(number, "--shards=4");
    }
    cluster.ensure_ready().await;
    let added = cluster.add().await;
    for number in [0, added] {
        assert_eq!(shard_count(&cluster, number).await, 4);
    }
}
