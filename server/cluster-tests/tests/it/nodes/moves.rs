//! Nodes at new addresses, and copies of directories.

use std::time::Duration;

use tokio::time::sleep;
use trandb_common::wire::cluster::MemberState;
use trandb_database::protocol::{CLUSTER_EPOCHS, ProtocolVersion, SUCCESSORS};
use trandb_storage::Fsync;

use super::cluster::{Cluster, throughout, value, within};
use trandb_cluster::node::ExitReason;

#[tokio::test(start_paused = true)]
async fn node_keeps_its_identity_at_any_address() {
    let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
    // Another address for clients, two moves, a restart, and the way back.
    for peer_addr in ["n3:8081", "a:8081", "b:8081", "b:8081", "n3:8081"] {
        cluster.crash(&[2]);
        let info = &mut cluster.machines[2].config.info;
        info.peer_addr = peer_addr.to_owned();
        info.client_addr.insert(0, 'x');
        let expected = (3, info.client_addr.clone(), peer_addr.to_owned());

        cluster.start(2);
        within(10, peer_addr, || {
            let member = cluster.member(0, 2);
            cluster.is_ready(2) && (member.node, member.address, member.peer_address) == expected
        })
        .await;
        assert_eq!(cluster.exit_reason(2), None);
    }
}

#[tokio::test(start_paused = true)]
async fn refused_copy_leaves_its_original_alone() {
    let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
    cluster.crash(&[2]);
    let copy = cluster.copy(2);
    cluster.machines[copy].config.info.peer_addr = "copy:8081".to_owned();
    cluster.join(2).await;
    cluster.settle().await;

    cluster.start(copy);
    within(5, "the copy ends", || cluster.exit_reason(copy).is_some()).await;
    assert_eq!(cluster.exit_reason(copy), Some(ExitReason::Copy));
    cluster.stop(copy).await;
    throughout(2, "the original is up", || {
        let member = cluster.member(0, 2);
        member.state == MemberState::Up && member.peer_address == "n3:8081"
    })
    .await;
}

/// The copy of n3 never starts, so the map of the copies keeps the address of its original. That address is only in
/// the last entry of their logs.
#[tokio::test(start_paused = true)]
async fn copied_cluster_never_calls_its_original() {
    let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
    cluster.write(0, "k", "kept").await;
    cluster.crash(&[2]);
    let mut originals = cluster.machines[0].config.seeds.clone();
    originals.push("moved:8081".to_owned());
    cluster.machines[2].config.info.peer_addr = originals[3].clone();
    cluster.start(2);
    within(10, "n3 has moved", || {
        (0..2).all(|at| cluster.member(at, 2).peer_address == originals[3])
    })
    .await;
    cluster.crash(&[0, 1, 2]);
    let seeds = ["a:8081", "b:8081", "c:8081"].map(str::to_owned);
    let copies = [0, 1].map(|original| {
        let copy = cluster.copy(original);
        let config = &mut cluster.machines[copy].config;
        (config.info.peer_addr, config.seeds) = (seeds[original].clone(), seeds.to_vec());
        copy
    });

    for _ in 0..2 {
        cluster.start(copies[0]);
        cluster.join(copies[1]).await;
        within(10, "the copies are ready", || {
            copies.iter().all(|copy| cluster.is_ready(*copy))
        })
        .await;
        assert_eq!(cluster.read(copies[0], "k").await.value, value("kept"));
        throughout(3, "no original is called", || {
            let is_called = |addr: &String| {
                let mut copies = copies.iter();
                copies.any(|copy| cluster.network.has_dialed(*copy, addr))
            };
            !originals.iter().any(is_called)
        })
        .await;
        cluster.crash(&copies);
    }
}

/// Starts a cluster, and copies of its first `count` nodes at other addresses, as the machines from 3 on.
async fn with_copies(count: usize, version: ProtocolVersion) -> Cluster {
    let cluster = Cluster::new(3).with(|config| config.cluster.protocol = version);
    let mut cluster = cluster.on_disks(Fsync::Always).run().await;
    cluster.write(0, "k", "common").await;
    sleep(Duration::from_secs(1)).await;
    let seeds: Vec<_> = (0..count).map(|it| format!("copy{it}:8081")).collect();
    for original in 0..count {
        let copy = cluster.copy(original);
        cluster.disk(copy).restart_process();
        let config = &mut cluster.machines[copy].config;
        (config.info.peer_addr, config.seeds) = (seeds[original].clone(), seeds.clone());
        cluster.join(copy).await;
    }
    cluster.write(0, "k", "original").await;
    cluster
}

