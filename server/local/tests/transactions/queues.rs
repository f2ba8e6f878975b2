//! Requests that keep meeting locks get their turn, and leave the lock queues however they end.

use std::{sync::Arc, time::Duration};

use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use trandb_database::transactions::TransactionSpec;
use trandb_engine::{AttemptId, Condition, ShardId, Step, Ttl};

use super::{
    harness::{CommandFault, Harness, key, keys, put, transaction, value, write_to_all_shards},
    harness_with_old_values,
};

const OTHER: AttemptId = AttemptId(42);

fn without_id(spec: TransactionSpec) -> TransactionSpec {
    TransactionSpec { id: None, ..spec }
}

/// Starts clients whose shared locks on the last key overlap without a gap.
async fn start_readers(harness: &Harness) -> JoinSet<()> {
    let slow = CommandFault::DelayedCommand(Duration::from_millis(20));
    harness.faults().set_faults(Box::new(move |step, _| {
        (step == Step::Commit).then_some(slow)
    }));
    let mut readers = JoinSet::new();
    for number in 0..4 {
        let (database, [.., last]) = (Arc::clone(&harness.0), keys());
        let own = put(&key(&format!("own{number}"), 0), "new");
        let read = without_id(transaction(Vec::new(), vec![last], vec![own]));
        readers.spawn(async move {
            loop {
                database.transact(read.clone()).await.expect("committed");
            }
        });
        sleep(Duration::from_millis(5)).await;
    }
    readers
}

#[tokio::test(start_paused = true)]
async fn readers_starve_no_writer() {
    let harness = harness_with_old_values().await;
    let mut readers = start_readers(&harness).await;
    let [.., last] = keys();
    let within_one_shard = transaction(Vec::new(), Vec::new(), vec![put(&last, "new")]);
    for spec in [write_to_all_shards("new"), within_one_shard] {
        harness
            .0
            .transact(without_id(spec))
            .await
            .expect("committed");
        sleep(Duration::from_millis(100)).await;
    }
    assert!(readers.try_join_next().is_none(), "a reader has failed");
}

/// Each writer waits longer for its turn than a lock round lasts.
#[tokio::test(start_paused = true)]
async fn writers_starve_no_snapshot() {
    let harness = harness_with_old_values().await;
    let slow = CommandFault::DelayedCommand(Duration::from_millis(100));
    harness.faults().set_faults(Box::new(move |step, _| {
        (step == Step::Commit).then_some(slow)
    }));
    let mut writers = JoinSet::new();
    for _ in 0..16 {
        let database = Arc::clone(&harness.0);
        let write = TransactionSpec {
            timeout: Duration::from_mins(1),
            ..without_id(write_to_all_shards("new"))
        };
        writers.spawn(async move {
            loop {
                database.transact(write.clone()).await.expect("committed");
            }
        });
    }
    sleep(Duration::from_secs(3)).await;
    for _ in 0..3 {
        let ttl = Ttl::try_from(1).expect("legal");
        let opened = harness.0.snapshots().open(String::new(), ttl).await;
        assert_eq!(opened.err(), None);
    }
    assert!(writers.try_join_next().is_none(), "a writer has failed");
}

#[tokio::test(start_paused = true)]
async fn readers_starve_no_plain_write() {
    let harness = harness_with_old_values().await;
    let mut readers = start_readers(&harness).await;
    let [.., last] = keys();
    let written = harness.0.put(last, value("new"), Condition::default());
    written.await.expect("written");
    sleep(Duration::from_millis(100)).await;
    assert!(readers.try_join_next().is_none(), "a reader has failed");
}

#[tokio::test(start_paused = true)]
async fn dropped_request_leaves_the_queue() {
    let harness = Harness::new();
    let [first, ..] = keys();
    let write = transaction(Vec::new(), Vec::new(), vec![put(&first, "new")]);
    harness
        .local()
        .lock_keys(ShardId(0), OTHER, &[], &[first])
        .await
        .expect("free");
    let mut waiting = Box::pin(harness.0.transact(write));
    assert!(
        timeout(Duration::from_millis(100), &mut waiting)
            .await
            .is_err()
    );
    assert!(harness.memory().used() > 0, "it is in the queue");
    drop(waiting);
    sleep(Duration::from_millis(1)).await;
    assert_eq!(harness.memory().used(), 0);
}

#[tokio::test(start_paused = true)]
async fn stalled_holder_blocks_no_other_keys() {
    let harness = harness_with_old_values().await;
    let [first, second, last] = keys();
    let local = &harness.local();
    local
        .lock_keys(ShardId(2), OTHER, &[], &[last])
        .await
        .expect("free");
    let other = async {
        sleep(Duration::from_millis(100)).await;
        let writes = vec![put(&first, "other"), put(&second, "other")];
        let spec = TransactionSpec {
            timeout: Duration::from_secs(1),
            ..without_id(transaction(Vec::new(), Vec::new(), writes))
        };
        harness.0.transact(spec).await
    };
    let (stalled, other) = tokio::join!(harness.0.transact(write_to_all_shards("new")), other);
    assert!(stalled.is_err() && other.is_ok(), "{stalled:?}, {other:?}");
}
