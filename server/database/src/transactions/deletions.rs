//! The admission of a transaction that deletes ranges.
//!
//! The request names only the bounds of its ranges, so its size says nothing about its work. Each key becomes a write, a
//! lock and a change. So the coordinator measures the ranges first, and refuses them or books that memory. The shards
//! check the bound again, since the ranges may grow meanwhile.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::{sync::OwnedSemaphorePermit, time::sleep};
use trandb_common::predicate::Predicates;
use trandb_engine::{Input, LogTime, PartSize, Query, QueryReply, ValidTransaction};

use super::Transactions;
use crate::{
    Shards,
    ceiling::{Booking, SMALL_BOOKING_BYTES},
    shards::ShardQueries as _,
};

/// The time between two checks for room.
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The memory of a running deletion, and its turn if it has several shards.
pub(super) type Room = Option<(Booking, Option<OwnedSemaphorePermit>)>;

impl<S: Shards> Transactions<S> {
    /// Waits for the room that the deletions of `body` need. Returns the input that ends it, if they are too large.
    pub(super) async fn admit_deletion(
        &self,
        body: &ValidTransaction,
        now: LogTime,
    ) -> Result<Room, Input> {
        let Some(all) = body.predicates() else {
            return Ok(None);
        };
        let mut predicates = Predicates::default();
        predicates.range_deletes.clone_from(&all.range_deletes);
        let query = Query::Measure {
            keys: Vec::new(),
            predicates: Arc::new(predicates),
            now,
        };
        let mut size = self.measure(body, &query, true).await;
        // The replicas of this node may be behind.
        if self.shards.is_replicated() && size.excess_deletion().is_some() {
            size = self.measure(body, &query, false).await;
        }
        if let Some(index) = size.excess_deletion() {
            let others = all.range_checks.len() + all.range_reads.len();
            return Err(Input::TooManyKeys(others + index));
        }
        let bytes = size.deletion_work();
        // A small deletion is covered by the booking of its request.
        if bytes <= SMALL_BOOKING_BYTES {
            return Ok(None);
        }
        // Locks stay in the memory of other nodes, where no booking of this one counts.
        let mut turn = None;
        if body.parts(self.shards.layout()).len() > 1 {
            turn = Some(self.deletions.take(bytes).await);
        }
        loop {
            if let Some(booking) = self.shards.ceiling().book(bytes) {
                return Ok(Some((booking, turn)));
            }
            sleep(ROOM_POLL_INTERVAL).await;
        }
    }

    async fn measure(
        &self,
        body: &ValidTransaction,
        query: &Query,
        may_be_stale: bool,
    ) -> PartSize {
        let of_shard = async |shard| match may_be_stale.then(|| self.shards.peek(shard, query)) {
            Some(Some(reply)) => Ok(reply),
            _ => self.shards.ask(shard, query).await,
        };
        let shards = body.shards_of_ranges(self.shards.layout());
        let mut size = PartSize::default();
        for reply in join_all(shards.into_iter().map(of_shard)).await {
            // A shard that does not respond deletes no keys either.
            if let Ok(QueryReply::Measure(part)) = reply {
                size.add(&part, 1);
            }
        }
        size
    }
}
