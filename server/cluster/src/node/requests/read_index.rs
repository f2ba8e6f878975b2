//! Linearizable reads by Raft's read index (Ongaro 2014, section 6.4), batched over all shards.
//!
//! One request to each peer confirms the leadership of every shard with waiting reads. Instead of
//! answering a heartbeat, the peer confirms its vote:
//!
//! 1. This node leads a group in term t and has applied an entry of t.
//! 2. After the read arrives, it asks the voters whether their last vote was for it, in t.
//! 3. If a majority, itself included, confirms that, no later leader had been elected when the read
//!    arrived.
//! 4. So the applied state contains all that was acknowledged before. Entries that leaders of
//!    earlier terms acknowledged precede the entry of t, and this leader acknowledges only what it
//!    has applied.
//!
//! A read that arrives during a batch waits for the next one, since peers may have answered before
//! it arrived. A batch that an unresponsive peer delays runs on beside the next.
//!
//! A voter that forwards a read sends its confirmation along. With three voters that completes the majority,
//! so the read takes one round trip instead of two.
//!
//! Tests: `integration-tests/simulation/tests`, with isolated leaders while other nodes write.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};
use trandb_database::task;
use trandb_engine::ShardId;

use crate::{
    group::{BarrierWaiter, Leadership, ReadError, Voter, await_barrier},
    ids::NodeId,
    limits::{READ_INDEX_OVERLAP_AFTER, READ_INDEX_READS_MAX, READ_INDEX_TIMEOUT},
    node::{
        context::Context,
        lifecycle::Phase,
        messages::peer_request::{self, LeadershipClaim, PeerRequest},
        replicas::groups::Groups,
    },
    peer::Peers,
    transport::Address,
};

/// A read that waits for the confirmation of its shard's leader.
pub(crate) struct PendingRead {
    shard: ShardId,
    result: BarrierWaiter,
}

/// Queue of the [`ReadIndex`].
pub(crate) type ReadIndexSender = mpsc::Sender<PendingRead>;

/// Creates the queue of the [`ReadIndex`].
pub(crate) fn channel() -> (ReadIndexSender, mpsc::Receiver<PendingRead>) {
    mpsc::channel(READ_INDEX_READS_MAX)
}

/// Waits until the local replica of `shard` has applied all that was acknowledged before the call.
pub(crate) async fn barrier(
    queue: &ReadIndexSender,
    shard: ShardId,
    deadline: Instant,
) -> Result<(), ReadError> {
    await_barrier(queue, |result| PendingRead { shard, result }, deadline).await
}

impl Context {
    /// Confirms the leadership of this node for waiting reads, until the node closes.
    pub(in crate::node) async fn confirm_reads(
        self: Arc<Self>,
        mut queue: mpsc::Receiver<PendingRead>,
    ) {
        let mut reads = Vec::new();
        loop {
            let received = tokio::select! {
                biased;
                _ = self.lifecycle.reached(Phase::Closing) => return,
                received = queue.recv_many(&mut reads, READ_INDEX_READS_MAX) => received,
            };
            if received == 0 {
                return;
            }
            let batch = ReadIndexBatch::new(&self.groups, reads.drain(..));
            let mut batch = Box::pin(batch.run(Arc::clone(&self.peers)));
            if timeout(READ_INDEX_OVERLAP_AFTER, &mut batch).await.is_err() {
                task::spawn(batch);
            }
        }
    }
}

/// Reads that share one request to each peer.
struct ReadIndexBatch {
    shards: BTreeMap<ShardId, ShardReads>,
}

/// The reads of one shard, and the peers that confirmed its leader.
struct ShardReads {
    leadership: Leadership,
    /// The peers that confirmed the leadership.
    confirmed: BTreeSet<NodeId>,
    reads: Vec<PendingRead>,
}

impl ShardReads {
    fn complete(self, result: &Result<(), ReadError>) {
        for read in self.reads {
            // The reader may have given up.
            let _ = read.result.send(result.clone());
        }
    }
}

impl ReadIndexBatch {
    /// Groups reads by shard. Reads of shards that this node does not lead fail at once.
    fn new(groups: &Groups, reads: impl Iterator<Item = PendingRead>) -> Self {
        let mut shards = BTreeMap::<ShardId, ShardReads>::new();
        for read in reads {
            if let Some(shard) = shards.get_mut(&read.shard) {
                shard.reads.push(read);
                continue;
            }
            let leadership = groups.replica(read.shard).map(|group| group.leadership());
            match leadership.unwrap_or(Err(ReadError::NoMajority)) {
                Ok(leadership) => {
                    let reads = ShardReads {
                        leadership,
                        confirmed: [groups.node].into(),
                        reads: vec![read],
                    };
                    shards.insert(reads.reads[0].shard, reads);
                }
                Err(error) => {
                    let _ = read.result.send(Err(error));
                }
            }
        }
        Self { shards }
    }

