//! Snapshots for the readers in this process. They end with their last reader, or soon after the process dies.
//!
//! Lock rounds run one after another. So the readers that wait for the same prefix share the next one.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{Mutex, oneshot},
    time::timeout,
};
use trandb_common::{SnapshotId, Ttl};
use trandb_engine::Cursor;

use super::{Purpose, Snapshots};
use crate::{Shards, error::Error, task};

/// The time for which a snapshot stays open after this process has died.
const LEASE: Duration = Duration::from_secs(10);

/// The time between two extensions of a lease.
const LEASE_INTERVAL: Duration = Duration::from_secs(2);

/// A snapshot that lasts until it is dropped.
#[derive(Debug)]
pub(crate) struct LeasedSnapshot {
    pub(crate) id: SnapshotId,
    /// The position of its moment among the changes of its prefix.
    pub(crate) cursor: Cursor,
    /// Keeps the task alive that owns the snapshot.
    _lease: oneshot::Sender<()>,
}

type Opened = Result<Arc<LeasedSnapshot>, Error>;

/// The openings of snapshots of one prefix.
#[derive(Debug, Default)]
pub(super) struct Openings {
    /// The number of openings that have begun.
    begun: AtomicU64,
    /// The index and the result of the last opening. A running opening holds the lock.
    last: Mutex<Option<(u64, Opened)>>,
}

impl<S: Shards> Snapshots<S> {
    /// Returns a snapshot of the keys with `prefix`, at a moment within the call.
    pub(crate) async fn open_leased(&self, prefix: String, purpose: Purpose) -> Opened {
        let openings = self.openings.get(
            (prefix.clone(), purpose == Purpose::Watch),
            Openings::default,
        );
        // The moment of an opening that has already begun may precede the call.
        let first_usable = openings.begun.load(Ordering::SeqCst);
        let mut last = openings.last.lock().await;
        match &*last {
            Some((index, opened)) if *index >= first_usable => opened.clone(),
            _ => {
                let index = openings.begun.fetch_add(1, Ordering::SeqCst);
                let opened = self.open_with_lease(prefix, purpose).await;
                *last = Some((index, opened.clone()));
                opened
            }
        }
    }

    async fn open_with_lease(&self, prefix: String, purpose: Purpose) -> Opened {
        let term = Ttl::rounded_up(LEASE);
        let snapshot = self.open_for(purpose, prefix, term).await?;
        let (lease, mut dropped) = oneshot::channel();
        let leased = LeasedSnapshot {
            id: snapshot.id(),
            cursor: snapshot.cursor().clone(),
            _lease: lease,
        };
        task::spawn(async move {
            while timeout(LEASE_INTERVAL, &mut dropped).await.is_err() {
                snapshot.renew(term).await;
            }
        });
        Ok(Arc::new(leased))
    }
}
