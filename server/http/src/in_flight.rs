//! A limit on the bytes of request and response bodies in flight.
//!
//! Requests are either many or large. A limit on their number alone would be too low for small
//! values, or useless for large ones. Small bodies have a reserve, so that a few large ones stop no other client.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::{sync::Mutex, task::JoinSet};
use trandb_common::Key;
use trandb_database::{Database, Shards, sync::AtomicU64};
use trandb_engine::ValidTransaction;

use crate::results::{Demand, NoRoom, PendingResults, Reservation, SMALL_RESPONSE_BYTES};

/// The bytes reserved for a page of a stream until its size is known.
const PAGE_RESERVATION_BYTES: u64 = 1024 * 1024;

/// The reserve for small bodies is this fraction of the limit.
const RESERVE_DIVISOR: u64 = 2;

/// A body is small up to this fraction of the limit.
const SMALL_BODY_DIVISOR: u64 = 1024;

/// The time between two checks for room.
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The bytes in flight and their limit.
#[derive(Debug)]
pub struct InFlightBytes {
    bytes: AtomicU64,
    /// The bytes of small bodies that use the reserve because the limit was reached. They are not included in `bytes`.
    in_reserve: AtomicU64,
    limit: u64,
    /// The queue of the responses that wait for room.
    turn: Mutex<()>,
    /// The queue of the stream pages that wait for room.
    turn_of_streams: Mutex<()>,
    results: PendingResults,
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
        tokio::time::timeout(patience, self.0.join_next())
            .await
            .ok()??
            .ok()
    }
}

/// A reservation of bytes, released when it is dropped.
#[derive(Debug)]
pub struct Permit {
    bytes: u64,
    in_reserve: u64,
    counter: Arc<InFlightBytes>,
}

impl InFlightBytes {
    /// Creates a counter at zero. `limit` is in bytes.
    pub fn new(limit: u64) -> Arc<Self> {
        Arc::new(Self {
            bytes: AtomicU64::new(0),
            in_reserve: AtomicU64::new(0),
            limit,
            turn: Mutex::new(()),
            turn_of_streams: Mutex::new(()),
            results: PendingResults::new(limit),
        })
    }

    /// Returns the limit in bytes.
    pub fn limit(&self) -> u64 {
        self.limit
    }

    /// Returns the budgets for results that have no response yet. Reads and writes each have a budget as large as the
    /// limit.
    pub fn results(&self) -> &PendingResults {
        &self.results
    }

    /// Waits for the room for the results of a request, if it has any.
    pub async fn reserve_results<S: Shards>(
        &self,
        database: &Database<S>,
        demand: Option<Demand<'_>>,
    ) -> Result<Option<Reservation<'_>>, NoRoom> {
        let Some(demand) = demand else {
            return Ok(None);
        };
        // Boxed, so that a plain write reserves no space for this future.
        Box::pin(self.results.reserve(database, demand, || self.used()))
            .await
            .map(Some)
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
        if self.used() <= self.limit / 2 {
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

    /// Reserves `bytes`, unless that exceeds the limit. 0 bytes always fit.
    pub fn try_acquire(self: &Arc<Self>, bytes: u64) -> Option<Permit> {
        let mut permit = self.permit(0);
        permit.try_grow(bytes).then_some(permit)
    }

    /// Reserves `bytes` for the response to a read of many values. Such a response may be larger than the limit, so any
    /// size is admitted while half of the limit is free. The count exceeds the limit by less than one response.
    pub fn try_acquire_any_size(self: &Arc<Self>, bytes: u64) -> Option<Permit> {
        let room = bytes.min(self.limit / 2);
        let mut permit = self.permit(0);
        permit.try_take(bytes, room).then_some(permit)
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
            counter: Arc::clone(self),
        }
    }

    /// Runs `respond` once the count is within the limit. `respond` builds a response of about `bytes` to a request
    /// that has taken effect, and [forces](Self::force_acquire) its reservation. Large responses are built one at a
    /// time, so the count exceeds the limit by less than one response. The budget for [results](Self::results) bounds
    /// the queue.
    pub async fn in_turn<R>(&self, bytes: u64, respond: impl FnOnce() -> R) -> R {
        self.results.record(bytes);
        if bytes <= SMALL_RESPONSE_BYTES {
            return respond();
        }
        // Boxed because it is rare: its future would enlarge that of every write.
        let _turn = Box::pin(async {
            let turn = self.turn.lock().await;
            // Many large responses in a row would keep a node from its peers, until they close their connections.
            tokio::task::yield_now().await;
            while self.used() > self.limit {
                tokio::time::sleep(ROOM_POLL_INTERVAL).await;
            }
            turn
        })
        .await;
        respond()
    }

