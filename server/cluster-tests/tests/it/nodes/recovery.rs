//! Groups that have lost the majority of their replicas: the operator's command, and automatic recoveries.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::sleep;
use trandb_database::{
    cluster_admin::ClusterAdmin as _,
    protocol::{CLUSTER_EPOCHS, ProtocolVersion, SUCCESSORS},
};
use trandb_engine::ShardId;
use trandb_storage::{DataDir, Fsync, disk::SimulatedDisk};

use super::cluster::{BEFORE_EPOCHS, Cluster, SHARD, after, name, put, throughout, value, within};
use trandb_cluster::{
    ids::{ClusterId, Epoch, NodeId},
    node::{AdminError, ExitReason, RecoveryMode},
};

impl Cluster {
    /// All that a recovery would change at a node.
    fn lineage(&self, at: usize) -> (ClusterId, ProtocolVersion, Vec<Epoch>) {
        let map = self.node(at).map().expect("a member");
        let epochs = map.placed_shards().map(|shard| map.shard_epoch(shard));
        let epochs = epochs.chain([map.cluster_epoch()]).collect();
        (self.id(at), map.protocol(), epochs)
    }

    /// Fails unless the plan and the recovery give this refusal, and change nothing.
    pub(super) async fn assert_refuses(&self, at: usize, dead: &[usize], refusal: AdminError) {
        let before = self.lineage(at);
        assert_eq!(self.plan(at, dead).await, Err(refusal.clone()));
        assert_eq!(self.recover(at, dead).await, Err(refusal));
        assert_eq!(self.lineage(at), before);
    }

    /// Stores a mark of release 7c92d88c in the directory of a node that does not run.
    fn mark(&self, at: usize, name: &str, value: &str) {
        let directory = DataDir::on_disk(Arc::new(self.disk(at).clone())).expect("a directory");
        directory.set_property(name, value).expect("no fault");
    }
}

fn at_version(cluster: Cluster, version: ProtocolVersion) -> Cluster {
    cluster.with(|config| config.cluster.protocol = version)
}

