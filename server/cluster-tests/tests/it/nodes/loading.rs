//! The reads of a prefix that a restore claims.

use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::time::{sleep, timeout};
use trandb_common::{
    TransactionOps,
    claim::{Claim, ClaimAction, ClaimPurpose},
    predicate::Predicates,
};
use trandb_database::{Error, ReadSet, transactions::TransactionSpec};
use trandb_engine::{ShardId, ValidTransaction};

use super::{
    cluster::{Cluster, SHARD, key, throughout},
    databases::NodeDatabase,
};

const CLAIMED: Option<ReadSet<'_>> = Some(ReadSet::Prefix("a/1"));

fn claim_change(action: ClaimAction) -> TransactionSpec {
    let mut predicates = Predicates::default();
    predicates.set_claim(Claim::new(1.into(), "a/", ClaimPurpose::Restore), action);
    let body = ValidTransaction::with_predicates(TransactionOps::default(), predicates);
    TransactionSpec {
        id: None,
        body: body.expect("legal"),
        timeout: Duration::from_secs(5),
    }
}

async fn change_claim(database: &NodeDatabase, action: ClaimAction) {
    database
        .transact(claim_change(action))
        .await
        .expect("a commit");
    if action == ClaimAction::Take {
        database.announce_claim().await;
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_with_and_without_a_replica_refuse_exactly_during_the_claim() {
    let cluster = Cluster::new(4).with_shards(1, 3).run().await;
    let has_replica = |at| {
        cluster
            .router(at)
            .inspect_replica(SHARD, |_, _| ())
            .is_some()
    };
    assert!(!(0..4).all(has_replica));
    let mut databases = Vec::new();
    for at in 0..4 {
        let database = cluster.database(at).await;
        assert_eq!(database.check_loaded(CLAIMED).await, Ok(()));
        databases.push(database);
    }
    change_claim(&databases[0], ClaimAction::Take).await;
    for database in &databases {
        assert_eq!(database.check_loaded(CLAIMED).await, Err(Error::Loading));
        let beside = database.check_loaded(Some(ReadSet::Prefix("b/")));
        assert_eq!(beside.now_or_never(), Some(Ok(())));
    }
    change_claim(&databases[0], ClaimAction::End).await;
    for database in &databases {
        assert_eq!(database.check_loaded(CLAIMED).await, Ok(()));
    }
}

#[tokio::test(start_paused = true)]
async fn node_that_has_missed_the_claim_refuses_too() {
    let cluster = Cluster::new(3).run().await;
    let (holder, late) = (cluster.database(0).await, cluster.database(2).await);
    cluster.network.isolate(&[2]);
    sleep(Duration::from_secs(5)).await;
    change_claim(&holder, ClaimAction::Take).await;
    assert_eq!(
        late.check_loaded(CLAIMED).await,
        Err(Error::ShardUnavailable)
    );
    cluster.network.heal();
    assert_eq!(late.check_loaded(CLAIMED).await, Err(Error::Loading));
}

/// One of the two shards decides the change, and the other one waits for that decision.
#[tokio::test(start_paused = true)]
async fn undecided_claim_holds_up_no_read_beside_it() {
    for (hung, healthy) in [(0, 1), (1, 0)].map(|(one, other)| (ShardId(one), ShardId(other))) {
        let cluster = Cluster::new(3).with_shards(2, 1).run().await;
        let holds = |at, shard| {
            cluster
                .router(at)
                .inspect_replica(shard, |_, _| ())
                .is_some()
        };
        let holder = |shard| (0..3).find(|at| holds(*at, shard)).expect("a replica");
        let database = cluster.database(holder(healthy)).await;
        let mut keys = (0..).map(|number| key(&format!("b/{number}")));
        let beside = [keys
            .find(|it| database.shard_of(it) == healthy)
            .expect("a key")];
        cluster.network.isolate(&[holder(hung)]);
        let read = async {
            sleep(Duration::from_millis(200)).await;
            let checked = database.check_loaded(Some(ReadSet::Keys(&beside)));
            timeout(Duration::from_millis(100), checked).await
        };
        let (taken, read) = tokio::join!(database.transact(claim_change(ClaimAction::Take)), read);
        assert!(taken.is_err());
        assert_eq!(read, Ok(Ok(())), "{hung:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn ordinary_read_asks_no_other_node() {
    let cluster = Cluster::new(4).with_shards(1, 3).run().await;
    for at in 0..4 {
        let database = cluster.database(at).await;
        let reads = async {
            sleep(Duration::from_secs(1)).await;
            let passes_at_once = || database.check_loaded(CLAIMED).now_or_never() == Some(Ok(()));
            throughout(3, "the view is valid", passes_at_once).await;
        };
        tokio::select! {
            () = database.run_maintenance() => unreachable!("it ends only when dropped"),
            () = reads => {}
        }
    }
}

#[tokio::test(start_paused = true)]
async fn stale_read_refuses_a_replica_with_the_claim() {
    let mut cluster = Cluster::new(3).run().await;
    let database = cluster.database(0).await;
    let read = |name| database.stale_read(None).get(&[key(name)]);
    change_claim(&database, ClaimAction::Take).await;
    assert_eq!(read("a/1"), Ok(None), "the leader decides");
    cluster.crash(&[1, 2]);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(read("a/1"), Err(Error::Loading));
    assert_eq!(read("b/1"), Ok(Some(vec![None])));
}
