//! Versions of the protocol between nodes, for upgrades without a stop.
//!
//! A release speaks a [range](SUPPORTED) of versions, which overlaps that of the release before it. The
//! cluster has one version, in its map. No node sends a message or proposes a command of a later version.
//! The leader of the members group raises the version once every member offers a later one. It never falls.
//!
//! A new version only adds variants at the ends of enums, so that all earlier encodings stay valid.
//!
//! | version | adds |
//! |---|---|
//! | 1 | |
//! | 2 | the commands and pages of backups |
//! | 3 | forwarded requests that return their spans |
//! | 4 | expiry, updates, ranges, change logs, the time in nanoseconds, batches of requests |
//! | 5 | forwarded reads that confirm their leader |
//! | 6 | no message: a restarted voter respects its leader's lease |
//! | 7 | health reports, departing nodes, reserved memory, steady time, optimistic reads, lock queues, aborts within the budget for outcomes, the prepared writes of a range, deadlines in change logs |
//! | 8 | conditions and ranges in transactions, retained results |
//! | 9 | the snapshots and sessions of clients |
//! | 10 | commands that wait at a gate; a leader's reads see all that its followers have applied; a moving shard has its packed size; change logs filter their pages |
//! | 11 | another number of replicas; full change logs; splits of shards |
//! | 12 | held times to live; locks of snapshots that keep their age; queries for the skipped time, for due keys that a lock keeps, and for listings with the times of sessions; a budget for outcomes of each node; notes of outcomes; outlines of pages; snapshots that are extended; lists of snapshots and sessions; reports of obstacles; children on nodes that respond; puts that keep the expiry; listings with folders; deletions of sessions without checks; larger sessions; replicas that ask to be replaced; partitions; a zone for leaders; usage reports |
//! | 13 | the cluster's epoch in forwarded requests and in records of splits; children that begin in a later epoch after a recovery; claims |

use std::fmt;

use serde::{Deserialize, Serialize};
use trandb_engine::{Extension, Mutation, TransactionOps, Ttl};

/// A version of the protocol.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ProtocolVersion(pub u16);

impl fmt::Display for ProtocolVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Consecutive versions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct VersionRange {
    /// The first version.
    pub oldest: ProtocolVersion,
    /// The last version.
    pub newest: ProtocolVersion,
}

/// The first version with backups.
pub const BACKUPS: ProtocolVersion = ProtocolVersion(2);

/// The first version with traces across nodes.
pub const TRACES: ProtocolVersion = ProtocolVersion(3);

/// The first version with expiry, updates, ranges and watches.
pub const KEY_FEATURES: ProtocolVersion = ProtocolVersion(4);

/// The first version with batches of commands and of reads.
pub const BATCHES: ProtocolVersion = KEY_FEATURES;

/// The first version in which a forwarded read confirms its leader.
pub const CONFIRMING_READS: ProtocolVersion = ProtocolVersion(5);

/// The first version in which leaders may serve reads under a lease.
pub const READ_LEASES: ProtocolVersion = ProtocolVersion(6);

/// The first version with health reports, departing nodes, and memory that is reserved for a new replica.
pub const HEALTH_REPORTS: ProtocolVersion = ProtocolVersion(7);

/// The first version in which keys and outcomes expire by a time that does not jump.
pub const STEADY_TIME: ProtocolVersion = ProtocolVersion(7);

/// The first version in which a transaction without writes needs no log entry.
pub const OPTIMISTIC_READS: ProtocolVersion = ProtocolVersion(7);

/// The first version in which waiting requests have priority by age.
pub const LOCK_QUEUES: ProtocolVersion = ProtocolVersion(7);

/// The first version in which retained aborts stay within the budget for outcomes.
pub const BUDGETED_ABORTS: ProtocolVersion = ProtocolVersion(7);

/// The first version in which shards name the prepared writes of a range, and log changes of deadlines.
pub const CURRENT_RANGES: ProtocolVersion = ProtocolVersion(7);

/// The first version with conditions and ranges in transactions, and with retained results.
pub const PREDICATES: ProtocolVersion = ProtocolVersion(8);

/// The first version in which clients can open snapshots.
pub const SNAPSHOTS: ProtocolVersion = ProtocolVersion(9);

/// The first version with sessions.
pub const SESSIONS: ProtocolVersion = ProtocolVersion(9);

