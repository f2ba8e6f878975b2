//! The first phase: collects the votes of the participants.

use super::{AbortReason, Coordinator, State, unmet};
use crate::{
    Effect, FailedPredicate, Limit, LogTime, NotCommittedReason, PartVersions, Refusal, Reply,
    ReplyExtension, ShardId,
};

impl Coordinator {
    /// Handles a participant's reply to `Prepare`.
    pub(super) fn on_vote(&mut self, shard: ShardId, reply: Reply, now: LogTime) -> Vec<Effect> {
        let (reply, details) = reply.split();
        if matches!(reply, Reply::VoteNo { .. } | Reply::Busy { .. }) {
            self.locked.remove(&shard);
        }
        match reply {
            Reply::VoteYes {
                reads,
                first_version,
            } => {
                self.results.add(shard, reads, details);
                self.results.drop_spare_rows(&self.transaction.body);
                if let State::Preparing { votes, .. } = &mut self.state {
                    votes.push(PartVersions {
                        shard,
                        first_version,
                    });
                }
                self.count_votes(now)
            }
            Reply::VoteNo { failed } => {
                self.record_no_vote(AbortReason::Conflict(failed, unmet(details)), now)
            }
            Reply::Busy { holder } => {
                self.record_no_vote(AbortReason::Busy(Some((shard, holder))), now)
            }
            // One participant alone exceeds the limit. The total is reported after the last vote.
            Reply::Refused(Refusal::TooMuchRead { bytes }) if details.is_none() => {
                self.results.read_bytes += bytes;
                self.count_votes(now)
            }
            Reply::Refused(refusal) => {
                let reason = self.reason_for_refusal(shard, refusal, details.as_ref());
                self.record_no_vote(reason, now)
            }
            _ => self.record_no_vote(
                AbortReason::Unavailable(NotCommittedReason::ShardUnavailable),
                now,
            ),
        }
    }

    /// The reason to give up an attempt after a refusal.
    pub(super) fn reason_for_refusal(
        &mut self,
        shard: ShardId,
        refusal: Refusal,
        details: Option<&ReplyExtension>,
    ) -> AbortReason {
        match refusal {
            // The shard's clock is ahead: the next attempt expires correspondingly later.
            Refusal::Expired { clock } => {
                self.clock = self.clock.max(clock);
                AbortReason::Busy(None)
            }
            // A resolver has already aborted the attempt, or the next one has to take other shards.
            Refusal::AlreadyFinalized | Refusal::Moved => AbortReason::Busy(None),
            Refusal::Claim(refusal) => {
                AbortReason::Conflict(Vec::new(), vec![FailedPredicate::Claim(refusal)])
            }
            Refusal::Overloaded => AbortReason::Unavailable(NotCommittedReason::Overloaded),
            Refusal::TooMuchRead { bytes } => match details {
                Some(&ReplyExtension::TooManyKeys(range)) => AbortReason::TooManyKeys(range),
                _ => AbortReason::TooMuchRead(bytes),
            },
            Refusal::Inapplicable { write, error } => {
                let key = self
                    .parts
                    .get(&shard)
                    .and_then(|part| part.changed().nth(write));
                let mut keys = self.transaction.body.operations().changed();
                AbortReason::Inapplicable(
                    keys.position(|written| Some(written) == key).unwrap_or(0),
                    error,
                )
            }
            Refusal::IdReused => AbortReason::Unavailable(NotCommittedReason::ShardUnavailable),
        }
    }

    /// Records a vote other than yes. The remaining votes are awaited, so that the client learns of
    /// all failed checks.
    pub(super) fn record_no_vote(&mut self, reason: AbortReason, now: LogTime) -> Vec<Effect> {
        if let State::Preparing { abort_reason, .. } = &mut self.state {
            *abort_reason = Some(match abort_reason.take() {
                Some(earlier) => earlier.merge(reason),
                None => reason,
            });
        }
        self.count_votes(now)
    }

    fn count_votes(&mut self, now: LogTime) -> Vec<Effect> {
        let State::Preparing {
            pending,
            votes,
            abort_reason,
        } = &mut self.state
        else {
            return Vec::new();
        };
        if !pending.is_empty() {
            return Vec::new();
        }
        match abort_reason.take() {
            None if Limit::ReadBytes.is_exceeded_by(self.results.read_bytes) => {
                self.give_up(AbortReason::TooMuchRead(self.results.read_bytes), now)
            }
            None => {
                let mut votes = std::mem::take(votes);
                votes.sort_unstable_by_key(|part| part.shard);
                self.send_commit(votes, now)
            }
            Some(reason) => self.give_up(reason, now),
        }
    }
}
