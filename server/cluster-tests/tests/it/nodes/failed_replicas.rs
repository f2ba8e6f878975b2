//! Replicas that stop, or that differ from the others.

use trandb_cluster::{ids::GroupId, node::ExitReason};

use super::cluster::{Cluster, SHARD, put, throughout, within};

#[tokio::test(start_paused = true)]
async fn no_node_is_ready_while_replicas_differ() {
    let cluster = Cluster::new(3).run().await;
    let replica = cluster.node(1).probe(SHARD).expect("a founder's");
    replica.tamper(|shard| drop(shard.apply(&put("only here", "value"))));
    cluster.write(0, "a", "value").await;
    for at in 0..3 {
        within(60, "the node is not ready", || !cluster.is_ready(at)).await;
    }
}

async fn fail_replica(cluster: &Cluster, at: usize) {
    let replica = cluster.node(at).probe(SHARD).expect("a founder's");
    replica.fail().await;
}

#[tokio::test(start_paused = true)]
async fn node_exits_when_its_replica_fails() {
    let cluster = Cluster::new(3).run().await;
    fail_replica(&cluster, 1).await;
    within(60, "the node exits", || cluster.exit_reason(1).is_some()).await;
    assert_eq!(
        cluster.exit_reason(1),
        Some(ExitReason::ReplicaFailed(GroupId(1)))
    );
}

/// The other shards would be lost if all nodes exited.
#[tokio::test(start_paused = true)]
async fn node_stays_when_all_replicas_failed() {
    let cluster = Cluster::new(3).run().await;
    for at in 0..3 {
        fail_replica(&cluster, at).await;
    }
    throughout(4, "the node stays", || cluster.exit_reason(1).is_none()).await;
}
