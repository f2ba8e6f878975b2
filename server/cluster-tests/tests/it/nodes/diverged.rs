//! Nodes that were recovered apart from each other. Neither side may change the data of the other.

use std::time::Duration;

use tokio::time::sleep;
use trandb_cluster::{
    ids::{Epoch, NodeId},
    node::ExitReason,
};
use trandb_database::protocol::{CLUSTER_EPOCHS, SUPPORTED};
use trandb_storage::{Fsync, disk::Disk as _};

use super::cluster::{BEFORE_EPOCHS, Cluster, DEAD_AFTER_SECONDS, SHARD, name, value, within};

const FIRST: usize = 0;
const BYSTANDER: usize = 1;
const SECOND: usize = 2;

/// Recovers a node as the only survivor, and writes `text` there.
async fn go_on_alone(cluster: &Cluster, survivor: usize, text: &str) {
    let dead: Vec<_> = (0..3).filter(|at| *at != survivor).collect();
    let recovered = cluster.recover(survivor, &dead).await;
    assert_eq!(recovered.map(|groups| groups.len()), Ok(2));
    cluster.write(survivor, "k", text).await;
}

/// Starts a node behind a broken link, and then repairs the link.
async fn start_out_of_reach(cluster: &mut Cluster, at: usize) {
    cluster.network.isolate(&[at]);
    cluster.join(at).await;
    cluster.network.heal();
}

async fn assert_each_side_keeps(cluster: &Cluster, sides: [(usize, &str); 2]) {
    sleep(Duration::from_secs(8)).await;
    for (at, text) in sides {
        assert_eq!(cluster.read(at, "k").await.value, value(text), "at {at}");
    }
    let [(one, _), (other, _)] = sides;
    for (at, of) in [(one, other), (other, one)] {
        assert_eq!(cluster.member(at, of).holds, 0, "{at} has taken {of} in");
    }
}

#[tokio::test(start_paused = true)]
async fn survivor_of_a_missed_recovery_changes_nothing_when_it_returns() {
    let cluster = Cluster::new(3).on_disks(Fsync::Always);
    let mut cluster = cluster.run().await;
    cluster.write(FIRST, "k", "common").await;
    sleep(Duration::from_secs(1)).await;
    cluster.crash(&[BYSTANDER, SECOND]);
    go_on_alone(&cluster, FIRST, "first").await;
    cluster.crash(&[FIRST]);
    cluster.join(SECOND).await;
    go_on_alone(&cluster, SECOND, "second").await;

    start_out_of_reach(&mut cluster, FIRST).await;
    cluster.start(BYSTANDER);
    assert_each_side_keeps(&cluster, [(FIRST, "first"), (SECOND, "second")]).await;
    within(15, "the bystander joins one side", || {
        cluster.is_ready(BYSTANDER)
    })
    .await;
}

/// The dead nodes outlive their survivor. One of them needs a recovery, and two of them have a majority without one.
#[tokio::test(start_paused = true)]
async fn survivor_that_was_declared_dead_changes_nothing() {
    for version in [CLUSTER_EPOCHS, BEFORE_EPOCHS] {
        for (returning, dead) in [
            (&[SECOND][..], &[FIRST, BYSTANDER][..]),
            (&[BYSTANDER, SECOND], &[FIRST]),
        ] {
            let cluster = Cluster::new(3).with(|config| config.cluster.protocol = version);
            let mut cluster = cluster.on_disks(Fsync::Always).run().await;
            cluster.crash(&[BYSTANDER, SECOND]);
            go_on_alone(&cluster, FIRST, "first").await;
            cluster.crash(&[FIRST]);
            for at in returning {
                cluster.start(*at);
            }
            sleep(Duration::from_secs(5)).await;
            cluster.recover(SECOND, dead).await.expect("recovered");
            cluster.write(SECOND, "k", "second").await;
            sleep(Duration::from_secs(1)).await;

            start_out_of_reach(&mut cluster, FIRST).await;
            sleep(Duration::from_secs(8)).await;
            for (at, text) in [(FIRST, "first"), (SECOND, "second")] {
                assert_eq!(cluster.read(at, "k").await.value, value(text), "at {at}");
            }
        }
    }
}

