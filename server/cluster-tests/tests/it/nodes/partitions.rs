//! Partitions while other shards are down, and across splits, restarts and recoveries.

use std::{assert_matches, num::NonZeroU16, sync::Arc, time::Duration};

use tokio::time::{sleep, timeout};
use trandb_common::{
    KeyRange, Partitioning, SessionId, SessionOwner, TransactionId, Ttl,
    predicate::{Predicates, RangeRead},
};
use trandb_database::{
    Error, Source,
    transactions::{Committed, TransactionSpec},
    watch::{Selection, WatchError, Watcher},
};
use trandb_engine::{
    AttemptId, Command, Decision, Finalize, ListQuery, Mutation, Prepare, ShardId, TransactionOps,
    ValidTransaction,
};
use trandb_storage::Fsync;

use super::{
    cluster::{Cluster, after, key, large_text, value, within},
    databases::{NodeDatabase, outrun_logs, put_key},
    sessions::{LONG_TTL, Session},
};
use trandb_cluster::{node::AdminError, replicated::ReplicatedShards};

fn tenants() -> Partitioning {
    "t/*/".parse().expect("legal")
}

/// The partitions that lie in `shard` when there are `shards`.
fn tenants_in(shard: u16, shards: u16) -> impl Iterator<Item = String> {
    let shards = NonZeroU16::new(shards).expect("not 0");
    (0..u16::MAX)
        .map(|number| format!("t/{number}/"))
        .filter(move |name| key(name).shard(shards) == shard)
}

fn tenant_in(shard: u16, shards: u16) -> String {
    tenants_in(shard, shards).next().expect("there are many")
}

fn ttl(seconds: u64) -> Ttl {
    Ttl::try_from(seconds).expect("legal")
}

impl Cluster {
    fn with_tenants(self) -> Self {
        self.with(|config| config.cluster.partitioning = tenants())
    }

    async fn reshard_by(&self, count: u16, partitioning: Partitioning) -> Result<(), AdminError> {
        let count = count.try_into().expect("not 0");
        self.node(0).reshard(count, partitioning, after(5)).await
    }

    async fn double_tenants(&self, count: u16) {
        assert_eq!(self.reshard_by(count, tenants()).await, Ok(()));
        self.await_shards(&[0, 1, 2], count).await;
        self.settle().await;
    }

    fn leader_of(&self, shard: u16) -> usize {
        (0..3)
            .find(|at| self.router(*at).is_leader_of(ShardId(shard)))
            .expect("a leader")
    }
}

fn puts(names: &[String]) -> TransactionOps {
    let put = |name: &String| Mutation::put(key(name), value("v"), None);
    TransactionOps {
        writes: names.iter().map(put).collect(),
        ..TransactionOps::default()
    }
}

/// Writes the keys `names`, and reads a page.
async fn commit(
    database: &NodeDatabase,
    id: Option<u128>,
    names: &[String],
    page: Option<&RangeRead>,
) -> Committed {
    let mut predicates = Predicates::default();
    predicates.range_reads.extend(page.cloned());
    let spec = TransactionSpec {
        id: id.map(TransactionId),
        body: ValidTransaction::with_predicates(puts(names), predicates).expect("legal"),
        timeout: Duration::from_secs(5),
    };
    database.transact(spec).await.expect("a commit")
}

/// Opens a session in `tenant` that holds the key `name`.
async fn session_with(
    database: &NodeDatabase,
    tenant: &str,
    name: &str,
    seconds: u64,
) -> SessionId {
    let opened = database.open_session_in(tenant, SessionOwner::default(), ttl(seconds));
    let session = opened.await.expect("a session");
    Session::join(database, session, &[key(name)]).await;
    session
}

async fn watch(database: &NodeDatabase, prefix: &str) -> Watcher<ReplicatedShards> {
    let selection = Selection::Prefix(prefix.into());
    database
        .watches()
        .begin(&selection, None)
        .await
        .expect("a watch")
}

