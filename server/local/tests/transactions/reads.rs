//! Reads: of single keys, and by transactions without writes and without an id.

use std::time::Duration;

use tokio::time::sleep;
use trandb_common::Key;
use trandb_database::{
    Shards as _,
    hook::Hook,
    shards::ShardError,
    transactions::{Error, TransactionSpec},
};
use trandb_engine::{AttemptId, Condition, Mutation, ReadReply, ShardId, Step};
use trandb_local::LocalShards;

use super::{
    harness::{CommandFault, Harness, absent, keys, transaction, value},
    harness_with_old_values,
};

const OTHER: AttemptId = AttemptId(42);

fn read_all() -> TransactionSpec {
    TransactionSpec {
        id: None,
        ..transaction(Vec::new(), keys().into(), Vec::new())
    }
}

/// Returns which keys have a value.
async fn present(harness: &Harness) -> Vec<bool> {
    let committed = harness.0.transact(read_all()).await.expect("read");
    let reads = committed.reads.expect("the first response");
    reads.iter().map(Option::is_some).collect()
}

#[tokio::test(start_paused = true)]
async fn undisturbed_read_sends_no_command() {
    let harness = Harness::new();
    let [first, ..] = keys();
    harness.put(&first, "old").await;
    assert_eq!(present(&harness).await, [true, false, false]);
    let check = TransactionSpec {
        id: None,
        ..transaction(keys().iter().map(absent).collect(), Vec::new(), Vec::new())
    };
    let conflict = harness.0.transact(check).await;
    assert!(matches!(conflict, Err(Error::Conflict(failed, _)) if failed.len() == 1));
    assert_eq!(harness.faults().steps(), []);
}

#[tokio::test(start_paused = true)]
async fn due_key_is_removed_before_it_counts_as_absent() {
    let harness = Harness::new();
    let [first, ..] = keys();
    let put = Mutation::put(first, value("old"), "1".parse().ok());
    let _ = harness
        .0
        .write(put, Condition::default())
        .await
        .expect("written");
    assert_eq!(present(&harness).await, [true, false, false]);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(present(&harness).await, [false; 3]);
    assert_eq!(harness.memory().used(), 0);
    assert_eq!(harness.faults().steps(), []);
}

/// On a full disk the locks are refused, and the optimistic tries go on.
#[tokio::test(start_paused = true)]
async fn disturbed_read_takes_locks_if_it_can() {
    for is_disk_full in [false, true] {
        let harness = harness_with_old_values().await;
        let full = CommandFault::Rejected(ShardError::DiskFull);
        harness
            .faults()
            .set_faults(Box::new(move |_, _| is_disk_full.then_some(full)));
        let (local, [.., last]) = (&harness.local(), keys());
        local
            .lock_keys(ShardId(2), OTHER, &[], &[last])
            .await
            .expect("free");
        let unlock = async {
            sleep(Duration::from_millis(700)).await;
            local.unlock_keys(ShardId(2), OTHER).await;
        };
        let (found, ()) = tokio::join!(present(&harness), unlock);
        assert_eq!(found, [true; 3]);
        let commits = harness.faults().times(Step::Commit).len();
        assert_eq!(commits, usize::from(!is_disk_full));
    }
}

#[tokio::test(start_paused = true)]
async fn reads_of_single_keys_are_counted_by_shard() {
    let harness = Harness::new();
    let [first, _, last] = keys();
    for key in [&first, &last, &last] {
        harness.get(key).await;
    }
    assert_eq!(
        [0, 1, 2].map(|shard| harness.0.reads(ShardId(shard))),
        [1, 0, 2]
    );
}

#[tokio::test(start_paused = true)]
async fn hook_can_pass_immediate_reads_on_and_hides_no_bytes() {
    struct Immediate;
    impl Hook<LocalShards> for Immediate {
        fn try_read(&self, inner: &LocalShards, shard: ShardId, key: &Key) -> Option<ReadReply> {
            inner.try_read(shard, key)
        }
    }
    let harness = harness_with_old_values().await;
    let (shards, [first, ..]) = (harness.0.shards().with_hook(Immediate), keys());
    let found = ReadReply::Done(harness.get(&first).await);
    assert_eq!(shards.try_read(ShardId(0), &first), Some(found));
    assert_eq!(shards.stored_bytes(), harness.memory().used());
}
