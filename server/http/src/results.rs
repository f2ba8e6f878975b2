//! The memory budget for large results, from their computation until their responses count as in flight.
//!
//! The size of the result of an append or a transaction is known only after the request has run, when it is too late to
//! refuse it. A read holds its result while it waits for the disk. So a request reserves an estimate first: the sizes
//! of its values in this process, and a guess for each row of its pages. For pages, and for keys that the process
//! lacks, the estimate is at least the largest recent result.
//!
//! Each append makes a copy of its whole value, which may grow before the append is applied. So its estimate includes
//! all bodies in flight. For writes that come through other nodes, only a few appends to a key run at a time.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::try_join_all;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit},
    time::timeout,
};
use trandb_common::{
    Key, Update,
    limits::{KEY_BYTES_MAX, RANGE_KEYS_MAX, VALUE_BYTES_MAX},
};
use trandb_database::{
    Database, Shards,
    shards::ShardQueries as _,
    shared_by_key::{Shared, SharedByKey},
};
use trandb_engine::{ListQuery, Mutation, ValidTransaction};

/// The largest result or response that never waits for room, in bytes. Its connection has a buffer of that size anyway.
pub(crate) const SMALL_RESPONSE_BYTES: u64 = 64 * 1024;

/// The longest wait for room.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The unit of a reservation, in bytes.
const UNIT_BYTES: u64 = 1024;

/// The guess for a row, in bytes. It covers the longest key.
const ROW_BYTES: usize = KEY_BYTES_MAX + 128;

/// The rows that each shard may return for a page, beyond twice its share.
const SPARE_ROWS: usize = 16;

/// Each small result lowers the recorded size of the largest recent result by that size divided by this number.
const DECAY_DIVISOR: u64 = 16;

/// In a cluster, a write whose result has an unknown size reserves at least the budget divided by this number. That
/// minimum is capped at the maximum size of a value.
const UNKNOWN_WRITES: u64 = 32;

/// The maximum number of concurrent appends to one key.
const APPENDS_PER_KEY: usize = 16;

/// The memory budgets for the results of writes and of reads.
#[derive(Debug)]
pub struct PendingResults {
    /// The budget for writes, whose responses cannot be refused. A write keeps its reservation while it waits for slow
    /// readers.
    of_writes: Semaphore,
    /// The budget for reads, which never wait for a client.
    of_reads: Semaphore,
    /// The size of each budget, in units of `UNIT_BYTES`.
    units: u32,
    /// The largest recent result, in bytes.
    largest: AtomicU64,
    appends: SharedByKey<Key, Semaphore>,
}

/// The reason why a request gets no room.
#[derive(Debug, PartialEq, Eq)]
pub enum NoRoom {
    /// The wait for room has timed out.
    Full,
    /// Room is scarce, and the request would hold it while it waits for a shard that is down.
    ShardDown,
}

/// The room that a request holds until it has its response.
#[derive(Debug)]
pub struct Reservation<'a> {
    /// `None` for a small result, which needs no reservation.
    _room: Option<SemaphorePermit<'a>>,
    _appends: Vec<(OwnedSemaphorePermit, Shared<'a, Key, Semaphore>)>,
}

/// The parts of a request that make results.
#[derive(Debug, Clone, Copy, Default)]
pub struct Demand<'a> {
    reads: &'a [Key],
    writes: &'a [Mutation],
    /// The most rows of its pages with values.
    value_rows: usize,
    /// The most rows of its listing.
    key_rows: usize,
    /// The prefix of its listing.
    prefix: &'a str,
    /// Whether the request has an effect, so that its response cannot be refused.
    is_write: bool,
    /// The whole transaction, which may need further shards.
    body: Option<&'a ValidTransaction>,
}

impl<'a> Demand<'a> {
    /// The demand of one write. Returns `None` unless the write is an append.
    pub fn of_write(write: &'a Mutation) -> Option<Self> {
        appended_key(write).map(|_| Self {
            writes: std::slice::from_ref(write),
            is_write: true,
            ..Self::default()
        })
    }

    /// The demand of a transaction, if it has results.
    pub fn of_transaction(body: &'a ValidTransaction, has_id: bool) -> Option<Self> {
        let pages = body.predicates().into_iter().flat_map(|it| &it.range_reads);
        let demand = Self {
            reads: &body.operations().reads,
            writes: &body.operations().writes,
            value_rows: pages.map(|page| page.limit.unwrap_or(RANGE_KEYS_MAX)).sum(),
            key_rows: 0,
            prefix: "",
            is_write: has_id || body.has_writes(),
            body: Some(body),
        };
        (demand.value_rows > 0 || demand.keys().next().is_some()).then_some(demand)
    }

    /// The demand of a listing.
    pub fn of_listing(listing: &'a ListQuery) -> Self {
        Self {
            key_rows: listing.limit,
            prefix: &listing.prefix,
            ..Self::default()
        }
    }

