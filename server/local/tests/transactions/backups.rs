//! Backups beside slow transactions.

use std::time::Duration;

use tokio::time::sleep;
use trandb_common::Value;
use trandb_database::backup::{BackupError, BackupReader};
use trandb_engine::{ShardId, Step};

use crate::harness::{CommandFault, FaultyShards, Harness, keys, value, write_to_all_shards};

async fn filled() -> Harness {
    let harness = Harness::new();
    for key in keys() {
        harness.put(&key, "old").await;
    }
    harness
}

async fn values(mut reader: BackupReader<FaultyShards>) -> Vec<Value> {
    let mut values = Vec::new();
    while let Some(block) = reader.next_block().await.expect("a view") {
        values.extend(block.into_iter().map(|(_, value, _)| value));
    }
    values
}

#[tokio::test(start_paused = true)]
async fn backup_never_splits_a_transaction() {
    for (slow, expected) in [
        ((Step::Prepare, ShardId(2)), "old"),
        ((Step::Commit, ShardId(0)), "old"),
        ((Step::Finalize, ShardId(2)), "new"),
    ] {
        let harness = filled().await;
        let delay = CommandFault::DelayedCommand(Duration::from_millis(100));
        harness.faults().set_faults(Box::new(move |step, shard| {
            ((step, shard) == slow).then_some(delay)
        }));
        let (committed, reader) =
            tokio::join!(harness.0.transact(write_to_all_shards("new")), async {
                sleep(Duration::from_millis(50)).await;
                harness.0.begin_backup().await.expect("a backup")
            });
        committed.expect("a backup only delays it");
        assert_eq!(values(reader).await, vec![value(expected); 3], "{slow:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_reader_keeps_its_view() {
    let harness = filled().await;
    let mut reader = harness.0.begin_backup().await.expect("a backup");
    for key in keys() {
        harness.put(&key, "new").await;
        harness.run_for_seconds(50).await;
        assert_eq!(
            reader.next_block().await,
            Ok(Some(vec![(key, value("old"), None)]))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn abandoned_backups_make_way() {
    let harness = filled().await;
    drop(harness.0.begin_backup().await.expect("a backup"));
    let mut stalled = harness.0.begin_backup().await.expect("the first has ended");
    assert_eq!(
        harness.0.begin_backup().await.err(),
        Some(BackupError::InProgress)
    );
    harness.run_for_seconds(60).await;
    assert_eq!(stalled.next_block().await, Err(BackupError::Lost));
    assert!(harness.0.begin_backup().await.is_ok());
}
