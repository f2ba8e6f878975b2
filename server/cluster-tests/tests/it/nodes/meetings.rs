//! Dead nodes go on beside their survivor, in random ways. No meeting of the two sides destroys an acknowledged write.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use tokio::time::sleep;
use trandb_cluster::node::{ExitReason, StoredReplica};
use trandb_common::Key;
use trandb_database::protocol::SUPPORTED;
use trandb_storage::{
    Fsync,
    disk::{Disk as _, SimulatedDisk},
};

use super::cluster::{
    BEFORE_EPOCHS, Cluster, SHARD, key, large_text, name, put, read_directory, value, within,
};

const SURVIVOR: usize = 0;
const DEAD: [usize; 2] = [1, 2];

/// The free space of a disk that has room for a replica, but not for a checkpoint.
const SCARCE_BYTES: u64 = 60 << 10;

#[derive(Debug, Clone, Copy)]
enum Step {
    /// The dead nodes give the survivor's name to a new node.
    ReplaceSurvivor,
    /// The survivor removes a dead node.
    Remove(usize),
    /// A power cut of the dead nodes.
    CrashDeadNodes,
    Restart(usize),
    FillDisks,
    /// The dead nodes declare the survivor dead.
    GiveUpSurvivor,
    /// Each dead node starts again with an empty disk.
    RebuildDeadNodes,
    /// The link is repaired.
    Meet,
}

impl Step {
    /// Draws some steps in any order, the meeting, and perhaps a removal after it.
    fn draw_all(random: &mut fastrand::Rng) -> Vec<Self> {
        let removed_early = random.usize(..2);
        let mut steps = vec![
            Self::ReplaceSurvivor,
            Self::Remove(DEAD[removed_early]),
            Self::CrashDeadNodes,
            Self::Restart(random.usize(..3)),
            Self::FillDisks,
        ];
        steps.retain(|_| random.bool());
        random.shuffle(&mut steps);
        steps.push(Self::Meet);
        steps.extend(random.bool().then(|| Self::Remove(DEAD[1 - removed_early])));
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
            Self::CrashDeadNodes => cluster.crash(&DEAD),
            Self::Meet => cluster.network.heal(),
            Self::Restart(at) => cluster.stop(at).await,
            Self::FillDisks => set_free_bytes(cluster, SCARCE_BYTES),
            Self::GiveUpSurvivor => drop(cluster.recover(1, &[SURVIVOR]).await.expect("recorded")),
            Self::RebuildDeadNodes => {
                for at in DEAD {
                    cluster.crash(&[at]);
                    cluster.machines[at].disk = Some(SimulatedDisk::new(0));
                    cluster.start(at);
                    sleep(Duration::from_secs(15)).await;
                }
            }
        }
        cluster.start_all();
        sleep(Duration::from_secs(10)).await;
    }
}

fn set_free_bytes(cluster: &Cluster, bytes: u64) {
    for at in DEAD {
        cluster.disk(at).set_free_bytes(bytes);
    }
}

/// Recovers the survivor behind a broken link. The dead nodes keep running.
async fn split(cluster: Cluster) -> Cluster {
    let cluster = cluster.run().await;
    cluster.write(SURVIVOR, "common", &large_text()).await;
    sleep(Duration::from_secs(2)).await;
    cluster.network.isolate(&[SURVIVOR]);
    cluster.recover(SURVIVOR, &DEAD).await.expect("recovered");
    cluster.write(SURVIVOR, "k", "recovered").await;
    cluster
}

/// Sends a new key to each founder, and returns the acknowledged keys.
async fn write_everywhere(cluster: &Cluster, round: usize) -> Vec<Key> {
    let writes = (0..3).map(async |at| {
        let name = format!("{round} at {at}");
        cluster.node(at).router()?;
        let reply = cluster.execute(at, &put(&name, "v")).await;
        reply.is_ok().then(|| key(&name))
    });
    join_all(writes).await.into_iter().flatten().collect()
}

