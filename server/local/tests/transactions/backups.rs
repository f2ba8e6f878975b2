//! Backups beside slow transactions.

use std::{collections::BTreeMap, time::Duration};

use fastrand::Rng;
use tokio::time::{Instant, sleep};
use trandb_common::{Key, Value};
use trandb_database::backup::{BackupError, BackupReader};
use trandb_engine::{Condition, Mutation, ShardId, Step, TransactionOps, Ttl};

use super::harness::{CommandFault, FaultyShards, Harness, keys, value, write_to_all_shards};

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

#[tokio::test(start_paused = true)]
async fn times_to_live_are_those_of_the_moment() {
    let harness = Harness::new();
    for (key, seconds) in keys().into_iter().zip([1, 2, 9]) {
        let put = Mutation::put(key, value(""), Ttl::try_from(seconds).ok());
        drop(
            harness
                .0
                .write(put, Condition::default())
                .await
                .expect("written"),
        );
    }
    sleep(Duration::from_secs(1)).await;
    let mut reader = harness.0.begin_backup().await.expect("a backup");
    harness.run_for_seconds(5).await;
    let mut seconds = Vec::new();
    while let Some(block) = reader.next_block().await.expect("a view") {
        seconds.extend(block.iter().map(|(.., ttl)| ttl.map(Ttl::seconds)));
    }
    assert_eq!(seconds, [Some(1), Some(8)]);
}

/// The old values exceed the budget of other snapshots many times.
#[tokio::test(start_paused = true)]
async fn backup_of_a_full_server_outlasts_writes_of_all_keys() {
    let harness = Harness::with_memory(64 << 20);
    let (old, new) = (value(&"o".repeat(20_000)), value(&"n".repeat(20_000)));
    let write = async |write| harness.0.write(write, Condition::default()).await.is_ok();
    let mut keys = Vec::new();
    loop {
        let key = Key::new(&keys.len().to_string()).expect("legal");
        if !write(Mutation::put(key.clone(), old.clone(), None)).await {
            break;
        }
        keys.push(key);
    }
    let reader = harness.0.begin_backup().await.expect("a backup");
    for key in keys.clone() {
        let ttl = Ttl::try_from(60).ok();
        assert!(write(Mutation::SetTtl { key, ttl }).await);
    }
    for key in keys.clone() {
        write(Mutation::put(key.clone(), new.clone(), None)).await;
        assert!(write(Mutation::Delete { key }).await);
    }
    let saved = values(reader).await;
    assert_eq!(saved.iter().filter(|it| **it == old).count(), keys.len());
}

/// Blocks end at 1,024 keys or at their size, and a restore writes each one in a transaction.
#[tokio::test(start_paused = true)]
async fn blocks_hold_each_key_once_as_it_was() {
    let (harness, mut rng) = (Harness::new(), Rng::with_seed(1));
    let key = |number: u32| Key::new(&format!("k{number}")).expect("legal");
    let mut expected = BTreeMap::new();
    for number in 0..3_500 {
        let is_large = number >= 3_494;
        let text = "v".repeat(if is_large { 3 << 20 } else { rng.usize(..9) });
        harness.put(&key(number), &text).await;
        expected.insert(key(number), value(&text));
    }
    let mut reader = harness.0.begin_backup().await.expect("a backup");
    let mut found = BTreeMap::new();
    while let Some(block) = reader.next_block().await.expect("a view") {
        let mut restore = TransactionOps::default();
        for (key, value, ttl) in block {
            assert!(
                found.insert(key.clone(), value.clone()).is_none(),
                "{key:?}"
            );
            restore.writes.push(Mutation::put(key, value, ttl));
        }
        restore.validate().expect("one transaction");
        for _ in 0..100 {
            harness.put(&key(rng.u32(..4_000)), "later").await;
            let delete = harness
                .0
                .delete(key(rng.u32(..4_000)), Condition::default());
            delete.await.expect("not locked");
        }
    }
    assert_eq!(found, expected);
}

#[tokio::test(start_paused = true)]
async fn old_values_take_memory_until_their_shard_is_read() {
    let harness = filled().await;
    let mut reader = harness.0.begin_backup().await.expect("a backup");
    let without_backup = harness.memory().used();
    for key in keys() {
        harness.put(&key, "new").await;
    }
    let mut used = Vec::new();
    for _ in 0..4 {
        reader.next_block().await.expect("a view");
        used.push(harness.memory().used());
    }
    assert!(
        used.is_sorted_by(|before, after| before > after),
        "{used:?}"
    );
    assert_eq!(used[3], without_backup);
}

#[tokio::test(start_paused = true)]
async fn unreadable_shard_fails_the_backup() {
    let harness = filled().await;
    let mut reader = harness.0.begin_backup().await.expect("a backup");
    harness.faults().make_unavailable(ShardId(1));
    assert!(matches!(reader.next_block().await, Ok(Some(_))));
    assert!(reader.next_block().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn backup_beside_an_unavailable_shard_delays_no_write() {
    let harness = filled().await;
    let _unavailable = harness.local().hold_write_lock(ShardId(2)).await;
    let write = async {
        loop {
            sleep(Duration::from_millis(30)).await;
            let sent_at = Instant::now();
            harness.put(&keys()[0], "new").await;
            assert!(sent_at.elapsed().is_zero());
        }
    };
    tokio::select! {
        biased;
        begun = harness.0.begin_backup() => assert_eq!(begun.err(), Some(BackupError::Unavailable)),
        () = write => {}
    }
}
