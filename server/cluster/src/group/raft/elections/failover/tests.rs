//! The votes and campaigns of one follower, node 3, whose leader is node 1.

use std::sync::{Arc, atomic::Ordering::SeqCst};

use openraft::raft::AppendEntriesRequest;
use trandb_engine::{Command, Shard};

use super::*;
use crate::{
    codec::encode,
    group::{
        LogPosition, RaftGroup, ReplicaState, SnapshotPermits,
        raft::{
            messages::{
                rpc::{AppendRequest, RaftRequest},
                rpc_handler::handle_rpc,
            },
            types::log_id,
        },
    },
    ids::{Epoch, GroupId, NodeId},
    transport::Offline,
};

struct Follower(RaftGroup<Shard>, Arc<Offline>);

fn replica(node: u64) -> ReplicaId {
    ReplicaId::first(NodeId(node))
}

async fn wait(ms: u64) {
    sleep(Duration::from_millis(ms)).await;
}

impl Follower {
    async fn new(has_hung_up: bool) -> Self {
        let (settings, others) = (Settings::default(), Arc::new(Offline::default()));
        others.has_hung_up.store(has_hung_up, SeqCst);
        let state = ReplicaState::new(
            GroupId::MEMBERS,
            Epoch::FIRST,
            replica(3),
            Shard::new(1),
            &settings,
        );
        state.write_first_membership(
            &(1..=4).map(|node| (NodeId(node), String::new())).collect(),
            None,
        );
        let group = RaftGroup::start_from(
            state,
            None,
            Arc::clone(&others),
            SnapshotPermits::default(),
            &settings,
        );
        let follower = Self(group.await.unwrap(), others);
        follower.hear_leader().await;
        follower
    }

    async fn hear_leader(&self) {
        let heartbeat = AppendRequest::new::<Shard>(&AppendEntriesRequest {
            vote: VoteOf::new_committed(1, replica(1)),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        });
        handle_rpc(
            &self.0.inner,
            encode(&RaftRequest::<Command>::Append(heartbeat)),
        )
        .await
        .unwrap();
    }

    /// The candidate has `lead` more entries than this follower.
    async fn grants(&self, ballot: Ballot, candidate: u64, lead: u64) -> bool {
        let last = log_id(LogPosition {
            term: 0,
            index: lead,
        });
        let request = VoteRequest::new(VoteOf::new(2, replica(candidate)), Some(last));
        self.0
            .inner
            .vote(ballot, request)
            .await
            .is_ok_and(|response| response.vote_granted)
    }
}

#[tokio::test(start_paused = true)]
async fn vote_waits_for_the_promise_or_for_the_whole_patience() {
    for (has_hung_up, silence_ms) in [(true, 250), (false, 501)] {
        let follower = Follower::new(has_hung_up).await;
        wait(silence_ms - 1).await;
        assert!(!follower.grants(Ballot::Vote, 2, 0).await);
        wait(1).await;
        assert!(follower.grants(Ballot::Vote, 2, 0).await);
    }
}

#[tokio::test(start_paused = true)]
async fn promise_holds_after_a_false_alarm() {
    let follower = Follower::new(true).await;
    wait(300).await;
    follower.hear_leader().await;
    wait(249).await;
    assert!(!follower.grants(Ballot::Vote, 2, 0).await);
    follower.1.has_hung_up.store(false, SeqCst);
    wait(250).await;
    assert!(!follower.grants(Ballot::Vote, 2, 0).await);
    wait(1).await;
    assert!(follower.grants(Ballot::Vote, 2, 0).await);
}

#[tokio::test(start_paused = true)]
async fn tie_goes_to_the_longer_log_and_then_to_the_lower_id() {
    let follower = Follower::new(true).await;
    wait(250).await;
    assert!(!follower.grants(Ballot::PreVote, 4, 0).await);
    assert!(follower.grants(Ballot::PreVote, 4, 1).await);
    assert!(follower.grants(Ballot::PreVote, 2, 0).await);
}

#[tokio::test(start_paused = true)]
async fn voter_campaigns_in_its_turn_unless_it_abstains() {
    for abstains in [false, true] {
        let follower = Follower::new(true).await;
        follower.0.inner.log.set_abstains(abstains);
        wait(10).await;
        follower.1.calls.store(0, SeqCst);
        wait(254).await;
        assert_eq!(follower.1.calls.load(SeqCst), 0);
        wait(2).await;
        assert_eq!(follower.1.calls.load(SeqCst) == 0, abstains);
    }
}
