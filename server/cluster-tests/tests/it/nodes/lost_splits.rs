//! Recoveries from a survivor that has missed a resharding, and the return of the nodes that have seen it.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::{join, join_all};
use tokio::time::sleep;
use trandb_cluster::{
    ids::Epoch,
    node::{AdminError, ExitReason},
};
use trandb_common::Partitioning;
use trandb_database::protocol::CLUSTER_EPOCHS;
use trandb_engine::{Condition, ListQuery, Shard, ShardId};
use trandb_storage::Fsync;

use super::{
    cluster::{BEFORE_EPOCHS, Cluster, SHARD, after, key, put, throughout, value, within},
    databases::put_key,
};

const KEYS: usize = 20;
pub(super) const SURVIVOR: usize = 2;
pub(super) const DEAD: [usize; 2] = [0, 1];
pub(super) const ALL: [usize; 3] = [0, 1, 2];

/// The version of the cluster before a recovery, and the release that recovers it.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Recovery {
    /// Version 13.
    Current,
    /// Version 12, which all nodes hold.
    OfHeldVersion,
    /// Version 12, and release 11a1cf2f. The nodes return with the current release.
    ByEarlierRelease,
}

/// The recoveries by the current release. `quarantine.rs` tests the return after the other kind.
const RECOVERIES: [Recovery; 2] = [Recovery::Current, Recovery::OfHeldVersion];

fn names() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("t/{number}/k"))
}

pub(super) async fn fill(cluster: &Cluster, at: usize, text: &str) {
    let database = cluster.database(at).await;
    for name in names() {
        put_key(&database, &name, text).await;
    }
}

pub(super) async fn assert_filled(cluster: &Cluster, nodes: &[usize], text: &str) {
    for at in nodes {
        let database = cluster.database(*at).await;
        for name in names() {
            let found = database.get(&key(&name)).await;
            let found = found.map(|found| Some(found?.value));
            assert_eq!(found, Ok(Some(value(text))), "{name} at machine {at}");
        }
        let count = database.count(ListQuery::new("t/", 0)).await;
        assert_eq!(count, Ok(KEYS as u64));
    }
}

/// Splits the shard into four, by patterns, while the survivor is down.
pub(super) async fn missed_resharding(recovery: Recovery) -> Cluster {
    let version = if recovery == Recovery::Current {
        CLUSTER_EPOCHS
    } else {
        BEFORE_EPOCHS
    };
    let cluster = Cluster::new(3).with(|config| config.cluster.protocol = version);
    let mut cluster = cluster.on_disks(Fsync::Always).run().await;
    fill(&cluster, 0, "old").await;
    sleep(Duration::from_secs(1)).await;
    cluster.crash(&[SURVIVOR]);
    let (count, patterns) = (4.try_into().expect("not 0"), "t/*/".parse().expect("legal"));
    let resharded = cluster.node(0).reshard(count, patterns, after(5)).await;
    assert_eq!(resharded, Ok(()));
    cluster.await_shards(&DEAD, 4).await;
    sleep(Duration::from_secs(1)).await;
    cluster
}

/// Recovers the survivor, which has one shard, and writes all keys.
pub(super) async fn recover_survivor(cluster: &mut Cluster, recovery: Recovery) {
    cluster.join(SURVIVOR).await;
    if recovery == Recovery::ByEarlierRelease {
        sleep(Duration::from_secs(2)).await;
        cluster.node(SURVIVOR).recover_like_earlier_release().await;
    } else {
        cluster.recover(SURVIVOR, &DEAD).await.expect("recovered");
    }
    fill(cluster, SURVIVOR, "new").await;
}

pub(super) async fn recovered_without_the_splits(recovery: Recovery) -> Cluster {
    let mut cluster = missed_resharding(recovery).await;
    cluster.crash(&DEAD);
    recover_survivor(&mut cluster, recovery).await;
    cluster
}

