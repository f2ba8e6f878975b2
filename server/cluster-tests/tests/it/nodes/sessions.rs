//! Sessions and their keys across moves, restarts, recoveries, and full disks and memory.

use std::{cell::Cell, time::Duration};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use trandb_common::{Key, SessionId, SessionOwner, Ttl, predicate::Predicates};
use trandb_database::{Error, transactions::TransactionSpec, watch::Selection};
use trandb_engine::{LogTime, Mutation, ShardId, TransactionOps, ValidTransaction};
use trandb_storage::Fsync;

use super::{
    cluster::{Cluster, after, key, large_text, name, value, within},
    databases::{NodeDatabase, outrun_logs, put_key},
};

const KEYS: usize = 8;

/// A time to live that no test reaches, and one that outlasts the preparation of a test, in seconds.
pub(super) const LONG_TTL: u64 = 3_600;
pub(super) const SHORT_TTL: u64 = 30;

/// A session with keys in all shards.
pub(super) struct Session {
    id: SessionId,
    keys: Vec<Key>,
    /// The earliest end of its first time to live.
    due: Instant,
}

async fn try_open(database: &NodeDatabase, seconds: u64) -> Result<SessionId, Error> {
    let ttl = Ttl::try_from(seconds).expect("legal");
    database.open_session(SessionOwner::named("t"), ttl).await
}

impl Session {
    pub(super) async fn open(database: &NodeDatabase, seconds: u64) -> Self {
        let due = after(seconds);
        let id = try_open(database, seconds).await.expect("a session");
        let keys = (0..KEYS).map(|number| key(&format!("{seconds}/{number}")));
        let keys: Vec<_> = keys.collect();
        Self::join(database, id, &keys).await;
        Self { id, keys, due }
    }

    pub(super) async fn join(database: &NodeDatabase, id: SessionId, keys: &[Key]) {
        let (mut operations, mut predicates) = (TransactionOps::default(), Predicates::default());
        for (index, key) in keys.iter().enumerate() {
            let put = Mutation::put(key.clone(), value("held"), None);
            operations.writes.push(put);
            predicates.join_session(index, key.clone(), id);
        }
        let joined = database.transact(TransactionSpec {
            id: None,
            body: ValidTransaction::with_predicates(operations, predicates).expect("legal"),
            timeout: Duration::from_secs(5),
        });
        joined.await.expect("a commit");
    }

    async fn count_keys(&self, database: &NodeDatabase) -> usize {
        let mut count = 0;
        for key in &self.keys {
            count += usize::from(database.get(key).await.expect("a leader").is_some());
        }
        count
    }

    /// Checks that the session has all its keys, is renewed, and deletes them when it is closed.
    pub(super) async fn assert_works(&self, database: &NodeDatabase) {
        assert_eq!(self.count_keys(database).await, self.keys.len());
        assert_eq!(database.renew_session(self.id).await, Ok(()));
        assert_eq!(database.close_session(self.id).await, Ok(()));
        assert_eq!(self.count_keys(database).await, 0);
        let renewed = database.renew_session(self.id).await;
        assert_eq!(renewed, Err(Error::SessionEnded));
    }

    /// Checks that the keys go after the time to live, and within twice that time.
    pub(super) async fn assert_expires(&self, database: &NodeDatabase) {
        assert!(Instant::now() < self.due, "the preparation is too slow");
        while self.count_keys(database).await == self.keys.len() {
            let late = Instant::now().saturating_duration_since(self.due);
            assert!(late.as_secs() < SHORT_TTL, "the session does not end");
            sleep(Duration::from_millis(500)).await;
        }
        assert!(Instant::now() >= self.due, "the session ends early");
        assert_eq!(self.count_keys(database).await, 0);
    }
}

/// Opens a session to close, and one to let expire.
async fn open_two(database: &NodeDatabase) -> [Session; 2] {
    [
        Session::open(database, LONG_TTL).await,
        Session::open(database, SHORT_TTL).await,
    ]
}

#[tokio::test(start_paused = true)]
async fn sessions_move_with_their_shards() {
    let cluster = Cluster::new(1).with_shards(2, 1).with_short_logs();
    let mut cluster = cluster.run().await;
    let old = cluster.serve(0).await;
    let [closed, expiring] = open_two(&old).await;
    outrun_logs(&old).await;
    drop(old);

    let new = cluster.add();
    cluster.join(new).await;
    cluster.remove(new, 0).await;
    within(20, "the old node ends", || cluster.exit_reason(0).is_some()).await;
    cluster.stop(0).await;
    let database = cluster.serve(new).await;
    closed.assert_works(&database).await;
    expiring.assert_expires(&database).await;
}