    fn appended_keys(self) -> impl Iterator<Item = &'a Key> {
        self.writes.iter().filter_map(appended_key)
    }

    fn keys(self) -> impl Iterator<Item = &'a Key> {
        self.reads.iter().chain(self.appended_keys())
    }

    /// Whether a shard of the request does not respond.
    async fn lacks_a_shard<S: Shards>(self, database: &Database<S>) -> bool {
        let shards = database.shards();
        if self.key_rows > 0 {
            return shards.probe_prefix(self.prefix).await.is_err();
        }
        let of_ranges = self.body.map(|body| body.shards_of_ranges(shards.layout()));
        let needed: BTreeSet<_> = self
            .keys()
            .chain(self.body.into_iter().flat_map(ValidTransaction::keys))
            .map(|key| database.shard_of(key))
            .chain(of_ranges.unwrap_or_default())
            .collect();
        try_join_all(needed.into_iter().map(|shard| shards.probe(shard)))
            .await
            .is_err()
    }
}

impl PendingResults {
    /// Creates room for `limit` bytes.
    pub(crate) fn new(limit: u64) -> Self {
        let units = u32::try_from(limit / UNIT_BYTES).unwrap_or(u32::MAX).max(1);
        Self {
            of_writes: Semaphore::new(units as usize),
            of_reads: Semaphore::new(units as usize),
            units,
            largest: AtomicU64::new(0),
            appends: SharedByKey::default(),
        }
    }

    /// Waits for the room for the results of a request. `in_flight` returns the bytes of all bodies in flight.
    pub(crate) async fn reserve<S: Shards>(
        &self,
        database: &Database<S>,
        demand: Demand<'_>,
        in_flight: impl Fn() -> u64,
    ) -> Result<Reservation<'_>, NoRoom> {
        let reservation = async {
            let (mut appends, mut may_need_other_shards) = (Vec::new(), demand.body.is_some());
            // Acquire the permits in key order to avoid deadlocks.
            let keys: BTreeSet<_> = demand.appended_keys().collect();
            for key in keys {
                let places = self
                    .appends
                    .get(key.clone(), || Semaphore::new(APPENDS_PER_KEY));
                // Half of a key's permits are kept for requests whose shards respond.
                if may_need_other_shards && places.available_permits() <= APPENDS_PER_KEY / 2 {
                    if Box::pin(demand.lacks_a_shard(database)).await {
                        return Err(NoRoom::ShardDown);
                    }
                    may_need_other_shards = false;
                }
                let place = Arc::clone(&places).acquire_owned().await;
                appends.push((place.or(Err(NoRoom::Full))?, places));
            }
            let growth = in_flight().min((appends.len() * VALUE_BYTES_MAX) as u64);
            let bytes = self.estimate(database, demand) + growth;
            Ok(Reservation {
                _room: self.take_room(database, demand, bytes).await?,
                _appends: appends,
            })
        };
        timeout(WAIT_MAX, reservation)
            .await
            .unwrap_or(Err(NoRoom::Full))
    }

    /// Records the size of a result.
    pub(crate) fn record(&self, bytes: u64) {
        let largest = self.largest.load(Ordering::Relaxed);
        // Skip the atomic store while all results are small.
        if largest.max(bytes) > SMALL_RESPONSE_BYTES {
            self.largest.store(
                bytes.max(largest - largest / DECAY_DIVISOR),
                Ordering::Relaxed,
            );
        }
    }

    fn estimate<S: Shards>(&self, database: &Database<S>, demand: Demand<'_>) -> u64 {
        let (mut known, mut has_unknown) = (0, demand.value_rows > 0);
        for key in demand.keys() {
            match database.shards().value_bytes(database.shard_of(key), key) {
                Some(bytes) => known += bytes,
                None => has_unknown = true,
            }
        }
        if known > SMALL_RESPONSE_BYTES {
            self.record(known);
        }
        // Shards return about twice the rows that the result keeps.
        let shards = demand.body.map_or(0, |body| {
            body.shards_of_ranges(database.shards().layout()).len()
        });
        let spare_rows = demand.value_rows.min(SPARE_ROWS) * shards;
        let rows = 2 * (demand.value_rows + demand.key_rows) + spare_rows;
        let guess = known + (rows * ROW_BYTES).min(VALUE_BYTES_MAX) as u64;
        if has_unknown {
            guess.max(self.least_of_unknown(demand.is_write && database.shards().is_replicated()))
        } else {
            guess
        }
    }

    /// The minimum estimate for a result of unknown size. A `forwarded_write` has a floor, because its result is a copy
    /// that arrives too late to be refused. A burst of such writes is admitted before the size of the first result is
    /// known.
    fn least_of_unknown(&self, forwarded_write: bool) -> u64 {
        let share = u64::from(self.units) * UNIT_BYTES / UNKNOWN_WRITES;
        let floor = if forwarded_write {
            share.min(VALUE_BYTES_MAX as u64)
        } else {
            0
        };
        floor.max(self.largest.load(Ordering::Relaxed))
    }

    async fn take_room<S: Shards>(
        &self,
        database: &Database<S>,
        demand: Demand<'_>,
        bytes: u64,
    ) -> Result<Option<SemaphorePermit<'_>>, NoRoom> {
        if bytes <= SMALL_RESPONSE_BYTES {
            return Ok(None);
        }
        let units = u32::try_from(bytes / UNIT_BYTES)
            .unwrap_or(u32::MAX)
            .min(self.units);
        let room = if demand.is_write {
            &self.of_writes
        } else {
            &self.of_reads
        };
        // Half of the room is kept for requests whose shards respond.
        let is_scarce = room.available_permits() < units as usize + self.units as usize / 2;
        // Boxed because it is rare: its future would enlarge that of every reservation.
        if is_scarce && Box::pin(demand.lacks_a_shard(database)).await {
            return Err(NoRoom::ShardDown);
        }
        room.acquire_many(units)
            .await
            .map(Some)
            .or(Err(NoRoom::Full))
    }
}