/// Fails if a node follows the survivor's map, and counts a replica of the other side as the recovered shard.
fn assert_no_foreign_replica(cluster: &Cluster, at: usize) {
    let [own, recovered] = [at, SURVIVOR].map(|at| cluster.node(at).map().expect("a member"));
    cluster.node(at).replica(SHARD, |status, shard| {
        let is_current = own.cluster_epoch() == recovered.cluster_epoch()
            && status.epoch == recovered.shard_epoch(SHARD);
        assert!(!is_current || shard.value_bytes(&key("k")) > 0, "at {at}");
    });
}

/// The keys in a data directory and in its checkpoints.
fn stored_keys(disk: &SimulatedDisk) -> Vec<Key> {
    let checkpoints = (1..)
        .map(|number| format!("checkpoints/{number}"))
        .take_while(|folder| disk.open(&format!("{folder}/FORMAT")).is_ok())
        .map(|folder| disk.duplicate_folder(&folder));
    let directories = checkpoints.chain([disk.duplicate()]);
    let replicas: Vec<_> = directories.flat_map(read_directory).collect();
    let rows = replicas.iter().flat_map(StoredReplica::rows);
    rows.map(|row| row.key).collect()
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: just check"]
async fn every_acknowledged_write_stays_on_a_disk() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().expect(name));
    let first: u64 = number("TRANDB_SEED", 0);
    for seed in first..first + number("TRANDB_SEEDS", 32) {
        let random = &mut fastrand::Rng::with_seed(seed);
        let version = [BEFORE_EPOCHS, SUPPORTED.newest][usize::from(seed & 1 != 0)];
        let fsync = [Fsync::EverySecond, Fsync::Always][usize::from(seed & 2 != 0)];
        let steps = Step::draw_all(random);
        println!("TRANDB_SEED={seed}: version {version}, {fsync:?}, {steps:?}");
        let cluster = Cluster::new(3).with(|config| config.cluster.protocol = version);
        let mut cluster = split(cluster.on_disks(fsync)).await;

        let mut acknowledged = Vec::new();
        for (round, step) in steps.into_iter().enumerate() {
            step.take(&mut cluster).await;
            acknowledged.extend(write_everywhere(&cluster, round).await);
            // A power cut may lose the last second under lazy syncs.
            sleep(Duration::from_secs(2)).await;
        }

        let served = cluster.read(SURVIVOR, "k").await.value;
        assert_eq!(served, value("recovered"));
        for at in DEAD {
            assert_no_foreign_replica(&cluster, at);
        }
        // A diverged node never learns of its removal.
        let has_ended = |at| !cluster.node(at).is_evicted() || cluster.exit_reason(at).is_some();
        within(20, "removed nodes end", || DEAD.into_iter().all(has_ended)).await;
        cluster.crash(&(0..cluster.machines.len()).collect::<Vec<_>>());
        set_free_bytes(&cluster, 1 << 30);
        let disks = cluster.machines.iter().flat_map(|it| &it.disk);
        let stored: BTreeSet<_> = disks.flat_map(stored_keys).collect();
        acknowledged.retain(|key| !stored.contains(key));
        assert_eq!(acknowledged, [], "lost keys");
    }
}

#[tokio::test(start_paused = true)]
async fn no_survivor_starts_beside_a_side_that_serves() {
    for variant in (0..8).chain([9]) {
        let steps = [
            (Step::Remove(DEAD[0]), variant & 8 != 0),
            (Step::Remove(DEAD[1]), variant & 8 != 0),
            (Step::GiveUpSurvivor, variant & 1 != 0),
            (Step::ReplaceSurvivor, true),
            (Step::CrashDeadNodes, variant & 2 != 0),
            (Step::RebuildDeadNodes, variant & 4 != 0),
        ];
        println!("{steps:?}");
        let mut cluster = split(Cluster::new(3).on_disks(Fsync::EverySecond)).await;
        for (step, _) in steps.into_iter().filter(|(_, is_taken)| *is_taken) {
            step.take(&mut cluster).await;
        }
        cluster.write(1, "k", "dead").await;
        cluster.crash(&[SURVIVOR]);
        Step::Meet.take(&mut cluster).await;
        let reason = cluster.exit_reason(SURVIVOR);
        assert_eq!(reason, Some(ExitReason::Overtaken));
        assert_eq!(cluster.read(1, "k").await.value, value("dead"));
        cluster.crash(&[0, 1, 2, 3]);
    }
}

