//! The plan of a run of whole nodes: cluster, load, faults and membership changes.

use std::{ops::Range, time::Duration};

use trandb_simulation::{ClockRate, Fault};
use trandb_storage::Fsync;

/// The loss of every group's quorum, followed by a recovery from one node. The clients are paused
/// before it, so that the survivor has all acknowledged writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct QuorumLoss {
    pub(crate) at_ms: u64,
    /// The host that recovers the cluster.
    pub(crate) survivor: usize,
    /// A host that is only isolated for a while, but treated as dead. All other processes crash and
    /// restart.
    pub(crate) isolated: Option<usize>,
}

/// A limit of the bytes that some hosts receive on each connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BandwidthLimit {
    pub(crate) bytes_per_second: u32,
    /// The first of the hosts. All later ones are limited, too.
    pub(crate) first_host: usize,
}

/// The cluster, the load and the faults of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    /// The number of hosts. The initial members are the first ones.
    pub(crate) hosts: usize,
    pub(crate) founders: usize,
    /// When the other nodes start.
    pub(crate) newcomers_ms: u64,
    pub(crate) shards: u16,
    /// The desired number of voters of each shard.
    pub(crate) replicas: u8,
    /// The number in each process.
    pub(crate) clients: u64,
    /// The number of the ledger's counters.
    pub(crate) keys: usize,
    /// The number of writes among ten requests of a client.
    pub(crate) writes_in_ten: u8,
    /// Whether the clients also take locks and commit under ids.
    pub(crate) takes_locks: bool,
    /// The average pause between two requests of a client.
    pub(crate) pause_ms: u64,
    /// The periods in which the clients begin no request, in milliseconds.
    pub(crate) quiet_ms: Vec<Range<u64>>,
    /// The least size of a key. It decides how fast logs and snapshots grow.
    pub(crate) key_bytes: usize,
    pub(crate) log_compact_at_bytes: usize,
    /// The size up to which a log keeps entries for lagging replicas. Writes are refused at twice this size. Both
    /// limits grow with the shard. `None` for the sizes of the product.
    pub(crate) log_pinned_bytes_max: Option<usize>,
    pub(crate) bandwidth_limit: Option<BandwidthLimit>,
    /// Faults with their times in milliseconds. Faults of a leader refer to the first shard.
    pub(crate) faults: Vec<(u64, Fault)>,
    /// A fault in each membership change of the first shard, as soon as a follower has the joint configuration.
    pub(crate) joint_fault: Option<Fault>,
    /// When all faults end.
    pub(crate) faults_end_ms: u64,
    /// When a host's first process shuts down as planned, and its host.
    pub(crate) stops: Option<(u64, usize)>,
    /// Whether processes may also crash during the bootstrap, one at a time.
    pub(crate) crashes_founders: bool,
    /// Whether processes may crash during partitions. The plan must leave every shard a live
    /// majority.
    pub(crate) crashes_during_partitions: bool,
    /// When an extra process starts under the name of another host, and that host.
    pub(crate) duplicate_name: Option<(u64, usize)>,
    /// The time after which an unresponsive node is marked as dead.
    pub(crate) dead_after_ms: u64,
    pub(crate) read_lease: bool,
    /// A fixed election timeout. `None` for the random one of the product.
    pub(crate) election_timeout_ms: Option<u64>,
    /// Quorum losses, one after another.
    pub(crate) quorum_losses: Vec<QuorumLoss>,
    /// Removed members: the time, the host, and the downtime in milliseconds before a new process
    /// starts there, if any.
    pub(crate) removals: Vec<(u64, usize, Option<u64>)>,
    /// Consecutive membership changes. With any of them only the initial members start by
    /// themselves.
    pub(crate) changes: Vec<Change>,
    /// `None` for nodes in memory.
    pub(crate) disks: Option<DiskPlan>,
}