fn appended_key(write: &Mutation) -> Option<&Key> {
    match write {
        Mutation::Update {
            key,
            update: Update::Append(_),
            ..
        } => Some(key),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU16;

    use trandb_common::Value;
    use trandb_database::{
        hook::{Hook, Hooked},
        shards::ShardError,
        sync::Instant,
        transactions::TransactionContext,
    };
    use trandb_engine::{Query, QueryReply, ShardId, TransactionOps};
    use trandb_local::{LocalShards, MemoryBudget};

    use super::*;

    const MIB: u64 = 1 << 20;

    /// Only the shard of the key `up` responds.
    struct Outage;

    impl Hook<LocalShards> for Outage {
        async fn query(
            &self,
            inner: &Arc<LocalShards>,
            shard: ShardId,
            query: &Query,
            deadline: Instant,
        ) -> Result<QueryReply, ShardError> {
            if shard != inner.layout().route(append("up").key()) {
                return Err(ShardError::Unavailable);
            }
            inner.query(shard, query, deadline).await
        }
    }

    fn append(key: &str) -> Mutation {
        Mutation::Update {
            key: Key::new(key).expect("legal"),
            update: Update::Append(Value::default()),
            ttl: None,
        }
    }

    /// Reserves until a refusal, while `in_flight` bytes are in flight.
    async fn exhaust<'a>(
        results: &'a PendingResults,
        demand: Option<Demand<'_>>,
        in_flight: u64,
    ) -> (Vec<Reservation<'a>>, NoRoom) {
        let memory = Arc::new(MemoryBudget::new(MIB));
        let shards = LocalShards::new(NonZeroU16::new(7).expect("not zero"), 1, memory);
        let database = Database::new(Hooked::new(shards, Outage), TransactionContext::new(1, 0));
        let mut held = Vec::new();
        while held.len() < 100 {
            match results
                .reserve(&database, demand.expect("results"), || in_flight)
                .await
            {
                Ok(reservation) => held.push(reservation),
                Err(refusal) => return (held, refusal),
            }
        }
        panic!("nothing is refused");
    }

    #[test]
    fn first_forwarded_writes_already_take_room() {
        for (limit, least) in [(16 * MIB, MIB / 2), (1024 * MIB, 4 * MIB)] {
            let results = PendingResults::new(limit);
            assert_eq!(
                [false, true].map(|it| results.least_of_unknown(it)),
                [0, least]
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn appends_count_with_the_growth_of_their_value() {
        let results = PendingResults::new(16 * MIB);
        let _of_another_key = exhaust(&results, Demand::of_write(&append("other")), 0).await;
        for (in_flight, count) in [(0, APPENDS_PER_KEY), (2 * MIB, 8), (9 * MIB, 4)] {
            let (held, refusal) =
                exhaust(&results, Demand::of_write(&append("up")), in_flight).await;
            assert_eq!((held.len(), refusal), (count, NoRoom::Full));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_to_a_shard_that_is_down_leave_half_of_the_room() {
        let (results, down) = (PendingResults::new(16 * MIB), append("down"));
        let up = append("up");
        let delete = Mutation::Delete {
            key: down.key().clone(),
        };
        let operations = TransactionOps {
            writes: vec![up.clone(), delete],
            ..TransactionOps::default()
        };
        let both = ValidTransaction::new(operations).expect("legal");
        let listing = ListQuery::new("", 900);
        let (reads, refusal) = exhaust(&results, Some(Demand::of_listing(&listing)), 0).await;
        assert_eq!((reads.len(), refusal), (4, NoRoom::ShardDown));
        for (demand, in_flight, half) in [
            (Demand::of_write(&down), 2 * MIB, 4),
            (Demand::of_transaction(&both, false), 2 * MIB, 4),
            (Demand::of_transaction(&both, false), 0, APPENDS_PER_KEY / 2),
        ] {
            let (held, refusal) = exhaust(&results, demand, in_flight).await;
            assert_eq!((held.len(), refusal), (half, NoRoom::ShardDown));
            let (healthy, _) = exhaust(&results, Demand::of_write(&up), in_flight).await;
            assert_eq!(healthy.len(), half);
        }
    }
}
