//! The workloads that run in rounds. `workloads` has their operations and checks.

use std::fmt;

use crate::WorkloadKind;

/// A workload whose histories `trandb-check` can judge. [`WorkloadKind`] names all workloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Workload {
    /// Reads, writes, deletes and compare-and-sets of single keys are linearizable.
    Registers,
    /// Transactions that read and extend lists are strictly serializable.
    Transactions,
    /// A counter has all acknowledged additions, and none that was not sent.
    Counters,
    /// Watches deliver each commit once, whole, and in the order of each key's writes.
    Watch,
}

impl Workload {
    /// All four.
    pub const ALL: [Self; 4] = [
        Self::Registers,
        Self::Transactions,
        Self::Counters,
        Self::Watch,
    ];

    /// Returns the name on the command line.
    pub fn name(self) -> &'static str {
        WorkloadKind::from(self).name()
    }

    /// Returns the `--model` of `trandb-check` for the workload's histories.
    pub fn model(self) -> &'static str {
        match self {
            Self::Registers => "cas-register",
            Self::Transactions | Self::Watch => "list-append",
            Self::Counters => "counter",
        }
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
