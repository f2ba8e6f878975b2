//! Commands that must go on while the disks have no room for the log.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use trandb_cluster::node::{RequestError, Router};
use trandb_common::{Key, Value};
use trandb_engine::{Command, Condition, LogTime};
use trandb_storage::Fsync;

use super::cluster::{Cluster, SEGMENT_BYTES, SHARD, after};

const KEY_BYTES: u64 = 200;

fn key(number: u64) -> Key {
    Key::new(&format!("{number:0200}")).expect("legal")
}

fn put(number: u64) -> Command {
    Command::Put {
        key: key(number),
        value: Value::try_from(vec![7; 1_000]).expect("legal"),
        condition: Condition::default(),
    }
}

async fn is_refused(router: &Router, command: &Command) -> bool {
    let deadline = after(60);
    router.execute(SHARD, command, deadline).await == Err(RequestError::DiskFull)
}

/// Sends a command until the disks have room for it.
async fn await_room(router: &Router, command: &Command) {
    let deadline = after(60);
    while is_refused(router, command).await {
        assert!(Instant::now() < deadline, "the log is full for good");
        sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn upkeep_and_deletes_outlast_full_disks() {
    // A full follower goes on storing values until its leader learns of it.
    for (leader_is_full, full_followers) in [(true, 0), (false, 1), (true, 2)] {
        let cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
        let router = cluster.router(0);
        for number in 0..100 {
            assert!(!is_refused(router, &put(number)).await);
        }
        let (leader, followers): (Vec<_>, Vec<_>) =
            (0..3).partition(|index| cluster.router(*index).is_leader_of(SHARD));
        let leader = leader.iter().filter(|_| leader_is_full);
        for index in leader.chain(&followers[..full_followers]) {
            cluster.disk(*index).set_free_bytes(0);
        }
        let mut keys = 100;
        while !is_refused(router, &put(keys)).await {
            keys += 1;
        }
        let upkeep = Command::Expire {
            keys: (0..5).map(key).collect(),
            now: LogTime::default(),
        };
        for _ in 0..4 * SEGMENT_BYTES / (5 * KEY_BYTES) {
            await_room(router, &upkeep).await;
        }
        for key in (0..keys).map(key) {
            let condition = Condition::default();
            await_room(router, &Command::Delete { key, condition }).await;
        }
        await_room(router, &put(0)).await;
    }
}
