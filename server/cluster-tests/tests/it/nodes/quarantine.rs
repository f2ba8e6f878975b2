//! Nodes that return after a recovery by a release before version 13.

use std::time::Duration;

use tokio::time::sleep;
use trandb_cluster::node::ExitReason;
use trandb_database::protocol::CLUSTER_EPOCHS;
use trandb_storage::Fsync;

use super::{
    cluster::{BEFORE_EPOCHS, Cluster, name, throughout, within},
    lost_splits::{
        ALL, DEAD, Recovery, SURVIVOR, assert_filled, fill, missed_resharding, recover_survivor,
        recovered_without_the_splits,
    },
};

/// The place of the dead nodes in the recovered cluster.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Fate {
    Member,
    Removed,
    Replaced,
}

/// The time at which the recovered cluster splits its shard again.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Resharding {
    Never,
    BeforeReturn,
    DuringReturn,
}

/// The way in which the dead nodes return.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Return {
    Start,
    StartBehindBrokenLink,
    /// Only one node starts before the survivor. A majority would keep the survivor from starting.
    StartWhileSurvivorIsDown,
    NeverStopped,
}

async fn replace(cluster: &mut Cluster, dead: usize) {
    let new = cluster.add();
    let config = &mut cluster.machines[new].config;
    config.info.name = name(dead);
    config.seeds.drain(..SURVIVOR);
    cluster.start(new);
    within(20, "the node joins", || {
        cluster.node(new).status().is_some()
    })
    .await;
}

async fn await_exits(cluster: &Cluster) -> [Option<ExitReason>; 2] {
    let reasons = || DEAD.map(|at| cluster.exit_reason(at));
    within(10, "the nodes end", || !reasons().contains(&None)).await;
    reasons()
}

/// The nodes go on running after they should have ended, as nodes of an earlier release do.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn check_return(fate: Fate, resharding: Resharding, way: Return) {
    let mut cluster = missed_resharding(Recovery::ByEarlierRelease).await;
    fill(&cluster, 0, "lost").await;
    if way == Return::NeverStopped {
        cluster.network.isolate(&DEAD);
    } else {
        cluster.crash(&DEAD);
    }
    recover_survivor(&mut cluster, Recovery::ByEarlierRelease).await;
    for at in DEAD {
        match fate {
            Fate::Member => {}
            Fate::Removed => cluster.remove(SURVIVOR, at).await,
            Fate::Replaced => replace(&mut cluster, at).await,
        }
    }
    let shards = match resharding {
        Resharding::Never => 1,
        Resharding::DuringReturn => 2,
        Resharding::BeforeReturn => 4,
    };
    if resharding == Resharding::BeforeReturn {
        assert_eq!(cluster.reshard(SURVIVOR, shards).await, Ok(()));
        cluster.await_shards(&[SURVIVOR], shards).await;
    }
    if way == Return::StartBehindBrokenLink {
        cluster.network.isolate(&DEAD);
        cluster.start_all();
        sleep(Duration::from_secs(4)).await;
    }
    if resharding == Resharding::DuringReturn {
        assert_eq!(cluster.reshard(SURVIVOR, shards).await, Ok(()));
    }
    if way == Return::StartWhileSurvivorIsDown {
        cluster.crash(&[SURVIVOR]);
        cluster.start(DEAD[0]);
        sleep(Duration::from_secs(3)).await;
        cluster.join(SURVIVOR).await;
    }
    cluster.network.heal();
    cluster.start_all();
    sleep(Duration::from_secs(5)).await;

    assert_filled(&cluster, &[SURVIVOR], "new").await;
    cluster.await_shards(&[SURVIVOR], shards).await;
    for reason in await_exits(&cluster).await {
        match fate {
            Fate::Member => assert_eq!(reason, Some(ExitReason::LostSplit)),
            Fate::Removed => assert_eq!(reason, Some(ExitReason::Removed)),
            Fate::Replaced => assert!(matches!(reason, Some(ExitReason::Superseded(_)))),
        }
    }
}

/// Together the fates cover each pair of a fate, a time of the resharding, and a way to return.
fn check_returns(fate: Fate) {
    let times = [
        Resharding::Never,
        Resharding::BeforeReturn,
        Resharding::DuringReturn,
    ];
    let ways = [
        Return::Start,
        Return::StartBehindBrokenLink,
        Return::StartWhileSurvivorIsDown,
        Return::NeverStopped,
    ];
    for (resharding, way) in times.into_iter().cycle().skip(fate as usize).zip(ways) {
        println!("{resharding:?}, {way:?}");
        check_return(fate, resharding, way);
    }
}

