//! Frees the keys that a crashed node has locked or reserved, seconds before its attempts would become overdue.
//!
//! Attempts and tickets do not name their node, so the cleanup may hit those of live nodes too. That costs only time. A
//! coordinator makes another attempt, and a waiter returns to the lock queues with its next renewal.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use trandb_common::limits::LOCK_WAIT_MAX;
use trandb_engine::{Command, InDoubtAttempt, Limit, LogTime, Resolver, ShardId, Ticket};

use super::{Transactions, driver::drive_resolver};
use crate::{
    ClusterAdmin, Shards,
    shards::{ShardQueries as _, shard_ids},
    sync::Instant,
};

/// The time between two checks for a crash, and between two rounds of a cleanup.
const INTERVAL: Duration = Duration::from_millis(100);

/// The length of a cleanup. It outlasts a failover.
const CLEANUP_TIME: Duration = Duration::from_secs(1);

/// The age at which a cleanup resolves an attempt.
const RESOLVE_AFTER_MS: u64 = 200;

impl<S: Shards> Transactions<S> {
    /// Cleans up whenever the process of another node ends, until the future is dropped. Returns at once on a single server.
    pub(crate) async fn run_crash_cleanup(&self) {
        let Some(cluster) = self.shards.cluster_admin() else {
            return;
        };
        let mut ended_before = 0;
        loop {
            self.shards.sleep_between_rounds(INTERVAL).await;
            let ended = cluster.ended_nodes();
            if ended > std::mem::replace(&mut ended_before, ended) {
                let shards = shard_ids(self.shards.count());
                join_all(shards.map(|shard| self.clean_up(cluster, shard))).await;
            }
        }
    }

    /// Cleans up `shard` if this node leads it, or wins its election.
    async fn clean_up(&self, cluster: &dyn ClusterAdmin, shard: ShardId) {
        let end = Instant::now() + CLEANUP_TIME;
        let mut is_queue_cleared = false;
        while Instant::now() < end {
            if let Some(attempts) = self.stalled_attempts(shard).await {
                // After that query, the replica has applied all entries of the previous leader.
                if !std::mem::replace(&mut is_queue_cleared, true) {
                    let tickets = cluster.queued_tickets(shard).into_iter();
                    join_all(tickets.map(|ticket| self.dequeue(shard, ticket))).await;
                }
                let resolve = |attempt| {
                    let resolver = Resolver::for_attempt(shard, attempt, self.context.now());
                    drive_resolver(Arc::clone(&self.services), resolver)
                };
                join_all(attempts.into_iter().map(resolve)).await;
            }
            self.shards.sleep_between_rounds(INTERVAL).await;
        }
    }

    /// Returns `None` unless this node leads `shard`.
    async fn stalled_attempts(&self, shard: ShardId) -> Option<Vec<InDoubtAttempt>> {
        if !self.shards.is_responsible_for(shard) {
            return None;
        }
        let not_after = LogTime(self.context.now().0.saturating_sub(RESOLVE_AFTER_MS));
        let deadline = Instant::now() + LOCK_WAIT_MAX;
        let unresolved =
            self.shards
                .unresolved(shard, not_after, Limit::ResolveBatch.get(), deadline);
        Some(unresolved.await.ok()?.in_doubt)
    }

    /// If the command is lost, the ticket stays until its lifetime ends.
    async fn dequeue(&self, shard: ShardId, ticket: Ticket) {
        let (now, deadline) = (self.context.now(), Instant::now() + LOCK_WAIT_MAX);
        let dequeue = Command::Dequeue { ticket, now };
        drop(self.shards.execute(shard, &dequeue, deadline).await);
    }
}
