//! The snapshots of clients across failovers, copies of replicas, and full disks and memory.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;
use trandb_common::{KeyRange, SnapshotId, Ttl, Value, predicate::RangeRead};
use trandb_database::{Error, Shards as _, watch::Selection};
use trandb_engine::{
    AttemptId, Command, Condition, LogTime, Query, QueryReply, Reply, ViewCommand, ViewError,
    ViewRead, ViewStep,
};
use trandb_storage::Fsync;

use super::{
    cluster::{Cluster, SHARD, after, key, large_text, name, value, within},
    databases::{NodeDatabase, outrun_logs, put_key},
};

const PREFIX: &str = "p/";
const KEYS: usize = 8;

type Rows = Vec<(String, Value)>;

fn old_rows() -> Rows {
    let row = |number| (format!("{PREFIX}{number}"), value("old"));
    (0..KEYS).map(row).collect()
}

async fn try_open(database: &NodeDatabase) -> Result<SnapshotId, Error> {
    let ttl = Ttl::try_from(600).expect("legal");
    let snapshot = database.snapshots().open(PREFIX.to_owned(), ttl).await?;
    let id = snapshot.id();
    snapshot.keep();
    Ok(id)
}

/// Opens a snapshot of the [`old_rows`], and then changes, deletes and adds keys.
async fn open_and_change(database: &NodeDatabase) -> SnapshotId {
    for (name, _) in old_rows() {
        put_key(database, &name, "old").await;
    }
    let snapshot = try_open(database).await.expect("a snapshot");
    for number in 2..KEYS + 2 {
        put_key(database, &format!("{PREFIX}{number}"), "new").await;
    }
    let deleted = database.delete(key("p/0"), Condition::default());
    deleted.await.expect("a leader");
    snapshot
}

async fn read(database: &NodeDatabase, snapshot: SnapshotId) -> Result<Rows, Error> {
    let all = RangeRead::new(0, KeyRange::prefix(PREFIX), Some(100), false);
    let rows = database.snapshots().page(snapshot, &all).await?.rows;
    let rows = rows.into_iter();
    Ok(rows
        .map(|it| (it.key.to_string(), it.found.value))
        .collect())
}

#[tokio::test(start_paused = true)]
async fn snapshot_outlasts_its_leader_and_the_node_that_opened_it() {
    let mut cluster = Cluster::new(3).with_shards(2, 3).run().await;
    let [first, opener, last] = cluster.serve_three().await;
    let snapshot = open_and_change(&opener).await;
    assert!(cluster.router(1).is_leader_of(SHARD));
    drop(opener);
    cluster.crash(&[1]);
    cluster.write(0, "elected", "").await;

    put_key(&first, "p/1", "after the failover").await;
    for database in [&first, &last] {
        assert_eq!(read(database, snapshot).await, Ok(old_rows()));
    }
    assert_eq!(last.snapshots().end(snapshot).await, Ok(()));
    let ended = Err(Error::Snapshot(ViewError::Ended));
    assert_eq!(read(&first, snapshot).await, ended);
}

#[tokio::test(start_paused = true)]
async fn copied_replica_has_lost_the_snapshot_and_others_answer() {
    let cluster = Cluster::new(3).with_short_logs().run().await;
    let [first, leader, copied] = cluster.serve_three().await;
    cluster.network.isolate(&[2]);
    let snapshot = open_and_change(&leader).await;
    outrun_logs(&leader).await;
    cluster.network.heal();
    cluster.settle().await;
    // An image of this change alone would pass for a complete view.
    put_key(&leader, "p/1", "after the copy").await;

    let count = Box::new(ViewRead::Count(KeyRange::prefix(PREFIX)));
    let query = Query::View(AttemptId(snapshot.into()), count);
    within(5, "the replica is copied", || {
        copied.shards().peek(SHARD, &query) == Some(QueryReply::View(Err(ViewError::Lost)))
    })
    .await;
    assert_eq!(read(&copied, snapshot).await, Ok(old_rows()));

    let successor = name(2);
    let node = cluster.node(0);
    let transfer = node.transfer_leadership(Some(SHARD), &successor, after(5));
    assert_eq!(transfer.await, Ok(()));
    within(5, "it leads", || cluster.router(2).is_leader_of(SHARD)).await;
    let lost = Err(Error::Snapshot(ViewError::Lost));
    assert_eq!(read(&copied, snapshot).await, lost);
    assert_eq!(read(&first, snapshot).await, Ok(old_rows()));

    let later = try_open(&copied).await.expect("a snapshot");
    let before = read(&copied, later).await.expect("a page");
    put_key(&leader, "p/1", "after the second snapshot").await;
    assert_eq!(read(&copied, later).await, Ok(before));
    assert_eq!(read(&copied, snapshot).await, lost);
}

#[tokio::test(start_paused = true)]
async fn snapshot_is_right_or_lost_after_a_power_cut() {
    let cluster = Cluster::new(3).with_shards(2, 3);
    let mut cluster = cluster.on_disks(Fsync::Always).run().await;
    let snapshot = open_and_change(&*cluster.serve(0).await).await;
    cluster.crash(&[0, 1, 2]);
    let cluster = cluster.run().await;
    for database in cluster.serve_three().await {
        match read(&database, snapshot).await {
            Err(Error::Snapshot(ViewError::Lost)) => {}
            rows => assert_eq!(rows, Ok(old_rows())),
        }
    }
}