#[tokio::test(start_paused = true)]
async fn sessions_outlast_a_power_cut_of_all_nodes() {
    let cluster = Cluster::new(3).with_shards(2, 3).on_disks(Fsync::Always);
    let mut cluster = cluster.run().await;
    let database = cluster.serve(0).await;
    let closed = Session::open(&database, LONG_TTL).await;
    // Several segments of the journals lie between the two sessions.
    for _ in 0..16 {
        put_key(&database, "filler", &large_text()).await;
    }
    let mut expiring = Session::open(&database, SHORT_TTL).await;
    let left = expiring.keys.pop().expect("a key");
    put_key(&database, left.as_str(), "kept").await;
    drop(database);
    cluster.crash(&[0, 1, 2]);

    let cluster = cluster.run().await;
    let [database, ..] = &cluster.serve_three().await;
    closed.assert_works(database).await;
    expiring.assert_expires(database).await;
    let found = database.get(&left).await.expect("a leader");
    assert_eq!(found.map(|found| found.value), Some(value("kept")));
}

#[tokio::test(start_paused = true)]
async fn sessions_end_with_full_disks() {
    let cluster = Cluster::new(3).with_shards(2, 3).on_disks(Fsync::Always);
    let cluster = cluster.run().await;
    let [database, ..] = &cluster.serve_three().await;
    let [closed, expiring] = open_two(database).await;
    cluster.fill_disks(database).await;
    closed.assert_works(database).await;
    expiring.assert_expires(database).await;
}

#[tokio::test(start_paused = true)]
async fn sessions_end_with_full_memory() {
    let mut cluster = Cluster::new(3).with_shards(2, 3);
    cluster.machines[0].config.memory_limit = 60_000;
    let cluster = cluster.run().await;
    let [database, ..] = &cluster.serve_three().await;
    let [closed, expiring] = open_two(database).await;
    cluster.fill_memory(database, 0).await;
    try_open(database, LONG_TTL).await.expect("the reserve");
    closed.assert_works(database).await;
    expiring.assert_expires(database).await;
}

#[tokio::test(start_paused = true)]
async fn keys_go_when_the_shard_of_their_session_starts_empty() {
    let mut cluster = Cluster::new(3).with_shards(3, 1).run().await;
    let mut databases = cluster.serve_three().await.map(Some);
    let database = databases[0].as_ref().expect("it runs");
    let session = Session::open(database, LONG_TTL).await;
    let shard = database.shard_of(&session.id.key());
    let leads = |at: &usize, shard: ShardId| cluster.router(*at).is_leader_of(shard);
    let dead = (0..3).find(|at| leads(at, shard)).expect("a leader");
    let lost = (0..3).map(ShardId).filter(|shard| leads(&dead, *shard));
    let lost: Vec<_> = lost.collect();
    let survives = |key| !lost.contains(&database.shard_of(key));
    assert!(session.keys.iter().any(survives));
    assert_eq!(session.count_keys(database).await, KEYS);
    databases[dead] = None;
    cluster.crash(&[dead]);

    let (at, dead) = ((dead + 1) % 3, [name(dead)]);
    let recovered = cluster.node(at).recover(&dead, &lost, after(10)).await;
    assert!(recovered.expect("recovered").iter().any(|it| it.is_empty));
    let database = databases[at].as_ref().expect("it runs");
    let renewed = database.renew_session(session.id).await;
    assert_eq!(renewed, Err(Error::SessionEnded));
    sleep(Duration::from_secs(15)).await;
    assert_eq!(session.count_keys(database).await, 0);
}

#[tokio::test(start_paused = true)]
async fn pages_list_each_session_once_with_the_keys_of_all_shards() {
    let cluster = Cluster::new(3).with_shards(4, 3).run().await;
    let database = &cluster.database(0).await;
    let holder = Session::open(database, LONG_TTL).await;
    let mut opened = vec![(holder.id, KEYS as u64)];
    for _ in 0..6 {
        opened.push((try_open(database, LONG_TTL).await.expect("a session"), 0));
    }
    opened.sort_unstable();

    let (mut rows, mut after) = (Vec::new(), None);
    for size in [3, 3, 1] {
        let page = database.list_sessions(after, 3).await.expect("a page");
        assert_eq!(
            (page.sessions.len(), page.next.is_some()),
            (size, size == 3)
        );
        after = page.next;
        rows.extend(page.sessions);
    }
    assert_eq!(
        rows.iter()
            .map(|row| (row.session, row.keys))
            .collect::<Vec<_>>(),
        opened
    );
    for row in rows {
        assert!(
            (LONG_TTL - 5..=LONG_TTL + 2).contains(&row.remaining),
            "{row:?}"
        );
        assert_eq!(
            row.key.is_some_and(|key| holder.keys.contains(&key)),
            row.keys > 0
        );
    }
}

