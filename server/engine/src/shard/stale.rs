//! Reads for a client that accepts old values. They pass all locks, show no prepared write, and need no command.
//!
//! A key that is due at the reader's time is left out, although the log has not decided its expiry.

use std::num::NonZeroU16;

use trandb_common::{Key, predicate::RangeRead};

use super::Shard;
use crate::{
    Limit, LogTime, RangeRow,
    store::generations::in_order,
    transactions::range::{RangePart, share_of_view_page},
};

impl Shard {
    /// The last value of `key` that this shard knows to be committed.
    pub fn stale_row(&self, key: &Key, now: LogTime) -> Option<RangeRow> {
        let now = self.to_steady_time(now);
        let entry = self.entries.get(key)?;
        (!self.has_expired(entry, now)).then(|| self.row(entry, now))
    }

    /// Like [`stale_row`](Self::stale_row), for this shard's part of a page in a database with so many `shards`.
    pub fn stale_part(&self, read: &RangeRead, shards: NonZeroU16, now: LogTime) -> RangePart {
        let now = self.to_steady_time(now);
        let entries = in_order(self.entries_in(&read.range), read.reverse)
            .filter(|entry| !self.has_expired(*entry, now));
        let share = read
            .limit
            .map(|limit| share_of_view_page(limit, self.spread_of(&read.range, shards)));
        self.take_part(entries, share, now, Limit::ReadBytes.get() as u64, None)
    }
}
