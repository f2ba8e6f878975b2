//! What the operator of a deployment remembers.

use std::time::Duration;

use tokio::sync::watch;
use trandb_cluster::ids::{ClusterId, Epoch};
use trandb_simulation::ledger::Ledger;

use super::{marks::Marks, state::ClusterState};
use crate::{
    programs::{COUNTERS, Stage},
    scenario::ClusterPlan,
};

/// The time in which a cluster without faults must become whole.
pub(super) const WHOLE_WITHIN: Duration = Duration::from_mins(1);

/// The state of the operator.
pub(super) struct Operator {
    pub(super) stage: watch::Sender<Stage>,
    pub(super) ledger: Ledger,
    pub(super) marks: Marks,
    /// Whether the operations have begun and not ended.
    pub(super) is_at_work: bool,
    /// Whether the present operation must meet no new fault.
    pub(super) needs_calm: bool,
    /// Whether the present operation has cut links, which no planned fault may repair.
    pub(super) is_dividing: bool,
    /// The latest epoch of the cluster.
    pub(super) epoch: Epoch,
    /// The id of the cluster at the end of the last loss.
    pub(super) cluster: Option<ClusterId>,
    /// The end of the last loss.
    pub(super) lost_at: Duration,
    /// The time of the last request to remove a member.
    pub(super) removal_at: Option<Duration>,
}

impl Operator {
    /// Also sets up the machines, if the plan has a deployment.
    pub(super) fn new(plan: &ClusterPlan, cluster: &mut ClusterState) -> Self {
        if let Some(deployment) = &plan.deployment {
            for host in 1..=plan.hosts {
                cluster.machine(host).is_founder = host <= plan.initial_hosts;
                cluster.machine(host).epoch = Epoch::FIRST;
            }
            cluster.machine(1).is_single_server = deployment.begins_alone;
        }
        Self {
            stage: watch::Sender::new(Stage::Stable),
            ledger: Ledger::new(COUNTERS, 0, plan.has_drift()),
            is_at_work: false,
            needs_calm: false,
            is_dividing: false,
            epoch: Epoch::FIRST,
            cluster: None,
            lost_at: Duration::ZERO,
            removal_at: None,
            marks: Marks::default(),
        }
    }
}
