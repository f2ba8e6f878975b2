//! Nodes that know different recoveries restart one after another.
//!
//! A node that is starting tells neither its map nor its replicas. So a survivor and its dead nodes could each miss the
//! other side, and both would serve clients.
//!
//! The lock is Lamport's one-bit algorithm ("The Mutual Exclusion Problem", part II). A node raises its flag, and waits
//! until no peer shows a flag with another recovery. It lowers its flag while a peer shows a later one.
//!
//! Tests: `nodes/meetings.rs` of `cluster-tests`.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::bootstrap_client::{BootstrapClient, send_over};
use crate::{
    bootstrap::{BootstrapRequest, BootstrapResponse},
    limits::PEER_REQUEST_TIMEOUT,
    peer::Peers,
    timeline::TimelinePoint,
};

/// Time between two looks at the flags of the peers.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The time after which a node starts without the lock. The peer may hang on its disk.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// One node's part in the lock. Dropping it lowers the flag.
pub(crate) struct StartLock {
    client: Arc<BootstrapClient>,
    /// The latest recovery in the node's directory.
    point: TimelinePoint,
    deadline: Instant,
}

impl StartLock {
    /// Raises the flag.
    pub(crate) fn request(client: Arc<BootstrapClient>) -> Self {
        let point = client.peers.identity().history().present;
        client.start_flag.send_replace(Some(point));
        Self {
            client,
            point,
            deadline: Instant::now() + WAIT_MAX,
        }
    }

    /// Waits for the nodes at `addresses`. Returns `false` if the flag was lowered meanwhile: the caller must then
    /// begin again.
    pub(crate) async fn acquire(&self, addresses: &BTreeSet<String>) -> bool {
        // A diverged node would refuse a call that names this node's recoveries.
        let peers = self.client.peers.without_history();
        let (flag, mut has_yielded) = (&self.client.start_flag, false);
        // A node that raises its flag after this look will see the flag of this node.
        let mut rivals = self.find_rivals(&peers, addresses).await;
        while !rivals.is_empty() && Instant::now() < self.deadline {
            if (rivals.iter()).any(|(_, theirs)| theirs.rank() > self.point.rank()) {
                has_yielded = true;
                flag.send_replace(None);
            }
            sleep(POLL_INTERVAL).await;
            let addresses = rivals.into_iter().map(|(addr, _)| addr).collect();
            rivals = self.find_rivals(&peers, &addresses).await;
        }
        flag.send_replace(Some(self.point));
        !has_yielded
    }

    /// Returns the addresses and the flags of the nodes that show another recovery.
    async fn find_rivals(
        &self,
        peers: &Peers,
        addresses: &BTreeSet<String>,
    ) -> Vec<(String, TimelinePoint)> {
        let deadline = Instant::now() + PEER_REQUEST_TIMEOUT;
        let flags = addresses.iter().map(async |addr| {
            match send_over(peers, addr, &BootstrapRequest::Identify, deadline).await? {
                BootstrapResponse::Restarting(it) if it != self.point => Some((addr.clone(), it)),
                _ => None,
            }
        });
        join_all(flags).await.into_iter().flatten().collect()
    }
}

impl Drop for StartLock {
    fn drop(&mut self) {
        self.client.start_flag.send_replace(None);
    }
}
