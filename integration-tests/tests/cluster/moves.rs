//! Nodes that start from their directories at other addresses, and copies of directories.

use std::{fs, path::Path};

use trandb_integration_tests::{cluster::ProcessCluster, eventually, process::run_to_exit};

use super::availability::{cluster_status, read, write};

async fn cluster_with_data() -> ProcessCluster {
    let cluster = ProcessCluster::start_on_disk(3, &["--shards=4"]).await;
    write(&cluster, 0, "k", "kept").await;
    cluster
}

fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a new directory");
    for entry in fs::read_dir(from).expect("a directory") {
        let entry = entry.expect("an entry");
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy_directory(&from, &to);
        } else {
            fs::copy(from, to).expect("a file");
        }
    }
}

/// Checks that each of the nodes serves the data, and lists all of them with their ids and current addresses.
async fn assert_goes_on(cluster: &ProcessCluster, nodes: &[usize]) {
    for &at in nodes {
        assert_eq!(read(cluster, at, "k").await, (200, "kept".to_owned()));
        write(cluster, at, "other", "written").await;
        eventually("the map has the new addresses", async || {
            let status = cluster_status(cluster, at).await;
            nodes.iter().all(|&number| {
                let member = &status["members"][number];
                member["node"] == number + 1
                    && member["state"] == "up"
                    && member["address"] == cluster.address(number).to_string()
                    && member["peer_address"] == cluster.flag(number, "--peer-listen")
            })
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn one_node_moves_while_the_others_run() {
    let mut cluster = cluster_with_data().await;
    assert!(cluster.stop(2).await.success());
    cluster.assign_new_addresses(2);
    cluster.ensure_ready().await;
    assert_goes_on(&cluster, &[0, 1, 2]).await;
    // The majority needs the node that has moved, and n2 has not been told of it in its flags.
    cluster.kill(0);
    cluster.kill(1);
    cluster.start_node(1);
    assert_goes_on(&cluster, &[1, 2]).await;
}

/// The node answers at its old address too, and must not be taken for its own original.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn node_takes_another_name_for_its_address() {
    let mut cluster = cluster_with_data().await;
    cluster.kill(2);
    let alias = cluster.flag(2, "--peer-listen");
    let alias = alias.replace("127.0.0.1", "localhost");
    cluster.set_flag(2, "--peer-advertise", &alias);
    cluster.ensure_ready().await;
    eventually("the map has the new address", async || {
        cluster_status(&cluster, 0).await["members"][2]["peer_address"] == alias
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn removed_node_stays_out_at_a_new_address() {
    let mut cluster = cluster_with_data().await;
    cluster.kill(2);
    cluster.request_removal(2).await;
    eventually("the node has lost its votes", async || {
        cluster_status(&cluster, 0).await["removed"].is_null()
    })
    .await;
    cluster.kill_all();
    (0..3).for_each(|number| cluster.assign_new_addresses(number));
    cluster.update_peers();
    (0..3).for_each(|number| cluster.start_node(number));
    let (status, log) = cluster.wait_for_exit(2).await;
    assert!(
        status.success() && log.contains("removed from the cluster"),
        "{log}"
    );
    assert_goes_on(&cluster, &[0, 1]).await;
}

/// Copies the directory of n3, which is down, for a node with other addresses and the same peers.
fn copy_of_third_node(cluster: &ProcessCluster) -> ProcessCluster {
    let mut copy = ProcessCluster::on_disk(3, &["--shards=4"]);
    copy_directory(&cluster.directory(2), &copy.directory(2));
    copy.set_flag(2, "--peers", cluster.flag(2, "--peers"));
    copy
}

async fn assert_refused(cluster: &ProcessCluster, cause: &str) {
    let exited = run_to_exit(&cluster.flags(2), &[]).await;
    assert_eq!(exited.code, Some(1), "{}", exited.stderr);
    assert!(exited.stderr.contains(cause), "{}", exited.stderr);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn copy_of_a_running_node_is_refused() {
    let mut cluster = cluster_with_data().await;
    cluster.kill(2);
    let copy = copy_of_third_node(&cluster);
    cluster.ensure_ready().await;
    assert_refused(&copy, "n3 still runs at its earlier address").await;
    assert_goes_on(&cluster, &[0, 1, 2]).await;
    cluster.kill(2);
    assert_refused(&copy, "is an outdated copy").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn original_of_a_moved_node_is_refused() {
    let mut cluster = cluster_with_data().await;
    cluster.kill(2);
    let mut copy = copy_of_third_node(&cluster);
    copy.start_node(2);
    eventually("the copy has taken over", async || {
        cluster_status(&copy, 2).await["ready"] == true
    })
    .await;
    copy.kill(2);
    assert_refused(&cluster, "n3 has moved to another address").await;
}
