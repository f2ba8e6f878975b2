//! Nodes at new addresses, and copies of directories.

use trandb_common::wire::cluster::MemberState;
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
