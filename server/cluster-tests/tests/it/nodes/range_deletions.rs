//! Deletions of ranges over several shards that arrive together.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::sleep;
use trandb_common::{
    KeyRange,
    predicate::{Predicates, RangeDelete},
};
use trandb_database::{
    ceiling::Ceiling,
    transactions::{Error, TransactionSpec},
};
use trandb_engine::{Mutation, ShardId, TransactionOps, ValidTransaction};

use super::cluster::{Cluster, key, value};

fn spec(operations: TransactionOps, predicates: Predicates, timeout_ms: u64) -> TransactionSpec {
    TransactionSpec {
        id: None,
        body: ValidTransaction::with_predicates(operations, predicates).expect("legal"),
        timeout: Duration::from_millis(timeout_ms),
    }
}

#[tokio::test(start_paused = true)]
async fn large_deletions_take_turns() {
    let cluster = Cluster::new(3).with_shards(3, 3).with(|config| {
        config.memory_limit = 1 << 30;
        config.settings.ceiling = Arc::new(Ceiling::at(128 << 20));
    });
    let cluster = cluster.run().await;
    let database = &cluster.database(0).await;
    for folder in 0..7 {
        let put = |number| Mutation::put(key(&format!("{folder}/{number:01000}")), value(""), None);
        let operations = TransactionOps {
            writes: (0..400).map(put).collect(),
            ..TransactionOps::default()
        };
        database
            .transact(spec(operations, Predicates::default(), 5_000))
            .await
            .expect("a commit");
    }
    sleep(Duration::from_secs(1)).await;
    let delete = async |folder: usize, timeout_ms| {
        let (mut predicates, mut range) = (Predicates::default(), KeyRange::default());
        range.prefix = format!("{folder}/");
        predicates.range_deletes.push(RangeDelete::new(0, range));
        database
            .transact(spec(TransactionOps::default(), predicates, timeout_ms))
            .await
    };
    let prepared = |shard| {
        cluster
            .router(0)
            .inspect_replica(ShardId(shard), |shard, _| shard.prepared_count())
    };
    let watch_attempts = async {
        for _ in 0..1_000 {
            assert!(
                (0..3).all(|shard| prepared(shard) <= Some(2)),
                "one runs, and one is being finalized"
            );
            sleep(Duration::from_millis(1)).await;
        }
    };
    let patient = join_all((0..6).map(|folder| delete(folder, 5_000)));
    let (patient, hasty, ()) = tokio::join!(biased; patient, delete(6, 2), watch_attempts);
    assert!(patient.iter().all(Result::is_ok), "{patient:?}");
    assert_eq!(hasty, Err(Error::LockTimeout));
}
