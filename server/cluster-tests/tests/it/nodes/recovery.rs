//! Shards that have lost the majority of their replicas.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;
use trandb_database::{cluster_admin::ClusterAdmin as _, protocol::CLUSTER_EPOCHS};
use trandb_storage::{Fsync, disk::SimulatedDisk};

use super::cluster::{BEFORE_EPOCHS, Cluster, SHARD, after, name, put, throughout, value, within};
use trandb_cluster::{
    ids::{Epoch, NodeId},
    node::{AdminError, ExitReason, RecoveryMode},
};

#[tokio::test(start_paused = true)]
async fn most_complete_replica_goes_on_whichever_node_is_asked() {
    let mut cluster = Cluster::new(5).with_shards(1, 5).run().await;
    cluster.write(1, "k", "old").await;
    cluster.network.isolate(&[4]);
    cluster.write(1, "k", "new").await;
    let before = cluster.read(2, "k").await;
    sleep(Duration::from_millis(200)).await;
    cluster.crash(&[0, 1, 3]);
    cluster.network.heal();

    // The survivors still count the dead leaders as active.
    let recovered = cluster.recover(4, &[0, 1, 3]).await.expect("recovered");
    let groups = recovered.iter().map(|it| (it.shard, it.epoch, it.is_empty));
    assert_eq!(
        groups.collect::<Vec<_>>(),
        [(None, Epoch(2), false), (Some(SHARD), Epoch(2), false)]
    );
    assert_eq!(recovered[1].survivor, NodeId(3));
    let after = cluster.read(4, "k").await;
    assert_eq!(after.value, value("new"));
    assert_ne!(after.version, before.version);

    within(5, "the other replica is copied", || {
        cluster.member(2, 4).holds == 1
    })
    .await;
    assert_eq!(cluster.recover(4, &[0, 1, 3]).await, Ok(Vec::new()));
}

/// A follower still hears its leader for a while after the others have died.
#[tokio::test(start_paused = true)]
async fn follower_of_a_surviving_leader_recovers_at_any_moment() {
    for delay_ms in [0, 400, 800, 1_500] {
        let mut cluster = Cluster::new(5).with_shards(1, 5).run().await;
        cluster.write(1, "k", "v").await;
        assert_eq!(cluster.status(1).groups[0].leader, Some(NodeId(1)));
        cluster.crash(&[2, 3, 4]);
        sleep(Duration::from_millis(delay_ms)).await;

        let recovered = cluster.recover(1, &[2, 3, 4]).await;
        assert_eq!(recovered.map(|it| it.len()), Ok(2), "after {delay_ms} ms");
        assert_eq!(cluster.read(1, "k").await.value, value("v"));
    }
}

#[tokio::test(start_paused = true)]
async fn removed_node_must_answer_or_be_named() {
    let mut cluster = Cluster::new(3).run().await;
    cluster.crash(&[1]);
    cluster.remove(0, 2).await;
    cluster.write(0, "k", "kept").await;
    let alive = AdminError::MemberAlive("n3".to_owned());
    assert_eq!(cluster.recover(0, &[1, 2]).await, Err(alive));
    assert_eq!(cluster.recover(0, &[1]).await, Ok(Vec::new()));

    cluster.crash(&[2]);
    for (dead, missing) in [(1, "n3"), (2, "n2")] {
        let refusal = AdminError::MayHoldNewerData(missing.to_owned());
        assert_eq!(cluster.recover(0, &[dead]).await, Err(refusal));
        let groups = cluster.status(0).groups;
        assert!(groups.iter().all(|group| group.epoch == Epoch::FIRST));
    }
    cluster.recover(0, &[1, 2]).await.expect("recovered");
    assert_eq!(cluster.read(0, "k").await.value, value("kept"));
}

