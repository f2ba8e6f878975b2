//! The death of a recovery's survivor, at any moment of the copy to the other nodes.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use trandb_cluster::{ids::Epoch, node::AdminError};
use trandb_engine::ShardId;
use trandb_storage::Fsync;

use super::{
    cluster::{Cluster, SHARD, after, key, large_text, value, within},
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

/// Machine 2 misses a doubling, and is recovered. The dead machine 1 has both halves of each shard. It has run
/// for the `aftermath` of the last decision.
async fn with_undone_splits(shards: u16, aftermath: Duration) -> Cluster {
    let mut cluster = filled(
        Cluster::new(3)
            .with_shards(shards, 3)
            .on_disks(Fsync::Always),
    )
    .await;
    cluster.crash(&[2]);
    sleep(Duration::from_secs(3)).await;
    assert_eq!(cluster.reshard(0, 2 * shards).await, Ok(()));
    while [0, 1]
        .iter()
        .all(|at| cluster.router(*at).layout().count().get() < 2 * shards)
    {
        sleep(Duration::from_millis(1)).await;
    }
    sleep(aftermath).await;
    cluster.crash(&[0, 1]);
    cluster.join(2).await;
    cluster.recover(2, &[0, 1]).await.expect("recovered");
    sleep(Duration::from_secs(3)).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn undone_split_never_returns_beside_a_rebuilt_shard() {
    let mut cluster = with_undone_splits(2, Duration::from_secs(2)).await;
    cluster.join(1).await;
    let old = |cluster: &Cluster| -> Vec<_> {
        let epoch = |shard| cluster.node(1).replica(shard, |status, _| status.epoch);
        (0..2)
            .map(ShardId)
            .filter(|it| epoch(*it) == Some(Epoch::FIRST))
            .collect()
    };
    within(20, "one shard is rebuilt", || old(&cluster).len() == 1).await;
    cluster.crash(&[2]);
    sleep(Duration::from_secs(3)).await;
    let refusal = AdminError::WouldStartEmpty(old(&cluster));
    assert_eq!(cluster.recover(1, &[0, 2]).await, Err(refusal));
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: just check"]
async fn returning_node_keeps_the_keys_of_an_undone_split() {
    at_each_moment(async |time| {
        let mut cluster = with_undone_splits(1, Duration::from_secs(2)).await;
        cluster.join(1).await;
        sleep(time).await;
        let is_copied = has_copy(&cluster, 1);
        cluster.crash(&[2]);
        assert_recovers(&cluster, 1, &[0, 2]).await;
        cluster.crash(&[1]);
        cluster.join(1).await;
        sleep(Duration::from_secs(3)).await;
        assert_has_keys(&cluster, 1).await;
        is_copied
    })
    .await;
}

/// The returning node restarts, so it forgets all that is not on its disk.
#[tokio::test(start_paused = true)]
#[ignore = "slow: just check"]
async fn copy_keeps_the_writes_since_the_recovery() {
    let names = || (0..KEYS).map(|name| name.to_string());
    at_each_moment(async |time| {
        let mut cluster = with_undone_splits(1, Duration::from_secs(2)).await;
        for name in names() {
            cluster.write(2, &name, "new").await;
        }
        cluster.join(1).await;
        sleep(time).await;
        if !has_copy(&cluster, 1) {
            return false;
        }
        cluster.crash(&[1, 2]);
        cluster.join(1).await;
        sleep(Duration::from_secs(3)).await;
        cluster.recover(1, &[0, 2]).await.expect("recovered");
        let database = cluster.database(1).await;
        for name in names() {
            let found = database.get(&key(&name)).await.expect("a leader");
            assert!(found.is_some_and(|it| it.value == value("new")), "{name}");
        }
        true
    })
    .await;
}

/// The new resharding has other patterns than the undone one.
#[tokio::test(start_paused = true)]
#[ignore = "slow: just check"]
async fn new_resharding_replaces_no_child_that_a_recovery_needs() {
    at_each_moment(async |time| {
        let mut cluster = with_undone_splits(1, Duration::from_secs(2)).await;
        let (count, patterns) = (2.try_into().expect("not 0"), "t/*/".parse().expect("legal"));
        assert_eq!(
            cluster.node(2).reshard(count, patterns, after(5)).await,
            Ok(())
        );
        sleep(Duration::from_secs(5)).await;
        cluster.join(1).await;
        sleep(time).await;
        let is_copied = has_copy(&cluster, 1);
        cluster.crash(&[2]);
        assert_recovers(&cluster, 1, &[0, 2]).await;
        is_copied
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn interrupted_resharding_waits_until_the_dead_nodes_are_back_or_removed() {
    for are_removed in [false, true] {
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
        within(30, "the status names the cause", || {
            let mut problems = cluster.status(2).problems.into_iter();
            problems.any(|it| it.kind.to_string().ends_with("shard 0 has no second copy"))
        })
        .await;
        assert!(cluster.is_ready(2));
        if are_removed {
            cluster.remove(2, 0).await;
            within(20, "the node has departed", || {
                cluster.status(2).departing.is_empty()
            })
            .await;
            cluster.remove(2, 1).await;
        } else {
            cluster.start(1);
        }
        cluster.await_shards(&[2], 2).await;
        assert_has_keys(&cluster, 2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn lost_child_stays_throughout_a_long_copy() {
    let mut cluster = with_undone_splits(1, Duration::from_secs(2)).await;
    for name in KEYS..10 * KEYS {
        cluster.write(2, &name.to_string(), &large_text()).await;
    }
    cluster.start(0);
    cluster.join(1).await;
    within(30, "the child is deleted", || {
        cluster.node(1).replica(ShardId(1), |_, _| ()).is_none()
    })
    .await;
    assert!(has_copy(&cluster, 0) || has_copy(&cluster, 1));
}

/// The disk does not tell that the last entries are committed.
#[tokio::test(start_paused = true)]
async fn split_counts_even_if_its_decision_is_only_logged() {
    for aftermath_ms in [0, 20, 60] {
        let mut cluster = with_undone_splits(1, Duration::from_millis(aftermath_ms)).await;
        cluster.join(1).await;
        cluster.crash(&[2]);
        assert_recovers(&cluster, 1, &[0, 2]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn status_warns_until_each_node_has_its_copy() {
    let mut cluster = filled(Cluster::new(3).on_disks(Fsync::Always)).await;
    cluster.crash(&[0, 1]);
    cluster.recover(2, &[0, 1]).await.expect("recovered");
    sleep(Duration::from_secs(3)).await;
    // The copy to a far node takes many rounds of probes.
    cluster.network.move_away(0);
    cluster.start_all();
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
