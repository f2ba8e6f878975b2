//! The death of a recovery's survivor, at any moment of the copy to another node.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use trandb_cluster::ids::Epoch;
use trandb_storage::Fsync;

use super::cluster::{Cluster, SHARD, large_text, value};

const KEYS: usize = 30;
const DEAD: [usize; 2] = [0, 1];

/// The node with the higher id survives a tie.
const SURVIVOR: usize = 3;
const OTHER: usize = 2;

/// Less than a copy takes.
const STEP: Duration = Duration::from_millis(130);

/// Kills the survivor some time after the command, and recovers again. Returns whether the copy had arrived.
async fn lose_survivor_after(time: Duration, cluster: Cluster) -> bool {
    let cluster = cluster.with(|config| config.settings.snapshot_chunk_bytes = 64 << 10);
    let mut cluster = cluster.with_shards(1, 4).run().await;
    for key in 0..KEYS {
        cluster.write(0, &key.to_string(), &large_text()).await;
    }
    sleep(Duration::from_secs(1)).await;
    cluster.crash(&DEAD);
    let end = Instant::now() + time;
    let _ = timeout_at(end, cluster.recover(SURVIVOR, &DEAD)).await;
    sleep_until(end).await;
    let epoch = cluster.node(OTHER).replica(SHARD, |status, _| status.epoch);
    cluster.crash(&[SURVIVOR]);
    if cluster.machines[OTHER].disk.is_some() {
        cluster.crash(&[OTHER]);
        cluster.start(OTHER);
    }
    sleep(Duration::from_secs(3)).await;

    let recovered = cluster.recover(OTHER, &[0, 1, SURVIVOR]).await;
    assert!(recovered.is_ok(), "after {time:?}: {recovered:?}");
    for key in 0..KEYS {
        let found = cluster.read(OTHER, &key.to_string()).await;
        assert!(found.value == value(&large_text()), "after {time:?}");
    }
    epoch > Some(Epoch::FIRST)
}

async fn lose_survivor_at_each_moment(cluster: impl Fn() -> Cluster) {
    for steps in 4..40 {
        if lose_survivor_after(steps * STEP, cluster()).await {
            assert!(steps > 4, "the copy has arrived before the first moment");
            return;
        }
    }
    panic!("the copy never arrives");
}

#[tokio::test(start_paused = true)]
async fn other_node_keeps_the_keys_in_memory() {
    lose_survivor_at_each_moment(|| Cluster::new(4)).await;
}

#[tokio::test(start_paused = true)]
async fn other_node_keeps_the_keys_on_disk_without_memory_for_two_copies() {
    let cluster = || Cluster::new(4).with(|config| config.memory_limit = 1_200_000);
    lose_survivor_at_each_moment(|| cluster().on_disks(Fsync::Always)).await;
}