#[tokio::test(start_paused = true)]
async fn plan_and_refusals_change_nothing() {
    for version in [CLUSTER_EPOCHS, SUCCESSORS] {
        let cluster = at_version(Cluster::new(3), version).on_disks(Fsync::Always);
        let mut cluster = cluster.run().await;
        cluster.write(0, "k", "kept").await;
        cluster.crash(&[0, 1]);
        sleep(Duration::from_secs(5)).await;
        let before = cluster.lineage(2);

        let plan = cluster.plan(2, &[0, 1]).await.expect("a plan");
        let groups = plan.groups.iter();
        let groups: Vec<_> = groups
            .map(|it| (it.shard, &*it.survivor, it.empty))
            .collect();
        assert_eq!(groups, [(None, "n3", false), (Some(0), "n3", false)]);
        assert!(
            plan.groups.iter().all(|it| it.age_ms >= Some(4_000)),
            "{plan:?}"
        );
        assert_eq!(plan.admitted, ["n3"]);
        assert_eq!(plan.dead, ["n1", "n2"]);
        assert_eq!(plan.ends_rollback, version < SUCCESSORS);
        for (dead, refusal) in [
            (&[0, 1, 8][..], AdminError::UnknownMember),
            (&[0, 1, 2], AdminError::MemberAlive(name(2))),
            (&[0], AdminError::MayHoldNewerData(name(1))),
        ] {
            cluster.assert_refuses(2, dead, refusal).await;
        }
        let dead = [name(0), name(1)];
        let refused = cluster.node(2).recover(&dead, &[ShardId(1)], after(10));
        assert_eq!(refused.await, Err(AdminError::UnknownShard));

        // A frozen node would not vote.
        cluster.join(0).await;
        cluster.assert_serves(2, "kept").await;
        assert_eq!(cluster.lineage(2), before);
        cluster.crash(&[0, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn node_without_a_cluster_refuses() {
    let mut cluster = Cluster::new(3);
    cluster.start(0);
    assert_eq!(cluster.plan(0, &[1, 2]).await, Err(AdminError::NotMember));
    assert_eq!(
        cluster.recover(0, &[1, 2]).await,
        Err(AdminError::NotMember)
    );
}

#[tokio::test(start_paused = true)]
async fn needless_recovery_changes_nothing() {
    for version in [CLUSTER_EPOCHS, SUCCESSORS] {
        let cluster = at_version(Cluster::new(3), version).on_disks(Fsync::Always);
        let mut cluster = cluster.run().await;
        let before = cluster.lineage(2);
        // The others have not elected a leader of the members group yet.
        cluster.crash(&[0]);
        assert_eq!(cluster.recover(2, &[0]).await, Ok(Vec::new()));
        let plan = cluster.plan(2, &[0]).await.expect("a plan");
        assert!(plan.groups.is_empty() && !plan.ends_rollback, "{plan:?}");

        let cluster = cluster.run().await;
        assert!((0..3).all(|at| cluster.lineage(at) == before));
    }
}

/// Two of five nodes die. They are the majority of some shards only.
#[tokio::test(start_paused = true)]
async fn successor_has_another_id_of_the_same_database_and_continues_healthy_shards() {
    let cluster = Cluster::new(5).with_shards(5, 3).with(|config| {
        let counter = Arc::clone(&config.random);
        config.random = Arc::new(move || counter() * ((1 << 64) + 1));
    });
    let mut cluster = cluster.on_disks(Fsync::Always).run().await;
    let old = cluster.id(0);
    let (running, dead) = lose_majority(&mut cluster);
    let map = cluster.node(running[0]).map().expect("a member");
    let holds = |at: &&usize, shard| cluster.node(**at).should_hold(shard);
    let (lost, healthy): (Vec<_>, Vec<_>) = map
        .placed_shards()
        .partition(|shard| running.iter().filter(|at| holds(at, *shard)).count() < 2);
    assert!(!healthy.is_empty());

    let recovered = cluster.recover(running[0], &dead).await.expect("recovered");
    let shards = recovered.iter().filter_map(|group| group.shard);
    assert_eq!(shards.collect::<Vec<_>>(), lost);
    let new = cluster.id(running[0]);
    assert!(new != old && new.0 >> 64 == old.0 >> 64, "{old} and {new}");

    cluster.crash(&running);
    for at in &running {
        cluster.start(*at);
    }
    within(20, "all are ready", || {
        running.iter().all(|at| cluster.is_ready(*at))
    })
    .await;
    for at in running {
        let map = cluster.node(at).map().expect("a member");
        assert_eq!([cluster.id(at), map.bootstrap_plan().cluster], [new; 2]);
        assert!(
            healthy
                .iter()
                .all(|it| map.shard_epoch(*it) == Epoch::FIRST)
        );
        assert!(cluster.checkpoints(at).is_empty());
    }
}

/// The other nodes have a majority, and go on.
#[tokio::test(start_paused = true)]
async fn frozen_node_serves_nothing_until_the_recovery_is_repeated() {
    for (restarts, asked) in [(false, 0), (false, 1), (true, 0), (true, 1)] {
        let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
        let old = cluster.id(1);
        cluster.node(1).freeze().await;
        if restarts {
            cluster.crash(&[1]);
            cluster.start(1);
        }
        cluster.write(0, "k", "later").await;
        sleep(Duration::from_secs(3)).await;
        cluster.assert_serves_nothing(1).await;
        cluster.crash(&[2]);
        sleep(Duration::from_secs(1)).await;
        cluster.assert_unavailable(0).await;

        cluster.recover(asked, &[2]).await.expect("recovered");
        cluster.assert_serves(1, "later").await;
        assert_ne!(cluster.id(1), old);
        cluster.crash(&[0, 1]);
    }
}

#[tokio::test(start_paused = true)]
async fn serving_nodes_name_a_frozen_one() {
    let cluster = Cluster::new(3).run().await;
    cluster.node(1).freeze().await;
    cluster.write(0, "k", "v").await;
    let expected = [format!("{} recovery_unfinished", name(1))];
    within(40, "the status names it", || {
        cluster.problems(0) == expected
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn mark_of_an_overtaken_survivor_counts_as_frozen() {
    let mut cluster = Cluster::new(1).on_disks(Fsync::Always).run().await;
    cluster.write(0, "k", "kept").await;
    cluster.stop(0).await;
    cluster.mark(0, "overtaken", "yes");
    cluster.start(0);
    sleep(Duration::from_secs(3)).await;
    cluster.assert_serves_nothing(0).await;

    cluster.recover(0, &[]).await.expect("recovered");
    cluster.crash(&[0]);
    cluster.join(0).await;
    cluster.assert_serves(0, "kept").await;
}

#[tokio::test(start_paused = true)]
async fn mark_of_an_evicted_node_keeps_it_from_starting() {
    let mut cluster = Cluster::new(1).on_disks(Fsync::Always).run().await;
    cluster.stop(0).await;
    cluster.mark(0, "evicted-in", "2");
    cluster.start(0);
    assert_eq!(cluster.await_exit(0).await, ExitReason::Removed);
    assert!(cluster.node(0).router().is_none());
}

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
    cluster.assert_refuses(0, &[1, 2], alive).await;
    assert_eq!(cluster.recover(0, &[1]).await, Ok(Vec::new()));

    cluster.crash(&[2]);
    for (dead, missing) in [(1, "n3"), (2, "n2")] {
        let refusal = AdminError::MayHoldNewerData(missing.to_owned());
        cluster.assert_refuses(0, &[dead], refusal).await;
    }
    cluster.recover(0, &[1, 2]).await.expect("recovered");
    assert_eq!(cluster.read(0, "k").await.value, value("kept"));
}

/// Crashes two replicas of the shard. Returns the machines that run, and those that are dead.
fn lose_majority(cluster: &mut Cluster) -> (Vec<usize>, Vec<usize>) {
    let all = 0..cluster.machines.len();
    let holders = all
        .clone()
        .filter(|at| cluster.node(*at).should_hold(SHARD));
    let dead: Vec<_> = holders.take(2).collect();
    cluster.crash(&dead);
    (all.filter(|at| !dead.contains(at)).collect(), dead)
}

/// Of five nodes the members group keeps its majority, and of four it loses it. Each running node gets the command once.
#[tokio::test(start_paused = true)]
async fn recovery_raises_a_held_version() {
    for (nodes, replicas, asked, version) in [
        (4, 4, 0, BEFORE_EPOCHS),
        (4, 4, 1, CLUSTER_EPOCHS),
        (5, 3, 0, CLUSTER_EPOCHS),
        (5, 3, 1, BEFORE_EPOCHS),
        (5, 3, 2, CLUSTER_EPOCHS),
    ] {
        let cluster = at_version(Cluster::new(nodes).with_shards(1, replicas), version);
        let mut cluster = cluster.run().await;
        cluster.write(0, "k", "kept").await;
        let (running, dead) = lose_majority(&mut cluster);
        sleep(Duration::from_secs(3)).await;
        let recovered = cluster.recover(running[asked], &dead).await;
        assert_eq!(recovered.map(|groups| groups.len()), Ok(2));
        for at in running {
            cluster.assert_serves(at, "kept").await;
            assert_eq!(cluster.status(at).protocol, SUCCESSORS);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn node_of_an_earlier_release_must_be_upgraded_first() {
    let cluster = at_version(Cluster::new(4).with_shards(1, 4), CLUSTER_EPOCHS);
    let mut cluster = cluster.on_disks(Fsync::Always).run().await;
    cluster.write(0, "k", "kept").await;
    cluster.crash(&[0, 1, 3]);
    cluster.network.set_earlier_release(Some(3));
    cluster.join(3).await;
    let refusal = AdminError::EarlierRelease(name(3));
    cluster.assert_refuses(2, &[0, 1], refusal).await;

    cluster.network.set_earlier_release(None);
    cluster.crash(&[3]);
    cluster.join(3).await;
    cluster.recover(2, &[0, 1]).await.expect("recovered");
    cluster.assert_serves(3, "kept").await;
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

/// The map of machine 2 lacks the new node, which is one of its seeds.
#[tokio::test(start_paused = true)]
async fn member_that_a_survivor_has_missed_takes_part_whichever_is_asked() {
    for asked in [2, 3] {
        let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
        cluster.crash(&[2]);
        let new = cluster.add();
        cluster.start(new);
        sleep(Duration::from_secs(20)).await;
        cluster.write(new, "k", "new").await;
        sleep(Duration::from_secs(1)).await;
        cluster.crash(&[0, 1]);
        sleep(Duration::from_secs(3)).await;
        cluster.network.isolate(&[2]);
        cluster.machines[2].config.seeds.push("n4:8081".to_owned());
        cluster.join(2).await;
        cluster.network.heal();
        cluster.recover(asked, &[0, 1]).await.expect("recovered");
        cluster.assert_serves(2, "new").await;
        cluster.crash(&[2, new]);
    }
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

/// The survivor of an automatic recovery has the longest log of all. Checkpoints would only fill the disks.
#[tokio::test(start_paused = true)]
async fn power_cuts_under_lazy_syncs_keep_the_id_and_leave_no_checkpoint() {
    let all = [0, 1, 2];
    let mut cluster = Cluster::new(3).on_disks(Fsync::EverySecond).run().await;
    let epoch = |cluster: &Cluster, at| cluster.node(at).replica(SHARD, |status, _| status.epoch);
    let id = cluster.id(0);
    for text in ["first", "second"] {
        cluster.write(0, "k", text).await;
        sleep(Duration::from_secs(2)).await;
        let before = epoch(&cluster, 0);
        cluster.crash(&all);
        cluster = cluster.run().await;
        within(20, "all replicas are replaced", || {
            all.iter().all(|at| epoch(&cluster, *at) > before)
        })
        .await;
        assert_eq!(cluster.read(0, "k").await.value, value(text));
    }
    assert!((all.iter()).all(|at| cluster.id(*at) == id && cluster.checkpoints(*at).is_empty()));
}

/// Sends what a node sends that has not heard of the recovery yet.
#[tokio::test(start_paused = true)]
async fn requests_and_records_of_an_earlier_epoch_are_refused() {
    let mut cluster = Cluster::new(3).run().await;
    cluster.crash(&[0, 1]);
    cluster.recover(2, &[0, 1]).await.expect("recovered");
    let cluster = cluster.run().await;
    let leader = [0, 1, 2].map(|at| cluster.router(at).is_leader_of(SHARD));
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
