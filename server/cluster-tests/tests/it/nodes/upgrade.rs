//! The version of the protocol: when it rises, and what nodes do before.

use std::time::Duration;

use tokio::time::sleep;
use trandb_cluster::node::ExitReason;
use trandb_database::protocol::{ProtocolVersion, SUPPORTED};
use trandb_storage::Fsync;

use super::cluster::{BEFORE_EPOCHS, Cluster, SHARD, throughout, value, within};

const PREVIOUS: ProtocolVersion = SUPPORTED.oldest;

fn at_version(cluster: Cluster, version: ProtocolVersion) -> Cluster {
    cluster.with(|config| config.cluster.protocol = version)
}

async fn restart_offering(cluster: &mut Cluster, at: usize, version: ProtocolVersion) {
    cluster.stop(at).await;
    cluster.machines[at].config.cluster.protocol = version;
    cluster.join(at).await;
}

async fn assert_stays(cluster: &Cluster, version: ProtocolVersion) {
    assert_stays_at(cluster, 0, version).await;
}

async fn assert_stays_at(cluster: &Cluster, at: usize, version: ProtocolVersion) {
    throughout(4, "the version stays", || {
        cluster.status(at).protocol == version
    })
    .await;
}

async fn assert_rises(cluster: &Cluster, version: ProtocolVersion) {
    within(15, "the version rises", || {
        cluster.status(0).protocol == version
    })
    .await;
}

/// The last node is the leader of the members group, a follower, or down.
#[tokio::test(start_paused = true)]
async fn version_waits_for_the_last_member() {
    for (last, is_down) in [(0, false), (2, false), (2, true)] {
        let cluster = Cluster::new(3).on_disks(Fsync::Always);
        let mut cluster = at_version(cluster, PREVIOUS);
        for at in (0..3).filter(|at| *at != last) {
            cluster.machines[at].config.cluster.protocol = SUPPORTED.newest;
        }
        // The first founder gives the cluster its version.
        cluster.machines[0].config.cluster.protocol = PREVIOUS;
        let mut cluster = cluster.run().await;
        if last != 0 {
            restart_offering(&mut cluster, 0, SUPPORTED.newest).await;
        }
        if is_down {
            cluster.stop(last).await;
            assert_stays(&cluster, PREVIOUS).await;
            cluster.join(last).await;
        }
        assert_stays(&cluster, PREVIOUS).await;

        restart_offering(&mut cluster, last, SUPPORTED.newest).await;
        assert_rises(&cluster, SUPPORTED.newest).await;
    }
}

#[tokio::test(start_paused = true)]
async fn version_never_falls() {
    let mut cluster = Cluster::new(2).on_disks(Fsync::Always).run().await;
    for at in 0..2 {
        restart_offering(&mut cluster, at, PREVIOUS).await;
    }
    assert_stays(&cluster, SUPPORTED.newest).await;
}

/// With two replicas, the shards of the removed node cannot go on without it.
#[tokio::test(start_paused = true)]
async fn version_waits_for_a_removed_voter() {
    let cluster = Cluster::new(3).with_shards(2, 2).on_disks(Fsync::Always);
    let mut cluster = at_version(cluster, PREVIOUS).run().await;
    for at in [0, 1] {
        restart_offering(&mut cluster, at, SUPPORTED.newest).await;
    }
    cluster.settle().await;
    cluster.crash(&[2]);
    cluster.remove(0, 2).await;
    assert_stays(&cluster, PREVIOUS).await;

    cluster.start(2);
    within(15, "the node ends", || cluster.exit_reason(2).is_some()).await;
    cluster.crash(&[2]);
    assert_rises(&cluster, SUPPORTED.newest).await;
}

#[tokio::test(start_paused = true)]
async fn release_refuses_a_later_version() {
    let later = ProtocolVersion(SUPPORTED.newest.0 + 1);
    let refusal = Some(ExitReason::UnsupportedProtocol(later));
    let cluster = Cluster::new(3).on_disks(Fsync::Always);
    let mut cluster = at_version(cluster, later).run().await;
    within(2, "a member ends", || cluster.exit_reason(0) == refusal).await;

    // The other members go on, as nodes of a later release would.
    cluster.crash(&[2]);
    let new = cluster.add();
    cluster.start_all();
    sleep(Duration::from_secs(3)).await;
    for at in [2, new] {
        assert_eq!(cluster.exit_reason(at), refusal);
        assert_eq!(cluster.node(at).status(), None, "it never takes part");
    }
}

/// The shard has a leader long before the version rises.
#[tokio::test(start_paused = true)]
async fn stored_version_serves_nothing_until_it_has_risen() {
    let cluster = Cluster::new(3).on_disks(Fsync::Always);
    let mut cluster = at_version(cluster, BEFORE_EPOCHS).run().await;
    cluster.crash(&[0, 1, 2]);
    let mut cluster = at_version(cluster, PREVIOUS);
    cluster.start_all();
    within(5, "the node joins", || cluster.node(0).status().is_some()).await;
    cluster.write(0, "k", "v").await;
    assert_eq!(cluster.status(0).protocol, SUPPORTED.oldest);
}

/// The founders store a map of an earlier release.
#[tokio::test(start_paused = true)]
async fn only_a_majority_raises_a_stored_version() {
    for stored in [1, 6, 12, 13].map(ProtocolVersion) {
        let cluster = Cluster::new(3).with_shards(3, 1).on_disks(Fsync::Always);
        let mut cluster = at_version(cluster, stored);
        cluster.start_all();
        let has_joined = |at| cluster.node(at).status().is_some();
        within(5, "all nodes join", || (0..3).all(has_joined)).await;
        sleep(Duration::from_millis(300)).await;
        let holder = (0..3).find(|at| cluster.node(*at).should_hold(SHARD));
        let holder = holder.expect("a replica");
        cluster.crash(&[0, 1, 2]);
        let mut cluster = at_version(cluster, SUPPORTED.newest);

        cluster.join(holder).await;
        assert_stays_at(&cluster, holder, stored).await;

        let new = cluster.add();
        cluster.start(new);
        cluster.join((holder + 1) % 3).await;
        cluster.write(holder, "k", "v").await;
        within(15, "a new node joins", || cluster.is_ready(new)).await;
        assert_stays_at(&cluster, holder, SUPPORTED.oldest).await;

        cluster.start_all();
        cluster.settle().await;
        assert_rises(&cluster, SUPPORTED.newest).await;
        assert_eq!(cluster.read(0, "k").await.value, value("v"));
    }
}
