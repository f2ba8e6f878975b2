//! A limit on the bytes of requests and responses in flight.
//!
//! A request holds one [`Permit`] from its first byte to the last byte of its response. The permit grows with the
//! request's body, then by an [estimate](crate::results) of a large result, and is resized when the result is known.
//! Estimates may fill half of the limit, and one read and one write are admitted beyond that. Small bodies have a
//! reserve, so that a few large ones stop no other client. The permit also holds the request's
//! [bookings](trandb_database::ceiling::Booking): for its body, for the work on its keys, and for a large result.

use std::{
    collections::BTreeSet,
    mem::take,
    sync::{
        Arc,
        atomic::{self, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{Mutex, Notify, OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::{sleep, timeout},
};
use trandb_common::{Key, limits::TRANSACTION_BYTES_MAX};
use trandb_database::{
    Database, Shards,
    ceiling::{Booking, COPIES_PER_REQUEST, Ceiling, FLAT_CHARGE_BYTES, Measure},
    sync::AtomicU64,
};
use trandb_engine::ValidTransaction;

use crate::results::{AppendPlaces, Demand, Estimate, Estimator, NoRoom, SMALL_RESPONSE_BYTES};

/// The longest wait for the room for an estimate.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The time between two checks for room.
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// With less room below the ceiling than this, a guess at the size of ranges is too risky. It fits four of the largest
/// results.
const GUESS_ROOM_BYTES_MIN: u64 = 4 * COPIES_PER_REQUEST * TRANSACTION_BYTES_MAX as u64;

/// The bytes reserved for a page of a stream until its size is known.
const PAGE_RESERVATION_BYTES: u64 = 1024 * 1024;

/// The reserve for small bodies is this fraction of the limit.
const RESERVE_DIVISOR: u64 = 2;

/// A body is small up to this fraction of the limit.
const SMALL_BODY_DIVISOR: u64 = 1024;

/// The least memory that a running transaction takes for each of its keys, in bytes.
const WORK_BYTES_PER_KEY: usize = 1024;

/// A long key takes this multiple of its size, in the parts of a transaction and in their locks.
const COPIES_PER_KEY: usize = 6;

/// The bytes in flight and their limit.
#[derive(Debug)]
pub struct InFlightBytes {
    bytes: AtomicU64,
    /// The bytes of small bodies that use the reserve because the limit was reached. They are not included in `bytes`.
    in_reserve: AtomicU64,
    limit: u64,
    ceiling: Arc<Ceiling>,
    /// The part of `bytes` that is estimated.
    estimates: atomic::AtomicU64,
    estimator: Estimator,
    /// The queue of the requests that wait for room for their estimates.
    turn: Mutex<()>,
    /// Notified when an estimate ends.
    estimate_ended: Notify,
    /// The places of one read and one write that need no room. Their results may turn out small, so slow clients must
    /// not stop them.
    spares: [Arc<Semaphore>; 2],
    /// Held while a large response to a write is encoded.
    encoding: Mutex<()>,
    /// The queue of the stream pages that wait for room.
    turn_of_streams: Mutex<()>,
}

/// A stream's place among those that wait for [room](InFlightBytes::has_room_for_streams) for a page.
///
/// A task keeps the place, so that a stream whose client stalls holds up no other.
#[derive(Debug, Default)]
pub struct PageTurn(JoinSet<Permit>);

impl PageTurn {
    /// Waits for room for a page, and returns `None` after `patience`. The stream keeps its place in the queue for the
    /// next call.
    pub async fn wait(
        &mut self,
        in_flight: &Arc<InFlightBytes>,
        patience: Duration,
    ) -> Option<Permit> {
        if self.0.is_empty() {
            self.0.spawn(Arc::clone(in_flight).reserve_for_page());
        }
        timeout(patience, self.0.join_next()).await.ok()??.ok()
    }
}

/// A reservation of bytes, released when it is dropped.
#[derive(Debug)]
pub struct Permit {
    bytes: u64,
    in_reserve: u64,
    body: Option<Booking>,
    /// Boxed because it is rare: it would enlarge the future of every request.
    large: Option<Box<Large>>,
    counter: Arc<InFlightBytes>,
}

/// The parts of a permit that only a large request has.
#[derive(Debug, Default)]
struct Large {
    /// The part of the permit's bytes that is estimated.
    estimate: u64,
    spare: Option<OwnedSemaphorePermit>,
    work: Option<Booking>,
    result: Option<Booking>,
}

impl InFlightBytes {
    /// Creates a counter at zero, without a ceiling. `limit` is in bytes.
    pub fn new(limit: u64) -> Arc<Self> {
        Self::under(Arc::default(), limit)
    }

    /// Like [`new`](Self::new), under the ceiling of the process.
    pub fn under(ceiling: Arc<Ceiling>, limit: u64) -> Arc<Self> {
        Arc::new(Self {
            bytes: AtomicU64::new(0),
            in_reserve: AtomicU64::new(0),
            limit,
            turn: Mutex::new(()),
            turn_of_streams: Mutex::new(()),
            estimates: atomic::AtomicU64::new(0),
            estimator: Estimator::new(limit / 2),
            estimate_ended: Notify::new(),
            spares: [(); 2].map(|()| Arc::new(Semaphore::new(1))),
            encoding: Mutex::new(()),
            ceiling,
        })
    }

    /// Returns the limit in bytes.
    pub fn limit(&self) -> u64 {
        self.limit
    }

    /// Returns the memory ceiling of the process.
    pub fn ceiling(&self) -> &Arc<Ceiling> {
        &self.ceiling
    }

    /// Adds the estimate of a request's results to its permit. Waits for room if they are large.
    pub async fn admit<S: Shards>(
        &self,
        permit: &mut Permit,
        database: &Database<S>,
        demand: Option<Demand<'_>>,
    ) -> Result<AppendPlaces<'_>, NoRoom> {
        let Some(demand) = demand else {
            return Ok(AppendPlaces::default());
        };
        // Boxed, so that a plain write reserves no space for this future.
        let admitted = Box::pin(timeout(WAIT_MAX, async {
            let places = self.estimator.take_places(database, demand).await?;
            let estimate = self.estimator.estimate(database, demand, self.body_bytes());
            if estimate.bytes > SMALL_RESPONSE_BYTES {
                // Boxed again, because it is rare.
                Box::pin(self.wait_for_room(permit, database, demand, estimate)).await?;
            }
            Ok(places)
        }));
        admitted.await.unwrap_or(Err(NoRoom::Full))
    }

    async fn wait_for_room<S: Shards>(
        &self,
        permit: &mut Permit,
        database: &Database<S>,
        demand: Demand<'_>,
        estimate: Estimate,
    ) -> Result<(), NoRoom> {
        let bytes = estimate.bytes;
        // Half of the room is kept for requests whose shards respond.
        if self.used() + bytes > self.limit / 4 && demand.lacks_a_shard(database).await {
            return Err(NoRoom::ShardDown);
        }
        let room = async {
            let _turn = self.turn.lock().await;
            self.poll_for_room(|| try_add(&self.bytes, bytes, bytes, self.limit / 2).then_some(()))
                .await;
        };
        let spare = Arc::clone(&self.spares[usize::from(demand.is_write)]).acquire_owned();
        tokio::select! {
            biased;
            () = room => {
                self.estimates.fetch_add(bytes, Ordering::Relaxed);
                permit.bytes += bytes;
                permit.large().estimate += bytes;
            }
            spare = spare => permit.large().spare = spare.ok(),
        }
        let mut booked = estimate.likely_bytes;
        if self.ceiling.room() < GUESS_ROOM_BYTES_MIN {
            let most = estimate.known_bytes + demand.range_bytes_max(database).await;
            booked = booked.max(most.min(TRANSACTION_BYTES_MAX as u64));
        }
        let book = || self.ceiling.book_guess(booked * COPIES_PER_REQUEST);
        permit.large().result = Some(self.poll_for_room(book).await);
        Ok(())
    }

    async fn poll_for_room<T>(&self, take: impl Fn() -> Option<T>) -> T {
        loop {
            let ended = self.estimate_ended.notified();
            if let Some(room) = take() {
                return room;
            }
            let _ = timeout(ROOM_POLL_INTERVAL, ended).await;
        }
    }

    fn book_result(&self, bytes: u64) -> Option<Booking> {
        self.ceiling.book(bytes * COPIES_PER_REQUEST)
    }

    /// The bytes in flight without the estimates.
    fn body_bytes(&self) -> u64 {
        self.used()
            .saturating_sub(self.estimates.load(Ordering::Relaxed))
    }

    /// Returns the current bytes in flight.
    pub fn used(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed) + self.in_reserve.load(Ordering::Relaxed)
    }

    /// Returns whether `bytes` would currently fit. For bodies that are in flight only during a
    /// function call.
    pub fn has_room(&self, bytes: usize) -> bool {
        bytes == 0 || self.used().saturating_add(bytes as u64) <= self.limit
    }

    /// Refuses a request whose body would wait for a shard without a leader, once half of the limit is taken. A
    /// `transaction` also needs the shards of its ranges.
    pub fn check_leaders<'a, S: Shards>(
        &self,
        database: &Database<S>,
        keys: impl Iterator<Item = &'a Key>,
        transaction: Option<&ValidTransaction>,
    ) -> Result<(), NoRoom> {
        if self.body_bytes() <= self.limit / 2 {
            return Ok(());
        }
        let layout = database.shards().layout();
        let of_ranges = transaction
            .into_iter()
            .flat_map(|body| body.shards_of_ranges(layout));
        let shards: BTreeSet<_> = keys.map(|key| layout.route(key)).chain(of_ranges).collect();
        let are_led = shards.into_iter().all(|shard| database.has_leader(shard));
        are_led.then_some(()).ok_or(NoRoom::ShardDown)
    }

    /// Reserves and books a body of `bytes`, unless it does not fit. 0 bytes always fit.
    pub fn try_acquire(self: &Arc<Self>, bytes: u64) -> Option<Permit> {
        let mut permit = self.permit(0);
        permit.grow_upload(bytes).ok().map(|()| permit)
    }

    /// Books the copies of a large head. One connection of HTTP/2 can have hundreds of them.
    pub fn book_head(&self, head: &http::request::Parts) -> Result<Option<Booking>, NoRoom> {
        let target = head.uri.path_and_query().map_or(0, |it| it.as_str().len());
        let headers = head
            .headers
            .iter()
            .map(|(name, value)| name.as_str().len() + value.len());
        let bytes = (target + headers.sum::<usize>()) as u64;
        let book = || self.ceiling.book_request(bytes).ok_or(NoRoom::Full);
        (bytes > FLAT_CHARGE_BYTES).then(book).transpose()
    }

    /// Returns a permit for a request without a body.
    pub fn empty_permit(self: &Arc<Self>) -> Permit {
        self.permit(0)
    }

    /// Reserves `bytes` even beyond the limit, for bodies that can no longer be rejected.
    pub fn force_acquire(self: &Arc<Self>, bytes: u64) -> Permit {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.permit(bytes)
    }

    fn permit(self: &Arc<Self>, bytes: u64) -> Permit {
        Permit {
            bytes,
            in_reserve: 0,
            body: None,
            large: None,
            counter: Arc::clone(self),
        }
    }

    /// Runs `encode`, which builds a response of at least `bytes`. Many large responses in a row would keep a node from
    /// its peers, so other tasks run between them.
    pub(crate) async fn in_turn<R>(&self, bytes: u64, encode: impl FnOnce() -> R) -> R {
        if bytes <= SMALL_RESPONSE_BYTES {
            return encode();
        }
        // Boxed because it is rare: its future would enlarge that of every write.
        let _turn = Box::pin(async {
            let turn = self.encoding.lock().await;
            tokio::task::yield_now().await;
            turn
        })
        .await;
        encode()
    }

    /// Whether streams may add to the count. They get half of the limit, so that stalled ones cannot make writes fail.
    pub fn has_room_for_streams(&self) -> bool {
        self.body_bytes() < self.limit / 2 && !self.ceiling.calls_for(Measure::STOP_STREAMS)
    }

    /// Waits for its turn and for room, and reserves a part of the page that a stream is about to read.
    async fn reserve_for_page(self: Arc<Self>) -> Permit {
        let _turn = self.turn_of_streams.lock().await;
        while !self.has_room_for_streams() {
            sleep(ROOM_POLL_INTERVAL).await;
        }
        let booking = self
            .poll_for_room(|| self.book_result(PAGE_RESERVATION_BYTES))
            .await;
        let mut permit = self.force_acquire(PAGE_RESERVATION_BYTES);
        permit.large().result = Some(booking);
        permit
    }
}

