//! Nodes that know different recoveries restart one after another.
//!
//! A node that is starting tells neither its map nor its replicas. So a survivor and its dead nodes could each miss the
//! other side, and both would serve clients.
//!
//! The lock is Lamport's one-bit algorithm ("The Mutual Exclusion Problem", part II). A node raises its flag, and waits
//! until no peer shows a flag with another epoch. It lowers its flag while a peer shows a later epoch.
//!
//! Tests: `nodes/meetings.rs` of `cluster-tests`.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::bootstrap_client::BootstrapClient;
use crate::{
    bootstrap::{BootstrapRequest, BootstrapResponse},
    ids::Epoch,
};

/// Time between two looks at the flags of the peers.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The time after which a node starts without the lock. The peer may hang on its disk.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// One node's part in the lock. Dropping it lowers the flag.
pub(crate) struct StartLock {
    client: Arc<BootstrapClient>,
    /// The epoch of the cluster in the node's directory.
    epoch: Epoch,
    deadline: Instant,
}

impl StartLock {
    /// Raises the flag.
    pub(crate) fn request(client: Arc<BootstrapClient>, epoch: Epoch) -> Self {
        client.start_flag.send_replace(Some(epoch));
        Self {
            client,
            epoch,
            deadline: Instant::now() + WAIT_MAX,
        }
    }

    /// Waits for the `peers` that have responded since the flag was raised. Returns `false` if the flag was lowered
    /// meanwhile: the caller must then look for peers again.
    pub(crate) async fn acquire(&self, peers: &[String]) -> bool {
        let (flag, mut has_yielded) = (&self.client.start_flag, false);
        while let Some(rival) = self.find_rival(peers).await {
            if rival > self.epoch {
                has_yielded = true;
                flag.send_replace(None);
            }
            sleep(POLL_INTERVAL).await;
        }
        flag.send_replace(Some(self.epoch));
        !has_yielded
    }

    /// Returns the latest other epoch among the flags of `peers`; `None` after the deadline.
    async fn find_rival(&self, peers: &[String]) -> Option<Epoch> {
        let flags = peers.iter().map(async |addr| {
            match self.client.send(addr, &BootstrapRequest::Identify).await? {
                BootstrapResponse::Restarting(epoch) if epoch != self.epoch => Some(epoch),
                _ => None,
            }
        });
        let latest = join_all(flags).await.into_iter().flatten().max();
        latest.filter(|_| Instant::now() < self.deadline)
    }
}

impl Drop for StartLock {
    fn drop(&mut self) {
        self.client.start_flag.send_replace(None);
    }
}
