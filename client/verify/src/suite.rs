//! The choice of workloads for a run.

use crate::{Node, SetupError, WorkloadKind};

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

    /// Returns the workloads that a run through `nodes` has.
    pub fn workloads(&self, nodes: &[Node]) -> Result<Vec<WorkloadKind>, SetupError> {
        let mut kinds = Vec::new();
        for &kind in &self.kinds {
            match obstacle(kind, nodes) {
                None => kinds.push(kind),
                Some(_) if self.is_adaptive => {}
                Some(obstacle) => return Err(SetupError::Options(obstacle)),
            }
        }
        Ok(kinds)
    }
}

/// Returns the reason why `nodes` cannot run a workload.
fn obstacle(kind: WorkloadKind, nodes: &[Node]) -> Option<&'static str> {
    match kind {
        WorkloadKind::Watch | WorkloadKind::Mirror if !nodes.iter().all(Node::can_watch) => {
            Some("this system has no watches: choose other workloads")
        }
        WorkloadKind::Locks | WorkloadKind::Expiry if !nodes.iter().all(Node::can_expire) => {
            Some("locks and expiry are not supported for this system: choose other workloads")
        }
        WorkloadKind::Idempotency if !nodes.iter().all(Node::can_add_once) => {
            Some("additions under an id are not supported for this system: choose other workloads")
        }
        _ => None,
    }
}