/// The members group keeps its majority, so only the shard asks for the missing nodes.
#[tokio::test(start_paused = true)]
async fn shard_waits_for_a_silent_node_that_is_not_named() {
    let mut cluster = Cluster::new(5).run().await;
    let holders: Vec<_> = (0..5)
        .filter(|at| cluster.member(0, *at).holds == 1)
        .collect();
    let (survivor, dead) = (holders[0], &holders[1..]);
    cluster.crash(dead);
    let refused = cluster.recover(survivor, &dead[..1]).await;
    assert!(matches!(refused, Err(AdminError::MayHoldNewerData(_))));
    let recovered = cluster.recover(survivor, dead).await.expect("recovered");
    let groups: Vec<_> = recovered.iter().map(|group| group.shard).collect();
    assert_eq!(groups, [Some(SHARD)]);
}

fn at_held_version(cluster: Cluster) -> Cluster {
    cluster.with(|config| config.cluster.protocol = BEFORE_EPOCHS)
}

/// Crashes two replicas of the shard. Returns the machines that run, and those that are dead.
fn lose_majority(cluster: &mut Cluster) -> (Vec<usize>, Vec<usize>) {
    let all = 0..cluster.machines.len();
    let holders = all.clone().filter(|at| cluster.member(0, *at).holds == 1);
    let dead: Vec<_> = holders.take(2).collect();
    cluster.crash(&dead);
    (all.filter(|at| !dead.contains(at)).collect(), dead)
}

