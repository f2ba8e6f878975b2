//! The lock queue: the requests that wait for keys of a shard, oldest first.
//!
//! A request reserves its keys and ranges. A `Prepare` that would lock a reserved key in a conflicting mode is
//! refused as busy, unless its own transaction has an older request. The present holders thus finish, and no
//! younger one follows them (I14).
//!
//! A reservation stops new locks and nothing else. Plain reads and writes and the home's `Commit` pass it:
//! they hold no lock, so they keep nobody waiting.
//!
//! Each request has a lifetime, so that the keys of a lost [`Waiter`](crate::Waiter) become free. The queue is
//! almost always empty, and a lookup then costs one comparison.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use trandb_common::{Key, KeyRange, predicate::Predicates};

use crate::{AttemptId, Limit, LogTime, TransactionId};

/// Memory of a request beside its keys, in bytes. It is generous, so that the queue has few requests.
const REQUEST_BYTES: u64 = 2048;
/// Memory of a reserved key in its request and in the index, in bytes, beside the text of the key.
const RESERVATION_BYTES: u64 = 192;

/// The rank of a request. The smaller ticket is the older one, and has priority in every shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ticket {
    /// The time at which the client's request began.
    pub since: LogTime,
    /// An id that no attempt has. It makes the ticket unique.
    pub attempt: AttemptId,
}

/// The access to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LockMode {
    /// For a check or a read.
    Shared,
    /// For a write.
    Exclusive,
}

/// The keys of one shard that a request waits for.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LockRequest {
    /// The rank.
    pub ticket: Ticket,
    /// The transaction whose `Prepare` has this rank. `None` if the request takes no locks here: it is a plain read or
    /// write, or this shard is its home.
    pub transaction: Option<TransactionId>,
    /// The keys.
    pub keys: Vec<(Key, LockMode)>,
}

impl LockRequest {
    /// The keys that are needed in `mode`.
    pub(crate) fn keys_in(&self, mode: LockMode) -> impl Iterator<Item = &Key> {
        let keys = self.keys.iter();
        keys.filter_map(move |(key, needed)| (*needed == mode).then_some(key))
    }

    fn bytes(&self) -> u64 {
        let key_bytes = |(key, _): &(Key, _)| RESERVATION_BYTES + key.as_bytes().len() as u64;
        REQUEST_BYTES + self.keys.iter().map(key_bytes).sum::<u64>()
    }
}

/// The reason why a request has to wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Blocker {
    /// This attempt holds a conflicting lock.
    Holder(AttemptId),
    /// An older request has reserved one of the keys.
    Waiter(Ticket),
}

/// A range that a request waits for.
pub(crate) type ReservedRange = (KeyRange, LockMode);

/// The ranges of `predicates` with the access that they need.
fn ranges_of(predicates: &Predicates) -> impl Iterator<Item = (&KeyRange, LockMode)> {
    let shared = predicates.range_checks.len() + predicates.range_reads.len();
    let modes = iter::repeat_n(LockMode::Shared, shared).chain(iter::repeat(LockMode::Exclusive));
    predicates.ranges().zip(modes)
}

fn ranges_bytes(ranges: &[ReservedRange]) -> u64 {
    let bytes = |(range, _): &ReservedRange| RESERVATION_BYTES + range.bytes() as u64;
    ranges.iter().map(bytes).sum()
}

/// The waiting requests of one shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct LockQueue {
    /// The requests, each with the end of its lifetime.
    requests: BTreeMap<Ticket, (Arc<LockRequest>, LogTime)>,
    reservations: BTreeMap<(Key, LockMode), BTreeSet<Ticket>>,
    /// The ranges of those requests that have some. A deleted range is reserved exclusively.
    ranges: BTreeMap<Ticket, Vec<ReservedRange>>,
    bytes: u64,
}

impl LockQueue {
    /// The memory of the requests, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The requests with the ends of their lifetimes, oldest first: the complete state.
    pub(crate) fn requests(&self) -> impl Iterator<Item = &(Arc<LockRequest>, LogTime)> {
        self.requests.values()
    }