/// The dead nodes outlive their survivor, and no operator repeats the recovery. Whatever they do meanwhile, the start of
/// the survivor undoes none of their writes.
#[tokio::test(start_paused = true)]
async fn survivor_does_not_start_beside_a_majority_that_has_gone_on() {
    // These variants have each pair of circumstances, with and without each other.
    for variant in [0b0000, 0b0111, 0b1011, 0b1101, 0b1110] {
        let [is_held, is_removed, is_replaced, has_moved] =
            [1, 2, 4, 8].map(|bit| variant & bit != 0);
        let version = if is_held {
            BEFORE_EPOCHS
        } else {
            SUPPORTED.newest
        };
        let cluster = Cluster::new(3).with(|config| config.cluster.protocol = version);
        let mut cluster = cluster.on_disks(Fsync::Always).run().await;
        cluster.crash(&[BYSTANDER, SECOND]);
        go_on_alone(&cluster, FIRST, "first").await;
        cluster.crash(&[FIRST]);
        cluster.join(BYSTANDER).await;
        cluster.join(SECOND).await;
        cluster.write(SECOND, "k", "second").await;
        if is_removed {
            cluster.remove(SECOND, FIRST).await;
        }
        if is_replaced {
            let new = cluster.add();
            cluster.machines[new].config.info.name = name(FIRST);
            cluster.join(new).await;
        }
        if has_moved {
            "moved:8081".clone_into(&mut cluster.machines[FIRST].config.info.peer_addr);
        }

        for is_alone in [false, true] {
            if is_alone {
                cluster.crash(&[BYSTANDER, SECOND]);
            }
            cluster.start(FIRST);
            sleep(Duration::from_secs(4)).await;
            let reason = cluster.exit_reason(FIRST);
            assert_eq!(reason, Some(ExitReason::Overtaken), "variant {variant}");
            cluster.crash(&[FIRST]);
        }
        cluster.join(BYSTANDER).await;
        cluster.join(SECOND).await;
        assert_eq!(cluster.read(SECOND, "k").await.value, value("second"));
        cluster.crash(&[BYSTANDER, SECOND]);
    }
}

/// The survivor cannot count their majority, because it cannot call a moved node.
#[tokio::test(start_paused = true)]
async fn survivor_does_not_start_beside_a_leader_of_the_dead_nodes() {
    let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
    cluster.crash(&[BYSTANDER, SECOND]);
    go_on_alone(&cluster, FIRST, "first").await;
    cluster.crash(&[FIRST]);
    "moved:8081".clone_into(&mut cluster.machines[BYSTANDER].config.info.peer_addr);
    cluster.join(BYSTANDER).await;
    cluster.join(SECOND).await;
    cluster.write(SECOND, "k", "second").await;

    cluster.start(FIRST);
    sleep(Duration::from_secs(4)).await;
    assert_eq!(cluster.exit_reason(FIRST), Some(ExitReason::Overtaken));
    assert_eq!(cluster.read(SECOND, "k").await.value, value("second"));
}

#[tokio::test(start_paused = true)]
async fn dead_nodes_with_a_leader_find_a_moved_survivor_among_their_seeds() {
    let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
    cluster.crash(&[FIRST, BYSTANDER, SECOND]);
    let moved = "moved:8081".to_owned();
    let config = &mut cluster.machines[FIRST].config;
    (config.info.peer_addr, config.seeds) = (moved.clone(), vec![moved.clone()]);
    cluster.join(FIRST).await;
    go_on_alone(&cluster, FIRST, "first").await;
    cluster.network.isolate(&[FIRST]);
    for at in [BYSTANDER, SECOND] {
        cluster.machines[at].config.seeds[FIRST].clone_from(&moved);
        cluster.join(at).await;
    }
    cluster.write(SECOND, "k", "second").await;
    sleep(Duration::from_secs(5)).await;

    cluster.network.heal();
    sleep(Duration::from_secs(8)).await;
    assert_eq!(cluster.read(SECOND, "k").await.value, value("first"));
}

/// One dead node alone serves nothing, and removed nodes keep their replicas.
#[tokio::test(start_paused = true)]
async fn survivor_starts_if_it_would_replace_no_running_majority() {
    for are_removed in [false, true] {
        let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
        cluster.crash(&[BYSTANDER, SECOND]);
        go_on_alone(&cluster, FIRST, "first").await;
        if are_removed {
            cluster.remove(FIRST, BYSTANDER).await;
            cluster.remove(FIRST, SECOND).await;
            let have_departed = || cluster.status(FIRST).departing.is_empty();
            within(30, "the nodes have departed", have_departed).await;
        }
        cluster.crash(&[FIRST]);
        cluster.join(SECOND).await;
        if are_removed {
            cluster.join(BYSTANDER).await;
        }
        cluster.join(FIRST).await;
        assert_eq!(cluster.read(FIRST, "k").await.value, value("first"));
    }
}

