//! The kinds of workloads and their names. `workloads` and `scenarios` have their operations and checks.

use std::fmt;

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
    /// Reads, checks and deletions of ranges are strictly serializable: there are no phantoms.
    Ranges,
    /// A condition holds at the moment of its commit, so a transfer never overdraws.
    Conditions,
    /// The pages of a snapshot show one moment, and its watch continues from there.
    Snapshots,
    /// The keys of a session vanish together at its end, and nothing commits under it afterwards.
    Sessions,
    /// A transaction returns the same results, however often it is sent under its id.
    Repetitions,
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
        Self::Ranges,
        Self::Conditions,
        Self::Snapshots,
        Self::Sessions,
        Self::Repetitions,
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
            Self::Ranges => "ranges",
            Self::Conditions => "conditions",
            Self::Snapshots => "snapshots",
            Self::Sessions => "sessions",
            Self::Repetitions => "repetitions",
        }
    }

    /// Returns the workload with this [name](Self::name).
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    /// Returns the `--model` of `trandb-check` for the workload's histories, if there is one.
    pub fn model(self) -> Option<&'static str> {
        match self {
            Self::Ranges => Some("range-register"),
            _ => self.in_rounds().map(Workload::model),
        }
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
            Self::Registers | Self::Locks | Self::Expiry | Self::Audit | Self::Sessions => {
                Workload::Registers
            }
            Self::Transactions
            | Self::Listings
            | Self::Ranges
            | Self::Conditions
            | Self::Snapshots => Workload::Transactions,
            Self::Counters | Self::Idempotency | Self::Repetitions => Workload::Counters,
            Self::Watch | Self::Mirror => Workload::Watch,
        }
    }

    /// Returns the workload's shares of the rate.
    pub(crate) fn shares(self) -> u32 {
        match self {
            Self::Registers
            | Self::Transactions
            | Self::Counters
            | Self::Watch
            | Self::Locks
            | Self::Listings
            | Self::Ranges => 2,
            _ => 1,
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