    /// Adds a request, or extends its lifetime. A full queue drops its youngest requests, which come back
    /// with their next renewal.
    pub(crate) fn insert(&mut self, request: &Arc<LockRequest>, expires: LogTime) {
        self.remove(request.ticket);
        for key in &request.keys {
            let tickets = self.reservations.entry(key.clone()).or_default();
            tickets.insert(request.ticket);
        }
        self.bytes += request.bytes();
        self.requests
            .insert(request.ticket, (Arc::clone(request), expires));
        self.drop_excess();
    }

    /// Adds the ranges of `predicates` to the request with `ticket`, if that is in the queue.
    pub(crate) fn reserve_ranges(&mut self, ticket: Ticket, predicates: &Predicates) {
        let ranges = ranges_of(predicates).map(|(range, mode)| (range.clone(), mode));
        self.insert_ranges(ticket, ranges.collect());
    }

    /// Like [`reserve_ranges`](Self::reserve_ranges), for a request that has none yet.
    pub(crate) fn insert_ranges(&mut self, ticket: Ticket, ranges: Vec<ReservedRange>) {
        if self.requests.contains_key(&ticket) && !ranges.is_empty() {
            self.bytes += ranges_bytes(&ranges);
            self.ranges.insert(ticket, ranges);
            self.drop_excess();
        }
    }

    /// The ranges of the requests that have some.
    pub(crate) fn ranges(&self) -> &BTreeMap<Ticket, Vec<ReservedRange>> {
        &self.ranges
    }

    fn drop_excess(&mut self) {
        while Limit::LockQueueBytes.is_exceeded_by(self.bytes)
            && let Some((&youngest, _)) = self.requests.last_key_value()
        {
            self.remove(youngest);
        }
    }

    /// Removes a request, if it is there.
    pub(crate) fn remove(&mut self, ticket: Ticket) {
        let Some((request, _)) = self.requests.remove(&ticket) else {
            return;
        };
        let ranges = self.ranges.remove(&ticket).unwrap_or_default();
        self.bytes -= request.bytes() + ranges_bytes(&ranges);
        for key in &request.keys {
            if let Some(tickets) = self.reservations.get_mut(key) {
                tickets.remove(&ticket);
                if tickets.is_empty() {
                    self.reservations.remove(key);
                }
            }
        }
    }

    /// Removes the requests whose lifetime has ended.
    pub(crate) fn remove_expired(&mut self, clock: LogTime) {
        if self.requests.is_empty() {
            return;
        }
        let expired = self.requests().filter(|(_, expires)| *expires < clock);
        for ticket in expired
            .map(|(request, _)| request.ticket)
            .collect::<Vec<_>>()
        {
            self.remove(ticket);
        }
    }

    /// The oldest ticket of `transaction`.
    pub(crate) fn ticket_of(&self, transaction: TransactionId) -> Option<Ticket> {
        let mut requests = self.requests().map(|(request, _)| request);
        let own = requests.find(|request| request.transaction == Some(transaction));
        own.map(|request| request.ticket)
    }