/// Splits the survivor's shard. With one replica the split waits for no second copy.
async fn reshard_alone(cluster: &Cluster) {
    let set_replicas = async |count: u8| {
        let count = count.try_into().expect("not 0");
        assert_eq!(
            cluster.node(SURVIVOR).set_replicas(count, after(5)).await,
            Ok(())
        );
    };
    set_replicas(1).await;
    assert_eq!(cluster.reshard(SURVIVOR, 2).await, Ok(()));
    cluster.await_shards(&[SURVIVOR], 2).await;
    set_replicas(3).await;
}

fn holds_child(cluster: &Cluster, at: usize) -> bool {
    (1..4).any(|shard| {
        cluster
            .node(at)
            .replica(ShardId(shard), |_, _| ())
            .is_some()
    })
}

async fn assert_splits_stay_undone(cluster: &Cluster) {
    throughout(10, "the survivor has one shard", || {
        !cluster.router(SURVIVOR).layout().has_split()
    })
    .await;
    cluster.settle().await;
    assert!(ALL.iter().all(|at| !holds_child(cluster, *at)));
    assert_filled(cluster, &ALL, "new").await;
}

#[tokio::test(start_paused = true)]
async fn dead_nodes_bring_back_no_split() {
    for recovery in RECOVERIES {
        let mut cluster = recovered_without_the_splits(recovery).await;
        cluster.start_all();
        assert_splits_stay_undone(&cluster).await;

        // The disks have no trace of the children either.
        cluster.crash(&ALL);
        let cluster = cluster.run().await;
        assert_eq!(cluster.reshard(0, 4).await, Ok(()));
        cluster.await_shards(&ALL, 4).await;
        cluster.settle().await;
        assert_filled(&cluster, &ALL, "new").await;
        let layout = cluster.router(0).layout();
        assert_eq!(*layout.partitioning(), Partitioning::NONE);
    }
}

#[tokio::test(start_paused = true)]
async fn running_nodes_forget_their_splits_when_the_network_is_back() {
    for recovery in RECOVERIES {
        let mut cluster = missed_resharding(recovery).await;
        cluster.network.isolate(&[SURVIVOR]);
        recover_survivor(&mut cluster, recovery).await;
        cluster.network.heal();
        assert_splits_stay_undone(&cluster).await;
    }
}

/// The dead nodes cannot ask the leader of the later child, and their replicas of the lost child have a majority.
#[tokio::test(start_paused = true)]
async fn nodes_that_start_behind_a_broken_link_bring_back_no_child() {
    for recovery in RECOVERIES {
        let mut cluster = recovered_without_the_splits(recovery).await;
        reshard_alone(&cluster).await;
        fill(&cluster, SURVIVOR, "newer").await;
        cluster.network.isolate(&[SURVIVOR]);
        cluster.start_all();
        sleep(Duration::from_secs(5)).await;
        cluster.network.heal();
        sleep(Duration::from_secs(5)).await;
        cluster.settle().await;
        assert_filled(&cluster, &ALL, "newer").await;
    }
}

/// A replay must repeat each recovery as it was, since the other replicas have its result.
#[tokio::test(start_paused = true)]
async fn survivor_restarts_with_the_map_of_its_recovery() {
    for (recovery, version) in [
        (Recovery::OfHeldVersion, CLUSTER_EPOCHS),
        (Recovery::ByEarlierRelease, BEFORE_EPOCHS),
    ] {
        let mut cluster = recovered_without_the_splits(recovery).await;
        let history = |cluster: &Cluster| cluster.node(SURVIVOR).map().map(|map| map.history());
        let before = history(&cluster);
        cluster.crash(&[SURVIVOR]);
        cluster.join(SURVIVOR).await;
        assert_filled(&cluster, &[SURVIVOR], "new").await;
        assert_eq!(cluster.status(SURVIVOR).protocol, version);
        assert_eq!(history(&cluster), before);
    }
}

