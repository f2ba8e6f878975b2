//! The choice of workloads for a run.

use std::fmt;

use crate::{Node, SetupError, Workload};

/// A kind of operations, with the guarantee that it tests. It succeeds [`Workload`], which names
/// only the first four.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum WorkloadKind {
    /// Reads, writes, deletes and compare-and-sets of single keys are linearizable.
    Registers,
    /// Transactions that read and extend lists are strictly serializable.
    Transactions,
    /// A counter has all acknowledged additions, and none that was not sent.
    Counters,
    /// Watches deliver each commit once, whole, and in the order of each key's writes.
    Watch,
    /// A lock keeps its holder for its time to live, by the client's clock.
    Locks,
    /// A key expires, never before its time, and never returns.
    Expiry,
    /// Listings, counts and deletions by prefix see all writes that were acknowledged before them.
    Listings,
    /// An addition happens once, however often it is sent under its id.
    Idempotency,
    /// A copy that a listing and a watch maintain converges to the store.
    Mirror,
    /// Writes and deletes from the whole run are intact at its end.
    Audit,
}

impl WorkloadKind {
    /// All workloads.
    pub const ALL: &'static [Self] = &[
        Self::Registers,
        Self::Transactions,
        Self::Counters,
        Self::Watch,
        Self::Locks,
        Self::Expiry,
        Self::Listings,
        Self::Idempotency,
        Self::Mirror,
        Self::Audit,
    ];

    /// Returns the name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Registers => "registers",
            Self::Transactions => "transactions",
            Self::Counters => "counters",
            Self::Watch => "watch",
            Self::Locks => "locks",
            Self::Expiry => "expiry",
            Self::Listings => "listings",
            Self::Idempotency => "idempotency",
            Self::Mirror => "mirror",
            Self::Audit => "audit",
        }
    }

    /// Returns the workload with this [name](Self::name).
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    /// Returns the `--model` of `trandb-check` for the workload's histories, if there is one.
    pub fn model(self) -> Option<&'static str> {
        self.in_rounds().map(Workload::model)
    }

    /// Returns the workload if it runs in rounds. All others are scenarios.
    pub(crate) fn in_rounds(self) -> Option<Workload> {
        Workload::ALL
            .into_iter()
            .find(|&workload| Self::from(workload) == self)
    }

    /// Returns the value for [`Anomaly::workload`](crate::Anomaly::workload).
    pub(crate) fn closest(self) -> Workload {
        match self {
            Self::Registers | Self::Locks | Self::Expiry | Self::Audit => Workload::Registers,
            Self::Transactions | Self::Listings => Workload::Transactions,
            Self::Counters | Self::Idempotency => Workload::Counters,
            Self::Watch | Self::Mirror => Workload::Watch,
        }
    }

    /// Returns the workload's shares of the rate.
    pub(crate) fn shares(self) -> u32 {
        match self {
            Self::Expiry | Self::Idempotency | Self::Mirror | Self::Audit => 1,
            _ => 2,
        }
    }

    /// Returns the reason why `nodes` cannot run the workload.
    fn obstacle(self, nodes: &[Node]) -> Option<&'static str> {
        match self {
            Self::Watch | Self::Mirror if !nodes.iter().all(Node::can_watch) => {
                Some("this system has no watches: choose other workloads")
            }
            Self::Locks | Self::Expiry if !nodes.iter().all(Node::can_expire) => {
                Some("locks and expiry are not supported for this system: choose other workloads")
            }
            Self::Idempotency if !nodes.iter().all(Node::can_add_once) => Some(
                "additions under an id are not supported for this system: choose other workloads",
            ),
            _ => None,
        }
    }
}

impl From<Workload> for WorkloadKind {
    fn from(workload: Workload) -> Self {
        match workload {
            Workload::Registers => Self::Registers,
            Workload::Transactions => Self::Transactions,
            Workload::Counters => Self::Counters,
            Workload::Watch => Self::Watch,
        }
    }
}

impl fmt::Display for WorkloadKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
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

    /// Returns the workloads that a run through `nodes` has.
    pub fn workloads(&self, nodes: &[Node]) -> Result<Vec<WorkloadKind>, SetupError> {
        let mut kinds = Vec::new();
        for &kind in &self.kinds {
            match kind.obstacle(nodes) {
                None => kinds.push(kind),
                Some(_) if self.is_adaptive => {}
                Some(obstacle) => return Err(SetupError::Options(obstacle)),
            }
        }
        Ok(kinds)
    }
}