/// Adds `bytes` to `count` if `room` is free below `limit`.
fn try_add(count: &AtomicU64, bytes: u64, room: u64, limit: u64) -> bool {
    // Atomic, so that a rejected reservation never counts against others.
    let fitting = |now: u64| (now.saturating_add(room) <= limit).then(|| now.saturating_add(bytes));
    bytes == 0
        || count
            .try_update(Ordering::Relaxed, Ordering::Relaxed, fitting)
            .is_ok()
}

impl Permit {
    /// Reserves `bytes` more. Returns `false` and changes nothing if that exceeds the limit.
    #[must_use]
    pub fn try_grow(&mut self, bytes: u64) -> bool {
        self.try_take(bytes, bytes)
    }

    /// Resizes the permit to a result of `bytes` that has yet to be encoded. Returns whether it fits, also below the
    /// ceiling.
    #[must_use]
    pub fn resize_for_result(&mut self, bytes: u64) -> bool {
        self.release(0);
        self.large = None;
        self.large().result = self.counter.book_result(bytes);
        self.counter.estimator.record(bytes);
        self.large().result.is_some() && self.try_take_any_size(bytes)
    }

    /// Resizes the permit to the response of a read, and returns whether that fits.
    #[must_use]
    pub fn resize_for_read(&mut self, bytes: u64) -> bool {
        self.release(bytes);
        self.large = None;
        self.counter.estimator.record(bytes);
        self.try_take_any_size(bytes)
    }