/// Of five nodes the members group keeps its majority, and of four it loses it. Each running node gets the command once.
#[tokio::test(start_paused = true)]
async fn recovery_raises_a_held_version() {
    for (nodes, replicas, asked) in [(4, 4, 0), (4, 4, 1), (5, 3, 0), (5, 3, 1), (5, 3, 2)] {
        let cluster = at_held_version(Cluster::new(nodes).with_shards(1, replicas));
        let mut cluster = cluster.run().await;
        cluster.write(0, "k", "kept").await;
        assert_eq!(cluster.recover(0, &[]).await, Ok(Vec::new()));
        assert_eq!(
            cluster.status(0).protocol,
            BEFORE_EPOCHS,
            "nothing was recovered"
        );

        let (running, dead) = lose_majority(&mut cluster);
        sleep(Duration::from_secs(3)).await;
        let recovered = cluster.recover(running[asked], &dead).await;
        assert_eq!(
            recovered.map(|groups| groups.len()),
            Ok(if nodes == 4 { 2 } else { 1 })
        );
        for at in running {
            assert_eq!(cluster.read(at, "k").await.value, value("kept"));
            assert_eq!(cluster.status(at).protocol, CLUSTER_EPOCHS);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn node_of_an_earlier_release_must_be_upgraded_first() {
    for (nodes, replicas) in [(4, 4), (5, 3)] {
        let cluster = at_held_version(Cluster::new(nodes).with_shards(1, replicas));
        let mut cluster = cluster.on_disks(Fsync::Always).run().await;
        cluster.write(0, "k", "kept").await;
        let (running, dead) = lose_majority(&mut cluster);
        let (asked, earlier) = (running[0], running[1]);
        cluster.network.set_earlier_release(Some(earlier));
        cluster.crash(&[earlier]);
        cluster.join(earlier).await;
        sleep(Duration::from_secs(3)).await;
        let refusal = AdminError::EarlierRelease(name(earlier));
        assert_eq!(cluster.recover(asked, &dead).await, Err(refusal));
        let map = cluster.node(asked).map().expect("a member");
        assert_eq!(
            (map.protocol(), map.cluster_epoch()),
            (BEFORE_EPOCHS, Epoch::FIRST)
        );

        cluster.network.set_earlier_release(None);
        cluster.crash(&[earlier]);
        cluster.join(earlier).await;
        sleep(Duration::from_secs(3)).await;
        cluster.recover(asked, &dead).await.expect("recovered");
        assert_eq!(cluster.read(earlier, "k").await.value, value("kept"));
    }
}

#[tokio::test(start_paused = true)]
async fn dead_nodes_that_come_back_serve_nothing_of_their_epoch() {
    let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
    cluster.write(0, "k", "old").await;
    cluster.crash(&[1, 2]);
    cluster.recover(0, &[1, 2]).await.expect("recovered");
    cluster.write(0, "k", "new").await;
    let written = cluster.read(0, "k").await;

    // The new epoch survives a power cut.
    cluster.crash(&[0]);
    cluster.join(0).await;
    assert_eq!(cluster.read(0, "k").await, written);

    // They are a majority of the old voters, and have heard of the recovery only at their start.
    cluster.start_all();
    for at in [1, 2] {
        cluster.node(at).joined().await.expect("a member");
    }
    cluster.network.isolate(&[0]);
    cluster.assert_unavailable(1).await;
    assert!(cluster.execute(2, &put("k", "lost")).await.is_err());

    cluster.network.heal();
    cluster.settle().await;
    cluster.crash(&[0]);
    assert_eq!(cluster.read(1, "k").await, written);
}

#[tokio::test(start_paused = true)]
async fn isolated_nodes_learn_of_a_recovery_when_the_network_is_back() {
    let cluster = Cluster::new(3).run().await;
    cluster.network.isolate(&[0]);
    cluster.recover(0, &[1, 2]).await.expect("recovered");
    cluster.remove(0, 2).await;
    cluster.write(0, "k", "new").await;

    cluster.network.heal();
    within(15, "the removed node ends", || {
        cluster.exit_reason(2) == Some(ExitReason::Removed)
    })
    .await;
    within(10, "the member has a replica", || {
        cluster.member(0, 1).holds == 1
    })
    .await;
    assert_eq!(cluster.read(1, "k").await.value, value("new"));
}

#[tokio::test(start_paused = true)]
async fn all_nodes_find_a_survivor_that_is_no_desired_voter() {
    // In a single run, the map may settle in a gap between two clients.
    for _ in 0..3 {
        recover_beside_refused_clients().await;
    }
}

/// The map still places the shard on its silent nodes, and clients keep calling.
async fn recover_beside_refused_clients() {
    let cluster = Cluster::new(5).with(|config| config.dead_after = Duration::from_mins(5));
    let cluster = cluster.run().await;
    let (dead, left): (Vec<_>, Vec<_>) =
        (0..5).partition(|at| cluster.node(*at).should_hold(SHARD));
    let database = cluster.database(left[0]).await;
    sleep(Duration::from_secs(3)).await;
    cluster.network.isolate(&dead);
    let names: Vec<_> = dead.into_iter().map(name).collect();
    let clients = (0..500).map(async |number| {
        sleep(Duration::from_millis(3 * number)).await;
        loop {
            let _ = cluster.execute(left[1], &put("k", "v")).await;
            sleep(Duration::from_millis(5)).await;
        }
    });
    // A request's usual deadline is too short for a recovery, so the server extends it.
    let recovery = database.shards().recover(&names, &[SHARD], after(1));
    tokio::select! {
        recovered = recovery => drop(recovered.expect("recovered")),
        _ = join_all(clients) => {}
    }
    for at in left {
        cluster.write(at, "k", "v").await;
    }
}

/// Replaces two of the three replicas of a shard by empty nodes. Returns whether the shard recovers by itself.
async fn recovers(mode: RecoveryMode, leader_survives: bool) -> bool {
    let mut cluster = Cluster::new(5).with(|config| config.recovery = mode);
    // Without disks, no task looks for lost majorities in the manual mode.
    if mode == RecoveryMode::Manual {
        cluster = cluster.on_disks(Fsync::Always);
    }
    let mut cluster = cluster.run().await;
    cluster.write(0, "k", "kept").await;
    sleep(Duration::from_millis(200)).await;
    let mut holders: Vec<_> = (0..5)
        .filter(|at| cluster.member(0, *at).holds == 1)
        .collect();
    holders.sort_by_key(|at| cluster.router(*at).is_leader_of(SHARD) != leader_survives);
    let (survivor, lost) = (holders[0], &holders[1..]);
    let is_recovered = |cluster: &Cluster| cluster.status(survivor).groups[1].epoch > Epoch::FIRST;

    cluster.crash(lost);
    throughout(3, "they may come back", || !is_recovered(&cluster)).await;
    for at in lost {
        let disk = &mut cluster.machines[*at].disk;
        *disk = disk.as_ref().map(|_| SimulatedDisk::new(1));
    }
    cluster.start_all();
    sleep(Duration::from_secs(5)).await;
    is_recovered(&cluster) && cluster.read(survivor, "k").await.value == value("kept")
}

#[tokio::test(start_paused = true)]
async fn manual_mode_never_recovers() {
    assert!(!recovers(RecoveryMode::Manual, true).await);
}

#[tokio::test(start_paused = true)]
async fn auto_if_leader_recovers_only_from_the_leader() {
    assert!(recovers(RecoveryMode::AutoIfLeader, true).await);
    assert!(!recovers(RecoveryMode::AutoIfLeader, false).await);
}

#[tokio::test(start_paused = true)]
async fn auto_recovers_from_a_follower() {
    assert!(recovers(RecoveryMode::Auto, false).await);
}

#[tokio::test(start_paused = true)]
async fn outdated_survivor_defers_to_a_member_that_it_has_missed() {
    let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
    cluster.crash(&[2]);
    let new = cluster.add();
    cluster.start(new);
    sleep(Duration::from_secs(20)).await;
    cluster.write(new, "k", "new").await;
    sleep(Duration::from_secs(1)).await;
    cluster.crash(&[0, 1]);
    sleep(Duration::from_secs(3)).await;
    cluster.start(2);
    sleep(Duration::from_secs(3)).await;
    let refusal = AdminError::MissedMember("n4".to_owned());
    assert_eq!(cluster.recover(2, &[0, 1]).await, Err(refusal));
    cluster.recover(new, &[0, 1]).await.expect("recovered");
    assert_eq!(cluster.read(new, "k").await.value, value("new"));
}

#[tokio::test(start_paused = true)]
async fn new_node_gets_the_shard_of_a_dead_node_that_had_stopped_as_planned() {
    let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
    cluster.stop(2).await;
    cluster.stop(1).await;
    cluster.recover(0, &[1, 2]).await.expect("recovered");
    let new = cluster.add();
    cluster.join(new).await;
    within(10, "the new node gets the shard", || {
        cluster.node(new).should_hold(SHARD)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn member_that_the_survivor_has_missed_ends_with_its_data() {
    let mut cluster = Cluster::new(3)
        .with_shards(1, 5)
        .on_disks(Fsync::Always)
        .run()
        .await;
    cluster.write(0, "k", "old").await;
    sleep(Duration::from_secs(1)).await;
    cluster.crash(&[2]);
    let missed = cluster.add();
    cluster.machines[missed].disk = Some(SimulatedDisk::new(1));
    cluster.join(missed).await;
    sleep(Duration::from_secs(10)).await;
    cluster.write(0, "k", "new").await;
    sleep(Duration::from_secs(1)).await;
    cluster.crash(&[0, 1, missed]);
    cluster.join(2).await;
    cluster.recover(2, &[0, 1]).await.expect("recovered");
    // Beside the survivor, the node would exit before it starts any replica.
    cluster.network.isolate(&[missed]);
    cluster.join(missed).await;
    cluster.network.heal();
    within(20, "the node ends", || {
        cluster.exit_reason(missed).is_some()
    })
    .await;
    sleep(Duration::from_secs(2)).await;

    cluster.crash(&[2, missed]);
    cluster.join(missed).await;
    cluster
        .recover(missed, &[0, 1, 2])
        .await
        .expect("recovered");
    assert_eq!(cluster.read(missed, "k").await.value, value("new"));
}