    /// Whether streams may add to the count. They get half of the limit, so that stalled ones cannot make writes fail.
    pub fn has_room_for_streams(&self) -> bool {
        self.used() < self.limit / 2
    }

    /// Waits for its turn and for room, and reserves a part of the page that a stream is about to read.
    async fn reserve_for_page(self: Arc<Self>) -> Permit {
        let _turn = self.turn_of_streams.lock().await;
        while !self.has_room_for_streams() {
            tokio::time::sleep(ROOM_POLL_INTERVAL).await;
        }
        self.force_acquire(PAGE_RESERVATION_BYTES)
    }
}

/// Adds `bytes` to `count` if `room` is free below `limit`.
fn try_add(count: &AtomicU64, bytes: u64, room: u64, limit: u64) -> bool {
    // Atomic, so that a rejected reservation never counts against others.
    let fitting = |now: u64| (now.saturating_add(room) <= limit).then(|| now.saturating_add(bytes));
    bytes == 0
        || count
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, fitting)
            .is_ok()
}

impl Permit {
    /// Reserves `bytes` more. Returns `false` and changes nothing if that exceeds the limit.
    #[must_use]
    pub fn try_grow(&mut self, bytes: u64) -> bool {
        self.try_take(bytes, bytes)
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
        self.counter.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        if self.in_reserve > 0 {
            self.counter
                .in_reserve
                .fetch_sub(self.in_reserve, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn large_responses_exceed_the_limit_one_at_a_time() {
        const LARGE: u64 = SMALL_RESPONSE_BYTES + 1;
        let in_flight = InFlightBytes::new(LARGE);
        let respond = |bytes| {
            let in_flight = &in_flight;
            let response = in_flight.in_turn(bytes, move || in_flight.force_acquire(bytes));
            async {
                tokio::time::timeout(Duration::from_mins(1), response)
                    .await
                    .ok()
            }
        };
        let held = (respond(LARGE).await, respond(LARGE).await);
        assert_eq!(in_flight.used(), 2 * LARGE);
        assert!(respond(LARGE).await.is_none());
        assert!(respond(SMALL_RESPONSE_BYTES).await.is_some());
        let (waiting, ()) = tokio::join!(biased; respond(LARGE), async { drop(held.0) });
        assert!(waiting.is_some());
    }

    #[tokio::test]
    async fn other_tasks_run_between_large_responses() {
        let in_flight = InFlightBytes::new(1 << 30);
        let other = tokio::spawn(async {});
        assert!(!in_flight.in_turn(1, || other.is_finished()).await);
        assert!(in_flight.in_turn(1 << 20, || other.is_finished()).await);
    }

    #[test]
    fn small_bodies_pass_the_largest_response() {
        let in_flight = InFlightBytes::new(1 << 20);
        let _slow_reader = in_flight.try_acquire_any_size(1 << 30);
        assert!(in_flight.try_acquire(1_025).is_none());
        let small = std::iter::from_fn(|| in_flight.try_acquire(1_024));
        let mut small: Vec<_> = small.take(10_000).collect();
        assert_eq!(small.len(), 512);
        small.truncate(1);
        assert_eq!(in_flight.used(), (1 << 30) + 1_024);
        assert!(!small[0].try_grow(1), "it would no longer be small");
    }

    #[test]
    fn permit_counts_until_dropped() {
        let in_flight = InFlightBytes::new(10);
        let mut permit = in_flight.try_acquire(4).expect("fits");
        assert!(permit.try_grow(6));
        assert!(!permit.try_grow(1));
        assert!(in_flight.try_acquire(1).is_none());
        assert!(in_flight.try_acquire(0).is_some());
        assert_eq!(in_flight.used(), 10);
        drop(permit);
        assert_eq!(in_flight.used(), 0);
        assert!(in_flight.try_acquire(10).is_some());
    }
}