    /// Resizes the permit to the response of a request that has taken effect, even beyond the limit. A large response
    /// beyond the limit keeps the spare place, so that no more of them follow.
    pub fn resize_for_write(&mut self, bytes: u64) {
        self.release(bytes);
        let all = &*self.counter;
        all.estimator.record(bytes);
        let before = all.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.bytes = bytes;
        if bytes <= SMALL_RESPONSE_BYTES || before + bytes <= all.limit {
            self.large = None;
        }
    }

    fn large(&mut self) -> &mut Large {
        self.large.get_or_insert_default()
    }

    /// Gives back everything except the spare place. A response of `response_bytes` may remain in memory.
    fn release(&mut self, response_bytes: u64) {
        let all = &*self.counter;
        // An atomic write would invalidate the cache line of every other core.
        if self.bytes > 0 {
            all.bytes
                .fetch_sub(take(&mut self.bytes), Ordering::Relaxed);
        }
        if self.in_reserve > 0 {
            all.in_reserve
                .fetch_sub(take(&mut self.in_reserve), Ordering::Relaxed);
        }
        self.body = None;
        if let Some(large) = &mut self.large {
            large.work = None;
            all.estimates
                .fetch_sub(take(&mut large.estimate), Ordering::Relaxed);
            if large.result.take().is_some() {
                all.ceiling.record_response(response_bytes);
                all.estimate_ended.notify_waiters();
            }
        }
    }