#[tokio::test(start_paused = true)]
async fn lost_child_never_joins_a_later_child() {
    for recovery in RECOVERIES {
        let cluster = recovered_without_the_splits(recovery).await;
        reshard_alone(&cluster).await;
        fill(&cluster, SURVIVOR, "newer").await;
        let cluster = cluster.run().await;
        cluster.await_shards(&ALL, 2).await;
        assert_filled(&cluster, &ALL, "newer").await;
    }
}

/// Machine 1 is down, and becomes a founder of the later child. Its replica of the lost child has the same id.
#[tokio::test(start_paused = true)]
async fn lost_child_never_stands_in_for_an_absent_founder() {
    for recovery in RECOVERIES {
        let mut cluster = recovered_without_the_splits(recovery).await;
        cluster.start(0);
        within(15, "the node is ready", || cluster.is_ready(0)).await;
        assert_eq!(cluster.reshard(SURVIVOR, 2).await, Ok(()));
        cluster.await_shards(&[0, SURVIVOR], 2).await;
        fill(&cluster, SURVIVOR, "newer").await;
        let mut cluster = cluster.run().await;
        cluster.await_shards(&ALL, 2).await;
        cluster.crash(&[SURVIVOR]);
        sleep(Duration::from_secs(3)).await;
        assert_filled(&cluster, &DEAD, "newer").await;
    }
}

#[tokio::test(start_paused = true)]
async fn removed_nodes_with_lost_children_end() {
    for recovery in RECOVERIES {
        let mut cluster = recovered_without_the_splits(recovery).await;
        for at in DEAD {
            cluster.remove(SURVIVOR, at).await;
        }
        cluster.start_all();
        within(20, "the removed nodes end", || {
            DEAD.map(|at| cluster.exit_reason(at)) == [Some(ExitReason::Removed); 2]
        })
        .await;
        assert_filled(&cluster, &[SURVIVOR], "new").await;
    }
}

/// A later recovery may inherit a child, but none from before the map has settled without it.
#[tokio::test(start_paused = true)]
async fn lost_child_never_survives_a_later_recovery() {
    let cluster = recovered_without_the_splits(Recovery::Current).await;
    let mut map = cluster.node(SURVIVOR).map().expect("a member");
    let founding = map.shard_origin(ShardId(1));
    assert!(founding > Epoch::FIRST);
    map.begin_epoch(Epoch(3), cluster.status(SURVIVOR).me.node);
    assert_eq!(
        [SHARD, ShardId(1)].map(|shard| map.shard_origin(shard)),
        [Epoch::FIRST, founding]
    );
}

/// The recovery restarts the map, and is interrupted. The survivor has no replica of the parent.
#[tokio::test(start_paused = true)]
async fn split_resumes_by_itself_when_its_nodes_are_back() {
    let cluster = Cluster::new(4).run().await;
    let (holders, others): (Vec<_>, Vec<_>) =
        (0..4).partition(|at| cluster.member(0, *at).holds == 1);
    let survivor = others[0];
    cluster.network.isolate(&[survivor]);
    sleep(Duration::from_secs(4)).await;
    assert_eq!(cluster.reshard(holders[0], 4).await, Ok(()));
    cluster.await_shards(&holders, 4).await;
    fill(&cluster, holders[0], "kept").await;
    cluster.node(survivor).recover_members_group().await;
    cluster.network.heal();
    cluster.await_shards(&[survivor], 4).await;
    cluster.settle().await;
    assert_filled(&cluster, &[survivor], "kept").await;
}