    /// A request that is older than `ticket` and conflicts with locks on these keys. Without a ticket every
    /// request is older. Does not iterate over the keys if the queue is empty.
    pub(crate) fn older_conflict<'a>(
        &self,
        ticket: Option<Ticket>,
        shared: impl Iterator<Item = &'a Key>,
        exclusive: impl Iterator<Item = &'a Key>,
    ) -> Option<Ticket> {
        use LockMode::{Exclusive, Shared};
        if self.requests.is_empty() {
            return None;
        }
        let against_reads = shared.map(|key| (key, Exclusive));
        let against_writes = exclusive.flat_map(|key| [(key, Shared), (key, Exclusive)]);
        let is_older = |oldest: &Ticket| ticket.is_none_or(|own| *oldest < own);
        against_reads.chain(against_writes).find_map(|(key, mode)| {
            let of_key = self.reservations.get(&(key.clone(), mode));
            let of_key = of_key.and_then(BTreeSet::first).copied().filter(is_older);
            of_key.or_else(|| {
                self.older_range(ticket, |range, reserved| {
                    reserved == mode && range.contains(key)
                })
            })
        })
    }

    /// Like [`older_conflict`](Self::older_conflict), for the conditions and ranges of a transaction.
    pub(crate) fn older_predicate_conflict(
        &self,
        ticket: Option<Ticket>,
        predicates: &Predicates,
    ) -> Option<Ticket> {
        let conflict_in = |(range, mode)| self.older_conflict_in(ticket, range, mode);
        self.older_conflict(ticket, predicates.keys(), iter::empty())
            .or_else(|| ranges_of(predicates).find_map(conflict_in))
    }

    /// A request that is older than `ticket` and waits to write in `range`.
    pub(crate) fn older_writer_in(&self, ticket: Ticket, range: &KeyRange) -> Option<Ticket> {
        self.older_conflict_in(Some(ticket), range, LockMode::Shared)
    }

    fn older_conflict_in(
        &self,
        ticket: Option<Ticket>,
        range: &KeyRange,
        mode: LockMode,
    ) -> Option<Ticket> {
        let conflicts = |reserved| mode.max(reserved) == LockMode::Exclusive;
        let of_keys = self.reservations.iter();
        of_keys
            .filter(|((key, reserved), _)| conflicts(*reserved) && range.contains(key))
            .filter_map(|(_, tickets)| tickets.first().copied())
            .find(|oldest| ticket.is_none_or(|own| *oldest < own))
            .or_else(|| {
                self.older_range(ticket, |other, reserved| {
                    conflicts(reserved) && range.may_overlap(other)
                })
            })
    }

    /// The oldest request before `ticket` that has reserved a conflicting range.
    fn older_range(
        &self,
        ticket: Option<Ticket>,
        conflicts: impl Fn(&KeyRange, LockMode) -> bool,
    ) -> Option<Ticket> {
        let requests = self.ranges.iter();
        requests
            .take_while(|(other, _)| ticket.is_none_or(|own| **other < own))
            .find(|(_, ranges)| ranges.iter().any(|(range, mode)| conflicts(range, *mode)))
            .map(|(older, _)| *older)
    }
}

#[cfg(test)]
mod tests {
    use std::iter::{empty, once};

    use super::{
        LockMode::{Exclusive, Shared},
        *,
    };

    const EXPIRES: LogTime = LogTime(2_000);

    fn key() -> Key {
        Key::new("k").expect("legal")
    }

    fn ticket(since: u64) -> Ticket {
        Ticket {
            since: LogTime(since),
            attempt: AttemptId(0),
        }
    }

    fn request(since: u64, mode: LockMode) -> Arc<LockRequest> {
        Arc::new(LockRequest {
            ticket: ticket(since),
            transaction: Some(TransactionId(since.into())),
            keys: vec![(key(), mode)],
        })
    }

    #[test]
    fn only_older_conflicting_requests_block() {
        let (mut queue, key) = (LockQueue::default(), key());
        queue.insert(&request(2, Shared), EXPIRES);
        queue.insert(&request(4, Exclusive), EXPIRES);
        let own = [1, 2, 3, 4, 5].map(|since| Some(ticket(since)));
        let reader = |own| queue.older_conflict(own, once(&key), empty());
        let writer = |own| queue.older_conflict(own, empty(), once(&key));
        let (two, four) = (Some(ticket(2)), Some(ticket(4)));
        assert_eq!(own.map(reader), [None, None, None, None, four]);
        assert_eq!(own.map(writer), [None, None, two, two, two]);
        assert_eq!((reader(None), writer(None)), (four, two));
    }

    #[test]
    fn request_stays_until_its_lifetime_ends() {
        let mut queue = LockQueue::default();
        queue.insert(&request(1, Shared), LogTime(1));
        queue.insert(&request(1, Shared), EXPIRES);
        queue.remove_expired(EXPIRES);
        assert_eq!(queue.ticket_of(TransactionId(1)), Some(ticket(1)));
        queue.remove_expired(LogTime(EXPIRES.0 + 1));
        assert_eq!(queue, LockQueue::default());
    }

    #[test]
    fn full_queue_keeps_its_oldest_requests() {
        let mut queue = LockQueue::default();
        for since in (1..5_000).chain([0]) {
            queue.insert(&request(since, Exclusive), EXPIRES);
            assert!(!Limit::LockQueueBytes.is_exceeded_by(queue.bytes()));
        }
        let kept: Vec<_> = queue.requests.keys().copied().collect();
        assert!(kept.len() > 1_000, "{}", kept.len());
        assert_eq!(kept, (0..kept.len() as u64).map(ticket).collect::<Vec<_>>());
    }
}
