//! Doublings of the shards beside snapshots, backups, sessions, restarts, recoveries, and full disks and memory.

use std::{assert_matches, collections::BTreeMap, num::NonZeroU16, time::Duration};

use futures_util::future::join_all;
use tokio::time::sleep;
use trandb_common::{
    Key, KeyRange, Partitioning, Ttl, Version, limits::SNAPSHOT_WATCH_GRACE, predicate::RangeRead,
};
use trandb_database::{Source, watch::Selection};
use trandb_engine::{
    AttemptId, Condition, ListQuery, Query, QueryReply, Shard, ShardId, SplitStage, ViewRead,
    ViewReply,
};
use trandb_storage::Fsync;

use super::{
    cluster::{BEFORE_EPOCHS, Cluster, after, key, large_text, name, throughout, value, within},
    databases::{NodeDatabase, put_key},
    sessions::{LONG_TTL, SHORT_TTL, Session},
};
use trandb_cluster::{
    ids::Epoch,
    node::{AdminError, RecoveryMode},
};

const KEYS: usize = 40;

impl Cluster {
    pub(super) async fn reshard(&self, at: usize, count: u16) -> Result<(), AdminError> {
        self.node(at)
            .reshard(
                NonZeroU16::new(count).expect("not 0"),
                Partitioning::NONE,
                after(5),
            )
            .await
    }

    fn shards(&self, at: usize) -> u16 {
        self.router(at).layout().count().get()
    }

    fn stage(&self, at: usize, shard: u16) -> Option<SplitStage> {
        self.router(at)
            .inspect_replica(ShardId(shard), |shard, _| shard.split_stage())?
    }

    /// Waits until these nodes know of `count` shards, and have nothing left of their splits.
    pub(super) async fn await_shards(&self, nodes: &[usize], count: u16) {
        let is_done = |at: &usize| {
            self.shards(*at) == count && (0..count).all(|it| self.stage(*at, it).is_none())
        };
        within(60, "the shards split", || nodes.iter().all(is_done)).await;
    }
}

async fn fill(database: &NodeDatabase, text: &str) -> BTreeMap<Key, Version> {
    for number in 0..KEYS {
        put_key(database, &format!("k/{number}"), text).await;
    }
    versions(database).await
}

/// The keys of a listing, each of which a read confirms.
async fn versions(database: &NodeDatabase) -> BTreeMap<Key, Version> {
    let rows = database
        .list(ListQuery::new("k/", 1_000))
        .await
        .expect("a page")
        .keys;
    for row in &rows {
        let found = database.get(&row.key).await.expect("a leader");
        assert_eq!(
            found.map(|found| found.version),
            Some(row.version),
            "{}",
            row.key
        );
    }
    let versions: BTreeMap<_, _> = rows
        .iter()
        .map(|row| (row.key.clone(), row.version))
        .collect();
    assert_eq!(versions.len(), rows.len());
    versions
}

#[tokio::test(start_paused = true)]
async fn versions_sessions_and_watches_carry_over() {
    let cluster = Cluster::new(3).with_shards(2, 3).run().await;
    let [database, other, _] = &cluster.serve_three().await;
    let before = fill(database, "v").await;
    let (closed, expiring) = (
        Session::open(database, LONG_TTL).await,
        Session::open(database, SHORT_TTL).await,
    );
    let selection = Selection::Prefix("k/".into());
    let mut open = database
        .watches()
        .begin(&selection, None)
        .await
        .expect("a watch");
    let snapshot = database
        .snapshots()
        .open("k/".into(), Ttl::try_from(1).expect("legal"))
        .await;
    let cursor = snapshot.expect("a snapshot").cursor().clone();

    assert_eq!(cluster.reshard(1, 8).await, Ok(()));
    cluster.await_shards(&[0, 1, 2], 8).await;
    assert_eq!(versions(other).await, before);
    let held = |shard| {
        cluster
            .router(0)
            .inspect_replica(ShardId(shard), |it, _| it.list(&ListQuery::new("k/", 99)))
    };
    for shard in 0..8 {
        let keys = held(shard).expect("a replica").into_iter();
        assert!(
            keys.map(|row| row.key.shard(NonZeroU16::new(8).expect("not 0")))
                .all(|it| it == shard)
        );
    }
    let later = fill(other, "w").await;
    assert!(later.iter().all(|(key, version)| *version > before[key]));
    let mut resumed = other
        .watches()
        .begin(&selection, Some(cursor))
        .await
        .expect("a valid cursor");
    for watcher in [&mut open, &mut resumed] {
        let mut events = String::new();
        while events.matches("\"key\"").count() < KEYS {
            events += &String::from_utf8(watcher.next().await.expect("events")).expect("text");
        }
        assert!(
            later
                .keys()
                .all(|key| events.matches(&format!("\"{key}\"")).count() == 1),
            "{events}"
        );
    }
    closed.assert_works(other).await;
    expiring.assert_expires(other).await;
}