/// The survivor has the first shard from before its split, and no replica of the second shard.
#[tokio::test(start_paused = true)]
async fn returning_shard_takes_no_writes_from_a_recovered_parent() {
    let cluster = Cluster::new(4).with_shards(2, 3).run().await;
    let (others, survivors): (Vec<_>, Vec<_>) =
        (0..4).partition(|at| cluster.node(*at).should_hold(ShardId(1)));
    let survivor = survivors[0];
    assert!(cluster.node(survivor).should_hold(SHARD));
    fill(&cluster, survivor, "old").await;
    cluster.network.isolate(&[survivor]);
    sleep(Duration::from_secs(4)).await;
    assert_eq!(cluster.reshard(others[0], 4).await, Ok(()));
    cluster.await_shards(&others, 4).await;
    fill(&cluster, others[0], "kept").await;
    cluster.node(survivor).recover_members_group().await;
    let recovered = cluster.recover(survivor, &others).await;
    assert_eq!(
        recovered,
        Err(AdminError::WouldStartEmpty(vec![ShardId(1)]))
    );
    let database = cluster.database(survivor).await;
    let written = join_all(names().map(async |name| {
        let put = database.put(key(&name), value("new"), Condition::default());
        put.await.is_ok()
    }))
    .await;
    assert!(!written.contains(&true));

    cluster.network.heal();
    cluster.await_shards(&[survivor], 4).await;
    cluster.settle().await;
    assert_filled(&cluster, &[survivor], "kept").await;
}

/// One node misses a resharding, and returns when two or three others have died.
#[tokio::test(start_paused = true)]
async fn recovery_that_lacks_a_child_changes_no_group() {
    let mut sizes_of_refusals = BTreeSet::new();
    for dead in [
        &[0, 1][..],
        &[0, 3],
        &[1, 4],
        &[3, 4],
        &[0, 1, 3],
        &[0, 3, 4],
    ] {
        let mut cluster = Cluster::new(5).on_disks(Fsync::Always).run().await;
        sleep(Duration::from_secs(1)).await;
        cluster.crash(&[SURVIVOR]);
        sleep(Duration::from_secs(3)).await;
        assert_eq!(cluster.reshard(0, 8).await, Ok(()));
        cluster.await_shards(&[0, 1, 3, 4], 8).await;
        cluster.crash(dead);
        cluster.join(SURVIVOR).await;
        sleep(Duration::from_secs(3)).await;
        if let Err(AdminError::WouldStartEmpty(_)) = cluster.recover(SURVIVOR, dead).await {
            let map = cluster.node(SURVIVOR).map().expect("a member");
            assert_eq!(map.cluster_epoch(), Epoch::FIRST, "without {dead:?}");
            sizes_of_refusals.insert(dead.len());
        }
    }
    assert_eq!(sizes_of_refusals, [2, 3].into());
}

/// Until then, a shard may still prove a split that takes half of the keys of another shard.
#[tokio::test(start_paused = true)]
async fn recovered_shard_serves_nothing_before_all_have_told_their_splits() {
    let mut cluster = Cluster::new(3).with_shards(2, 3).run().await;
    cluster.crash(&DEAD);
    let cluster = &cluster;
    let requests = join_all((0..400).map(async |turn| {
        sleep(turn * Duration::from_millis(10)).await;
        let is_served = if turn % 2 == 0 {
            cluster.execute(SURVIVOR, &put("k", "v")).await.is_ok()
        } else {
            cluster.try_read(SURVIVOR, "k", 2).await.is_ok()
        };
        let map = cluster.node(SURVIVOR).map().expect("a member");
        assert!(!(is_served && map.is_settling()));
        is_served
    }));
    let (recovered, served) = join(cluster.recover(SURVIVOR, &DEAD), requests).await;
    assert!(recovered.is_ok() && served.contains(&true));
}

/// The survivor's map is from before the resharding, or from its beginning.
#[tokio::test(start_paused = true)]
async fn split_survives_the_loss_of_its_record() {
    for has_target in [false, true] {
        let mut cluster = Cluster::new(3).run().await;
        let before = cluster.node(0).map();
        assert_eq!(cluster.reshard(0, 2).await, Ok(()));
        let old = if has_target {
            cluster.node(0).map()
        } else {
            before
        };
        cluster.await_shards(&ALL, 2).await;
        fill(&cluster, 0, "kept").await;
        sleep(Duration::from_secs(1)).await;
        cluster.crash(&DEAD);
        cluster
            .node(SURVIVOR)
            .tamper_map(|map| *map = old.expect("a member"));
        cluster.recover(SURVIVOR, &DEAD).await.expect("recovered");
        assert_filled(&cluster, &[SURVIVOR], "kept").await;
    }
}

