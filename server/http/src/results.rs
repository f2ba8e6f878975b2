//! Estimates of the size of results.
//!
//! The size of the result of an append or a transaction is known only after the request has run, when it is too late to
//! refuse it. A read holds its result while it waits for the disk. So a request is [admitted](crate::in_flight) with an
//! estimate: the sizes of its values in this process, and a guess for each row of its pages. For pages, and for keys
//! that the process lacks, the estimate is at least the largest recent result.
//!
//! Each append makes a copy of its whole value, which may grow before the append is applied. So its estimate includes
//! all bodies in flight. For writes that come through other nodes, only a few appends to a key run at a time.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use futures_util::future::{join_all, try_join_all};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use trandb_common::{
    Key,
    limits::{KEY_BYTES_MAX, LOCK_WAIT_MAX, RANGE_KEYS_MAX, VALUE_BYTES_MAX},
    predicate::{Predicates, RangeRead},
};
use trandb_database::{
    Database, Shards,
    shards::ShardQueries as _,
    shared_by_key::{Shared, SharedByKey},
    sync::Instant,
};
use trandb_engine::{ListQuery, LogTime, Mutation, Query, QueryReply, ValidTransaction};

/// The largest result or response that never waits for room, in bytes. Its connection has a buffer of that size anyway.
pub const SMALL_RESPONSE_BYTES: u64 = 64 * 1024;

/// The guess for a row, in bytes. It covers the longest key.
const ROW_BYTES: usize = KEY_BYTES_MAX + 128;

/// The rows that each shard may return for a page, beyond twice its share.
const SPARE_ROWS: usize = 16;

/// Each small result lowers the recorded size of the largest recent result by that size divided by this number.
const DECAY_DIVISOR: u64 = 16;

/// A write whose result has an unknown size expects at least the room for estimates divided by this number. That minimum
/// is capped at the maximum size of a value.
const UNKNOWN_WRITES: u64 = 32;

/// The maximum number of concurrent appends to one key.
const APPENDS_PER_KEY: usize = 16;

/// The basis of the estimates.
#[derive(Debug)]
pub(crate) struct Estimator {
    /// The least estimate for a write whose result has an unknown size, in bytes. A burst of such writes is admitted
    /// before the size of the first result is known.
    unknown_write_bytes: u64,
    /// The largest recent result, in bytes.
    largest: AtomicU64,
    appends: SharedByKey<Key, Semaphore>,
}

/// The reason why a request gets no room.
#[derive(Debug, PartialEq, Eq)]
pub enum NoRoom {
    /// The wait for room has timed out.
    Full,
    /// The request alone does not fit below the memory ceiling.
    Ceiling,
    /// Room is scarce, and the request would hold it while it waits for a shard that is down.
    ShardDown,
}

/// The size of the results of a request, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Estimate {
    /// The most that is to be expected.
    pub(crate) bytes: u64,
    /// The same with at most one full page of guesses. One huge result must not stop all pages near the memory ceiling.
    pub(crate) likely_bytes: u64,
    /// The part that is known: the values of its keys.
    pub(crate) known_bytes: u64,
}

/// The places of a request among the appends to its keys. It holds them while it runs.
#[derive(Debug, Default)]
pub struct AppendPlaces<'a>(Vec<(OwnedSemaphorePermit, Shared<'a, Key, Semaphore>)>);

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
    pub(crate) is_write: bool,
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

    /// An upper bound of the rows that its ranges return now, in bytes. A single page counts as full, and other ranges
    /// are measured.
    pub(crate) async fn range_bytes_max<S: Shards>(self, database: &Database<S>) -> u64 {
        let reads = self.body.and_then(ValidTransaction::predicates).into_iter();
        let reads = reads.flat_map(|all| all.range_reads.iter().cloned());
        let (pages, whole): (Vec<_>, _) = reads.partition(|read| read.limit.is_some());
        let mut of_pages = (pages.len() * VALUE_BYTES_MAX) as u64;
        if pages.len() > 1 {
            of_pages = of_pages.min(self.measure(database, pages).await);
        }
        of_pages + self.measure(database, whole).await
    }

    /// The size of the rows in the ranges of `reads`, whatever their limits, in bytes.
    async fn measure<S: Shards>(self, database: &Database<S>, mut reads: Vec<RangeRead>) -> u64 {
        let Some(body) = self.body.filter(|_| !reads.is_empty()) else {
            return 0;
        };
        for read in &mut reads {
            read.limit = None;
        }
        let mut predicates = Predicates::default();
        predicates.range_reads = reads;
        let query = Query::Measure {
            keys: Vec::new(),
            predicates: Arc::new(predicates),
            now: LogTime::default(),
        };
        let (shards, deadline) = (database.shards(), Instant::now() + LOCK_WAIT_MAX);
        let asked = body.shards_of_ranges(shards.layout()).into_iter();
        let parts = join_all(asked.map(|shard| shards.query(shard, &query, deadline))).await;
        let bytes = |part| match part {
            Ok(QueryReply::Measure(size)) => size.bytes,
            // A shard that does not respond returns no rows either.
            _ => 0,
        };
        parts.into_iter().map(bytes).sum()
    }

    /// Whether a shard of the request does not respond.
    pub(crate) async fn lacks_a_shard<S: Shards>(self, database: &Database<S>) -> bool {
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

impl Estimator {
    /// `room` is the size of all estimates together, in bytes.
    pub(crate) fn new(room: u64) -> Self {
        Self {
            unknown_write_bytes: (room / UNKNOWN_WRITES).min(VALUE_BYTES_MAX as u64),
            largest: AtomicU64::new(0),
            appends: SharedByKey::default(),
        }
    }

    /// Waits for a place among the appends to each of the request's keys.
    pub(crate) async fn take_places<S: Shards>(
        &self,
        database: &Database<S>,
        demand: Demand<'_>,
    ) -> Result<AppendPlaces<'_>, NoRoom> {
        let (mut taken, mut may_need_other_shards) =
            (AppendPlaces::default(), demand.body.is_some());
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
            taken.0.push((place.or(Err(NoRoom::Full))?, places));
        }
        Ok(taken)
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

    /// Estimates the results of a request. `bodies` is the size of all bodies in flight.
    pub(crate) fn estimate<S: Shards>(
        &self,
        database: &Database<S>,
        demand: Demand<'_>,
        bodies: u64,
    ) -> Estimate {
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
        // On a single server the size of a value is unknown only for a moment, while its shard is locked.
        let is_unforeseeable = demand.value_rows > 0 || database.shards().is_replicated();
        let least = match (has_unknown, demand.is_write && is_unforeseeable) {
            (false, _) => 0,
            (true, false) => self.largest.load(Ordering::Relaxed),
            (true, true) => self
                .largest
                .load(Ordering::Relaxed)
                .max(self.unknown_write_bytes),
        };
        let growth = bodies.min((demand.appended_keys().count() * VALUE_BYTES_MAX) as u64);
        let bytes = guess.max(least) + growth;
        let likely_bytes = bytes.min(known.max(VALUE_BYTES_MAX as u64));
        Estimate {
            bytes,
            likely_bytes,
            known_bytes: known,
        }
    }
}

fn appended_key(write: &Mutation) -> Option<&Key> {
    write.is_append().then(|| write.key())
}
