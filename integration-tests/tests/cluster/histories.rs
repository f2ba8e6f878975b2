//! Histories of clusters with three or five processes and one fault at a time.

use trandb_integration_tests::{
    campaign::search_without_shrinking,
    cluster::ProcessCluster,
    runner::{
        real_cluster::{ClusterFixture, draw_scenario},
        run_on_cluster,
    },
    seed::Seeds,
};

/// Default number of runs.
const SEEDS: u64 = 5;

#[test]
#[ignore = "slow: just suite process-clusters"]
fn histories_with_node_faults_are_legal() {
    let name = "cluster histories::histories_with_node_faults_are_legal";
    assert_legal(name, &ClusterFixture::start(ProcessCluster::start(3)));
}

#[test]
#[ignore = "slow: just suite process-clusters"]
fn histories_with_link_faults_are_legal() {
    let name = "cluster histories::histories_with_link_faults_are_legal";
    assert_legal(
        name,
        &ClusterFixture::start(ProcessCluster::start_behind_proxies(3)),
    );
}

/// Three of the nodes hold each shard, so most requests are forwarded.
#[test]
#[ignore = "slow: just suite process-clusters"]
fn histories_of_five_nodes_are_legal() {
    let name = "cluster histories::histories_of_five_nodes_are_legal";
    let flags = ["--replicas=3", "--shards=4"];
    assert_legal(
        name,
        &ClusterFixture::start(ProcessCluster::start_with(5, &flags)),
    );
}

#[test]
#[ignore = "slow: just check"]
fn histories_of_nodes_on_disk_are_legal() {
    let name = "cluster histories::histories_of_nodes_on_disk_are_legal";
    assert_legal(
        name,
        &ClusterFixture::start(ProcessCluster::start_on_disk(3, &["--shards=4"])),
    );
}

#[test]
#[ignore = "slow: just suite process-clusters"]
fn histories_of_one_shard_are_legal() {
    let name = "cluster histories::histories_of_one_shard_are_legal";
    assert_legal(
        name,
        &ClusterFixture::start(ProcessCluster::start_on_disk(3, &["--shards=1"])),
    );
}

fn assert_legal(name: &str, fixture: &ClusterFixture<ProcessCluster>) {
    let counts =
        search_without_shrinking(name, &Seeds::from_env(SEEDS), draw_scenario, |scenario| {
            run_on_cluster(fixture, scenario)
        });
    let counts = counts.unwrap_or_else(|found| panic!("{found}"));
    println!("{counts}");
    assert!(counts.operations() > 0, "{counts}");
}