#[test]
fn returning_members_revert_no_write() {
    check_returns(Fate::Member);
}

#[test]
fn returning_removed_nodes_revert_no_write() {
    check_returns(Fate::Removed);
}

#[test]
fn returning_replaced_nodes_revert_no_write() {
    check_returns(Fate::Replaced);
}

#[tokio::test(start_paused = true)]
async fn refused_node_keeps_its_data_and_joins_without_it() {
    let mut cluster = recovered_without_the_splits(Recovery::ByEarlierRelease).await;
    cluster.start_all();
    await_exits(&cluster).await;
    cluster.crash(&DEAD);
    cluster.network.isolate(&[0]);
    cluster.join(0).await;
    cluster.recover(0, &[1, SURVIVOR]).await.expect("recovered");
    assert_filled(&cluster, &[0], "old").await;

    cluster.crash(&[0]);
    cluster.network.heal();
    for at in DEAD {
        cluster.machines[at].disk = None;
    }
    assert_filled(&cluster.run().await, &ALL, "new").await;
}

#[tokio::test(start_paused = true)]
async fn quarantine_outlasts_an_upgrade_and_a_further_recovery() {
    let mut cluster = recovered_without_the_splits(Recovery::ByEarlierRelease).await;
    assert_eq!(cluster.reshard(SURVIVOR, 2).await, Ok(()));
    cluster.await_shards(&[SURVIVOR], 2).await;
    let new = cluster.add();
    cluster.join(new).await;
    sleep(Duration::from_secs(15)).await;
    cluster.crash(&[new]);
    cluster
        .recover(SURVIVOR, &[0, 1, new])
        .await
        .expect("recovered");
    assert_eq!(cluster.status(SURVIVOR).protocol, CLUSTER_EPOCHS);
    for at in DEAD {
        cluster.start(at);
    }
    await_exits(&cluster).await;
    assert_filled(&cluster, &[SURVIVOR], "new").await;
}

/// A cluster of version 12 in which all nodes know of a split.
async fn resharded(nodes: u8) -> Cluster {
    let cluster = Cluster::new(nodes.into()).with_shards(1, nodes);
    let cluster = cluster.with(|config| config.cluster.protocol = BEFORE_EPOCHS);
    let cluster = cluster.on_disks(Fsync::Always).run().await;
    assert_eq!(cluster.reshard(0, 2).await, Ok(()));
    cluster.await_shards(&ALL, 2).await;
    sleep(Duration::from_secs(2)).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn node_whose_children_were_recovered_returns_with_the_current_release() {
    let mut cluster = resharded(3).await;
    cluster.crash(&ALL);
    recover_survivor(&mut cluster, Recovery::ByEarlierRelease).await;
    cluster.crash(&[SURVIVOR]);
    cluster.join(SURVIVOR).await;
    cluster.network.set_earlier_release(Some(0));
    cluster.start_all();
    throughout(10, "the node is kept out", || !cluster.is_ready(0)).await;
    cluster.crash(&[0]);
    cluster.network.set_earlier_release(None);
    assert_filled(&cluster.run().await, &ALL, "new").await;
}

#[tokio::test(start_paused = true)]
async fn node_of_an_earlier_release_takes_part_in_its_recovery() {
    let mut cluster = resharded(5).await;
    cluster.crash(&[0, 1, 3, 4]);
    cluster.network.set_earlier_release(Some(0));
    cluster.join(0).await;
    sleep(Duration::from_secs(3)).await;
    cluster.node(SURVIVOR).recover_like_earlier_release().await;
    within(20, "the node is ready", || cluster.is_ready(0)).await;
    assert_eq!(cluster.exit_reason(0), None);
}

/// That release restarts the members group even if it then refuses the command. Its map would found the children anew.
#[tokio::test(start_paused = true)]
async fn nodes_keep_their_children_after_a_recovery_of_the_members_alone() {
    let mut cluster = missed_resharding(Recovery::ByEarlierRelease).await;
    cluster.crash(&DEAD);
    cluster.join(SURVIVOR).await;
    sleep(Duration::from_secs(2)).await;
    cluster.node(SURVIVOR).recover_members_group().await;
    cluster.start_all();
    assert_eq!(
        await_exits(&cluster).await,
        [Some(ExitReason::LostSplit); 2]
    );
    cluster.crash(&ALL);
    cluster.machines[SURVIVOR].disk = None;
    assert_filled(&cluster.run().await, &ALL, "old").await;
}