/// The members group has kept its majority, and only the shard was recovered.
#[tokio::test(start_paused = true)]
async fn survivor_of_a_shard_does_not_start_beside_its_old_majority() {
    let mut cluster = Cluster::new(5).on_disks(Fsync::Always).run().await;
    let holders: Vec<_> = (0..5)
        .filter(|at| cluster.node(*at).should_hold(SHARD))
        .collect();
    let (survivor, dead) = (holders[0], &holders[1..]);
    cluster.crash(dead);
    sleep(Duration::from_secs(3)).await;
    let recovered = cluster.recover(survivor, dead).await;
    assert_eq!(recovered.map(|groups| groups.len()), Ok(1));
    cluster.write(survivor, "k", "first").await;
    sleep(Duration::from_secs(1)).await;
    let others: Vec<_> = (0..5).filter(|at| !dead.contains(at)).collect();
    cluster.crash(&others);
    for at in dead {
        cluster.join(*at).await;
    }
    cluster.write(dead[0], "k", "second").await;

    cluster.start(survivor);
    sleep(Duration::from_secs(4)).await;
    assert_eq!(cluster.exit_reason(survivor), Some(ExitReason::Overtaken));
    assert_eq!(cluster.read(dead[0], "k").await.value, value("second"));
}

#[tokio::test(start_paused = true)]
async fn both_sides_of_a_broken_network_keep_their_writes() {
    for version in [CLUSTER_EPOCHS, BEFORE_EPOCHS] {
        let cluster = Cluster::new(3).with(|config| config.cluster.protocol = version);
        let mut cluster = cluster.run().await;
        cluster.write(FIRST, "k", "common").await;
        sleep(Duration::from_secs(1)).await;
        cluster.crash(&[BYSTANDER]);
        cluster.network.isolate(&[SECOND]);
        go_on_alone(&cluster, FIRST, "first").await;
        go_on_alone(&cluster, SECOND, "second").await;

        cluster.network.heal();
        assert_each_side_keeps(&cluster, [(FIRST, "first"), (SECOND, "second")]).await;
    }
}

/// The dead nodes start first, and elect a leader of the members group. All replicas of the shard abstain. The survivor
/// cannot call that leader, and is so far away that its summaries arrive long before its map.
#[tokio::test(start_paused = true)]
async fn dead_nodes_begin_no_recovery_of_their_own() {
    let mut cluster = Cluster::new(3).on_disks(Fsync::EverySecond).run().await;
    cluster.write(FIRST, "k", "common").await;
    sleep(Duration::from_secs(2)).await;
    cluster.crash(&[FIRST, BYSTANDER]);
    go_on_alone(&cluster, SECOND, "kept").await;
    sleep(Duration::from_secs(2)).await;
    cluster.crash(&[SECOND]);
    cluster.start(FIRST);
    cluster.start(BYSTANDER);
    sleep(Duration::from_secs(5)).await;

    cluster.network.move_away(SECOND);
    cluster.network.block_calls_from(SECOND);
    cluster.start(SECOND);
    sleep(Duration::from_secs(8)).await;

    // A leader that is so far away could not keep a majority.
    cluster.crash(&[SECOND]);
    cluster.network.move_back();
    cluster.network.heal();
    let cluster = cluster.run().await;
    assert_eq!(cluster.read(FIRST, "k").await.value, value("kept"));
}

/// The dead nodes learn of their removal while they run, or at a start. They do not know the address of a moved survivor.
#[tokio::test(start_paused = true)]
async fn removed_nodes_do_not_start_while_the_recovered_cluster_is_down() {
    for (restarts, has_moved) in [(false, false), (true, false), (true, true)] {
        let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
        cluster.network.isolate(&[FIRST]);
        if has_moved {
            cluster.crash(&[FIRST]);
            "moved:8081".clone_into(&mut cluster.machines[FIRST].config.info.peer_addr);
            cluster.join(FIRST).await;
        }
        go_on_alone(&cluster, FIRST, "first").await;
        cluster.remove(FIRST, BYSTANDER).await;
        cluster.remove(FIRST, SECOND).await;
        within(30, "the nodes have departed", || {
            cluster.status(FIRST).departing.is_empty()
        })
        .await;
        if restarts {
            cluster.crash(&[BYSTANDER, SECOND]);
        }
        cluster.network.heal();
        cluster.start_all();
        for at in [BYSTANDER, SECOND] {
            within(20, "the node exits", || cluster.exit_reason(at).is_some()).await;
            cluster.stop(at).await;
        }

        cluster.network.isolate(&[FIRST]);
        cluster.start_all();
        sleep(Duration::from_secs(4)).await;
        for at in [BYSTANDER, SECOND] {
            assert_eq!(cluster.exit_reason(at), Some(ExitReason::Removed));
            assert!(cluster.node(at).router().is_none());
        }
    }
}

