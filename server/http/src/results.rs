//! The limit on the large results that requests are making, or hold until their responses fit in flight.
//!
//! The result of an append or a transaction has no size before it exists, and then the request can no longer be
//! refused. A read holds its result while it waits for the disk. So a request reserves an estimate first: the sizes
//! that its keys have in this process, and a guess for each row of its pages. For pages, and for keys that the process
//! lacks, the estimate is at least the largest recent result.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::timeout,
};
use trandb_common::{Key, Update, limits::RANGE_KEYS_MAX};
use trandb_database::{Database, Shards};
use trandb_engine::{Mutation, ValidTransaction};

/// The largest result or response that never waits for room, in bytes. Its connection has a buffer of that size anyway.
pub(crate) const SMALL_RESPONSE_BYTES: u64 = 64 * 1024;

/// The longest wait for room.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The unit of a reservation, in bytes.
const UNIT_BYTES: u64 = 1024;

/// The guess for a row of a page, in bytes.
const ROW_BYTES: u64 = 400;

/// Each small result lowers the largest recent one by this fraction.
const DECAY_DIVISOR: u64 = 16;

/// The room for results.
#[derive(Debug)]
pub struct PendingResults {
    room: Semaphore,
    units: u32,
    /// The largest recent result, in bytes.
    largest: AtomicU64,
}

/// No room has become free in time.
#[derive(Debug)]
pub struct NoRoom;

/// The room that a request holds until it has its response. A small result needs none.
pub type Reservation<'a> = Option<SemaphorePermit<'a>>;

impl PendingResults {
    /// Creates room for `limit` bytes.
    pub(crate) fn new(limit: u64) -> Self {
        let units = u32::try_from(limit / UNIT_BYTES).unwrap_or(u32::MAX).max(1);
        Self {
            room: Semaphore::new(units as usize),
            units,
            largest: AtomicU64::new(0),
        }
    }

    /// Waits for the room for the result of one write.
    pub async fn reserve_for_write<S: Shards>(
        &self,
        database: &Database<S>,
        write: &Mutation,
    ) -> Result<Reservation<'_>, NoRoom> {
        let bytes = self.estimate(database, appended_key(write).into_iter(), 0);
        self.reserve(bytes).await
    }

    /// Waits for the room for the results of a transaction.
    pub async fn reserve_for_transaction<S: Shards>(
        &self,
        database: &Database<S>,
        body: &ValidTransaction,
    ) -> Result<Reservation<'_>, NoRoom> {
        let operations = body.operations();
        let keys = operations
            .reads
            .iter()
            .chain(operations.writes.iter().filter_map(appended_key));
        let pages = body.predicates().into_iter().flat_map(|it| &it.range_reads);
        let rows = pages.map(|page| page.limit.unwrap_or(RANGE_KEYS_MAX)).sum();
        self.reserve(self.estimate(database, keys, rows)).await
    }

    /// Waits for the room for a listing of up to `rows` keys.
    pub async fn reserve_for_listing(&self, rows: usize) -> Result<Reservation<'_>, NoRoom> {
        self.reserve(rows as u64 * ROW_BYTES).await
    }

    /// Records the size of a result.
    pub(crate) fn record(&self, bytes: u64) {
        let largest = self.largest.load(Ordering::Relaxed);
        // Without large results nothing is written.
        if largest.max(bytes) > SMALL_RESPONSE_BYTES {
            self.largest.store(
                bytes.max(largest - largest / DECAY_DIVISOR),
                Ordering::Relaxed,
            );
        }
    }

    fn estimate<'a, S: Shards>(
        &self,
        database: &Database<S>,
        keys: impl Iterator<Item = &'a Key>,
        rows: usize,
    ) -> u64 {
        let (mut known, mut has_unknown) = (0, rows > 0);
        for key in keys {
            match database.shards().value_bytes(database.shard_of(key), key) {
                Some(bytes) => known += bytes,
                None => has_unknown = true,
            }
        }
        if known > SMALL_RESPONSE_BYTES {
            self.record(known);
        }
        if has_unknown {
            let guess = known + rows.min(RANGE_KEYS_MAX) as u64 * ROW_BYTES;
            guess.max(self.largest.load(Ordering::Relaxed))
        } else {
            known
        }
    }

    async fn reserve(&self, bytes: u64) -> Result<Reservation<'_>, NoRoom> {
        if bytes <= SMALL_RESPONSE_BYTES {
            return Ok(None);
        }
        let units = u32::try_from(bytes / UNIT_BYTES)
            .unwrap_or(u32::MAX)
            .min(self.units);
        // Boxed because it is rare: its future would enlarge that of every write.
        match Box::pin(timeout(WAIT_MAX, self.room.acquire_many(units))).await {
            Ok(Ok(permit)) => Ok(Some(permit)),
            _ => Err(NoRoom),
        }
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
