//! Steering: the simulator aims calls and crashes at each election, because random ones seldom meet it.

use trandb_cluster::{group::Role, ids::GroupId, node::Node};
use trandb_engine::{ShardId, route};
use trandb_simulation::Driver as _;

use super::simulation::Simulation;
use crate::programs::COUNTERS;

/// The downtime of a voter. It must be back before it hears from the new leader again.
const VOTER_BACK_MS: u64 = 50;

impl Simulation<'_> {
    /// Lets the ledger challenge the new leader of a group. In some deployments, another node crashes at once.
    pub(super) fn meet_election(&mut self, leader: usize, group: GroupId) {
        self.count("election");
        if let Some(counter) = group.shard().and_then(|it| self.counter_in(leader, it)) {
            // A run with scripted clients has no ledger.
            let _ = self.challenges.send((leader, counter));
        }
        let deployment = self.context.plan.deployment.as_ref();
        if deployment.is_some_and(|it| it.crashes_voters) && self.operator.is_at_work {
            let others = self.running_hosts().into_iter();
            if let Some(voter) = others.filter(|it| *it != leader).nth(leader % 2) {
                self.crash_machine(voter, VOTER_BACK_MS);
            }
        }
    }

    /// Whether the node of a host leads any shard.
    pub(super) fn leads_a_shard(&self, host: usize) -> bool {
        let status = self.cluster.lock().node(host).and_then(Node::status);
        let mut groups = status.into_iter().flat_map(|status| status.groups);
        groups.any(|it| it.group.shard().is_some() && it.role == Some(Role::Leader))
    }

    /// A counter of the ledger that lies in `shard`, by the map of a host.
    fn counter_in(&self, host: usize, shard: ShardId) -> Option<usize> {
        let layout = self.cluster.lock().node(host)?.map()?.layout();
        let key = |counter| self.operator.ledger.read(counter, self.now()).key;
        (0..COUNTERS).find(|counter| route(&key(*counter), layout) == shard)
    }
}