    /// Books the memory for the work on the `keys` of a transaction, until its result is known. The flat charge of the
    /// body covers the first keys.
    pub fn book_work<'a>(&mut self, keys: impl Iterator<Item = &'a Key>) -> Result<(), NoRoom> {
        let work = keys.map(|key| WORK_BYTES_PER_KEY.max(COPIES_PER_KEY * key.as_bytes().len()));
        let bytes = (work.sum::<usize>() as u64).saturating_sub(FLAT_CHARGE_BYTES);
        if bytes > 0 {
            // The changes and their events take half as much again.
            let booking = self.counter.ceiling.book(bytes + bytes / 2);
            self.large().work = Some(booking.ok_or(NoRoom::Full)?);
        }
        Ok(())
    }

    /// Reserves `bytes` more for a request's body.
    pub(crate) fn grow_upload(&mut self, bytes: u64) -> Result<(), NoRoom> {
        let (ceiling, size) = (&self.counter.ceiling, self.bytes + self.in_reserve + bytes);
        self.body = None;
        self.body = ceiling.book_request(size);
        if self.body.is_none() {
            let is_too_large = ceiling.is_too_near_for(size);
            return Err(if is_too_large {
                NoRoom::Ceiling
            } else {
                NoRoom::Full
            });
        }
        self.try_grow(bytes).then_some(()).ok_or(NoRoom::Full)
    }

    /// A response may be larger than the limit, so any size fits while half of the limit is free.
    fn try_take_any_size(&mut self, bytes: u64) -> bool {
        self.try_take(bytes, bytes.min(self.counter.limit / 2))
    }

    /// Reserves `bytes` more if at least `room` bytes are free. Otherwise a body that stays small may use the reserve.
    fn try_take(&mut self, bytes: u64, room: u64) -> bool {
        let all = &*self.counter;
        if try_add(&all.bytes, bytes, room, all.limit) {
            self.bytes += bytes;
            return true;
        }
        let is_small = self.bytes + self.in_reserve + bytes <= all.limit / SMALL_BODY_DIVISOR;
        let fits = is_small && try_add(&all.in_reserve, bytes, bytes, all.limit / RESERVE_DIVISOR);
        if fits {
            self.in_reserve += bytes;
        }
        fits
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.release(0);
    }
}

#[cfg(test)]
mod tests;
