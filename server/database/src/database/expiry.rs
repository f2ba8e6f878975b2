//! Removes the keys whose time to live has ended, to free their memory and to tell watchers.
//!
//! Reads and writes do not depend on it: they remove the due keys that they meet.

use std::time::Duration;

use tokio::task::yield_now;
use trandb_common::{Key, limits::LOCK_WAIT_MAX};
use trandb_engine::{Command, Query, QueryReply, Reply, ShardId};

use crate::{
    Database, Shards,
    shards::{ShardError, shard_ids},
    sync::Instant,
};

/// Time between two searches for due keys.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(100);

/// The keys of one command. Their shard is locked for a fraction of a millisecond.
const EXPIRY_BATCH_KEYS: usize = 128;

impl<S: Shards> Database<S> {
    pub(super) async fn run_expiry(&self) {
        loop {
            let mut has_more = false;
            for shard in shard_ids(self.shards.count()) {
                has_more |= self.shards.is_responsible_for(shard) && self.expire_batch(shard).await;
            }
            if !has_more {
                self.shards.sleep_between_rounds(EXPIRY_INTERVAL).await;
            }
        }
    }

    /// Removes some due keys, and returns whether more may be due.
    async fn expire_batch(&self, shard: ShardId) -> bool {
        let deadline = Instant::now() + LOCK_WAIT_MAX;
        let query = Query::DueKeys {
            now: self.now(),
            limit: EXPIRY_BATCH_KEYS,
        };
        let keys = match self.shards.query(shard, &query, deadline).await {
            Ok(QueryReply::DueKeys(keys)) if !keys.is_empty() => keys,
            _ => return false,
        };
        let is_full = keys.len() == EXPIRY_BATCH_KEYS;
        let expired = self.expire(shard, keys, deadline).await;
        yield_now().await;
        is_full && expired.is_ok()
    }

    pub(super) async fn expire(
        &self,
        shard: ShardId,
        keys: Vec<Key>,
        deadline: Instant,
    ) -> Result<Reply, ShardError> {
        self.shards
            .execute(
                shard,
                &Command::Expire {
                    keys,
                    now: self.now(),
                },
                deadline,
            )
            .await
    }
}