/// The first version in which commands can wait at the gate of a leader.
pub const GATES: ProtocolVersion = ProtocolVersion(10);

/// The first version in which a read at a leader sees all that any replica has applied.
pub const LEADER_IS_NEWEST: ProtocolVersion = ProtocolVersion(10);

/// The first version in which all nodes count a packed entry with its packed size.
pub const PACKED_SIZES: ProtocolVersion = ProtocolVersion(10);

/// The first version in which a shard omits the changes that no watcher needs.
pub const FILTERED_CHANGES: ProtocolVersion = ProtocolVersion(10);

/// The first version in which the number of replicas can change.
pub const REPLICA_CHANGES: ProtocolVersion = ProtocolVersion(11);

/// The first version in which change logs can record large values and deadlines.
pub const FULL_CHANGES: ProtocolVersion = ProtocolVersion(11);

/// The first version in which shards can split.
pub const SPLITS: ProtocolVersion = ProtocolVersion(11);

/// The first version in which every copy of a key can have its true time to live.
pub const TRUE_TTLS: ProtocolVersion = ProtocolVersion(12);

/// The first version in which listings and snapshots agree with transactions on the moment of an expiry.
pub const KEPT_KEYS: ProtocolVersion = ProtocolVersion(12);

/// The first version in which the budget for outcomes belongs to a node, and an outcome keeps its failure and its home.
pub const NODE_BUDGETS: ProtocolVersion = ProtocolVersion(12);

/// The first version in which the deletion of a session skips the keys that have left it.
pub const LIMITED_DELETIONS: ProtocolVersion = ProtocolVersion(12);

/// The first version in which shards outline their pages.
pub const OUTLINES: ProtocolVersion = ProtocolVersion(12);

/// The first version in which snapshots can be extended, and snapshots and sessions can be listed.
pub const LISTED_HOLDERS: ProtocolVersion = ProtocolVersion(12);

/// The first version in which nodes report obstacles, and a split founds its child on nodes that respond.
pub const OBSTACLES: ProtocolVersion = ProtocolVersion(12);

/// The first version in which a put can keep the expiry.
pub const KEEPING_PUTS: ProtocolVersion = ProtocolVersion(12);

/// The first version in which a listing can stop at a delimiter.
pub const FOLDERS: ProtocolVersion = ProtocolVersion(12);

/// The first version with partitions.
pub const PARTITIONS: ProtocolVersion = ProtocolVersion(12);

/// The first version in which leaders can prefer a zone.
pub const LEADER_ZONES: ProtocolVersion = ProtocolVersion(12);

/// The first version in which nodes exchange usage reports for fair shares.
pub const USAGE_REPORTS: ProtocolVersion = ProtocolVersion(12);

/// The first version in which nodes refuse the requests and splits of another epoch of the cluster.
pub const CLUSTER_EPOCHS: ProtocolVersion = ProtocolVersion(13);

/// The first version with claims.
pub const CLAIMS: ProtocolVersion = ProtocolVersion(13);

/// The versions that this release speaks.
pub const SUPPORTED: VersionRange = VersionRange {
    oldest: ProtocolVersion(1),
    newest: CLUSTER_EPOCHS,
};

impl VersionRange {
    /// Whether the range contains `version`.
    pub fn contains(self, version: ProtocolVersion) -> bool {
        (self.oldest..=self.newest).contains(&version)
    }
}

/// The version of the protocol that a transaction needs; `None` if every version will do.
pub fn operations_added_in(operations: &TransactionOps) -> Option<ProtocolVersion> {
    if operations.writes.iter().any(Mutation::keeps_ttl) {
        return Some(KEEPING_PUTS);
    }
    let is_new = |write| !matches!(write, &Mutation::Put { .. } | &Mutation::Delete { .. });
    let is_held = |write: &Mutation| write.ttl().is_some_and(Ttl::is_held);
    if operations.writes.iter().any(is_held) {
        return Some(TRUE_TTLS);
    }
    operations.writes.iter().any(is_new).then_some(KEY_FEATURES)
}

/// The version of the protocol that the conditions and ranges of a command need.
pub fn extension_added_in(extension: &Extension) -> ProtocolVersion {
    if extension.predicates.claim().is_some() {
        CLAIMS
    } else if extension.predicates.only_keys_of().is_some() {
        LIMITED_DELETIONS
    } else if extension.predicates.has_sessions() {
        SESSIONS
    } else {
        PREDICATES
    }
}
