//! The nodes that a recovery has left out. They never mix their data with the successor's, and lose none of it.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::sleep;
use trandb_cluster::node::{ExitReason, Inheritance};
use trandb_common::wire::cluster::MemberState;
use trandb_database::protocol::{CLUSTER_EPOCHS, SUCCESSORS};
use trandb_storage::{Fsync, disk::SimulatedDisk};

use super::cluster::{Cluster, SHARD, key, name, open_directory, read_rows, throughout, within};

pub(super) const SURVIVOR: usize = 0;
pub(super) const OLD: [usize; 2] = [1, 2];

/// Recovers the survivor behind a broken link. The old nodes keep running, and each side writes its name.
pub(super) async fn split(cluster: Cluster) -> Cluster {
    let cluster = cluster.run().await;
    cluster.network.isolate(&[SURVIVOR]);
    cluster.recover(SURVIVOR, &OLD).await.expect("recovered");
    cluster.write(SURVIVOR, "k", "successor").await;
    cluster.write(OLD[0], "k", "old").await;
    sleep(Duration::from_secs(2)).await;
    cluster
}

fn on_disks() -> Cluster {
    Cluster::new(3).on_disks(Fsync::Always)
}

/// Fails unless the old nodes rejoin, and keep their write in a checkpoint.
async fn assert_rejoin(cluster: &mut Cluster) {
    cluster.rejoin(&OLD).await;
    cluster.settle().await;
    for at in OLD {
        cluster.assert_serves(at, "successor").await;
        assert_eq!(cluster.set_aside(at), [(key("k"), "old".to_owned())].into());
    }
}