/// The node learns of the split only from the responses of the parent.
#[tokio::test(start_paused = true)]
async fn node_with_an_old_layout_lists_the_child() {
    let cluster = Cluster::new(3).with_shards(1, 3).run().await;
    let database = cluster.database(0).await;
    fill(&database, "v").await;
    assert_eq!(cluster.reshard(0, 2).await, Ok(()));
    cluster.await_shards(&[0, 1, 2], 2).await;
    let (all, at) = (
        ListQuery::new("k/", 1_000),
        (0..3).find(|at| !cluster.router(*at).is_leader_of(ShardId(0))),
    );
    let at = at.expect("a follower");
    let database = cluster.database(at).await;
    cluster.node(at).forget_splits();
    assert_eq!(
        database.list(all.clone()).await.map(|page| page.keys.len()),
        Ok(KEYS)
    );
    cluster.node(at).forget_splits();
    assert_eq!(database.count(all).await, Ok(KEYS as u64));
    for number in 0..KEYS {
        let key = key(&format!("k/{number}"));
        cluster.node(at).forget_splits();
        let version = database
            .put(key.clone(), value("w"), Condition::default())
            .await
            .expect("written");
        cluster.node(at).forget_splits();
        assert_eq!(
            database.get(&key).await.map(|found| Some(found?.version)),
            Ok(Some(version))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn snapshot_and_backup_outlast_a_split_and_delay_the_next() {
    let cluster = Cluster::new(3).with_shards(2, 3).run().await;
    let [database, ..] = &cluster.serve_three().await;
    fill(database, "old").await;
    let snapshot = database
        .snapshots()
        .open("k/".into(), Ttl::try_from(3_600).expect("legal"))
        .await;
    let (snapshot, mut backup) = (
        snapshot.expect("a snapshot"),
        database.begin_backup().await.expect("a backup"),
    );
    assert_eq!(cluster.reshard(0, 4).await, Ok(()));
    within(10, "one shard splits", || cluster.shards(0) == 3).await;
    let present = fill(database, "new").await;
    throughout(5, "the next one waits", || cluster.shards(0) == 3).await;

    let mut saved = Vec::new();
    while let Some(block) = backup.next_block().await.expect("a block") {
        saved.extend(block.into_iter().map(|(_, value, _)| value));
    }
    assert_eq!(saved, vec![value("old"); KEYS]);
    // Readers that begin now see no leftovers.
    let later = database
        .snapshots()
        .open("k/".into(), Ttl::try_from(60).expect("legal"))
        .await
        .expect("a snapshot");
    let (keys, page) = (
        present.into_keys().collect::<Vec<_>>(),
        RangeRead::new(0, KeyRange::prefix("k/"), Some(999), false),
    );
    for (id, text) in [(snapshot.id(), "old"), (later.id(), "new")] {
        let rows = database
            .snapshots()
            .page(id, &page)
            .await
            .expect("a page")
            .rows;
        assert_eq!(
            rows.iter()
                .map(|row| row.found.value.clone())
                .collect::<Vec<_>>(),
            vec![value(text); KEYS]
        );
        assert_eq!(
            database.snapshots().get(id, &keys).await,
            Ok(rows.into_iter().map(Some).collect())
        );
        assert_eq!(
            database
                .count_in(Source::Snapshot(id), &[ListQuery::new("k/", 0)])
                .await,
            Ok(KEYS as u64)
        );
    }
    let (mut backup, mut saved) = (database.begin_backup().await.expect("a backup"), 0);
    while let Some(block) = backup.next_block().await.expect("a block") {
        saved += block.len();
    }
    assert_eq!(saved, KEYS);

    throughout(2, "the next split waits", || cluster.shards(0) == 3).await;
    let names_the_snapshot = |at| {
        let problems = cluster.status(at).report().problems;
        let id = snapshot.id().to_string();
        problems
            .iter()
            .any(|it| it.kind == "resharding_stalled" && it.detail.contains(&id))
    };
    within(10, "all nodes tell the cause", || {
        (0..3).all(names_the_snapshot)
    })
    .await;
    drop((snapshot, later));
    cluster.await_shards(&[0, 1, 2], 4).await;
    within(3, "the problem ends", || cluster.problems(0).is_empty()).await;
}

/// Each commit waits for the disks, and the writers change more in it than one page has. Half of them append to a log.
#[tokio::test(start_paused = true)]
#[ignore = "slow: just check"]
async fn split_slows_down_writers_that_outrun_its_copy() {
    let cluster = Cluster::new(1).on_disks(Fsync::Always).run().await;
    let (database, large) = (&cluster.database(0).await, &value(&"v".repeat(100_000)));
    let write = async |writer: usize| {
        for number in (0..u32::MAX).take_while(|_| cluster.shards(0) == 1) {
            assert!(number < 400, "the split does not catch up");
            let key = if writer.is_multiple_of(2) {
                key(&format!("k/{writer}/{}", number % 20))
            } else {
                let old = key(&format!("log/{:09}/{writer}", number.wrapping_sub(10)));
                assert_eq!(database.delete(old, Condition::default()).await, Ok(()));
                key(&format!("log/{number:09}/{writer}"))
            };
            assert!(
                database
                    .put(key, large.clone(), Condition::default())
                    .await
                    .is_ok()
            );
        }
    };
    let reshard = async {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(cluster.reshard(0, 2).await, Ok(()));
        within(20, "the shard splits", || cluster.shards(0) == 2).await;
    };
    tokio::join!(biased; join_all((0..32).map(write)), reshard);
}

/// The map places the child on the two nodes without a replica. They have died a moment ago.
#[tokio::test(start_paused = true)]
async fn child_is_founded_on_nodes_that_respond() {
    let mut cluster = Cluster::new(5).with_shards(1, 3).run().await;
    let (idle, busy): (Vec<_>, Vec<_>) = (0..5).partition(|at| cluster.member(0, *at).holds == 0);
    let before = fill(&cluster.database(busy[0]).await, "v").await;
    cluster.crash(&idle);
    assert_eq!(cluster.reshard(busy[0], 2).await, Ok(()));
    cluster.await_shards(&busy, 2).await;
    assert_eq!(versions(&cluster.database(busy[0]).await).await, before);
}

/// No other watcher keeps the change log of the child.
#[tokio::test(start_paused = true)]
async fn watch_of_an_open_snapshot_begins_long_after_a_split() {
    let cluster = Cluster::new(3).with_shards(1, 3).run().await;
    let [database, ..] = &cluster.serve_three().await;
    let ttl = Ttl::try_from(3_600).expect("legal");
    let snapshot = database.snapshots().open("k/".into(), ttl).await;
    let snapshot = snapshot.expect("a snapshot");
    assert_eq!(cluster.reshard(0, 2).await, Ok(()));
    within(10, "the shard splits", || cluster.shards(0) == 2).await;
    sleep(SNAPSHOT_WATCH_GRACE + Duration::from_secs(10)).await;
    fill(database, "v").await;

    let (selection, cursor) = (Selection::Prefix("k/".into()), snapshot.cursor().clone());
    let watcher = database.watches().begin(&selection, Some(cursor)).await;
    let (mut watcher, mut events) = (watcher.expect("a valid cursor"), String::new());
    while events.matches("\"key\"").count() < KEYS {
        events += &String::from_utf8(watcher.next().await.expect("events")).expect("text");
    }
    assert_eq!(events.matches("\"key\"").count(), KEYS);
}

#[tokio::test(start_paused = true)]
async fn power_cut_of_all_nodes_at_each_stage_loses_nothing() {
    use SplitStage::{Begun, Cleared, Complete, Copying, Decided, Frozen};
    for (shard, stage) in [
        (0, Begun),
        (1, Cleared),
        (1, Copying),
        (0, Frozen),
        (1, Complete),
        (0, Decided),
    ] {
        let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
        let before = fill(&cluster.database(0).await, "v").await;
        assert_eq!(cluster.reshard(0, 4).await, Ok(()));
        let deadline = after(10);
        while (0..3).all(|at| cluster.stage(at, shard) != Some(stage)) {
            assert!(tokio::time::Instant::now() < deadline, "never {stage:?}");
            sleep(Duration::from_millis(1)).await;
        }
        cluster.crash(&[0, 1, 2]);
        let mut cluster = cluster.run().await;
        cluster.await_shards(&[0, 1, 2], 4).await;
        cluster.crash(&[0, 1, 2]);
        let cluster = cluster.run().await;
        assert_eq!(
            versions(&cluster.database(2).await).await,
            before,
            "{stage:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn children_go_to_new_nodes_and_leave_removed_ones() {
    let mut cluster = Cluster::new(3).with_shards(1, 3).run().await;
    let before = fill(&cluster.database(0).await, "v").await;
    for _ in 0..3 {
        let new = cluster.add();
        cluster.join(new).await;
    }
    assert_eq!(cluster.reshard(4, 4).await, Ok(()));
    cluster.remove(0, 1).await;
    cluster.await_shards(&[0, 2, 3, 4, 5], 4).await;
    within(30, "the removed node ends", || {
        cluster.exit_reason(1).is_some()
    })
    .await;
    cluster.crash(&[1]);
    cluster.settle().await;
    assert!(
        [0, 2, 3, 4, 5]
            .iter()
            .all(|at| (2..=3).contains(&cluster.member(0, *at).holds))
    );
    assert_eq!(versions(&cluster.database(5).await).await, before);
}

/// A power cut under lazy syncs ends in an automatic recovery.
#[tokio::test(start_paused = true)]
async fn recovered_child_never_repeats_an_epoch_of_its_parent() {
    let mut cluster = Cluster::new(3).on_disks(Fsync::EverySecond).run().await;
    let mut before = fill(&cluster.database(0).await, "v").await;
    for (count, is_automatic) in [(2, true), (4, false), (8, true)] {
        cluster.settle().await;
        sleep(Duration::from_secs(2)).await;
        cluster.crash(&[1, 2]);
        if is_automatic {
            cluster.crash(&[0]);
        } else {
            assert!(cluster.recover(0, &[1, 2]).await.is_ok());
            cluster.rejoin(&[1, 2]).await;
        }
        cluster = cluster.run().await;
        let recovered = versions(&cluster.database(0).await).await;
        assert!(
            recovered.len() == KEYS
                && recovered
                    .iter()
                    .all(|(key, version)| version.epoch > before[key].epoch)
        );
        assert_eq!(cluster.reshard(0, count).await, Ok(()));
        cluster.await_shards(&[0, 1, 2], count).await;
        before = recovered;
    }
}

#[tokio::test(start_paused = true)]
async fn parent_that_is_recovered_from_before_its_split_gives_its_keys_up_again() {
    let mut cluster = Cluster::new(3).run().await;
    fill(&cluster.database(0).await, "old").await;
    let old = cluster
        .router(0)
        .inspect_replica(ShardId(0), |shard, _| Shard::clone(shard));
    assert_eq!(cluster.reshard(0, 2).await, Ok(()));
    cluster.await_shards(&[0, 1, 2], 2).await;
    let database = cluster.database(0).await;
    fill(&database, "new").await;
    sleep(Duration::from_secs(1)).await;
    cluster.crash(&[1, 2]);
    let survivor = cluster.node(0).probe(ShardId(0)).expect("a replica");
    survivor.tamper(|shard| *shard = old.expect("a copy"));
    assert!(cluster.recover(0, &[1, 2]).await.is_ok());
    let keys = versions(&database).await;
    assert_eq!(keys.len(), KEYS);
    for key in keys.keys() {
        let expected = if database.shard_of(key) == ShardId(0) {
            "old"
        } else {
            "new"
        };
        assert_eq!(
            database.get(key).await.map(|found| Some(found?.value)),
            Ok(Some(value(expected)))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn resharding_is_refused_without_the_memory_for_half_a_shard() {
    let mut cluster = Cluster::new(3);
    cluster.machines[2].config.memory_limit = 1_700_000;
    let cluster = cluster.run().await;
    let database = cluster.database(0).await;
    fill(&database, &large_text()).await;
    sleep(Duration::from_secs(2)).await;
    let refused = cluster.reshard(0, 2).await;
    assert_matches!(&refused, Err(AdminError::LacksMemory { member, .. }) if *member == name(2));
    for number in 0..KEYS / 2 {
        assert_eq!(
            database
                .delete(key(&format!("k/{number}")), Condition::default())
                .await,
            Ok(())
        );
    }
    sleep(Duration::from_secs(2)).await;
    assert_eq!(cluster.reshard(0, 2).await, Ok(()));
    cluster.await_shards(&[0, 1, 2], 2).await;
}

#[tokio::test(start_paused = true)]
async fn long_counts_add_up_their_parts() {
    let cluster = Cluster::new(1).with_shards(1, 1).run().await;
    let database = &cluster.database(0).await;
    let names: Vec<_> = (0..9_000).map(|number| format!("k/{number}")).collect();
    let write = async |names: &[String]| {
        for names in names.chunks(500) {
            join_all(names.iter().map(|name| put_key(database, name, "v"))).await;
        }
    };
    let ttl = Ttl::try_from(3_600).expect("legal");
    let open = async || {
        let opened = database.snapshots().open("k/".into(), ttl).await;
        let snapshot = opened.expect("a snapshot");
        let view = AttemptId(snapshot.id().into());
        snapshot.keep();
        Query::View(view, Box::new(ViewRead::Count(KeyRange::prefix("k/"))))
    };
    write(&names[..3_000]).await;
    // This snapshot also keeps the leftovers of the split.
    let with_changes = open().await;
    write(&names).await;
    assert_eq!(cluster.reshard(0, 2).await, Ok(()));
    within(20, "the shard splits", || cluster.shards(0) == 2).await;
    let layout = cluster.router(0).layout();
    let kept = names
        .iter()
        .filter(|name| layout.route(&key(name)) == ShardId(0))
        .count() as u64;
    let in_view = |count| QueryReply::View(Ok(ViewReply::Count(count)));
    for (query, count) in [
        (with_changes, in_view(3_000)),
        (open().await, in_view(kept)),
        (
            Query::Count(ListQuery::new("k/", 1)),
            QueryReply::Count(kept),
        ),
    ] {
        assert_eq!(
            cluster.router(0).query(ShardId(0), &query, after(5)).await,
            Ok(count)
        );
    }
    assert_eq!(cluster.stage(0, 0), Some(SplitStage::Decided));
}

#[tokio::test(start_paused = true)]
async fn split_waits_for_full_disks() {
    let cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
    let database = cluster.database(0).await;
    let before = fill(&database, "v").await;
    cluster.fill_disks(&database).await;
    // The answer may be lost while the leaders hand over.
    while cluster.reshard(0, 2).await.is_err() {}
    throughout(15, "no shard splits", || cluster.shards(0) == 1).await;
    (0..3).for_each(|at| cluster.disk(at).set_free_bytes(1 << 30));
    cluster.await_shards(&[0, 1, 2], 2).await;
    assert_eq!(versions(&database).await, before);
}

#[tokio::test(start_paused = true)]
async fn only_doublings_are_accepted() {
    let cluster = Cluster::new(3).with_shards(3, 3).run().await;
    assert_eq!(cluster.reshard(0, 12).await, Ok(()));
    for count in [3, 4, 9] {
        let refused = cluster
            .reshard(1, count)
            .await
            .expect_err("unreachable")
            .to_string();
        assert!(refused.ends_with("6,12,24,48,96,192,384,768"), "{refused}");
    }
    // The second doubling has not begun.
    assert_eq!(cluster.reshard(2, 6).await, Ok(()));
    cluster.await_shards(&[0, 1, 2], 6).await;
    throughout(3, "it stops there", || cluster.shards(0) == 6).await;
}

/// The survivor has missed the end of the copy, but not the map's record of the split.
#[tokio::test(start_paused = true)]
async fn partial_copy_needs_the_consent_to_a_loss() {
    let mut cluster = Cluster::new(3).run().await;
    for number in 0..48 {
        cluster.write(0, &number.to_string(), &large_text()).await;
    }
    assert_eq!(cluster.reshard(0, 2).await, Ok(()));
    within(10, "the copy begins", || cluster.stage(2, 1).is_some()).await;
    cluster.network.isolate(&[2]);
    cluster.await_shards(&[0, 1], 2).await;
    let recorded = cluster.node(0).map().expect("a member");
    cluster.crash(&[0, 1]);
    cluster.node(2).tamper_map(|map| *map = recorded);
    let refusal = AdminError::WouldStartEmpty(vec![ShardId(1)]);
    assert_eq!(cluster.recover(2, &[0, 1]).await, Err(refusal));
}

/// A far node draws each round of reports out, so that new shards are founded in the middle of rounds.
#[tokio::test(start_paused = true)]
async fn no_recovery_takes_a_new_shard_for_a_lost_one() {
    let cluster = Cluster::new(3).with(|config| config.recovery = RecoveryMode::Auto);
    cluster.network.move_away(1);
    recover_during_resharding(cluster).await;
}

/// Among near nodes, a round of reports ends before a new shard has its replicas.
#[tokio::test(start_paused = true)]
async fn recovery_waits_for_the_founders_of_a_new_shard() {
    recover_during_resharding(Cluster::new(3)).await;
}

async fn recover_during_resharding(mut cluster: Cluster) {
    let near = [0, 2];
    cluster.start_all();
    within(30, "a cluster", || {
        near.iter().all(|at| cluster.is_ready(*at))
    })
    .await;
    assert_eq!(cluster.reshard(0, 32).await, Ok(()));
    let operators = (0..3).map(async |at| {
        while cluster.shards(0) < 32 {
            sleep(Duration::from_millis(70)).await;
            let recovered = cluster.recover(at, &[]).await;
            assert_eq!(recovered.unwrap_or_default(), []);
        }
    });
    join_all(operators).await;
    cluster.await_shards(&near, 32).await;
    let groups = cluster.status(0).groups;
    assert!(groups.iter().all(|it| it.epoch == Epoch::FIRST));
}

/// The members group keeps its majority, and empty nodes replace the two replicas that have the whole copy.
#[tokio::test(start_paused = true)]
async fn automatic_recovery_takes_no_partial_copy_at_a_held_version() {
    let cluster = Cluster::new(5).with(|config| {
        (config.cluster.protocol, config.recovery) = (BEFORE_EPOCHS, RecoveryMode::Auto);
    });
    let mut cluster = cluster.run().await;
    for number in 0..48 {
        cluster.write(0, &number.to_string(), &large_text()).await;
    }
    assert_eq!(cluster.reshard(0, 2).await, Ok(()));
    let child = ShardId(1);
    let follows = |at: &usize| {
        let router = cluster.router(*at);
        cluster.stage(*at, 1).is_some()
            && !router.is_leader_of(child)
            && !router.is_leader_of(ShardId(0))
    };
    within(10, "the copy begins", || (0..5).any(|at| follows(&at))).await;
    let survivor = (0..5).find(follows).expect("a follower");
    cluster.network.isolate(&[survivor]);
    let others: Vec<_> = (0..5).filter(|at| *at != survivor).collect();
    cluster.await_shards(&others, 2).await;
    let holds_child = |at: &usize| cluster.node(*at).probe(child).is_some();
    let lost: Vec<_> = others.into_iter().filter(holds_child).collect();
    cluster.crash(&lost);
    cluster.network.heal();
    cluster.start_all();
    throughout(15, "the child is not recovered", || {
        let map = cluster.node(survivor).map().expect("a member");
        map.shard_epoch(child) == Epoch::FIRST
    })
    .await;
}
