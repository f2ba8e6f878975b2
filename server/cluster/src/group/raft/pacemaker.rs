//! Sends a leader's heartbeats, and runs a follower's election timer only while its leader is silent.
//!
//! openraft does both on ticks: fifty a second for each replica, in a phase of its own. They would be most of the
//! cost of an idle node. The pacemakers of a node wake together, so one send to a peer carries the heartbeats
//! of all groups. A group without new entries skips every second heartbeat, unless they renew a
//! [lease](super::lease).

use std::sync::Weak;

use openraft::{ServerState, async_runtime::WatchReceiver as _};
use trandb_database::task::sleep_coalesced;

use super::{Inner, Settings};
use crate::group::StateMachine;

/// The heartbeat intervals without contact after which a follower's ticks begin. They begin one interval
/// later at most. No election is due before the leader's lease and an election timeout have passed.
const SILENT_INTERVALS: u32 = 3;

/// Runs until the replica is dropped or has stopped.
pub(super) async fn run<S: StateMachine>(replica: Weak<Inner<S>>, settings: Settings) {
    let heartbeat = settings.heartbeat;
    let (mut log_end, mut skips) = (None, false);
    loop {
        sleep_coalesced(heartbeat).await;
        let Some(replica) = replica.upgrade().filter(|replica| !replica.is_shut_down()) else {
            return;
        };
        let raft = &replica.raft;
        let is_leader = raft.metrics().borrow_watched().state == ServerState::Leader;
        let previous_end = std::mem::replace(&mut log_end, replica.log.last_position());
        skips = !skips && log_end == previous_end && !settings.read_lease;
        if is_leader && !skips && raft.trigger().heartbeat().await.is_err() {
            return;
        }
        let hears_leader = replica.leader_contact.within(SILENT_INTERVALS * heartbeat);
        raft.runtime_config().tick(!is_leader && !hears_leader);
    }
}
