//! Sweeps beside writers that would outrun them.

use std::{num::NonZeroU16, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, timeout};
use trandb_common::{Key, Ttl};
use trandb_database::{
    Database, Shards as _,
    hook::{Hook, Hooked},
    shards::ShardError,
    transactions::{TransactionContext, TransactionSpec},
};
use trandb_engine::{Command, LogTime, Mutation, Query, QueryReply, Reply, ShardId};
use trandb_local::{LocalShards, MemoryBudget};

use super::harness::{transaction, value};

/// The time of each command. A sweep thus removes about 5,000 keys a second.
const ROUND: Duration = Duration::from_millis(200);

struct SlowLog;

impl Hook<LocalShards> for SlowLog {
    async fn execute(
        &self,
        inner: &Arc<LocalShards>,
        shard: ShardId,
        command: &Command,
        deadline: Instant,
    ) -> Result<Reply, ShardError> {
        sleep(ROUND).await;
        inner.execute(shard, command, deadline).await
    }
}

type SlowDatabase = Database<Hooked<LocalShards, SlowLog>>;

/// Writes `keys` new keys that expire after a second.
async fn write(database: &SlowDatabase, prefix: &str, keys: usize) {
    let put = |number| {
        let key = Key::new(&format!("{prefix}/{number}")).expect("legal");
        Mutation::put(key, value(""), Ttl::try_from(1).ok())
    };
    let spec = transaction(Vec::new(), Vec::new(), (0..keys).map(put).collect());
    let written = database.transact(TransactionSpec { id: None, ..spec });
    written.await.expect("a commit");
}

/// Runs writers for 12 seconds. Returns the number of keys that are left although they were due at `due_ms`.
async fn left_after(writers: usize, keys: usize, due_ms: u64) -> usize {
    let shards = LocalShards::new(NonZeroU16::MIN, 1, Arc::new(MemoryBudget::new(1 << 30)));
    let database = Arc::new(Database::new(
        Hooked::new(shards, SlowLog),
        TransactionContext::new(1, 0),
    ));
    let start = |writer: usize| {
        let database = Arc::clone(&database);
        tokio::spawn(async move {
            for round in 0..100 {
                write(&database, &format!("{writer}/{round}"), keys).await;
            }
        })
    };
    let writers: Vec<_> = (0..writers).map(start).collect();
    let _ = timeout(Duration::from_secs(12), database.run_maintenance()).await;
    assert!(!writers.iter().any(tokio::task::JoinHandle::is_finished));
    let (now, limit) = (LogTime(due_ms), usize::MAX);
    let query = Query::DueKeys { now, limit };
    match database
        .shards()
        .query(ShardId(0), &query, Instant::now())
        .await
    {
        Ok(QueryReply::DueKeys(keys)) => keys.len(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn large_transactions_do_not_outrun_the_sweeps() {
    let left = left_after(3, 1_000, 12_000).await;
    assert!(left < 30_000, "{left}");
}

/// These transactions are too small to wait.
#[tokio::test(start_paused = true)]
async fn later_keys_do_not_overtake_a_due_one() {
    assert_eq!(left_after(150, 9, 4_000).await, 0);
}