impl Plan {
    /// A plan without faults.
    pub(crate) fn fault_free(seed: u64) -> Self {
        Self {
            seed,
            hosts: 3,
            founders: 3,
            newcomers_ms: 0,
            shards: 2,
            replicas: 3,
            clients: 2,
            keys: 4,
            writes_in_ten: 5,
            takes_locks: false,
            pause_ms: 20,
            quiet_ms: Vec::new(),
            key_bytes: 20,
            log_compact_at_bytes: 20_000,
            log_pinned_bytes_max: None,
            bandwidth_limit: None,
            faults: Vec::new(),
            joint_fault: None,
            faults_end_ms: 4_000,
            stops: None,
            crashes_founders: false,
            crashes_during_partitions: false,
            duplicate_name: None,
            dead_after_ms: if seed.is_multiple_of(2) {
                2_000
            } else {
                30_000
            },
            read_lease: seed.is_multiple_of(3),
            election_timeout_ms: None,
            quorum_losses: Vec::new(),
            removals: Vec::new(),
            changes: Vec::new(),
            disks: None,
        }
    }

    /// Draws a clock rate for each host, in all plans with leases and in a quarter of the others.
    pub(crate) fn with_drift(mut self) -> Self {
        let mut rng = fastrand::Rng::with_seed(self.seed.rotate_left(32));
        if self.read_lease || rng.u8(..4) == 0 {
            let drift = (1..=self.hosts).map(|host| {
                let rate = ClockRate::draw(&mut rng);
                (0, Fault::Drift { host, rate })
            });
            self.faults = drift.chain(self.faults).collect();
        }
        self
    }

    /// Whether any clock of the run drifts.
    pub(crate) fn has_drift(&self) -> bool {
        let mut faults = self.faults.iter();
        faults.any(|(_, fault)| matches!(fault, Fault::Drift { .. } | Fault::DriftFollowers { .. }))
    }

    /// Whether the clients begin no request at `now`.
    pub(crate) fn is_quiet(&self, now: Duration) -> bool {
        let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        self.quiet_ms.iter().any(|period| period.contains(&now_ms))
    }

    /// When the first process of `host` starts.
    pub(crate) fn start_ms(&self, host: usize) -> u64 {
        match self.duplicate_name {
            Some((begins_ms, _)) if host > self.hosts => begins_ms,
            _ if host > self.founders => self.newcomers_ms,
            _ => 0,
        }
    }

    /// The host whose name the process on `host` uses. It differs only for the duplicate.
    pub(crate) fn name_host(&self, host: usize) -> usize {
        let of = self.duplicate_name.map_or(host, |(_, of)| of);
        if host > self.hosts { of } else { host }
    }
}

/// A change of the members or their disks, or a condition for the next change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// Starts a node on an unused host, which joins the cluster.
    Join { host: usize },
    /// Removes a live node. Other nodes take over its replicas, then its process ends.
    Leave { host: usize },
    /// Crashes a process forever, and removes its node afterwards.
    Die { host: usize, removed_after_ms: u64 },
    /// Crashes a process, and starts another one under the same name. The live node of
    /// `leaving` is removed during the downtime.
    Restart {
        host: usize,
        back_ms: u64,
        leaving: Option<usize>,
    },
    /// Drops all applied entries from the logs, so that lagging replicas need a snapshot.
    CompactLogs,
    /// Waits until every shard has its desired voters.
    Settle,
    /// Waits for a fixed time.
    Pause { ms: u64 },
    /// Lets the disk of the first shard's leader hang for a while. All nodes must write again meanwhile.
    StallLeaderDisk,
    /// Leaves a disk full for a while. Reads must go on.
    FillDisk { host: usize },
    /// Restarts two nodes, each on the host of the other. No later change may name these hosts.
    Swap { a: usize, b: usize },
}

/// The disks of a run. Each crash of a process is a power cut for its own disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DiskPlan {
    pub(crate) fsync: Fsync,
    /// The times at which all hosts lose their power, in milliseconds.
    pub(crate) cuts_ms: Vec<u64>,
    /// A host, and the operation of its disk during which all hosts lose their power.
    pub(crate) cut_at_operation: Option<(usize, u64)>,
    /// Whether a file is damaged before each restart: a snapshot with an odd seed, and the log with an even one.
    pub(crate) rot: bool,
}
