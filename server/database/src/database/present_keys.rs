//! The beginning of a watch with `initial=true`: the keys of a snapshot as events, before the changes after it.

use std::sync::Arc;

use trandb_common::{KeyRange, predicate::RangeRead};
use trandb_engine::{Limit, ViewError};

use crate::{
    Database, Error, Shards,
    snapshots::{LeasedSnapshot, Purpose, Snapshots},
    watch::{self, Selection, WatchError, Watcher},
};

/// The most keys of one event.
const PAGE_KEYS_MAX: usize = 256;

/// The size of an event that the number of its keys aims at, in bytes. A slow client holds one event at a time.
const PAGE_BYTES: usize = 256 * 1024;

/// The events with the keys that a watch finds at its beginning.
#[derive(Debug)]
pub struct PresentKeys<S: Shards> {
    snapshots: Snapshots<S>,
    snapshot: Arc<LeasedSnapshot>,
    /// The keys that are still to come.
    rest: Option<KeyRange>,
    /// The most keys of the next event.
    page_keys: usize,
}

impl<S: Shards> Database<S> {
    /// Begins a watch, and returns the keys that `selection` has at that moment.
    pub async fn watch_with_present_keys(
        &self,
        selection: &Selection,
    ) -> Result<(PresentKeys<S>, Watcher<S>), Error> {
        let mut range = KeyRange::prefix(selection.text());
        if let Selection::Key(key) = selection {
            range.last = Some(key.clone());
        }
        // With a topic that is older than the snapshot, the watcher needs no change log. Writes of other keys may
        // displace its cursor from the logs while it reads the present keys.
        let _topic = self
            .watches
            .open_topic(selection)
            .await
            .or(Err(Error::ShardUnavailable))?;
        let snapshot = self
            .snapshots
            .open_leased(range.prefix.clone(), Purpose::Watch)
            .await?;
        let watcher = self
            .watches
            .begin(selection, Some(snapshot.cursor.clone()))
            .await;
        let present = PresentKeys {
            snapshots: self.snapshots.clone(),
            snapshot,
            rest: Some(range),
            page_keys: Limit::FirstPresentKeys.get(),
        };
        Ok((present, watcher.map_err(|_| Error::ShardUnavailable)?))
    }
}

impl<S: Shards> PresentKeys<S> {
    /// Whether there may be further keys.
    pub fn has_more(&self) -> bool {
        self.rest.is_some()
    }

    /// Returns the text of the next event, or `None` after the last key.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, WatchError> {
        let Some(range) = self.rest.take() else {
            return Ok(None);
        };
        let read = RangeRead::new(0, range, Some(self.page_keys), false);
        let page = self.snapshots.page(self.snapshot.id, &read).await;
        let page = page.map_err(|error| match error {
            Error::Snapshot(ViewError::Ended | ViewError::Lost) => WatchError::CursorExpired,
            _ => WatchError::Unavailable,
        })?;
        let bytes: usize = page.rows.iter().map(|row| row.found.value.len()).sum();
        self.page_keys = (PAGE_BYTES * page.rows.len() / bytes.max(1))
            .clamp(Limit::FirstPresentKeys.get(), PAGE_KEYS_MAX);
        Limit::FirstPresentKeys.is_reached_by(page.rows.len());
        let last = page.rows.last().filter(|_| page.has_more);
        self.rest = last.map(|last| read.range.following(last.key.clone(), false));
        Ok((!page.rows.is_empty()).then(|| watch::present_keys_event(page.rows)))
    }
}
