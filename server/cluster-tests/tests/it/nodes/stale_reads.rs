//! Reads from a node's own replica.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;
use trandb_common::{KeyRange, Value, predicate::RangeRead};
use trandb_database::{Error, ShownTtl, Source, cluster_admin::ReplicaAge};
use trandb_engine::{AttemptId, Folders, ListQuery};

use super::{
    cluster::{Cluster, SHARD, after, key, throughout, value, within},
    contention::prepare_put,
    databases::{NodeDatabase, put_key},
};

const SECOND: Duration = Duration::from_secs(1);

/// Returns the value of `k` and the age in seconds, or `None` if the node would ask its leader.
fn read(database: &NodeDatabase, age_max: Option<Duration>) -> Result<Option<(Value, u64)>, Error> {
    let mut stale = database.stale_read(age_max);
    let row = stale
        .get(&[key("k")])?
        .map(|mut rows| rows.remove(0).expect("a value"));
    let ReplicaAge::Known(age) = stale.age() else {
        panic!("the replica has had a leader")
    };
    Ok(row.map(|row| (row.found.value, age.as_secs())))
}

/// The leader and one follower still hear each other, while the other three nodes go on.
#[tokio::test(start_paused = true)]
async fn minority_answers_and_tells_its_age() {
    let cluster = Cluster::new(5).with_shards(1, 5).run().await;
    let minority = [cluster.database(0).await, cluster.database(1).await];
    cluster.write(1, "k", "old").await;
    sleep(SECOND).await;
    for database in &minority {
        assert_eq!(read(database, Some(SECOND)), Ok(Some((value("old"), 0))));
    }
    cluster.network.isolate(&[0, 1]);
    sleep(10 * SECOND).await;
    cluster.write(2, "k", "new").await;
    for database in &minority {
        let (found, age) = read(database, None).unwrap().unwrap();
        assert!(found == value("old") && age >= 8, "{age}");
        assert_eq!(read(database, Some(5 * SECOND)), Err(Error::TooStale));
    }
    cluster.network.heal();
    within(10, "the replica is current", || {
        read(&minority[1], Some(SECOND)) == Ok(Some((value("new"), 0)))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn prepared_write_is_neither_shown_nor_awaited() {
    let cluster = Cluster::new(3).run().await;
    cluster.write(1, "k", "old").await;
    let now = cluster
        .router(1)
        .inspect_replica(SHARD, |shard, _| shard.clock())
        .unwrap();
    drop(
        cluster
            .execute(1, &prepare_put(AttemptId(1), key("k"), now))
            .await
            .unwrap(),
    );
    assert_eq!(
        read(&cluster.database(1).await, None),
        Ok(Some((value("old"), 0)))
    );
}

#[tokio::test(start_paused = true)]
async fn replica_stops_answering_when_the_map_places_it_elsewhere() {
    let mut cluster = Cluster::new(3).run().await;
    cluster.write(1, "k", "old").await;
    cluster
        .node(0)
        .set_replicas(1.try_into().unwrap(), after(5))
        .await
        .unwrap();
    let find_removed = || (0..3).find(|at| !cluster.node(*at).should_hold(SHARD));
    within(1, "a node has the new map", || find_removed().is_some()).await;
    let removed = find_removed().unwrap();
    let database = cluster.database(removed).await;
    assert_eq!(read(&database, None), Ok(None));
    cluster.crash(&[(removed + 1) % 3, (removed + 2) % 3]);
    sleep(10 * SECOND).await;
    assert_eq!(read(&database, None), Err(Error::NoReplica));
}

#[tokio::test(start_paused = true)]
async fn lone_node_reads_ranges_of_all_shards() {
    let mut cluster = Cluster::new(3).with_shards(4, 3).run().await;
    let database = cluster.database(0).await;
    for name in ["a/1", "a/2", "a/3", "b", "c/1", "c/2", "c/3", "d"] {
        put_key(&database, name, "v").await;
    }
    let ranges = ["a", "c"].map(|prefix| ListQuery {
        prefix: prefix.to_owned(),
        limit: 5,
        ..ListQuery::default()
    });
    let by_slash = Folders {
        prefix: String::new(),
        delimiters: vec!["/".to_owned()],
    };
    let mut listings = Vec::new();
    for (folders, shown) in [
        (Folders::default(), ShownTtl::Own),
        (Folders::default(), ShownTtl::OfCopy),
        (by_slash, ShownTtl::Own),
    ] {
        listings.push((
            database
                .list_in(Source::Present, &ranges, &folders, shown)
                .await
                .unwrap(),
            folders,
            shown,
        ));
    }
    sleep(SECOND).await;
    cluster.crash(&[1, 2]);
    sleep(10 * SECOND).await;

    let mut stale = database.stale_read(None);
    for (expected, folders, shown) in listings {
        assert_eq!(stale.list(&ranges, &folders, shown), Ok(Some(expected)));
    }
    assert_eq!(stale.count(&ranges).await, Ok(Some(6)));
    let page = stale
        .page(&RangeRead::new(0, KeyRange::prefix(""), Some(3), true))
        .unwrap()
        .unwrap();
    assert!(
        page.rows
            .iter()
            .map(|row| row.key.as_str())
            .eq(["d", "c/3", "c/2"])
    );
}

#[tokio::test(start_paused = true)]
async fn moving_replicas_cause_no_refusal() {
    let cluster = Cluster::new(4)
        .with(|config| config.info.zone.clone_from(&config.info.name))
        .run()
        .await;
    cluster.write(0, "k", "v").await;
    sleep(SECOND).await;
    let databases = join_all((0..4).map(|at| cluster.database(at))).await;
    for zone in ["n1", "n2", "n3", "n4"] {
        cluster
            .node(0)
            .set_leader_zone(zone.to_owned(), after(5))
            .await
            .unwrap();
        throughout(6, "each node answers or forwards", || {
            databases
                .iter()
                .all(|database| database.stale_read(None).get(&[key("k")]).is_ok())
        })
        .await;
    }
}
