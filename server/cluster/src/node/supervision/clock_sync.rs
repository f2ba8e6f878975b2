//! Keeps this node's [clock](trandb_database::clock) within one message delay of the fastest one.
//!
//! A write takes a round trip to a majority, which is longer than that delay. So a write that begins after
//! another one has ended gets the later stamp, whichever nodes lead their shards. The milliseconds of the probes
//! are too coarse for that.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::Instant;
use trandb_engine::Stamp;

use crate::node::{
    context::Context,
    messages::peer_request::{self, PeerRequest},
};

/// Time between two rounds.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// The rounds after a start, which follow each other quickly. The fastest response determines the precision.
const FIRST_ROUNDS: usize = 10;
const FIRST_SYNC_INTERVAL: Duration = Duration::from_millis(50);

/// The members that one round asks. Rounds take turns among them.
const PEERS_PER_ROUND: usize = 2;

impl Context {
    /// Asks other members for their time until the node stops.
    pub(in crate::node) async fn sync_clock(self: Arc<Self>) {
        for round in 0.. {
            self.store_clocks().await;
            let interval = if round < FIRST_ROUNDS {
                FIRST_SYNC_INTERVAL
            } else {
                SYNC_INTERVAL
            };
            if !self.lifecycle.next_round(interval).await {
                return;
            }
            self.sync(round).await;
        }
    }

    async fn sync(&self, round: usize) {
        let members = self.groups.other_members();
        let mut turns = members.chunks(PEERS_PER_ROUND);
        let asked = turns.nth(round % turns.len().max(1)).unwrap_or_default();
        let deadline = Instant::now() + SYNC_INTERVAL;
        join_all(asked.iter().map(async |member| {
            let time: Option<Stamp> =
                peer_request::send(&self.peers, member, &PeerRequest::Time, deadline).await;
            self.clock.advance_to(time.unwrap_or_default());
        }))
        .await;
    }
}
