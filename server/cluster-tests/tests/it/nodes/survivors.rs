//! The copy from a recovery's survivor to the other nodes, and the survivor's death at any moment of it.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use trandb_cluster::ids::Epoch;
use trandb_engine::ShardId;
use trandb_storage::Fsync;

use super::{
    cluster::{Cluster, SHARD, key, large_text, value, within},
    databases::put_key,
};

const KEYS: usize = 30;

/// Less than a copy takes.
const STEP: Duration = Duration::from_millis(170);

async fn filled(cluster: Cluster) -> Cluster {
    let cluster = cluster.with(|config| config.settings.snapshot_chunk_bytes = 64 << 10);
    let cluster = cluster.run().await;
    let database = cluster.database(0).await;
    for name in 0..KEYS {
        put_key(&database, &name.to_string(), &large_text()).await;
    }
    sleep(Duration::from_secs(1)).await;
    cluster
}

fn has_copy(cluster: &Cluster, at: usize) -> bool {
    let is_copy = cluster.node(at).replica(SHARD, |status, _| {
        status.epoch > Epoch::FIRST && status.last_applied.is_some()
    });
    is_copy == Some(true)
}

/// Recovers again. All keys must be there, and no epoch that the node has known may be used again.
async fn assert_recovers(cluster: &Cluster, at: usize, dead: &[usize]) {
    sleep(Duration::from_secs(3)).await;
    let epoch = || cluster.node(at).map().map(|map| map.shard_epoch(SHARD));
    let before = epoch();
    cluster.recover(at, dead).await.expect("recovered");
    assert!(epoch() > before);
    assert_has_keys(cluster, at).await;
}

async fn assert_has_keys(cluster: &Cluster, at: usize) {
    let database = cluster.database(at).await;
    for name in 0..KEYS {
        let found = database
            .get(&key(&name.to_string()))
            .await
            .expect("a leader");
        assert!(
            found.is_some_and(|it| it.value == value(&large_text())),
            "{name}"
        );
    }
}

/// Repeats a `trial` with a growing time until the survivor's death. It returns whether the copy had arrived.
async fn at_each_moment(trial: impl AsyncFn(Duration) -> bool) {
    for steps in 1..60 {
        println!("after {:?}", steps * STEP);
        if trial(steps * STEP).await {
            return assert!(steps > 1, "the copy has arrived at once");
        }
    }
    panic!("the copy never arrives");
}

/// Two of four nodes die. Machine 3 survives the tie with machine 2.
async fn lose_one_of_two_survivors(time: Duration, cluster: Cluster) -> bool {
    let mut cluster = filled(cluster.with_shards(1, 4)).await;
    cluster.crash(&[0, 1]);
    let end = Instant::now() + Duration::from_secs(1) + time;
    let _ = timeout_at(end, cluster.recover(3, &[0, 1])).await;
    sleep_until(end).await;
    let is_copied = has_copy(&cluster, 2);
    cluster.crash(&[3]);
    if cluster.machines[2].disk.is_some() {
        cluster.crash(&[2]);
        cluster.start(2);
    }
    assert_recovers(&cluster, 2, &[0, 1, 3]).await;
    is_copied
}

#[tokio::test(start_paused = true)]
async fn other_survivor_keeps_the_keys_in_memory() {
    at_each_moment(async |time| lose_one_of_two_survivors(time, Cluster::new(4)).await).await;
}

#[tokio::test(start_paused = true)]
async fn other_survivor_keeps_the_keys_on_disk() {
    let cluster = || Cluster::new(4).on_disks(Fsync::Always);
    at_each_moment(async |time| lose_one_of_two_survivors(time, cluster()).await).await;
}

#[tokio::test(start_paused = true)]
async fn interrupted_resharding_goes_on_at_the_survivor() {
    let mut cluster = filled(Cluster::new(3).on_disks(Fsync::Always)).await;
    assert_eq!(cluster.reshard(0, 2).await, Ok(()));
    within(10, "the child is founded", || {
        cluster.node(2).replica(ShardId(1), |_, _| ()).is_some()
    })
    .await;
    cluster.crash(&[0, 1]);
    cluster.recover(2, &[0, 1]).await.expect("recovered");
    cluster.crash(&[2]);
    cluster.join(2).await;
    cluster.await_shards(&[2], 2).await;
    assert_has_keys(&cluster, 2).await;
}

#[tokio::test(start_paused = true)]
async fn status_warns_until_each_node_has_its_copy() {
    let mut cluster = filled(Cluster::new(3).on_disks(Fsync::Always)).await;
    cluster.crash(&[0, 1]);
    cluster.recover(2, &[0, 1]).await.expect("recovered");
    sleep(Duration::from_secs(3)).await;
    // The copy to a far node takes many rounds of probes.
    cluster.network.move_away(0);
    cluster.rejoin(&[0, 1]).await;
    within(20, "the status names the far node", || {
        cluster.problems(2).iter().any(|it| it == "n1 replica_lags")
    })
    .await;
    assert!(!has_copy(&cluster, 0));
    within(60, "the warnings end", || {
        !cluster.problems(2).iter().any(|it| it.ends_with("lags"))
    })
    .await;
    assert!(has_copy(&cluster, 0) && has_copy(&cluster, 1));
}