#[tokio::test(start_paused = true)]
async fn session_beyond_the_size_of_a_transaction_ends_in_several() {
    let cluster = Cluster::new(1).with_shards(16, 1).with(|config| {
        (config.memory_limit, config.cluster.outcome_bytes) = (1 << 30, 64 << 20);
    });
    let cluster = cluster.run().await;
    let database = &cluster.database(0).await;
    let marks: Vec<_> = (0..100)
        .map(|number| key(&format!("mark/{number}")))
        .collect();
    for (count, transactions) in [(1_000, 1), (1_100, 2)] {
        let id = try_open(database, LONG_TTL).await.expect("a session");
        let keys: Vec<_> = (0..count)
            .map(|number| key(&format!("{number:01024}")))
            .collect();
        for keys in keys.chunks(400).chain([&marks[..]]) {
            Session::join(database, id, keys).await;
        }
        let selection = Selection::Prefix("mark/".into());
        let mut watcher = database
            .watches()
            .begin(&selection, None)
            .await
            .expect("a watch");
        assert_eq!(database.close_session(id).await, Ok(()));
        let mut text = String::new();
        while !text.contains("heartbeat") {
            text += &String::from_utf8_lossy(&watcher.next().await.expect("events"));
        }
        assert_eq!(
            (
                text.matches("changes").count(),
                text.matches("mark/").count()
            ),
            (transactions, marks.len())
        );
    }
}

#[tokio::test(start_paused = true)]
async fn cut_link_is_a_problem_and_keeps_no_session() {
    let mut cluster = Cluster::new(3).with_shards(3, 3).run().await;
    let [database, ..] = &cluster.serve_three().await;
    let mut sessions = Vec::new();
    for seconds in 3..11 {
        sessions.push(Session::open(database, seconds).await);
    }
    cluster.network.isolate_with_bridge(&[1], Some(0));
    sleep(Duration::from_secs(20)).await;
    assert_eq!(cluster.problems(0), ["n2 node_cut_off", "n3 node_cut_off"]);
    for session in sessions {
        assert_eq!(session.count_keys(database).await, 0);
    }
    cluster.crash(&[2]);
    within(5, "a dead node is no cut link", || {
        cluster.problems(0).is_empty()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn large_sessions_end_one_at_a_time_and_hold_up_no_small_one() {
    let cluster = Cluster::new(3)
        .with_shards(3, 3)
        .with(|config| config.memory_limit = 1 << 30);
    let cluster = cluster.run().await;
    let (database, mut sessions) = (&cluster.database(0).await, Vec::new());
    for (index, count) in [600, 600, 600, 16].into_iter().enumerate() {
        let id = try_open(database, LONG_TTL).await.expect("a session");
        let keys: Vec<_> = (0..count)
            .map(|number| key(&format!("{index}/{number:0100}")))
            .collect();
        for keys in keys.chunks(300) {
            Session::join(database, id, keys).await;
        }
        sessions.push(id);
    }
    sleep(Duration::from_secs(1)).await;
    let close = async |id: &SessionId| {
        let closes = join_all((0..10).map(|_| database.close_session(*id))).await;
        assert!(closes.iter().all(Result::is_ok), "{closes:?}");
        Instant::now()
    };
    let prepared = |shard| {
        cluster
            .router(0)
            .inspect_replica(ShardId(shard), |shard, _| {
                shard.in_doubt(LogTime(u64::MAX), 9).len()
            })
    };
    let watch_attempts = async {
        for _ in 0..2_000 {
            assert!(
                (0..3).all(|shard| prepared(shard) <= Some(2)),
                "one large and the small one"
            );
            sleep(Duration::from_millis(1)).await;
        }
    };
    let (ends, ()) = tokio::join!(biased; join_all(sessions.iter().map(close)), watch_attempts);
    assert!(
        ends[..3].iter().filter(|end| **end > ends[3]).count() >= 2,
        "{ends:?}"
    );
}

/// Closes a session of 400 keys while they leave it one by one. Returns how many have left before its end.
async fn close_while_keys_leave(leaving: usize) -> usize {
    let cluster = Cluster::new(3).with_shards(3, 3).run().await;
    let database = &cluster.database(0).await;
    let mut session = Session::open(database, LONG_TTL).await;
    let keys: Vec<_> = (0..400).map(|number| key(&format!("k/{number}"))).collect();
    Session::join(database, session.id, &keys).await;
    let left = &Cell::new(0);
    let leave = async |keys: &[Key]| {
        for key in keys {
            put_key(database, key.as_str(), "kept").await;
            left.set(left.get() + 1);
        }
    };
    let close = async {
        assert_eq!(database.close_session(session.id).await, Ok(()));
        left.get()
    };
    let writers = join_all(keys[..leaving].chunks(leaving / 4).map(leave));
    let (left_before, _) = tokio::join!(biased; close, writers);
    session.keys.extend(keys);
    assert_eq!(session.count_keys(database).await, leaving);
    left_before
}

#[tokio::test(start_paused = true)]
async fn session_ends_while_its_keys_keep_leaving() {
    let left = close_while_keys_leave(360).await;
    assert!((1..60).contains(&left), "{left}");
}

#[tokio::test(start_paused = true)]
async fn sessions_open_beside_a_shard_that_is_down() {
    let mut cluster = Cluster::new(3).with_shards(3, 1).run().await;
    let database = &cluster.database(0).await;
    cluster.crash(&[2]);
    within(10, "a shard is down", || {
        (0..3).any(|shard| !database.has_leader(ShardId(shard)))
    })
    .await;
    for _ in 0..20 {
        try_open(database, LONG_TTL).await.expect("a session");
    }
}
