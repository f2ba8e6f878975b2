//! The waiter: holds the place of one request in the [lock queues](crate::lock_queue) of its shards.
//!
//! A pure state machine beside the [coordinator](crate::Coordinator), which knows nothing of queues. The
//! driver creates it when a request has met locks several times, and repeats:
//!
//! 1. Send the [`commands`](Waiter::commands).
//! 2. Send the [`queries`](Waiter::queries), and [`record`](Waiter::record) their replies.
//! 3. If it is [blocked at](Waiter::blocked_at) a shard, wait for a release there. Otherwise start the next attempt.
//!
//! At its end the request [leaves](Waiter::leave) the queues. A lost command or a wrong reply costs only time: the
//! locks alone decide what commits.
//!
//! # No deadlock, no starvation (I14)
//!
//! A waiter holds no lock. It waits for holders, which never wait, and for older waiters. All shards order
//! tickets alike, so there is no cycle. Once the oldest request is in all its queues no new lock
//! conflicts with it, and it runs when the present holders have finished.
//!
//! A holder whose coordinator or home is lost may keep its locks for long. A waiter behind such a *stalled* holder
//! leaves the queues, so that its other keys stay usable. It returns with the same ticket.
//!
//! The tests are in `tests/transactions/fairness.rs`.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use trandb_common::{Key, limits::LOCK_WAIT_MAX};

use crate::{
    Blocker, Command, LockMode, LockRequest, LogTime, Query, ShardId, Ticket, TransactionId,
    TransactionOps,
};

/// The lifetime of a place in a queue. A plain read or write ends before it, and needs no renewal.
const LIFETIME: Duration = LOCK_WAIT_MAX.saturating_mul(2);

/// The time between two renewals of the lifetime.
const RENEW_INTERVAL: Duration = Duration::from_millis(700);

/// The time after which a holder counts as stalled. Requests behind its waiters have half of
/// [`LOCK_WAIT_MAX`] left.
const STALLED_AFTER: Duration = Duration::from_millis(500);

/// A request that waits for keys.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Waiter {
    requests: BTreeMap<ShardId, Arc<LockRequest>>,
    /// The time of the latest `Enqueue`; `None` outside the queues.
    enqueued_at: Option<LogTime>,
    /// The latest blocker of each shard that has one, and the time at which it was first seen.
    blockers: BTreeMap<ShardId, (Blocker, LogTime)>,
}

impl Waiter {
    /// Creates the waiter of a plain read or write.
    pub fn for_key(ticket: Ticket, shard: ShardId, key: Key, mode: LockMode) -> Self {
        let request = LockRequest {
            ticket,
            transaction: None,
            keys: vec![(key, mode)],
        };
        Self::new(BTreeMap::from([(shard, Arc::new(request))]))
    }

    pub(crate) fn for_transaction(
        ticket: Ticket,
        transaction: TransactionId,
        home: ShardId,
        parts: &BTreeMap<ShardId, Arc<TransactionOps>>,
    ) -> Self {
        let request = |(&shard, part): (&ShardId, &Arc<TransactionOps>)| {
            let shared = part.looked_at().map(|key| (key.clone(), LockMode::Shared));
            let exclusive = part.changed().map(|key| (key.clone(), LockMode::Exclusive));
            let request = LockRequest {
                ticket,
                transaction: (shard != home).then_some(transaction),
                keys: shared.chain(exclusive).collect(),
            };
            (shard, Arc::new(request))
        };
        Self::new(parts.iter().map(request).collect())
    }

    fn new(requests: BTreeMap<ShardId, Arc<LockRequest>>) -> Self {
        Self {
            requests,
            enqueued_at: None,
            blockers: BTreeMap::new(),
        }
    }

    /// The commands that are due: they enter the queues, extend the lifetime, or leave behind a stalled holder.
    pub fn commands(&mut self, now: LogTime) -> Vec<(ShardId, Command)> {
        let is_stalled = |(blocker, since): &(Blocker, LogTime)| {
            matches!(blocker, Blocker::Holder(_)) && now >= since.after(STALLED_AFTER)
        };
        if self.blockers.values().any(is_stalled) {
            return self.leave(now);
        }
        if self
            .enqueued_at
            .is_some_and(|at| now < at.after(RENEW_INTERVAL))
        {
            return Vec::new();
        }
        self.enqueued_at = Some(now);
        let expires = now.after(LIFETIME);
        self.for_each_shard(|request| Command::Enqueue {
            request: Arc::clone(request),
            expires,
            now,
        })
    }

    /// The commands that leave the queues.
    pub fn leave(&mut self, now: LogTime) -> Vec<(ShardId, Command)> {
        if self.enqueued_at.take().is_none() {
            return Vec::new();
        }
        self.for_each_shard(|request| Command::Dequeue {
            ticket: request.ticket,
            now,
        })
    }

    /// The queries for the shards that were blocked, or for all shards if none was.
    pub fn queries(&self) -> Vec<(ShardId, Query)> {
        let mut queries = self.for_each_shard(|request| Query::Blocker(Arc::clone(request)));
        queries.retain(|(shard, _)| self.blockers.is_empty() || self.blockers.contains_key(shard));
        queries
    }

    /// Records the reply of `shard` to its query.
    pub fn record(&mut self, shard: ShardId, blocker: Option<Blocker>, now: LogTime) {
        let known = self.blockers.remove(&shard);
        if let Some(blocker) = blocker {
            let same = known.filter(|(known, _)| *known == blocker);
            self.blockers.insert(shard, same.unwrap_or((blocker, now)));
        }
    }

    /// A shard at which the request has to wait.
    pub fn blocked_at(&self) -> Option<ShardId> {
        self.blockers.keys().next().copied()
    }

    fn for_each_shard<T>(&self, make: impl Fn(&Arc<LockRequest>) -> T) -> Vec<(ShardId, T)> {
        let requests = self.requests.iter();
        requests
            .map(|(shard, request)| (*shard, make(request)))
            .collect()
    }
}
