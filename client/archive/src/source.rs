//! The database that is copied: a snapshot, and the changes after it.

use std::time::Duration;

use trandb_backup::{
    Block,
    changes::{Batch, Change, Position, Transaction},
};
use trandb_client::{Client, FullChange, FullChangeOp, FullWatch, List, Snapshot, Value};
use trandb_common::limits::RANGE_KEYS_MAX;

use crate::{
    blocks::{entry_bytes, groups},
    error::Error,
};

/// The longest time for reading all keys. A killed process leaves its snapshot open so long.
const SNAPSHOT_TTL: Duration = Duration::from_hours(1);

/// The keys at one moment.
pub(crate) struct Base {
    snapshot: Snapshot,
    next_page: Option<List>,
}

/// The transactions after a position.
pub(crate) struct Changes {
    watch: FullWatch,
    /// The position after the last batch.
    pub(crate) position: Position,
}

/// Opens a snapshot of `prefix`, and watches its changes. Their first position has a time just after its moment.
pub(crate) async fn open(client: &Client, prefix: &str) -> Result<(Base, Changes), Error> {
    // From now on the servers record full changes.
    drop(client.watch_full(prefix, None).await?);
    let snapshot = client.snapshot(prefix, SNAPSHOT_TTL).await?;
    let base = Base {
        next_page: Some(snapshot.list("").limit(RANGE_KEYS_MAX)),
        snapshot,
    };
    let cursor = base.snapshot.cursor().unwrap_or_default().to_owned();
    match client.watch_full(prefix, Some(&cursor)).await {
        Ok(watch) => {
            let time = watch.began_at();
            let position = Position { cursor, time };
            Ok((base, Changes { watch, position }))
        }
        Err(error) => {
            base.close().await;
            Err(error.into())
        }
    }
}

impl Base {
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

    /// Ends the snapshot. If that fails, it expires.
    pub(crate) async fn close(&self) {
        let _ = self.snapshot.close().await;
    }
}

impl Changes {
    pub(crate) async fn resume(
        client: &Client,
        prefix: &str,
        position: Position,
    ) -> Result<Self, Error> {
        let watch = client.watch_full(prefix, Some(&position.cursor)).await?;
        Ok(Self { watch, position })
    }

    /// Returns the next batch, at least twice a second. Its times never fall, whatever the clocks of the nodes do.
    /// Dropping the future loses nothing.
    pub(crate) async fn next(&mut self) -> Result<Batch, Error> {
        let event = self.watch.next().await?;
        let mut transactions = Vec::with_capacity(event.transactions.len());
        for sent in event.transactions {
            self.position.time = self.position.time.max(sent.time);
            let changes = sent.changes.into_iter().map(|change| {
                let stored = to_stored(&change, sent.time).ok_or(Error::UnknownChange)?;
                Ok((change.key, stored))
            });
            transactions.push(Transaction {
                time: self.position.time,
                changes: changes.collect::<Result<_, Error>>()?,
            });
        }
        self.position = Position {
            cursor: event.cursor,
            time: self.position.time.max(event.time),
        };
        let end = self.position.clone();
        Ok(Batch { transactions, end })
    }
}

fn to_stored(change: &FullChange, time: u64) -> Option<Change> {
    let deadline = change.ttl_ms.map(|ttl| time.saturating_add(ttl));
    match change.op {
        FullChangeOp::Put => Some(Change::Put(change.value()?.try_into().ok()?, deadline)),
        FullChangeOp::Delete | FullChangeOp::Expire => Some(Change::Delete),
        FullChangeOp::Ttl => Some(Change::Deadline(deadline)),
        _ => None,
    }
}