/// Checks that an old snapshot is read and ended, and that a new one has the present keys.
async fn assert_snapshots_work(database: &NodeDatabase, old: SnapshotId) {
    let new = try_open(database).await.expect("it stores no value");
    let deleted = database.delete(key("p/1"), Condition::default());
    assert_eq!(deleted.await, Ok(()));
    assert_eq!(read(database, old).await, Ok(old_rows()));
    let rows = read(database, new).await.expect("a page");
    assert_eq!((rows.len(), &rows[0]), (KEYS + 1, &old_rows()[1]));
    assert_eq!(database.snapshots().end(old).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn snapshots_work_with_full_disks() {
    let cluster = Cluster::new(3).with_shards(2, 3);
    let cluster = cluster.on_disks(Fsync::Always).run().await;
    let [database, ..] = &cluster.serve_three().await;
    let snapshot = open_and_change(database).await;
    cluster.fill_disks(database).await;
    assert_snapshots_work(database, snapshot).await;
}

#[tokio::test(start_paused = true)]
async fn snapshots_work_with_full_memory() {
    let mut cluster = Cluster::new(3).with_shards(2, 3);
    cluster.machines[0].config.memory_limit = 60_000;
    let cluster = cluster.run().await;
    let [database, ..] = &cluster.serve_three().await;
    let snapshot = open_and_change(database).await;
    cluster.fill_memory(database, 0).await;
    assert_snapshots_work(database, snapshot).await;
}

#[tokio::test(start_paused = true)]
async fn snapshot_that_the_first_shard_has_lost_is_still_found() {
    let cluster = Cluster::new(3).with_shards(2, 3).run().await;
    let database = cluster.database(0).await;
    let snapshot = open_and_change(&database).await;
    let end = Command::View(Box::new(ViewCommand {
        view: AttemptId(snapshot.into()),
        step: ViewStep::End,
        expires: LogTime::default(),
        now: LogTime::default(),
    }));
    let ended = cluster.router(0).execute(SHARD, &end, after(5)).await;
    assert_eq!(ended, Ok(Reply::Finalized));
    let snapshots = database.snapshots();
    let prefix = snapshots.prefix_of_remains(snapshot).await;
    assert_eq!(prefix, Ok(PREFIX.to_owned()));
    assert_eq!(snapshots.end(snapshot).await, Ok(()));
    let prefix = snapshots.prefix_of_remains(snapshot).await;
    assert_eq!(prefix, Err(Error::Snapshot(ViewError::Ended)));
}

#[tokio::test(start_paused = true)]
async fn snapshot_of_a_slow_watcher_lasts_as_long_as_its_node() {
    let mut cluster = Cluster::new(3).with_shards(2, 3).run().await;
    let [operator, _other, last] = cluster.serve_three().await;
    let of_a_client = try_open(&operator).await.expect("a snapshot");
    sleep(Duration::from_secs(1)).await;
    let selection = Selection::Prefix("watched/".into());
    let _watch = last
        .watch_with_present_keys(&selection)
        .await
        .expect("a watch");
    let listed = async || {
        let list = operator.snapshots().list_open().await.expect("a list");
        let rows = list.snapshots.into_iter();
        rows.map(|row| (row.snapshot == of_a_client, row.prefix))
            .collect::<Vec<_>>()
    };
    sleep(Duration::from_secs(30)).await;
    assert_eq!(
        listed().await,
        [(true, PREFIX.into()), (false, "watched/".into())]
    );

    cluster.crash(&[2]);
    sleep(Duration::from_secs(15)).await;
    assert_eq!(listed().await, [(true, PREFIX.into())]);
}

#[tokio::test(start_paused = true)]
async fn initial_watches_share_only_a_snapshot_that_opens_after_them() {
    let cluster = Cluster::new(3).run().await;
    let (database, selection) = (&cluster.database(0).await, Selection::Prefix(PREFIX.into()));
    let _feed = database.watches().begin(&selection, None).await;
    let watches = join_all((0..20).map(|_| database.watch_with_present_keys(&selection))).await;
    assert!(watches.iter().all(Result::is_ok));
    sleep(Duration::from_secs(1)).await;
    let views = || {
        cluster
            .router(0)
            .inspect_replica(SHARD, |shard, _| shard.view_count())
    };
    assert_eq!(
        views(),
        Some(2),
        "one for the first watch, and one for those behind it"
    );
    drop(watches);
    within(1, "the snapshots end", || views() == Some(0)).await;
}

#[tokio::test(start_paused = true)]
async fn slow_initial_watch_outlasts_the_changes_of_other_keys() {
    let cluster = Cluster::new(3).with(|config| config.cluster.outcome_bytes = 1 << 20);
    let cluster = cluster.run().await;
    let (database, selection) = (&cluster.database(0).await, Selection::Prefix(PREFIX.into()));
    let (begun, ()) = tokio::join!(biased; database.watch_with_present_keys(&selection), async {
        for _ in 0..100 {
            put_key(database, "other", "small").await;
        }
    });
    let (_unread, mut watcher) = begun.expect("a watch");
    for _ in 0..50 {
        put_key(database, "other", &large_text()).await;
        sleep(Duration::from_millis(200)).await;
    }
    put_key(database, "p/new", "v").await;
    let events = watcher.next().await.expect("its place");
    assert!(String::from_utf8_lossy(&events).contains("p/new"));
}