    /// The claims that each voter must confirm.
    fn claims(&self) -> BTreeMap<Address, Vec<LeadershipClaim>> {
        let mut claims = BTreeMap::<Address, Vec<LeadershipClaim>>::new();
        for (&shard, ShardReads { leadership, .. }) in &self.shards {
            for voter in leadership.voters() {
                let claim = claim_for(&voter, shard, leadership);
                claims.entry(voter.address).or_default().push(claim);
            }
        }
        claims
    }

    async fn run(mut self, peers: Arc<Peers>) {
        let deadline = Instant::now() + READ_INDEX_TIMEOUT;
        let claims = self.claims().into_iter();
        let mut responses: FuturesUnordered<_> = claims
            .map(|(voter, claims)| request_confirmation(&peers, voter, claims, deadline))
            .collect();
        self.complete_confirmed();
        while !self.shards.is_empty()
            && let Some((voter, confirmed)) = responses.next().await
        {
            for shard in confirmed {
                if let Some(reads) = self.shards.get_mut(&shard) {
                    reads.confirmed.insert(voter);
                }
            }
            self.complete_confirmed();
        }
        for (_, reads) in std::mem::take(&mut self.shards) {
            reads.complete(&Err(ReadError::NoMajority));
        }
    }

    /// Completes the reads of shards whose leader a majority has confirmed.
    fn complete_confirmed(&mut self) {
        let is_confirmed =
            |_: &ShardId, reads: &mut ShardReads| reads.leadership.is_majority(&reads.confirmed);
        for (_, reads) in self.shards.extract_if(.., is_confirmed) {
            reads.complete(&Ok(()));
        }
    }
}

/// The claim that `voter` has to confirm.
fn claim_for(voter: &Voter, shard: ShardId, leadership: &Leadership) -> LeadershipClaim {
    LeadershipClaim {
        shard,
        epoch: leadership.epoch(),
        term: leadership.term(),
        leader: leadership.id().created,
        voter: voter.id.created,
    }
}

/// A claim that a voter has confirmed after a read had arrived.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Confirmation {
    pub(crate) voter: NodeId,
    pub(crate) claim: LeadershipClaim,
}

impl Confirmation {
    /// Whether it confirms the current leadership of `shard`, and is a majority together with the leader.
    pub(crate) fn suffices(&self, shard: ShardId, leadership: &Leadership) -> bool {
        let is_author = |voter: Voter| {
            voter.id.node == self.voter && claim_for(&voter, shard, leadership) == self.claim
        };
        leadership.voters().any(is_author)
            && leadership.is_majority(&[leadership.id().node, self.voter].into())
    }
}

/// Returns the claim of `leader` that the last vote of this node confirms, if there is one.
pub(crate) fn confirmed_claim(
    groups: &Groups,
    shard: ShardId,
    leader: NodeId,
) -> Option<LeadershipClaim> {
    let group = groups.replica(shard)?;
    let (candidate, term) = group.last_vote()?;
    (candidate.node == leader).then(|| LeadershipClaim {
        shard,
        epoch: group.epoch(),
        term,
        leader: candidate.created,
        voter: group.id().created,
    })
}

/// Returns the shards whose claims `voter` confirms.
async fn request_confirmation(
    peers: &Peers,
    voter: Address,
    claims: Vec<LeadershipClaim>,
    deadline: Instant,
) -> (NodeId, Vec<ShardId>) {
    let request = PeerRequest::ConfirmLeadership(claims);
    let confirmed = peer_request::send(peers, &voter, &request, deadline).await;
    (voter.node, confirmed.unwrap_or_default())
}

/// Returns the shards whose claims by the node `from` match the last vote of this node.
pub(crate) fn confirm_claims(
    groups: &Groups,
    from: NodeId,
    claims: &[LeadershipClaim],
) -> Vec<ShardId> {
    let confirmed = claims
        .iter()
        .filter(|claim| confirmed_claim(groups, claim.shard, from) == Some(**claim));
    confirmed.map(|claim| claim.shard).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{group::ReplicaId, ids::Epoch};

    const SHARD: ShardId = ShardId(0);

    #[test]
    fn only_a_voters_current_claim_suffices() {
        let leadership = Leadership::of_voters(&[&[1, 2, 3]]);
        let valid = Confirmation {
            voter: NodeId(2),
            claim: LeadershipClaim {
                shard: SHARD,
                epoch: Epoch::FIRST,
                term: 1,
                leader: leadership.id().created,
                voter: ReplicaId::first(NodeId(2)).created,
            },
        };
        let suffices_after = |change: fn(&mut Confirmation)| {
            let mut confirmation = valid;
            change(&mut confirmation);
            confirmation.suffices(SHARD, &leadership)
        };
        assert!(suffices_after(|_| {}));
        assert!(!valid.suffices(SHARD, &Leadership::of_voters(&[&[1, 2, 3, 4, 5]])));
        assert!(!suffices_after(|it| it.claim.term += 1));
        assert!(!suffices_after(
            |it| it.claim.epoch = Epoch(it.claim.epoch.0 + 1)
        ));
        assert!(!suffices_after(|it| it.claim.voter.index += 1));
        assert!(!suffices_after(|it| it.voter = NodeId::NONE));
    }
}
