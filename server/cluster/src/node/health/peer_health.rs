//! The latest health reports of the other nodes: their disks, and the shards that they lead.
//!
//! A node thus knows the leader of a shard that it has no replica of.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;
use trandb_engine::ShardId;

use crate::{
    ids::NodeId,
    limits::SUSPECT_AFTER_MISSES,
    node_health::{DiskCondition, HealthReport, LedShard},
};

/// Time for which a node gets no leaderships after its disk was bad. A failing disk often hangs again.
const DISK_PROBATION: Duration = Duration::from_secs(10);

/// The rounds of probes after which a link counts as cut. Nodes notice a death or a return a few rounds apart.
const CUT_AFTER_ROUNDS: u32 = 5;

/// The latest health reports of the other nodes.
#[derive(Debug, Clone, Default)]
pub(crate) struct PeerHealth {
    /// The nodes that have missed their last probes.
    pub(crate) suspects: BTreeSet<NodeId>,
    /// The latest report of each node that is no suspect.
    pub(crate) reports: BTreeMap<NodeId, HealthReport>,
    leaders: BTreeMap<ShardId, Leader>,
    /// The end of the probation of each node whose disk was bad.
    probations: BTreeMap<NodeId, Instant>,
    /// For each pair of nodes, the consecutive rounds in which the first has suspected the second while this node
    /// reached both.
    failing_links: BTreeMap<(NodeId, NodeId), u32>,
}

/// The node that has last reported to lead a shard.
#[derive(Debug, Clone)]
pub(crate) struct Leader {
    pub(crate) node: NodeId,
    pub(crate) group: LedShard,
    /// The rounds since that report. A single round may miss a leadership that is being transferred.
    misses: u32,
}

impl PeerHealth {
    /// Records the reports of one round of probes that ended at `now`. `probed` are all nodes that were asked.
    pub(crate) fn record_round(
        &mut self,
        now: Instant,
        probed: &BTreeSet<NodeId>,
        suspects: BTreeSet<NodeId>,
        reports: Vec<HealthReport>,
    ) {
        self.reports
            .retain(|node, _| probed.contains(node) && !suspects.contains(node));
        self.suspects = suspects;
        self.probations.retain(|_, end| *end > now);
        self.leaders.retain(|_, leader| {
            leader.misses += 1;
            leader.misses < SUSPECT_AFTER_MISSES
        });
        for report in reports {
            if report.disk != DiskCondition::Healthy {
                self.probations.insert(report.node, now + DISK_PROBATION);
            }
            for group in &report.leads {
                self.record_leader(report.node, group);
            }
            self.reports.insert(report.node, report);
        }
        let earlier = std::mem::take(&mut self.failing_links);
        for (from, report) in &self.reports {
            for to in report.obstacles.suspects.difference(&self.suspects) {
                let rounds = earlier.get(&(*from, *to)).copied().unwrap_or(0);
                self.failing_links
                    .insert((*from, *to), rounds.saturating_add(1));
            }
        }
    }

    /// The pairs of other nodes in which the first cannot reach the second, although the second is running.
    pub(crate) fn cut_links(&self) -> impl Iterator<Item = (NodeId, NodeId)> {
        let links = self.failing_links.iter();
        links.filter_map(|(link, rounds)| (*rounds >= CUT_AFTER_ROUNDS).then_some(*link))
    }

    /// Whether most of `voters` cannot call `node`, and so cannot forward requests to it.
    pub(crate) fn is_unreachable(&self, node: NodeId, voters: &BTreeSet<NodeId>) -> bool {
        let cut = self
            .cut_links()
            .filter(|(from, to)| *to == node && voters.contains(from));
        2 * cut.count() > voters.len()
    }

    /// Whether `node` reports that it reaches too few of `voters` to win an election.
    pub(crate) fn lacks_majority(&self, node: NodeId, voters: &BTreeSet<NodeId>) -> bool {
        self.reports.get(&node).is_some_and(|report| {
            2 * voters.difference(&report.obstacles.suspects).count() <= voters.len()
        })
    }

    fn record_leader(&mut self, node: NodeId, group: &LedShard) {
        let is_deposed = self
            .leaders
            .get(&group.shard)
            .is_some_and(|known| (known.group.epoch, known.group.term) > (group.epoch, group.term));
        if !is_deposed {
            let leader = Leader {
                node,
                group: group.clone(),
                misses: 0,
            };
            self.leaders.insert(group.shard, leader);
        }
    }

    /// The other node that leads `shard` with a majority.
    pub(crate) fn leader(&self, shard: ShardId) -> Option<&Leader> {
        self.leaders.get(&shard)
    }

    /// The memory that a replica of `shard` takes, in bytes, if another node leads it and has reported that.
    pub(crate) fn shard_bytes(&self, shard: ShardId) -> Option<u64> {
        let report = self.reports.get(&self.leader(shard)?.node)?;
        report.obstacles.shard_bytes.get(&shard).copied()
    }

    /// The nodes that should not lead: suspects, and those whose disks were bad lately.
    pub(crate) fn unfit(&self) -> BTreeSet<NodeId> {
        let on_probation = self.probations.keys();
        self.suspects.iter().chain(on_probation).copied().collect()
    }

    /// Whether the disk of `node` hangs, by its latest report.
    pub(crate) fn is_stalled(&self, node: NodeId) -> bool {
        let report = self.reports.get(&node);
        report.is_some_and(|report| report.disk == DiskCondition::Stalled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Epoch;

    const SHARD: ShardId = ShardId(0);

    fn report(node: u64, disk: DiskCondition, term: Option<u64>) -> HealthReport {
        let led = |term| LedShard {
            shard: SHARD,
            epoch: Epoch::FIRST,
            term,
            voters: Vec::new(),
            learners: BTreeSet::new(),
        };
        HealthReport {
            node: NodeId(node),
            disk,
            leads: term.map(led).into_iter().collect(),
            ..HealthReport::default()
        }
    }

    fn record(health: &mut PeerHealth, now: Instant, reports: Vec<HealthReport>) {
        let probed = [1, 2].map(NodeId).into();
        health.record_round(now, &probed, BTreeSet::new(), reports);
    }

    #[test]
    fn leader_of_the_latest_term_outlasts_one_round() {
        let (mut health, now) = (PeerHealth::default(), Instant::now());
        let leads = |node, term| report(node, DiskCondition::Healthy, Some(term));
        let leader = |health: &PeerHealth| health.leader(SHARD).map(|leader| leader.node.0);
        record(&mut health, now, vec![leads(1, 5), leads(2, 4)]);
        assert_eq!(leader(&health), Some(1));
        record(&mut health, now, Vec::new());
        assert_eq!(leader(&health), Some(1));
        record(&mut health, now, Vec::new());
        assert_eq!(leader(&health), None);
    }

    #[test]
    fn bad_disk_makes_a_node_unfit_for_a_while() {
        let (mut health, now) = (PeerHealth::default(), Instant::now());
        let recovered = || vec![report(1, DiskCondition::Healthy, None)];
        record(
            &mut health,
            now,
            vec![report(1, DiskCondition::Stalled, None)],
        );
        assert!(health.is_stalled(NodeId(1)));
        record(&mut health, now + DISK_PROBATION / 2, recovered());
        assert!(!health.is_stalled(NodeId(1)));
        assert_eq!(health.unfit(), [NodeId(1)].into());
        record(&mut health, now + DISK_PROBATION, recovered());
        assert_eq!(health.unfit(), BTreeSet::new());
    }
}