#[tokio::test(start_paused = true)]
async fn old_nodes_rejoin_with_their_writes_in_a_checkpoint() {
    for (version, restarts) in [
        (CLUSTER_EPOCHS, false),
        (SUCCESSORS, false),
        (SUCCESSORS, true),
    ] {
        let mut cluster = split(on_disks().with(|it| it.cluster.protocol = version)).await;
        assert_eq!(cluster.member(SURVIVOR, 1).state, MemberState::Dead);
        if restarts {
            cluster.crash(&OLD);
        }
        cluster.network.heal();
        assert_rejoin(&mut cluster).await;

        sleep(Duration::from_secs(5)).await;
        let listed = cluster.status(SURVIVOR).report().checkpoints.into_iter();
        let listed: BTreeSet<_> = listed.map(|it| (it.member, it.path)).collect();
        assert_eq!(
            listed,
            OLD.map(|at| (name(at), "simulated/checkpoints/1".to_owned()))
                .into()
        );
        assert_eq!(cluster.problems(SURVIVOR), [""; 0]);
        cluster.crash(&[0, 1, 2]);
        let cluster = cluster.run().await;
        assert_eq!(cluster.checkpoints(1).len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn checkpoint_tells_which_keys_the_successor_has_had() {
    let mut cluster = on_disks().run().await;
    cluster.write(SURVIVOR, "shared", "v").await;
    cluster.network.isolate(&[SURVIVOR]);
    cluster.write(OLD[0], "lost", "v").await;
    cluster.recover(SURVIVOR, &OLD).await.expect("recovered");
    cluster.write(SURVIVOR, "later", "v").await;
    cluster.network.heal();
    cluster.rejoin(&OLD).await;
    for at in OLD {
        let (directory, options) = open_directory(cluster.checkpoints(at).remove(0));
        let inherited = Inheritance::read(&directory, &options).expect("a checkpoint");
        assert_eq!(inherited.shards, [SHARD].into());
        assert_eq!(inherited.keys, [key("shared")].into());
    }
}

#[tokio::test(start_paused = true)]
async fn old_nodes_in_memory_rejoin() {
    let mut cluster = split(Cluster::new(3)).await;
    cluster.network.heal();
    cluster.rejoin(&OLD).await;
    cluster.settle().await;
    cluster.assert_serves(1, "successor").await;
}

/// Its flags would let it found a cluster alone, and name no node of the successor.
#[tokio::test(start_paused = true)]
async fn node_that_has_yielded_waits_for_the_successor() {
    let mut cluster = split(on_disks()).await;
    cluster.crash(&[2]);
    cluster.network.heal();
    assert_eq!(cluster.await_exit(1).await, ExitReason::Rejoin);
    cluster.crash(&[SURVIVOR]);
    let config = &mut cluster.machines[1].config;
    (config.seeds, config.bootstrap_expect) = (Vec::new(), 1);
    for _ in 0..2 {
        cluster.crash(&[1]);
        cluster.start(1);
        throughout(5, "it waits", || cluster.node(1).status().is_none()).await;
    }
    cluster.start(SURVIVOR);
    within(20, "it is ready", || cluster.is_ready(1)).await;
    cluster.assert_serves(1, "successor").await;
    assert_eq!(cluster.checkpoints(1).len(), 1);
}

/// One node is removed, and a new node has the name of the other one.
#[tokio::test(start_paused = true)]
async fn old_nodes_without_a_place_exit_at_every_start_and_keep_their_files() {
    for restarts in [false, true] {
        let mut cluster = split(on_disks()).await;
        cluster.remove(SURVIVOR, 1).await;
        let new = cluster.add();
        let config = &mut cluster.machines[new].config;
        config.info.name = name(2);
        config.seeds.truncate(1);
        cluster.network.isolate(&OLD);
        cluster.join(new).await;
        if restarts {
            cluster.crash(&OLD);
        }
        cluster.network.heal();
        cluster.start_all();
        let owner = cluster.status(new).me.node;
        assert_eq!(cluster.await_exit(1).await, ExitReason::Removed);
        assert_eq!(cluster.await_exit(2).await, ExitReason::Superseded(owner));

        cluster.crash(&[SURVIVOR, 1, 2, new]);
        for at in OLD {
            cluster.start(at);
        }
        for at in OLD {
            assert_ne!(cluster.await_exit(at).await, ExitReason::Rejoin);
            assert!(cluster.node(at).router().is_none());
            cluster.crash(&[at]);
            let rows = read_rows(cluster.disk(at).duplicate());
            assert_eq!(rows, [(key("k"), "old".to_owned())].into());
        }
    }
}

/// The node has joined while the survivor was down, so the successor knows nothing of it.
#[tokio::test(start_paused = true)]
async fn member_that_the_survivor_has_missed_keeps_its_newer_writes() {
    let mut cluster = on_disks().with_shards(1, 5).run().await;
    cluster.write(SURVIVOR, "k", "common").await;
    sleep(Duration::from_secs(1)).await;
    cluster.crash(&[SURVIVOR]);
    let missed = cluster.add();
    cluster.machines[missed].disk = Some(SimulatedDisk::new(1));
    cluster.start(missed);
    sleep(Duration::from_secs(20)).await;
    cluster.write(missed, "k", "newer").await;
    sleep(Duration::from_secs(1)).await;
    cluster.crash(&[1, 2, missed]);
    cluster.join(SURVIVOR).await;
    cluster.recover(SURVIVOR, &OLD).await.expect("recovered");

    cluster.rejoin(&[missed]).await;
    within(20, "it is ready", || cluster.is_ready(missed)).await;
    cluster.assert_serves(missed, "common").await;
    let rows = cluster.set_aside(missed);
    assert_eq!(rows, [(key("k"), "newer".to_owned())].into());
}

/// Two of five members are the majority of the shard.
#[tokio::test(start_paused = true)]
async fn minority_that_starts_first_serves_nothing_and_stops_no_survivor() {
    let mut cluster = Cluster::new(5).on_disks(Fsync::Always).run().await;
    let holders = (0..5).filter(|at| cluster.node(*at).should_hold(SHARD));
    let old: Vec<_> = holders.take(2).collect();
    let survivors: Vec<_> = (0..5).filter(|at| !old.contains(at)).collect();
    cluster.write(survivors[0], "k", "old").await;
    sleep(Duration::from_secs(1)).await;
    cluster.crash(&old);
    cluster
        .recover(survivors[0], &old)
        .await
        .expect("recovered");
    cluster.write(survivors[0], "k", "successor").await;
    cluster.crash(&survivors);

    for at in &old {
        cluster.start(*at);
    }
    sleep(Duration::from_secs(10)).await;
    for at in &old {
        cluster.assert_serves_nothing(*at).await;
    }
    cluster.start_all();
    cluster.rejoin(&old).await;
    cluster.settle().await;
    cluster.assert_serves(old[0], "successor").await;
}

#[tokio::test(start_paused = true)]
async fn survivor_beside_the_running_old_cluster_exits_and_starts_once_that_has_stopped() {
    // The old cluster may have given up the survivor.
    for is_removed in [false, true] {
        let mut cluster = split(on_disks()).await;
        let (ours, theirs) = (cluster.id(SURVIVOR), cluster.id(1));
        cluster.crash(&[0, 1, 2]);
        cluster.network.heal();
        for at in OLD {
            cluster.start(at);
        }
        cluster.settle().await;
        if is_removed {
            cluster.remove(1, SURVIVOR).await;
        }

        cluster.start(SURVIVOR);
        let reason = cluster.await_exit(SURVIVOR).await;
        assert_eq!(reason, ExitReason::OtherCluster { ours, theirs });
        throughout(5, "the old nodes go on", || {
            OLD.iter().all(|at| cluster.exit_reason(*at).is_none())
        })
        .await;
        cluster.assert_serves(1, "old").await;

        cluster.crash(&[0, 1, 2]);
        cluster.join(SURVIVOR).await;
        assert_rejoin(&mut cluster).await;
    }
}

/// A silent seed draws each start out, so that the starts overlap at every stage.
#[tokio::test(start_paused = true)]
async fn one_side_goes_on_if_both_start_together() {
    for lead_ms in (-5_000_i64..=2_000).step_by(500) {
        println!("the survivor leads by {lead_ms} ms");
        let mut cluster = split(on_disks()).await;
        cluster.crash(&[0, 1, 2]);
        let _silent = cluster.network.plug(3, "silent:8081");
        cluster = cluster.with(|config| config.seeds.push("silent:8081".to_owned()));
        cluster.network.heal();
        let first: &[usize] = if lead_ms > 0 { &[SURVIVOR] } else { &OLD };
        for at in first {
            cluster.start(*at);
        }
        sleep(Duration::from_millis(lead_ms.unsigned_abs())).await;
        cluster.start_all();
        sleep(Duration::from_secs(15)).await;

        if cluster.exit_reason(SURVIVOR).is_some() {
            assert_eq!(OLD.map(|at| cluster.exit_reason(at)), [None; 2]);
            cluster.assert_serves(1, "old").await;
        } else {
            assert_rejoin(&mut cluster).await;
        }
        cluster.crash(&[0, 1, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn siblings_never_mix_and_report_each_other() {
    let mut cluster = split(on_disks()).await;
    cluster.crash(&[2]);
    cluster.recover(1, &[SURVIVOR, 2]).await.expect("recovered");
    cluster.network.heal();
    for restarts in [false, true] {
        if restarts {
            cluster.crash(&[SURVIVOR]);
            cluster.join(SURVIVOR).await;
        }
        let reports = |at| {
            cluster
                .problems(at)
                .iter()
                .any(|it| it.ends_with("other_cluster"))
        };
        within(20, "both report it", || reports(0) && reports(1)).await;
        sleep(Duration::from_secs(10)).await;
        for (at, text) in [(SURVIVOR, "successor"), (1, "old")] {
            assert_eq!(cluster.exit_reason(at), None);
            cluster.assert_serves(at, text).await;
        }
    }
}

/// The second recovery names only the node that has died since the first one.
#[tokio::test(start_paused = true)]
async fn nodes_that_have_missed_one_or_two_recoveries_rejoin() {
    let mut cluster = split(on_disks()).await;
    cluster.crash(&[2]);
    cluster.network.heal();
    cluster.rejoin(&[1]).await;
    within(20, "it is ready", || cluster.is_ready(1)).await;
    cluster.crash(&[1]);
    let recovered = cluster.recover(SURVIVOR, &[1]).await;
    assert_eq!(recovered.map(|groups| groups.len()), Ok(2));

    cluster.rejoin(&OLD).await;
    cluster.settle().await;
    cluster.assert_serves(2, "successor").await;
    assert_eq!(OLD.map(|at| cluster.checkpoints(at).len()), [2, 1]);
}