/// The last segments of the keys in the events of the next two seconds.
async fn changed_keys(mut next: impl AsyncFnMut() -> Result<Vec<u8>, WatchError>) -> Vec<String> {
    let mut events = Vec::new();
    let _ = timeout(Duration::from_secs(2), async {
        loop {
            events.extend(next().await.expect("events"));
        }
    })
    .await;
    let events = String::from_utf8(events).expect("text");
    let name = |rest: &str| Some(rest.split('"').next()?.rsplit('/').next()?.to_owned());
    events
        .split("\"key\":\"")
        .skip(1)
        .filter_map(name)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn partition_works_while_other_shards_are_down() {
    let mut cluster = Cluster::new(3).with_shards(1, 1).run().await;
    cluster.double_tenants(8).await;
    let down = cluster.leader_of(0);
    let shard = (1..8)
        .find(|it| cluster.leader_of(*it) != down)
        .expect("a spread");
    let (tenant, at) = (&tenant_in(shard, 8), 3 - down - cluster.leader_of(shard));
    let (database, _leader) = (
        &cluster.serve(at).await,
        cluster.serve(cluster.leader_of(shard)).await,
    );
    cluster.crash(&[down]);
    assert_eq!(
        database.count(ListQuery::new("t/", 0)).await,
        Err(Error::ShardUnavailable)
    );

    let selection = Selection::Prefix(tenant.clone());
    let mut watcher = watch(database, tenant).await;
    let full = database.watches().begin_full(&selection, None, || 0).await;
    let mut full = full.expect("a watch").expect("a permit");
    let names: Vec<_> = (0..100).map(|number| format!("{tenant}{number}")).collect();
    let page = RangeRead::new(0, KeyRange::prefix(tenant), Some(90), false);
    commit(database, Some(1), &names, Some(&page)).await;
    assert_eq!(changed_keys(async || watcher.next().await).await.len(), 100);
    assert_eq!(changed_keys(async || full.next().await).await.len(), 100);
    for id in [None, Some(2)] {
        let read = commit(database, id, &[], Some(&page)).await;
        assert_eq!(read.ranges.pages[0].rows.len(), 90, "a whole page");
    }
    let all = ListQuery::new(tenant, 1_000);
    assert_eq!(
        database.list(all.clone()).await.map(|it| it.keys.len()),
        Ok(100)
    );
    let ranges = std::slice::from_ref(&all);
    let count = |source| database.count_in(source, ranges);
    let counted = database.at_one_moment((tenant, ranges), None, count, |_| None);
    assert_eq!(counted.await, Ok((100, None)));
    assert!(database.watch_with_present_keys(&selection).await.is_ok());

    let snapshots = database.snapshots();
    let snapshot = snapshots
        .open(tenant.clone(), ttl(60))
        .await
        .expect("a snapshot");
    assert_eq!(
        snapshots.prefix_of_remains(snapshot.id()).await.as_ref(),
        Ok(tenant)
    );
    assert_eq!(
        snapshots
            .page(snapshot.id(), &page)
            .await
            .map(|it| it.rows.len()),
        Ok(90)
    );
    assert_eq!(snapshots.end(snapshot.id()).await, Ok(()));
    assert!(matches!(
        snapshots.prefix(snapshot.id()).await,
        Err(Error::Snapshot(_))
    ));

    let closed = session_with(database, tenant, &names[0], LONG_TTL).await;
    session_with(database, tenant, &names[1], 1).await;
    assert_eq!(database.renew_session(closed).await, Ok(()));
    assert_eq!(database.close_session(closed).await, Ok(()));
    sleep(Duration::from_secs(3)).await;
    assert_eq!(database.count(all).await, Ok(98));
    assert_eq!(database.close_session(closed).await, Ok(()), "a repeat");
}

#[tokio::test(start_paused = true)]
async fn prefix_that_spans_partitions_asks_all_shards() {
    let cluster = Cluster::new(3).with_shards(4, 3).with_tenants().run().await;
    let database = &cluster.database(0).await;
    let names: Vec<_> = (0..20).map(|number| format!("t/{number}/k")).collect();
    commit(database, None, &names, None).await;
    for (prefix, count) in [("t/", 20), ("t/1", 11), ("t/1/", 1)] {
        let page = RangeRead::new(0, KeyRange::prefix(prefix), None, false);
        let read = commit(database, None, &[], Some(&page)).await;
        assert_eq!(read.ranges.pages[0].rows.len(), count);
        assert_eq!(
            database.count(ListQuery::new(prefix, 0)).await,
            Ok(count as u64)
        );
    }
}

/// The node routes without patterns until the parent responds.
#[tokio::test(start_paused = true)]
async fn node_without_the_patterns_finds_each_key() {
    let cluster = Cluster::new(3).run().await;
    let names: Vec<_> = (0..20).map(|number| format!("t/{number}/k")).collect();
    commit(&cluster.database(0).await, None, &names, None).await;
    cluster.double_tenants(4).await;
    let at = (cluster.leader_of(0) + 1) % 3;
    let database = cluster.database(at).await;
    for name in &names {
        cluster.node(at).forget_splits();
        assert!(
            database.get(&key(name)).await.expect("a leader").is_some(),
            "{name}"
        );
        cluster.node(at).forget_splits();
        assert_eq!(database.count(ListQuery::new(name, 0)).await, Ok(1));
    }
}

/// The patterns give each transaction another home than its outcome names.
#[tokio::test(start_paused = true)]
async fn outcomes_from_before_the_patterns_answer_repeats() {
    let cluster = Cluster::new(3).run().await;
    let database = &cluster.database(0).await;
    let send_all = async || {
        let mut versions = Vec::new();
        for id in 1..20 {
            versions.push(
                commit(database, Some(id), &[format!("t/{id}/k")], None)
                    .await
                    .versions,
            );
        }
        versions
    };
    let first = send_all().await;
    sleep(Duration::from_secs(1)).await;
    let used_budget = || cluster.node(0).memory_report().used.outcomes;
    let before = used_budget();
    cluster.double_tenants(4).await;
    assert_eq!(send_all().await, first);
    assert_eq!(
        used_budget(),
        before,
        "the copies take no room from new outcomes"
    );
}

#[tokio::test(start_paused = true)]
async fn sessions_lose_no_key_in_other_shards() {
    let cluster = Cluster::new(3).with_tenants().run().await;
    let database = &cluster.database(0).await;
    let (staying, moving) = (&tenant_in(0, 2), &tenant_in(1, 2));
    let mut sessions = Vec::new();
    for count in [1, 2] {
        cluster.double_tenants(count).await;
        for (own, other) in [(staying, moving), (moving, staying)] {
            sessions.push(session_with(database, own, &format!("{other}{count}"), LONG_TTL).await);
        }
    }
    for session in sessions {
        assert_eq!(database.close_session(session).await, Ok(()));
    }
    assert_eq!(database.count(ListQuery::new("", 0)).await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn watches_and_sessions_follow_their_partition() {
    let mut cluster = Cluster::new(3).with_shards(1, 1).with_tenants().run().await;
    let first = cluster.leader_of(0);
    let (database, tenant) = (&cluster.database((first + 1) % 3).await, &tenant_in(3, 4));
    let (selection, watches) = (Selection::Prefix(tenant.clone()), database.watches());
    let mut open = watch(database, tenant).await;
    let full = watches.begin_full(&selection, None, || 0).await;
    let mut full = full.expect("a watch").expect("a permit");
    let snapshot = database
        .snapshots()
        .open(tenant.clone(), ttl(600))
        .await
        .expect("a snapshot");
    let session = session_with(database, tenant, &format!("{tenant}a"), LONG_TTL).await;

    assert_eq!(cluster.reshard(0, 2).await, Ok(()));
    within(20, "a split", || cluster.router(first).layout().has_split()).await;
    put_key(database, &format!("{tenant}b"), "v").await;
    let all = [ListQuery::new(tenant, 0)];
    assert_eq!(
        database
            .count_in(Source::Snapshot(snapshot.id()), &all)
            .await,
        Ok(0)
    );
    assert_eq!(database.snapshots().end(snapshot.id()).await, Ok(()));
    cluster.double_tenants(4).await;
    put_key(database, &format!("{tenant}c"), "v").await;

    let cursor = || Some(snapshot.cursor().clone());
    let mut resumed = watches
        .begin(&selection, cursor())
        .await
        .expect("a valid cursor");
    assert_eq!(
        changed_keys(async || open.next().await).await,
        ["a", "b", "c"]
    );
    assert_eq!(
        changed_keys(async || resumed.next().await).await,
        ["a", "b", "c"]
    );
    assert_eq!(
        changed_keys(async || full.next().await).await[..3],
        ["a", "b", "c"]
    );
    let wider = watches
        .begin(&Selection::Prefix("t/".into()), cursor())
        .await;
    assert_eq!(wider.map(drop), Err(WatchError::CursorExpired));

    let needed = [(first + 1) % 3, cluster.leader_of(3)];
    cluster.crash(&[(0..3)
        .find(|at| !needed.contains(at))
        .expect("a third node")]);
    assert_eq!(database.close_session(session).await, Ok(()));
    assert_eq!(changed_keys(async || open.next().await).await, ["a"]);
}

#[tokio::test(start_paused = true)]
async fn undecided_vote_holds_up_only_the_watch_of_its_keys() {
    let cluster = Cluster::new(3).with_shards(2, 3).with_tenants().run().await;
    let database = &cluster.database(0).await;
    let neighbours: Vec<_> = tenants_in(0, 2).take(2).collect();
    let (mut held, mut free) = (
        watch(database, &neighbours[0]).await,
        watch(database, &neighbours[1]).await,
    );
    for (id, decision, expected) in [
        (1, Decision::Commit, &["voted", "later"][..]),
        (2, Decision::Abort, &["later"]),
    ] {
        let (attempt, now) = (AttemptId(id), cluster.node(0).clock().now());
        let expires = now.after(Duration::from_mins(1));
        let part = Arc::new(puts(&[format!("{}voted", neighbours[0])]));
        let prepare = Prepare {
            transaction: TransactionId(id),
            attempt,
            home: ShardId(1),
            expires,
            now,
            part,
        };
        assert!(
            cluster
                .execute(0, &Command::Prepare(Box::new(prepare)))
                .await
                .is_ok()
        );
        for tenant in &neighbours {
            put_key(database, &format!("{tenant}later"), "v").await;
        }
        assert_eq!(changed_keys(async || free.next().await).await, ["later"]);
        assert_eq!(changed_keys(async || held.next().await).await, [""; 0]);
        let finalize = Finalize {
            attempt,
            decision,
            expires,
            now,
        };
        assert!(
            cluster
                .execute(0, &Command::Finalize(finalize))
                .await
                .is_ok()
        );
        assert_eq!(changed_keys(async || held.next().await).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn patterns_outlast_a_power_cut_and_reach_a_new_node() {
    for founded in [Cluster::new(3), Cluster::new(3).with_tenants()] {
        let mut cluster = founded
            .with_short_logs()
            .on_disks(Fsync::Always)
            .run()
            .await;
        let names: Vec<_> = (0..20).map(|number| format!("t/{number}/k")).collect();
        commit(&cluster.database(0).await, None, &names, None).await;
        cluster.double_tenants(2).await;
        outrun_logs(&cluster.database(0).await).await;
        cluster.crash(&[0, 1, 2]);
        let new = cluster.add();
        cluster.start_all();
        cluster.settle().await;
        assert_eq!(cluster.reshard(new, 4).await, Ok(()));
        cluster.await_shards(&[0, 1, 2, new], 4).await;
        let database = cluster.database(new).await;
        for name in &names {
            assert_eq!(database.count(ListQuery::new(name, 0)).await, Ok(1));
        }
        assert_eq!(cluster.status(new).report().partitions, ["t/*/"]);
    }
}

#[tokio::test(start_paused = true)]
async fn patterns_are_chosen_once() {
    for (cluster, own) in [
        (Cluster::new(3).with_shards(2, 3), Partitioning::NONE),
        (Cluster::new(3).with_tenants(), tenants()),
    ] {
        let cluster = cluster.run().await;
        let refused = cluster.reshard_by(4, "u/".parse().expect("legal")).await;
        assert_eq!(refused, Err(AdminError::PartitionsFixed(own)));
        // A node that has guessed other patterns serves no key.
        let mut guess = cluster.machines[0].config.cluster.clone();
        guess.partitioning = "u/".parse().expect("legal");
        assert!(
            ReplicatedShards::new(cluster.node(0).clone(), guess.layout())
                .open()
                .await
                .is_err()
        );
    }
}

/// Even shards with the same data would have the room.
#[tokio::test(start_paused = true)]
async fn doubling_needs_room_for_the_largest_shard() {
    let cluster = Cluster::new(3).with_shards(4, 3).with_tenants();
    let cluster = cluster
        .with(|config| config.memory_limit = 4 << 20)
        .run()
        .await;
    let database = cluster.database(0).await;
    for number in 0..96 {
        put_key(
            &database,
            &format!("{}{number}", tenant_in(2, 4)),
            &large_text(),
        )
        .await;
    }
    sleep(Duration::from_secs(3)).await;
    let sizes = cluster.status(1).report().shard_bytes;
    let mebibytes: Vec<_> = sizes.iter().flatten().map(|bytes| bytes >> 20).collect();
    assert_eq!(mebibytes, [0, 0, 3, 0]);
    let refused = cluster.reshard(0, 8).await;
    assert_matches!(refused, Err(AdminError::LacksMemory { .. }));
}
