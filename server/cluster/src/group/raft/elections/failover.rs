//! Fast failover: an election soon after the leader's process has ended.
//!
//! openraft lets a follower refuse votes for 500 ms after its leader's last message, and campaign 250 to 500 ms later.
//! That patience protects a leader that is only slow. A process that has ended is easier to recognize: it has
//! [hung up](crate::transport::Transport::has_hung_up). Its followers then wait only for the 250 ms that they have
//! promised to its [lease](crate::group::raft::reads::lease). A voter that is still connected to the leader refuses
//! their pre-votes, so one broken connection deposes nobody.
//!
//! To vote that early, a follower turns openraft's promise off, which lasts for the rest of the term. The leader may turn
//! out to be alive. So in such a term this module keeps the promise itself.

use std::time::Duration;

use openraft::{
    async_runtime::WatchReceiver as _,
    raft::{TransferLeaderRequest, VoteRequest, VoteResponse},
};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, sleep_until},
};

use crate::{
    group::{
        ReplicaId, StateMachine,
        raft::{
            Inner, Settings,
            messages::rpc::shutting_down,
            types::{TypeConfig, VoteOf, position},
        },
    },
    transport::{Address, Refusal},
};

#[cfg(test)]
mod tests;

/// The time between the campaigns of two voters. They take turns in the order of their ids, so that they do not split the votes.
const CAMPAIGN_TURN: Duration = Duration::from_millis(15);

/// A follower's state for fast failovers.
pub(in crate::group::raft) struct Failover {
    has_hung_up: Box<dyn Fn(&Address) -> bool + Send + Sync>,
    /// The silence after which a leader that has hung up is replaced.
    promise: Duration,
    /// The silence after which any leader may be replaced.
    patience: Duration,
    /// Held from the check of the promise until openraft has the vote or the campaign. No message of the leader can
    /// then renew the promise in between.
    leader: Mutex<Option<KnownLeader>>,
}

/// The latest leader whose message has arrived.
#[derive(Clone, Copy)]
struct KnownLeader {
    vote: VoteOf,
    heard_at: Instant,
    /// Whether openraft's promise to this leader is turned off.
    is_released: bool,
}

/// The two rounds of an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::group::raft) enum Ballot {
    PreVote,
    Vote,
}

impl Failover {
    pub(in crate::group::raft) fn new(
        settings: &Settings,
        has_hung_up: impl Fn(&Address) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self {
            has_hung_up: Box::new(has_hung_up),
            promise: settings.election_min,
            patience: settings.election_max,
            leader: Mutex::default(),
        }
    }

    /// Renews the promise to the leader with `vote`. Must be called before openraft can acknowledge that leader's message.
    pub(in crate::group::raft) async fn hear(&self, vote: VoteOf) {
        let mut leader = self.leader.lock().await;
        if leader.is_none_or(|known| known.vote <= vote) {
            let is_released = leader.is_some_and(|known| known.vote == vote && known.is_released);
            *leader = Some(KnownLeader {
                vote,
                heard_at: Instant::now(),
                is_released,
            });
        }
    }
}

impl<S: StateMachine> Inner<S> {
    /// Answers a candidate.
    pub(in crate::group::raft) async fn vote(
        &self,
        ballot: Ballot,
        request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, Refusal> {
        let mut leader = self.failover.leader.lock().await;
        if let Some(leader) = leader.as_mut()
            && self.log.term() == leader.vote.leader_id.term
            && request.leadership_transfer_from.is_none()
            && leader.heard_at.elapsed() < self.failover.patience
        {
            let is_refused = if self.release_if_ended(leader).await? {
                ballot == Ballot::PreVote && self.goes_before(&request)
            } else {
                leader.is_released
            };
            if is_refused {
                return Err(Refusal::Busy);
            }
        }
        let response = match ballot {
            Ballot::PreVote => self.raft.pre_vote(request).await,
            Ballot::Vote => self.raft.vote(request).await,
        };
        response.map_err(shutting_down)
    }

    /// Campaigns in turns with the other voters, while the leader has hung up and no election has begun. openraft's own
    /// timer takes over when the usual patience has ended.
    pub(super) async fn campaign_if_leader_has_ended(&self) -> Result<(), Refusal> {
        if !self.leader_has_hung_up() {
            return Ok(());
        }
        let Some(suspect) = *self.failover.leader.lock().await else {
            return Ok(());
        };
        let Some((first_turn, round)) = self.campaign_turns(suspect.vote.leader_id.voted_for)
        else {
            return Ok(());
        };
        sleep_until(suspect.heard_at + self.failover.promise + first_turn).await;
        while suspect.heard_at.elapsed() < self.failover.patience {
            let mut known = self.failover.leader.lock().await;
            let Some(leader) = known.as_mut() else { break };
            // A triggered election ignores abstention.
            if self.log.abstains() || !self.release_if_ended(leader).await? {
                break;
            }
            self.raft
                .trigger()
                .elect(true)
                .await
                .map_err(shutting_down)?;
            drop(known);
            sleep(round).await;
        }
        Ok(())
    }

    fn leader_has_hung_up(&self) -> bool {
        self.other_leader()
            .is_some_and(|leader| (self.failover.has_hung_up)(&leader))
    }

    /// Turns openraft's promise off if `leader` has hung up and its lease has ended. Returns whether both hold.
    async fn release_if_ended(&self, leader: &mut KnownLeader) -> Result<bool, Refusal> {
        let has_ended = self.log.term() == leader.vote.leader_id.term
            && leader.heard_at.elapsed() >= self.failover.promise
            && self.leader_has_hung_up();
        if has_ended {
            leader.is_released = true;
            // A transfer to another replica has no other effect here, and is never refused.
            let transfer =
                TransferLeaderRequest::new(leader.vote, leader.vote.leader_id.voted_for, None);
            let _ = self
                .raft
                .handle_transfer_leader(transfer)
                .await
                .map_err(shutting_down)?;
        }
        Ok(has_ended)
    }

    /// Whether this replica wins a tie with a candidate. On a busy machine two turns may overlap, and only one of the
    /// campaigns should pass its pre-vote.
    fn goes_before(&self, candidate: &VoteRequest<TypeConfig>) -> bool {
        self.id < candidate.vote.leader_id.voted_for
            && self.log.last_position() == candidate.last_log_id.as_ref().map(position)
    }

    /// The delay of this replica's first campaign against `leader`, and the time between its campaigns. Returns `None`
    /// unless this replica is a voter.
    fn campaign_turns(&self, leader: ReplicaId) -> Option<(Duration, Duration)> {
        let membership = self
            .raft
            .metrics()
            .borrow_watched()
            .membership_config
            .clone();
        let rivals = || membership.voter_ids().filter(|voter| *voter != leader);
        let first_turn = rivals()
            .filter(|voter| *voter < self.id)
            .map(|_| CAMPAIGN_TURN)
            .sum();
        let round = rivals().map(|_| CAMPAIGN_TURN).sum();
        rivals()
            .any(|voter| voter == self.id)
            .then_some((first_turn, round))
    }
}