/// The founders have left, but old copies of their directories still have a majority.
#[tokio::test(start_paused = true)]
async fn old_copies_of_former_members_change_nothing() {
    for starts_apart in [false, true] {
        let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
        let former = [BYSTANDER, SECOND];
        let copies = former.map(|at| cluster.copy(at));
        for at in copies {
            cluster.disk(at).restart_process();
        }
        for at in former {
            cluster.remove(FIRST, at).await;
            within(20, "the node exits", || cluster.exit_reason(at).is_some()).await;
            cluster.crash(&[at]);
        }
        within(30, "the nodes have departed", || {
            cluster.status(FIRST).departing.is_empty()
        })
        .await;
        cluster.write(FIRST, "k", "first").await;

        if starts_apart {
            cluster.network.isolate(&[FIRST]);
            // Each election raises their term.
            for _ in 0..4 {
                for at in copies {
                    cluster.join(at).await;
                }
                cluster.write(copies[0], "k", "second").await;
                cluster.crash(&copies);
            }
        }
        for at in copies {
            cluster.start(at);
        }
        sleep(Duration::from_secs(5)).await;
        assert_eq!(cluster.node(copies[0]).router().is_some(), starts_apart);
        cluster.network.heal();
        sleep(Duration::from_secs(5)).await;
        assert_eq!(cluster.read(FIRST, "k").await.value, value("first"));
    }
}

/// Only the shard is recovered, so its dead nodes learn of that from the log of the members group.
#[tokio::test(start_paused = true)]
async fn recovery_of_a_shard_alone_leaves_checkpoints() {
    let (mut cluster, _, dead) = recover_a_shard_alone(Fsync::EverySecond).await;
    let dead = &dead;
    cluster.network.isolate(dead);
    for at in dead {
        cluster.join(*at).await;
    }
    cluster.network.heal();
    let has_checkpoint = |at: &usize| cluster.disk(*at).open("checkpoints/1/FORMAT").is_ok();
    within(30, "both keep a checkpoint", || {
        dead.iter().all(has_checkpoint)
    })
    .await;
}

/// The survivor of an automatic recovery has the longest log of all. Checkpoints would only fill the disks.
#[tokio::test(start_paused = true)]
async fn power_cuts_under_lazy_syncs_leave_no_checkpoint() {
    let all = [FIRST, BYSTANDER, SECOND];
    let mut cluster = Cluster::new(3).on_disks(Fsync::EverySecond).run().await;
    let epoch = |cluster: &Cluster, at| cluster.node(at).replica(SHARD, |status, _| status.epoch);
    for text in ["first", "second"] {
        cluster.write(FIRST, "k", text).await;
        sleep(Duration::from_secs(2)).await;
        let before = epoch(&cluster, FIRST);
        cluster.crash(&all);
        cluster = cluster.run().await;
        within(20, "all replicas are replaced", || {
            all.iter().all(|at| epoch(&cluster, *at) > before)
        })
        .await;
        assert_eq!(cluster.read(FIRST, "k").await.value, value(text));
    }
    for at in all {
        assert!(cluster.disk(at).open("checkpoints/1/FORMAT").is_err());
    }
}

/// The commit of the recovery is the last change of the members group, which has no leader after the power cut.
#[tokio::test(start_paused = true)]
async fn survivor_tells_of_its_recovery_right_after_a_power_cut() {
    let (mut cluster, survivor, dead) = recover_a_shard_alone(Fsync::Always).await;
    let recovered = cluster.node(survivor).stored_epoch(SHARD);
    let running: Vec<_> = (0..5).filter(|at| !dead.contains(at)).collect();
    cluster.crash(&running);
    cluster.join(survivor).await;
    assert_eq!(cluster.node(survivor).stored_epoch(SHARD), recovered);
    for at in &dead {
        cluster.join(*at).await;
    }
    sleep(Duration::from_secs(5)).await;
    for at in dead {
        let read = cluster.try_read(at, "k", 5).await;
        assert!(!read.is_ok_and(|read| read.is_some_and(|it| it.value == value("common"))));
    }
}

