//! Old nodes go on beside their successor, in random ways. No meeting of the two sides destroys an acknowledged write.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use tokio::time::sleep;
use trandb_common::Key;
use trandb_database::protocol::SUPPORTED;
use trandb_storage::{Fsync, disk::SimulatedDisk};

use super::{
    cluster::{Cluster, key, name, put, read_rows},
    old_nodes::{OLD, SURVIVOR, split},
};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Step {
    /// The old nodes give the survivor's name to a new node.
    ReplaceSurvivor,
    /// The survivor removes an old node.
    Remove(usize),
    /// A power cut of the old nodes.
    CrashOldNodes,
    Restart(usize),
    /// The link is repaired.
    Meet,
}

impl Step {
    /// Draws some steps in any order, the meeting, and perhaps a removal after it.
    fn draw_all(random: &mut fastrand::Rng) -> Vec<Self> {
        let removed_early = random.usize(..2);
        let mut steps = vec![
            Self::ReplaceSurvivor,
            Self::Remove(OLD[removed_early]),
            Self::CrashOldNodes,
            Self::Restart(random.usize(..3)),
        ];
        steps.retain(|_| random.bool());
        random.shuffle(&mut steps);
        steps.push(Self::Meet);
        steps.extend(random.bool().then(|| Self::Remove(OLD[1 - removed_early])));
        steps
    }

    async fn take(self, cluster: &mut Cluster) {
        match self {
            Self::ReplaceSurvivor => {
                let new = cluster.add();
                cluster.machines[new].config.info.name = name(SURVIVOR);
                cluster.machines[new].disk = Some(SimulatedDisk::new(0));
            }
            Self::Remove(at) => cluster.remove(SURVIVOR, at).await,
            Self::CrashOldNodes => cluster.crash(&OLD),
            Self::Meet => cluster.network.heal(),
            Self::Restart(at) => cluster.stop(at).await,
        }
        cluster.start_all();
        for _ in 0..10 {
            sleep(Duration::from_secs(1)).await;
            cluster.restart_yielding().await;
            for at in OLD {
                if cluster.is_running(at) && cluster.exit_reason(at).is_some() {
                    cluster.stop(at).await;
                }
            }
        }
    }
}

/// Sends a new key to each founder, and returns the acknowledged keys.
async fn write_everywhere(cluster: &Cluster, round: usize) -> Vec<Key> {
    let running = (0..3).filter(|at| cluster.is_running(*at));
    let writes = running.map(async |at| {
        let name = format!("{round} at {at}");
        cluster.node(at).router()?;
        let reply = cluster.execute(at, &put(&name, "v")).await;
        reply.is_ok().then(|| key(&name))
    });
    join_all(writes).await.into_iter().flatten().collect()
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: just check"]
async fn every_acknowledged_write_stays_on_a_disk() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().expect(name));
    let first: u64 = number("TRANDB_SEED", 0);
    for seed in first..first + number("TRANDB_SEEDS", 32) {
        let random = &mut fastrand::Rng::with_seed(seed);
        let version = [SUPPORTED.oldest, SUPPORTED.newest][usize::from(seed & 1 != 0)];
        let fsync = [Fsync::EverySecond, Fsync::Always][usize::from(seed & 2 != 0)];
        let steps = Step::draw_all(random);
        println!("TRANDB_SEED={seed}: version {version}, {fsync:?}, {steps:?}");
        let cluster = Cluster::new(3).with(|config| config.cluster.protocol = version);
        let mut cluster = split(cluster.on_disks(fsync)).await;

        let is_replaced = steps.contains(&Step::ReplaceSurvivor);
        let mut acknowledged = Vec::new();
        for (round, step) in steps.into_iter().enumerate() {
            step.take(&mut cluster).await;
            acknowledged.extend(write_everywhere(&cluster, round).await);
            // A power cut may lose the last second under lazy syncs.
            sleep(Duration::from_secs(2)).await;
        }

        cluster.assert_serves(SURVIVOR, "successor").await;
        for at in OLD {
            if cluster.is_running(at) {
                // Old nodes that have replaced the survivor take it for a copy.
                let goes_on = is_replaced && cluster.id(at) != cluster.id(SURVIVOR);
                let text = if goes_on { "old" } else { "successor" };
                cluster.assert_serves(at, text).await;
            }
        }
        let all = 0..cluster.machines.len();
        let running = all.clone().filter(|at| cluster.is_running(*at));
        cluster.crash(&running.collect::<Vec<_>>());
        let rows = |at| {
            [
                read_rows(cluster.disk(at).duplicate()),
                cluster.set_aside(at),
            ]
        };
        let rows = all.flat_map(rows).flatten();
        let stored: BTreeSet<_> = rows.map(|(key, _)| key).collect();
        acknowledged.retain(|key| !stored.contains(key));
        assert_eq!(acknowledged, [], "lost keys");
    }
}
