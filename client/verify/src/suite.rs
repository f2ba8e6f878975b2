//! The choice of workloads for a run.

use std::time::Duration;

use crate::{Node, SetupError, WorkloadKind};

/// The time limit of the question whether a store is too old for a workload.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The reason for skipping a workload whose operations came with a later version of the store.
const TOO_OLD: &str = "this version of the store lacks the operations";

/// A workload of a suite that the store does not support.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Skipped {
    /// The workload.
    pub kind: WorkloadKind,
    /// What the store lacks, such as `this system has no watches`.
    pub reason: &'static str,
}

/// The workloads of a run. They run at the same time.
#[derive(Debug, Clone)]
pub struct Suite {
    kinds: Vec<WorkloadKind>,
    /// Whether an unsupported workload is left out instead of refused.
    is_adaptive: bool,
}

impl Suite {
    /// Returns the suite of all workloads that the nodes of a run support.
    pub fn all() -> Self {
        Self {
            kinds: WorkloadKind::ALL.to_vec(),
            is_adaptive: true,
        }
    }

    /// Returns the suite of exactly these workloads. A run fails if its nodes do not support one.
    pub fn of(kinds: impl IntoIterator<Item = WorkloadKind>) -> Self {
        Self {
            kinds: kinds.into_iter().collect(),
            is_adaptive: false,
        }
    }

    /// Removes the workload with this [name](WorkloadKind::name), if the suite has it.
    #[must_use]
    pub fn without(mut self, name: &str) -> Self {
        self.kinds.retain(|kind| kind.name() != name);
        self
    }

    /// Returns the workloads that the clients of `nodes` support. A run also leaves out those for
    /// which the store is [too old](crate::Store::is_too_old_for).
    pub fn workloads(&self, nodes: &[Node]) -> Result<Vec<WorkloadKind>, SetupError> {
        let mut kinds = Vec::new();
        for &kind in &self.kinds {
            match obstacle(kind, nodes) {
                None => kinds.push(kind),
                Some(_) if self.is_adaptive => {}
                Some((_, refusal)) => return Err(SetupError::Options(refusal)),
            }
        }
        Ok(kinds)
    }

    /// Returns the workloads that the store does not support. `responsive` is asked first.
    pub(crate) async fn skipped(
        &self,
        nodes: &[Node],
        responsive: &Node,
        prefix: &str,
    ) -> Result<Vec<Skipped>, SetupError> {
        let mut skipped = Vec::new();
        for &kind in &self.kinds {
            let reason = match obstacle(kind, nodes) {
                Some((reason, _)) => reason,
                None if !is_too_old(kind, nodes, responsive, prefix).await => continue,
                None if self.is_adaptive => TOO_OLD,
                None => {
                    return Err(SetupError::Options(
                        "this version of the store lacks the operations of a workload: upgrade all nodes, or choose other workloads",
                    ));
                }
            };
            skipped.push(Skipped { kind, reason });
        }
        Ok(skipped)
    }
}

/// Returns the first answer of a node. Without one the workload runs: a fault must not hide it.
async fn is_too_old(kind: WorkloadKind, nodes: &[Node], responsive: &Node, prefix: &str) -> bool {
    for node in std::iter::once(responsive).chain(nodes) {
        let node = node.within(PROBE_TIMEOUT);
        if let Ok(answer) = node.limit(node.store.is_too_old_for(kind, prefix)).await {
            return answer;
        }
    }
    false
}

/// Returns the reason why `nodes` cannot run a workload, and the error for a suite that names it.
fn obstacle(kind: WorkloadKind, nodes: &[Node]) -> Option<(&'static str, &'static str)> {
    use WorkloadKind as Kind;
    macro_rules! because {
        ($reason:literal) => {
            Some(($reason, concat!($reason, ": choose other workloads")))
        };
    }
    let lacks = |can: fn(&Node) -> bool| !nodes.iter().all(can);
    match kind {
        Kind::Watch | Kind::Mirror if lacks(Node::can_watch) => {
            because!("this system has no watches")
        }
        Kind::Locks | Kind::Expiry if lacks(Node::can_expire) => {
            because!("locks and expiry are not supported for this system")
        }
        Kind::Idempotency if lacks(Node::can_add_once) => {
            because!("additions under an id are not supported for this system")
        }
        Kind::Ranges | Kind::Conditions | Kind::Repetitions if lacks(Node::can_transact) => {
            because!(
                "transactions with ranges, conditions and ids are not supported for this system"
            )
        }
        Kind::Snapshots if lacks(Node::can_snapshot) => {
            because!("snapshots are not supported for this system")
        }
        Kind::Sessions if lacks(Node::can_open_sessions) => {
            because!("sessions are not supported for this system")
        }
        _ => None,
    }
}
