//! Snapshots that end when they are dropped. An open snapshot costs its database memory, and delays a resharding.

use std::{ops::Deref, time::Duration};

use tokio::{
    sync::{oneshot, watch},
    time::timeout,
};
use trandb_client::{Client, Error, Snapshot};

/// The longest time for reading all keys. A killed process leaves its snapshot open so long.
const SNAPSHOT_TTL: Duration = Duration::from_hours(1);

/// The longest wait for the end of the snapshots.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The snapshots of one follower, mirror or comparison. A task opens and ends each of them, so that no snapshot is left
/// open when its reader is cancelled.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// Each task holds a receiver.
    tasks: watch::Sender<()>,
}

/// A snapshot that ends when this is dropped.
pub(crate) struct OpenSnapshot {
    snapshot: Snapshot,
    _in_use: oneshot::Sender<()>,
}

impl Snapshots {
    pub(crate) async fn open(&self, client: &Client, prefix: &str) -> Result<OpenSnapshot, Error> {
        let ((send, opened), (in_use, dropped)) = (oneshot::channel(), oneshot::channel());
        let (client, prefix, running) = (client.clone(), prefix.to_owned(), self.tasks.subscribe());
        tokio::spawn(async move {
            let result = client.snapshot(prefix, SNAPSHOT_TTL).await;
            let snapshot = result.as_ref().ok().cloned();
            let _ = send.send(result);
            if let Some(snapshot) = snapshot {
                let _ = dropped.await;
                // If this fails, the snapshot expires.
                let _ = snapshot.close().await;
            }
            drop(running);
        });
        let Ok(result) = opened.await else {
            // The runtime is shutting down.
            return std::future::pending().await;
        };
        result.map(|snapshot| OpenSnapshot {
            snapshot,
            _in_use: in_use,
        })
    }

    /// Waits until the snapshots that were dropped have ended. A process calls it before it exits.
    pub(crate) async fn wait_until_ended(&self) {
        let _ = timeout(CLOSE_TIMEOUT, self.tasks.closed()).await;
    }
}

impl Deref for OpenSnapshot {
    type Target = Snapshot;

    fn deref(&self) -> &Snapshot {
        &self.snapshot
    }
}
