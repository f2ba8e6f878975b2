//! Recoveries from a survivor that has missed a resharding, and the return of the nodes that have seen it.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::sleep;
use trandb_cluster::node::AdminError;
use trandb_common::Partitioning;
use trandb_engine::{ListQuery, Shard, ShardId};
use trandb_storage::Fsync;

use super::{
    cluster::{Cluster, SHARD, after, key, large_text, name, value, within},
    databases::put_key,
};

const KEYS: usize = 20;
const SURVIVOR: usize = 2;
const DEAD: [usize; 2] = [0, 1];
const ALL: [usize; 3] = [0, 1, 2];

fn names() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("t/{number}/k"))
}

async fn fill(cluster: &Cluster, at: usize, text: &str) {
    let database = cluster.database(at).await;
    for name in names() {
        put_key(&database, &name, text).await;
    }
}

async fn assert_filled(cluster: &Cluster, nodes: &[usize], text: &str) {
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

/// The survivor splits its shard in another way, so its child has the id of a lost one.
#[tokio::test(start_paused = true)]
async fn old_nodes_bring_back_no_split_and_keep_its_writes() {
    let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
    fill(&cluster, 0, "old").await;
    sleep(Duration::from_secs(1)).await;
    cluster.crash(&[SURVIVOR]);
    let (count, patterns) = (4.try_into().expect("not 0"), "t/*/".parse().expect("legal"));
    let resharded = cluster.node(0).reshard(count, patterns, after(5)).await;
    assert_eq!(resharded, Ok(()));
    cluster.await_shards(&DEAD, 4).await;
    fill(&cluster, 0, "lost").await;
    sleep(Duration::from_secs(1)).await;
    cluster.crash(&DEAD);

    cluster.join(SURVIVOR).await;
    cluster.recover(SURVIVOR, &DEAD).await.expect("recovered");
    assert_filled(&cluster, &[SURVIVOR], "old").await;
    fill(&cluster, SURVIVOR, "new").await;
    assert_eq!(cluster.reshard(SURVIVOR, 2).await, Ok(()));
    cluster.rejoin(&DEAD).await;
    cluster.settle().await;
    cluster.await_shards(&ALL, 2).await;
    assert_filled(&cluster, &ALL, "new").await;
    let lost = names().map(|name| (key(&name), "lost".to_owned()));
    assert_eq!(cluster.set_aside(0), lost.collect());
}

/// One node misses a resharding, and returns when two or three others have died.
#[tokio::test(start_paused = true)]
async fn recovery_keeps_all_keys_or_refuses_for_a_missing_child() {
    let mut outcomes = BTreeSet::new();
    for dead in [
        &[0, 1][..],
        &[0, 3],
        &[1, 4],
        &[3, 4],
        &[0, 1, 3],
        &[0, 3, 4],
    ] {
        let mut cluster = Cluster::new(5).on_disks(Fsync::Always).run().await;
        fill(&cluster, 0, "kept").await;
        sleep(Duration::from_secs(1)).await;
        cluster.crash(&[SURVIVOR]);
        sleep(Duration::from_secs(3)).await;
        assert_eq!(cluster.reshard(0, 8).await, Ok(()));
        cluster.await_shards(&[0, 1, 3, 4], 8).await;
        cluster.crash(dead);
        cluster.join(SURVIVOR).await;
        sleep(Duration::from_secs(3)).await;
        let plan = cluster.plan(SURVIVOR, dead).await;
        outcomes.insert(plan.is_ok());
        if let Err(refusal @ AdminError::WouldStartEmpty(_)) = plan {
            cluster.assert_refuses(SURVIVOR, dead, refusal).await;
        } else {
            cluster.recover(SURVIVOR, dead).await.expect("recovered");
            assert_filled(&cluster, &[SURVIVOR], "kept").await;
        }
    }
    assert_eq!(outcomes, [false, true].into());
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

/// The survivor has fetched a map with the split. Its parent has the last copy of the child's keys.
#[tokio::test(start_paused = true)]
async fn split_that_only_the_map_proves_needs_consent_and_leaves_a_checkpoint() {
    let mut cluster = Cluster::new(5)
        .with_shards(1, 5)
        .on_disks(Fsync::Always)
        .run()
        .await;
    fill(&cluster, 0, "old").await;
    for name in ["a", "b"] {
        cluster.write(0, name, &large_text()).await;
    }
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
    let (dead, child) = ([0, 1, 3, 4], ShardId(1));
    let refusal = AdminError::WouldStartEmpty(vec![child]);
    cluster.assert_refuses(SURVIVOR, &dead, refusal).await;

    // That is enough for the recovery, but not for a checkpoint.
    cluster.disk(SURVIVOR).set_free_bytes(60 << 10);
    let (node, dead) = (cluster.node(SURVIVOR), dead.map(name));
    let recovered = node.recover(&dead, &[child], after(10)).await;
    assert_eq!(recovered, Err(AdminError::Unknown));
    assert_eq!(cluster.problems(SURVIVOR), ["n3 copy_fails"]);
    cluster.disk(SURVIVOR).set_free_bytes(1 << 30);
    within(10, "the node is ready", || cluster.is_ready(SURVIVOR)).await;
    let kept = cluster.set_aside(SURVIVOR);
    assert!(names().all(|name| kept.contains(&(key(&name), "old".to_owned()))));
}

/// The survivor has missed both splits in the map and in their parents, and has only the second child.
#[tokio::test(start_paused = true)]
async fn child_behind_a_missing_one_is_undone_and_kept_in_a_checkpoint() {
    let cluster = Cluster::new(4).with_shards(2, 3);
    let mut cluster = cluster.on_disks(Fsync::Always).run().await;
    fill(&cluster, 0, "old").await;
    sleep(Duration::from_secs(1)).await;
    let map = cluster.node(0).map().expect("a member");
    let parents = [SHARD, ShardId(1)].map(|id| {
        let copy = |at| {
            cluster
                .router(at)
                .inspect_replica(id, |it, _| Shard::clone(it))
        };
        (id, (0..4).find_map(copy).expect("a replica"))
    });
    assert_eq!(cluster.reshard(0, 4).await, Ok(()));
    cluster.await_shards(&[0, 1, 2, 3], 4).await;
    cluster.settle().await;
    fill(&cluster, 0, "new").await;
    sleep(Duration::from_secs(10)).await;
    let layout = cluster.router(0).layout();
    let (dead, survivors): (Vec<_>, Vec<_>) =
        (0..4).partition(|at| cluster.node(*at).should_hold(ShardId(2)));
    let (survivor, child) = (survivors[0], ShardId(3));
    cluster.crash(&dead);
    let node = cluster.node(survivor);
    node.tamper_map(|it| *it = map);
    for (id, parent) in parents {
        node.probe(id).expect("a replica").tamper(|it| *it = parent);
        node.forget_proof(id);
    }

    let plan = cluster.plan(survivor, &dead).await.expect("a plan");
    assert_eq!(plan.undone_shards, [child.0]);
    cluster.recover(survivor, &dead).await.expect("recovered");
    assert_filled(&cluster, &[survivor], "old").await;
    let is_gone = || cluster.node(survivor).probe(child).is_none();
    within(10, "the child is deleted", is_gone).await;
    let mut undone = names()
        .map(|name| key(&name))
        .filter(|it| layout.route(it) == child);
    let undone = (undone.next().expect("a key"), "new".to_owned());
    assert!(cluster.set_aside(survivor).contains(&undone));
}