/// Starts a new node whose seeds are those of the copies.
fn add_to_copies(cluster: &mut Cluster) -> usize {
    let new = cluster.add();
    cluster.machines[new].config.seeds = cluster.machines[3].config.seeds.clone();
    cluster.start(new);
    new
}

async fn assert_original_is_unharmed(cluster: &Cluster) {
    sleep(Duration::from_secs(20)).await;
    for at in 0..3 {
        assert_eq!(cluster.exit_reason(at), None);
        cluster.assert_serves(at, "original").await;
        let addr = &cluster.machines[at].config.info.peer_addr;
        let mut copies = 3..cluster.machines.len();
        assert_eq!(
            copies.find(|it| cluster.network.has_dialed(*it, addr)),
            None
        );
    }
}

/// One copy needs a recovery, and two have a majority without one.
#[tokio::test(start_paused = true)]
async fn nodes_that_join_a_copy_never_call_its_original() {
    for (count, version) in [(1, CLUSTER_EPOCHS), (1, SUCCESSORS), (2, SUCCESSORS)] {
        let mut cluster = with_copies(count, version).await;
        if count == 1 {
            cluster.recover(3, &[1, 2]).await.expect("recovered");
        }
        cluster.write(3, "k", "copy").await;
        let new = add_to_copies(&mut cluster);
        within(20, "the new node is ready", || cluster.is_ready(new)).await;
        assert_original_is_unharmed(&cluster).await;
        cluster.assert_serves(new, "copy").await;
    }
}

/// The map of that version has no place for the addresses that the copy has left behind.
#[tokio::test(start_paused = true)]
async fn copy_at_a_held_version_adds_no_node_while_it_lists_an_original() {
    let mut cluster = with_copies(2, CLUSTER_EPOCHS).await;
    cluster.write(3, "k", "copy").await;
    let new = add_to_copies(&mut cluster);
    assert_original_is_unharmed(&cluster).await;
    assert_eq!(cluster.node(new).status(), None);
}

/// An operator has given the original a seed of the rehearsal.
#[tokio::test(start_paused = true)]
async fn running_original_does_not_yield_to_a_recovered_copy_among_its_seeds() {
    let mut cluster = with_copies(1, SUCCESSORS).await;
    cluster.stop(1).await;
    cluster.machines[1]
        .config
        .seeds
        .push("copy0:8081".to_owned());
    cluster.join(1).await;
    cluster.recover(3, &[1, 2]).await.expect("recovered");
    assert_original_is_unharmed(&cluster).await;

    cluster.stop(1).await;
    cluster.join(1).await;
    assert_original_is_unharmed(&cluster).await;
}

/// The only seed of the copy is its own address, which its map lists for another node.
#[tokio::test(start_paused = true)]
async fn copy_at_the_address_of_a_dead_member_calls_no_original() {
    let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
    cluster.crash(&[0, 2]);
    let copy = cluster.copy(0);
    let addr = cluster.machines[2].config.info.peer_addr.clone();
    let config = &mut cluster.machines[copy].config;
    (config.info.peer_addr, config.seeds) = (addr.clone(), vec![addr]);
    cluster.join(copy).await;
    sleep(Duration::from_secs(10)).await;
    assert!(!cluster.network.has_dialed(copy, "n2:8081"));
}

/// The founders have left, but old copies of their directories still have a majority.
#[tokio::test(start_paused = true)]
async fn old_copies_of_former_members_change_nothing() {
    for starts_apart in [false, true] {
        let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
        let former = [1, 2];
        let copies = former.map(|at| cluster.copy(at));
        for at in copies {
            cluster.disk(at).restart_process();
        }
        for at in former {
            cluster.remove(0, at).await;
            within(20, "the node exits", || cluster.exit_reason(at).is_some()).await;
            cluster.crash(&[at]);
        }
        within(30, "the nodes have departed", || {
            cluster.status(0).departing.is_empty()
        })
        .await;
        cluster.write(0, "k", "first").await;

        if starts_apart {
            cluster.network.isolate(&[0]);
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
        cluster.assert_serves(0, "first").await;
    }
}