/// The sides know each other's addresses at least as seeds.
#[tokio::test(start_paused = true)]
async fn sides_meet_whichever_has_removed_the_other() {
    for variant in 1..4 {
        let cluster = split(Cluster::new(3).on_disks(Fsync::Always)).await;
        if variant & 1 != 0 {
            cluster.remove(1, SURVIVOR).await;
        }
        for at in DEAD.into_iter().filter(|_| variant & 2 != 0) {
            cluster.remove(SURVIVOR, at).await;
        }
        sleep(Duration::from_secs(30)).await;
        cluster.network.heal();
        let epoch = |at| cluster.node(at).map().map(|map| map.cluster_epoch());
        within(10, "the dead nodes learn of the recovery", || {
            DEAD.iter().all(|at| epoch(*at) == epoch(SURVIVOR))
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn failed_checkpoint_shows_in_the_status_until_the_disk_has_room() {
    let cluster = split(Cluster::new(3).on_disks(Fsync::Always)).await;
    cluster.disk(1).set_free_bytes(SCARCE_BYTES);
    cluster.network.heal();
    let epoch = |at| cluster.node(at).replica(SHARD, |status, _| status.epoch);
    within(30, "one node waits, and the other one has a copy", || {
        let problems = cluster.problems(SURVIVOR);
        problems.contains(&"n2 copy_fails".to_owned()) && epoch(2) == epoch(SURVIVOR)
    })
    .await;
    set_free_bytes(&cluster, 1 << 30);
    cluster.settle().await;
    within(5, "all is well", || cluster.problems(SURVIVOR).is_empty()).await;
}

/// A silent seed draws each start out, so that the starts overlap at every stage.
#[tokio::test(start_paused = true)]
async fn only_one_side_starts_after_a_power_cut() {
    let leads = (-2_500_i64..=2_500).step_by(500);
    for (lead_ms, has_diverged) in leads.flat_map(|lead| [(lead, false), (lead, true)]) {
        println!("the survivor leads by {lead_ms} ms; diverged: {has_diverged}");
        let mut cluster = split(Cluster::new(3).on_disks(Fsync::Always)).await;
        let recovered = cluster.node(SURVIVOR).stored_epoch(SHARD);
        if has_diverged {
            Step::GiveUpSurvivor.take(&mut cluster).await;
        }
        cluster.crash(&[0, 1, 2]);
        let _silent = cluster.network.plug(3, "silent:8081");
        cluster = cluster.with(|config| config.seeds.push("silent:8081".to_owned()));
        cluster.network.heal();

        let first: &[usize] = if lead_ms > 0 { &[SURVIVOR] } else { &DEAD };
        for at in first {
            cluster.start(*at);
        }
        sleep(Duration::from_millis(lead_ms.unsigned_abs())).await;
        cluster.start_all();
        let epoch = |at| cluster.node(at).map().map(|map| map.shard_epoch(SHARD));
        let is_overtaken = |at| cluster.exit_reason(at) == Some(ExitReason::Overtaken);
        within(15, "the dead nodes start or exit", || {
            (DEAD.iter()).all(|at| epoch(*at).is_some() || is_overtaken(*at))
        })
        .await;
        if DEAD.into_iter().any(is_overtaken) {
            assert!(has_diverged);
            assert_eq!(cluster.read(SURVIVOR, "k").await.value, value("recovered"));
        } else if DEAD.iter().all(|at| epoch(*at) < recovered) {
            within(5, "the survivor exits", || is_overtaken(SURVIVOR)).await;
        } else {
            assert_eq!(cluster.read(1, "k").await.value, value("recovered"));
        }
        cluster.crash(&[0, 1, 2]);
    }
}
