//! Failure detector: finds suspect and dead members from the results of probes.
//!
//! Once a second a member asks every other one for its health.
//! Missing responses make suspects, which come last when a replica or leadership moves. The cluster
//! map only learns of members that are certainly dead, or steadily alive again. No safety guarantee
//! depends on that.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    ids::NodeId,
    limits::{ALIVE_AFTER, DEAD_AFTER_MISSES, SUSPECT_AFTER_MISSES},
};

/// Judges the other members by their latest probe results.
#[derive(Debug)]
pub(crate) struct FailureDetector {
    /// Time without an answer after which a member is dead.
    dead_after: Duration,
    histories: BTreeMap<NodeId, ProbeHistory>,
}

/// Consecutive probes of one member with the same result.
#[derive(Debug, Clone, Copy)]
struct ProbeHistory {
    answered: bool,
    times: u32,
    /// The end of the first of these probes.
    since: Instant,
}

/// A member whose state is certain enough for the cluster map.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Liveness {
    pub(crate) node: NodeId,
    pub(crate) dead: bool,
}

impl ProbeHistory {
    fn is_suspect(&self) -> bool {
        !self.answered && self.times >= SUSPECT_AFTER_MISSES
    }

    /// Returns whether the member is dead, or `None` while the evidence is too fresh.
    fn is_dead(&self, now: Instant, dead_after: Duration) -> Option<bool> {
        let duration = now.saturating_duration_since(self.since);
        if self.answered {
            (duration >= ALIVE_AFTER).then_some(false)
        } else {
            (duration >= dead_after && self.times >= DEAD_AFTER_MISSES).then_some(true)
        }
    }
}

impl FailureDetector {
    /// Creates a detector without any results.
    pub(crate) fn new(dead_after: Duration) -> Self {
        Self {
            dead_after,
            histories: BTreeMap::new(),
        }
    }

    /// Records one round of probes that ended at `now`: each member, and whether it answered.
    /// Members that are not in `results` are forgotten.
    pub(crate) fn record_round(
        &mut self,
        now: Instant,
        results: impl Iterator<Item = (NodeId, bool)>,
    ) {
        let before = std::mem::take(&mut self.histories);
        self.histories.extend(results.map(|(node, answered)| {
            let new = ProbeHistory {
                answered,
                times: 0,
                since: now,
            };
            let is_same = |history: &&ProbeHistory| history.answered == answered;
            let history = before.get(&node).filter(is_same).copied().unwrap_or(new);
            let times = history.times.saturating_add(1);
            (node, ProbeHistory { times, ..history })
        }));
    }

    /// Members that missed their last [`SUSPECT_AFTER_MISSES`] probes.
    pub(crate) fn suspects(&self) -> BTreeSet<NodeId> {
        let histories = self.histories.iter();
        let suspects = histories.filter(|(_, history)| history.is_suspect());
        suspects.map(|(node, _)| *node).collect()
    }

    /// Members whose state is certain enough for the cluster map.
    pub(crate) fn liveness(&self, now: Instant) -> Vec<Liveness> {
        let histories = self.histories.iter();
        let certain = histories.filter_map(|(&node, history)| {
            let dead = history.is_dead(now, self.dead_after)?;
            Some(Liveness { node, dead })
        });
        certain.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEAD_AFTER: Duration = Duration::from_secs(30);

    #[test]
    fn node_is_suspect_after_two_misses() {
        let mut detector = FailureDetector::new(DEAD_AFTER);
        let now = Instant::now();
        let mut suspects = |results: &[(u64, bool)]| {
            let results = results.iter();
            let results = results.map(|(node, answered)| (NodeId(*node), *answered));
            detector.record_round(now, results);
            let suspects = detector.suspects();
            suspects.iter().map(|node| node.0).collect::<Vec<_>>()
        };
        assert_eq!(suspects(&[(2, false), (3, true)]), [0; 0], "one miss");
        assert_eq!(suspects(&[(2, false), (3, false)]), [2]);
        assert_eq!(suspects(&[(2, false), (3, true)]), [2]);
        assert_eq!(suspects(&[(2, true), (3, false)]), [0; 0]);
        assert_eq!(suspects(&[(2, false), (3, false)]), [3]);
        assert_eq!(suspects(&[(2, false), (4, true)]), [2], "3 is replaced");
        assert_eq!(detector.histories.len(), 2, "3 is forgotten");
    }

    #[test]
    fn liveness_changes_only_after_steady_probes() {
        let mut detector = FailureDetector::new(DEAD_AFTER);
        let start = Instant::now();
        let mut is_dead = |seconds: u64, answered: bool| {
            let now = start + Duration::from_secs(seconds);
            detector.record_round(now, [(NodeId(2), answered)].into_iter());
            let liveness = detector.liveness(now);
            liveness.first().map(|member| member.dead)
        };
        assert_eq!(is_dead(0, false), None);
        assert_eq!(
            is_dead(40, false),
            None,
            "the prober itself may have paused"
        );
        assert_eq!(is_dead(41, false), Some(true));
        assert_eq!(is_dead(42, true), None);
        assert_eq!(is_dead(44, true), None);
        assert_eq!(is_dead(45, true), Some(false));
        assert_eq!(is_dead(46, false), None);
        assert_eq!(is_dead(75, false), None);
        assert_eq!(is_dead(76, false), Some(true));
    }

    #[test]
    fn answer_restarts_the_time_until_death() {
        let (mut detector, start) = (FailureDetector::new(DEAD_AFTER), Instant::now());
        for second in 0..=50 {
            let now = start + Duration::from_secs(second);
            detector.record_round(now, [(NodeId(2), second == 19)].into_iter());
            let is_dead = detector.liveness(now).iter().any(|member| member.dead);
            assert_eq!(is_dead, second == 50, "{second}");
        }
    }
}