/// The survivor reaches no voter of the members group, so it fetches the map of its recovery. Then all nodes crash, and
/// only the survivor and its dead node return.
#[tokio::test(start_paused = true)]
async fn survivor_that_is_cut_off_from_the_leader_remembers_its_recovery() {
    let cluster = Cluster::new(8).with_shards(1, 2);
    let mut cluster = cluster.on_disks(Fsync::Always).run().await;
    let (holders, others): (Vec<_>, Vec<_>) =
        (0..8).partition(|at| cluster.node(*at).should_hold(SHARD));
    let (survivor, dead) = (holders[0], holders[1]);
    let map = cluster.node(survivor).map().expect("a member");
    let votes =
        |at| (map.members_placement().voters).contains(&NodeId(cluster.member(at, at).node));
    let bridge = *others.iter().find(|at| !votes(**at)).expect("a learner");
    cluster.write(survivor, "k", "common").await;
    cluster.crash(&[dead]);
    let network = &cluster.network;
    network.isolate_with_bridge(&[survivor], Some(bridge));
    sleep(Duration::from_secs(3)).await;
    cluster.recover(bridge, &[dead]).await.expect("recovered");
    cluster.write(bridge, "k", "recovered").await;
    let replicated = cluster.node(survivor).stored_epoch(SHARD);
    assert_eq!(replicated, Some(Epoch::FIRST));

    cluster.crash(&[&others[..], &[survivor]].concat());
    cluster.network.heal();
    cluster.join(survivor).await;
    let all_others = [&others[..], &[dead]].concat();
    let recovered = cluster.recover(survivor, &all_others).await;
    recovered.expect("recovered again");
    let map = cluster.node(survivor).map().expect("a member");
    assert!(map.shard_epoch(SHARD) > Epoch::FIRST);
    cluster.join(dead).await;
    assert_eq!(cluster.read(dead, "k").await.value, value("recovered"));
}

/// The added node knows of the recovery, but has no majority. The dead nodes do not know it.
#[tokio::test(start_paused = true)]
async fn survivor_does_not_start_beside_a_majority_and_its_own_new_node() {
    let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
    cluster.crash(&[BYSTANDER, SECOND]);
    go_on_alone(&cluster, FIRST, "first").await;
    let added = cluster.add();
    cluster.join(added).await;
    within(20, "the new node votes", || {
        let groups = cluster.status(FIRST).groups;
        groups
            .iter()
            .all(|it| it.voters.iter().all(|set| set.len() == 2))
    })
    .await;
    cluster.crash(&[FIRST]);
    cluster.join(BYSTANDER).await;
    cluster.join(SECOND).await;
    cluster.write(SECOND, "k", "second").await;

    cluster.start(FIRST);
    sleep(Duration::from_secs(4)).await;
    assert_eq!(cluster.exit_reason(FIRST), Some(ExitReason::Overtaken));
    assert_eq!(cluster.read(SECOND, "k").await.value, value("second"));
}

/// The survivor has missed a later recovery, which one node without a majority knows.
#[tokio::test(start_paused = true)]
async fn outdated_survivor_does_not_start_beside_a_majority() {
    let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
    cluster.crash(&[BYSTANDER, SECOND]);
    go_on_alone(&cluster, FIRST, "first").await;
    let added = [cluster.add(), cluster.add()];
    for at in added {
        cluster.join(at).await;
    }
    sleep(Duration::from_secs(2 * DEAD_AFTER_SECONDS)).await;
    cluster.crash(&[FIRST]);
    sleep(Duration::from_secs(3)).await;
    let recovered = cluster.recover(added[0], &[FIRST, BYSTANDER, SECOND]).await;
    assert_eq!(recovered, Ok(Vec::new()));
    sleep(Duration::from_secs(2)).await;
    cluster.crash(&added[1..]);
    sleep(Duration::from_secs(3)).await;
    cluster.join(BYSTANDER).await;
    cluster.join(SECOND).await;
    cluster.write(SECOND, "k", "second").await;

    cluster.start(FIRST);
    sleep(Duration::from_secs(4)).await;
    assert_eq!(cluster.exit_reason(FIRST), Some(ExitReason::Overtaken));
}

/// Recovers the shard of five nodes, and then changes its key. Returns the survivor and the dead nodes.
async fn recover_a_shard_alone(fsync: Fsync) -> (Cluster, usize, Vec<usize>) {
    let mut cluster = Cluster::new(5).on_disks(fsync).run().await;
    let mut dead: Vec<_> = (0..5)
        .filter(|at| cluster.node(*at).should_hold(SHARD))
        .collect();
    let survivor = dead.remove(0);
    cluster.write(survivor, "k", "common").await;
    sleep(Duration::from_secs(2)).await;
    cluster.crash(&dead);
    sleep(Duration::from_secs(3)).await;
    cluster.recover(survivor, &dead).await.expect("recovered");
    cluster.write(survivor, "k", "recovered").await;
    (cluster, survivor, dead)
}
