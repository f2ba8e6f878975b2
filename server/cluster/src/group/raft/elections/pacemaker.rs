//! Sends a leader's heartbeats, and starts a follower's [fast failover](super::failover).
//!
//! openraft would send the heartbeats of each replica in a phase of its own, which would be most of the
//! cost of an idle node. The pacemakers of a node wake together, so one send to a peer carries the heartbeats
//! of all groups. A group without new entries skips every second heartbeat, unless heartbeats renew a
//! [lease](crate::group::raft::reads::lease).

use std::sync::Weak;

use openraft::{ServerState, async_runtime::WatchReceiver as _};
use trandb_database::task::sleep_coalesced;

use super::quorum_check::QuorumCheck;
use crate::group::{
    StateMachine,
    raft::{Inner, Settings, maintenance},
};

/// Runs until the replica is dropped or has stopped.
pub(in crate::group::raft) async fn run<S: StateMachine>(
    replica: Weak<Inner<S>>,
    settings: Settings,
) {
    let heartbeat = settings.heartbeat;
    let (mut log_end, mut skips) = (None, false);
    let mut quorum_check = QuorumCheck::new(&settings);
    loop {
        sleep_coalesced(heartbeat).await;
        let Some(replica) = replica.upgrade().filter(|replica| !replica.is_shut_down()) else {
            return;
        };
        let raft = &replica.raft;
        let is_leader = raft.metrics().borrow_watched().state == ServerState::Leader;
        let previous_end = std::mem::replace(&mut log_end, replica.log.last_position());
        skips = !skips && log_end == previous_end && !settings.read_lease;
        let silence = replica.record_majority_contact();
        let is_quiet = is_leader && quorum_check.beat(replica.log.term(), silence);
        replica.leader_contact.set_quiet(is_quiet);
        if is_leader && !skips && raft.trigger().heartbeat().await.is_err() {
            return;
        }
        if is_leader {
            maintenance::complete_joint_change(&replica);
        } else if replica.campaign_if_leader_has_ended().await.is_err() {
            return;
        }
    }
}
