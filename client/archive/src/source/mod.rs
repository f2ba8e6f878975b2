//! The database that is copied: a snapshot, and the changes after it.

mod dating;
mod present;
mod snapshots;

use std::time::Duration;

use tokio::time::Instant;
use trandb_backup::{Block, changes::Position};
use trandb_client::{Client, FullWatch, List, Snapshot, Value};
use trandb_common::limits::RANGE_KEYS_MAX;

use self::dating::Dating;
pub(crate) use self::dating::{Drift, Received};
pub(crate) use self::present::Present;
pub(crate) use self::snapshots::{OpenSnapshot, Snapshots};
use crate::{
    blocks::{entry_bytes, groups},
    database::Database,
    error::Error,
};

/// The longest pause between two events that counts as time in which the database was followed.
const FOLLOWED_PAUSE_MAX: Duration = Duration::from_secs(2);

/// The error of a time from another node, in milliseconds.
const CLOCK_MARGIN_MS: i64 = 1_000;

/// The keys at one moment. Dropping them ends their snapshot.
pub(crate) struct Base {
    snapshot: OpenSnapshot,
    next_page: Option<List>,
}

/// The transactions after a position.
pub(crate) struct Changes {
    watch: FullWatch,
    dating: Dating,
    began_at: Instant,
    received_at: Instant,
}

/// Opens a snapshot of `prefix`, and watches its changes. Their first position has a time just after its moment. Also
/// returns the database that has them.
pub(crate) async fn open(
    client: &Client,
    prefix: &str,
    snapshots: &Snapshots,
) -> Result<(Base, Changes, Database), Error> {
    // From now on the servers record full changes.
    drop(client.watch_full(prefix, None).await?);
    let snapshot = snapshots.open(client, prefix).await?;
    // The watch below proves that this was still the database of the snapshot.
    let database = Database::of(client).await?;
    let cursor = snapshot.cursor().unwrap_or_default().to_owned();
    let watch = client.watch_full(prefix, Some(&cursor)).await?;
    let position = Position {
        cursor,
        time: watch.began_at(),
        steady_time: watch.began_at_steady(),
        followed_ms: 0,
    };
    let base = Base {
        next_page: Some(snapshot.list("").limit(RANGE_KEYS_MAX)),
        snapshot,
    };
    Ok((base, Changes::new(watch, position), database))
}

impl Base {
    pub(crate) fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Returns the blocks of the next page, or `None` after the last page.
    pub(crate) async fn next_blocks(&mut self) -> Result<Option<Vec<Block>>, Error> {
        let Some(list) = self.next_page.take() else {
            return Ok(None);
        };
        let page = list.values().await?;
        self.next_page = page.next.map(|next| list.after(next));
        let entries = page.values.into_iter().map(|entry| {
            let value = Value::try_from(entry.value()).map_err(|_| Error::UnknownChange)?;
            Ok((entry.key, value, entry.ttl))
        });
        let entries = entries.collect::<Result<Block, Error>>()?;
        Ok(Some(groups(entries, entry_bytes).collect()))
    }
}

impl Changes {
    fn new(watch: FullWatch, position: Position) -> Self {
        Self {
            watch,
            dating: Dating::new(position),
            began_at: Instant::now(),
            received_at: Instant::now(),
        }
    }

    /// Continues after a position. A position is valid only at the database that it came from.
    pub(crate) async fn resume(
        client: &Client,
        prefix: &str,
        position: Position,
    ) -> Result<Self, Error> {
        let watch = client.watch_full(prefix, Some(&position.cursor)).await?;
        Ok(Self::new(watch, position))
    }

    /// The position after the last batch.
    pub(crate) fn position(&self) -> &Position {
        &self.dating.position
    }

    pub(crate) fn position_mut(&mut self) -> &mut Position {
        &mut self.dating.position
    }

    pub(crate) fn beginning(&self) -> Beginning {
        Beginning::of(&self.watch)
    }

    pub(crate) fn present(&self) -> Present {
        Present::new(self.beginning(), self.began_at)
    }

    /// Returns the next batch, at least twice a second. Dropping the future loses nothing.
    pub(crate) async fn next(&mut self) -> Result<Received, Error> {
        let event = self.watch.next().await?;
        let paused = self.received_at.elapsed();
        // The fraction of a millisecond counts with the next event.
        let whole = Duration::from_millis(u64::try_from(paused.as_millis()).unwrap_or(0));
        self.received_at += whole;
        self.dating
            .date(event.into(), whole.min(FOLLOWED_PAUSE_MAX))
    }
}

/// The times at which a watch has begun.
#[derive(Clone, Copy)]
pub(crate) struct Beginning {
    time: u64,
    steady_time: Option<u64>,
}

impl Beginning {
    /// The beginning of a new watch of `prefix`.
    pub(crate) async fn now(source: &Client, prefix: &str) -> Result<Self, Error> {
        Ok(Self::of(&source.watch_full(prefix, None).await?))
    }

    fn of(watch: &FullWatch) -> Self {
        Self {
            time: watch.began_at(),
            steady_time: watch.began_at_steady(),
        }
    }

    /// The milliseconds by which `position` lies before the beginning, or after it if negative.
    fn backlog_ms(self, position: &Position) -> i64 {
        let steady = self.steady_time.zip(position.steady_time);
        let (began, reached) = steady.unwrap_or((self.time, position.time));
        began.wrapping_sub(reached).cast_signed()
    }

    /// Whether all transactions that had ended at the beginning lie before `position`.
    pub(crate) fn is_passed_at(self, position: &Position) -> bool {
        self.backlog_ms(position) < -CLOCK_MARGIN_MS
    }
}