/// The survivor has followed the children, and has missed the splits in the map and in their parent.
#[tokio::test(start_paused = true)]
async fn split_survives_in_its_children_alone() {
    for (count, patterns) in [
        (2_u16, Partitioning::NONE),
        (4, "t/*/".parse().expect("legal")),
    ] {
        let mut cluster = Cluster::new(3).run().await;
        fill(&cluster, 0, "old").await;
        sleep(Duration::from_secs(1)).await;
        let map = cluster.node(SURVIVOR).map().expect("a member");
        let parent = cluster
            .router(SURVIVOR)
            .inspect_replica(SHARD, |shard, _| Shard::clone(shard));
        let resharded =
            cluster
                .node(0)
                .reshard(count.try_into().expect("not 0"), patterns, after(5));
        assert_eq!(resharded.await, Ok(()));
        cluster.await_shards(&ALL, count).await;
        fill(&cluster, 0, "new").await;
        sleep(Duration::from_secs(1)).await;
        let layout = cluster.router(0).layout();
        cluster.crash(&DEAD);
        let node = cluster.node(SURVIVOR);
        node.tamper_map(|it| *it = map);
        node.probe(SHARD)
            .expect("a replica")
            .tamper(|it| *it = parent.expect("a copy"));
        node.forget_proof(SHARD);
        cluster.recover(SURVIVOR, &DEAD).await.expect("recovered");
        let database = cluster.database(SURVIVOR).await;
        for key in names().map(|name| key(&name)) {
            let expected = if layout.route(&key) == SHARD {
                "old"
            } else {
                "new"
            };
            let found = database.get(&key).await.map(|found| Some(found?.value));
            assert_eq!(
                found,
                Ok(Some(value(expected))),
                "{key:?} of {count} shards"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn split_that_the_survivor_has_only_heard_of_needs_no_consent_to_a_loss() {
    let mut cluster = Cluster::new(5)
        .with_shards(1, 5)
        .on_disks(Fsync::Always)
        .run()
        .await;
    fill(&cluster, 0, "old").await;
    sleep(Duration::from_secs(1)).await;
    cluster.crash(&[SURVIVOR]);
    sleep(Duration::from_secs(3)).await;
    assert_eq!(cluster.reshard(0, 2).await, Ok(()));
    cluster.await_shards(&[0, 1, 3, 4], 2).await;
    sleep(Duration::from_secs(1)).await;
    cluster.crash(&[0, 1, 3]);
    sleep(Duration::from_secs(3)).await;
    cluster.join(SURVIVOR).await;
    within(10, "the survivor hears of the split", || {
        cluster.router(SURVIVOR).layout().has_split()
    })
    .await;
    cluster.crash(&[4]);
    cluster
        .recover(SURVIVOR, &[0, 1, 3, 4])
        .await
        .expect("recovered");
    assert_filled(&cluster, &[SURVIVOR], "old").await;
}

/// Sends what a node sends that has not heard of the recovery yet.
#[tokio::test(start_paused = true)]
async fn requests_and_records_of_an_earlier_epoch_are_refused() {
    let mut cluster = Cluster::new(3).run().await;
    cluster.crash(&DEAD);
    cluster.recover(SURVIVOR, &DEAD).await.expect("recovered");
    let cluster = cluster.run().await;
    let leader = ALL.map(|at| cluster.router(at).is_leader_of(SHARD));
    let leader = leader.iter().position(|it| *it).expect("a leader");
    let sender = cluster.node((leader + 1) % 3);

    let (to, epoch) = (
        cluster.status(leader).me.node,
        sender.map().expect("a member").cluster_epoch(),
    );
    let read = |epoch| sender.is_read_served(to, SHARD, epoch);
    assert!(!read(Epoch::FIRST).await);
    assert!(read(epoch).await);

    for epoch in [Some(Epoch::FIRST), None] {
        assert!(sender.record_split(epoch).await.is_err(), "{epoch:?}");
    }
    assert!(!cluster.router(leader).layout().has_split());
}
