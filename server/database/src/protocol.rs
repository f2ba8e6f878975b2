//! Versions of the protocol between nodes, for upgrades without a stop.
//!
//! A release speaks the version of the release before it, and its own. The cluster has one version, in its map. No node
//! sends a message or proposes a command of a later version. The leader of the members group raises the version once
//! every member offers a later one. It never falls.
//!
//! Earlier versions occur only in data directories. A node replays them, and serves nothing until its cluster has risen
//! to a [supported](SUPPORTED) version.
//!
//! A new version only adds variants at the ends of enums, so that all earlier encodings stay valid. A new field of a
//! command is an [`Annotation`](trandb_engine::Annotation).
//!
//! | version | adds |
//! |---|---|
//! | 12 | all of release `11a1cf2f` |
//! | 13 | all of release `7c92d88c`: the cluster's epoch, timelines, claims, annotations, and more in health reports |
//! | 14 | all of release `0156cf43`: successors, addresses that a copy has left behind, numbered processes, checkpoints in health reports, and `WriteOnce` |
//! | 15 | the refusal of a name whose node still runs, `UnsettledClaims`, marks, `LockWithoutLog`, `BoundedDeletion`, and estimates of the time |
//!
//! The requests for a node's traffic and for a recovery's report are sent at every version. An earlier release merely
//! refuses them.

use std::fmt;

use serde::{Deserialize, Serialize};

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

impl VersionRange {
    /// Whether the range contains `version`.
    pub fn contains(self, version: ProtocolVersion) -> bool {
        (self.oldest..=self.newest).contains(&version)
    }
}

/// The versions that this release speaks.
pub const SUPPORTED: VersionRange = VersionRange {
    oldest: ProtocolVersion(14),
    newest: ProtocolVersion(15),
};

/// The earlier release that speaks the oldest supported version.
pub const PREVIOUS_RELEASE: &str = "0156cf43";

/// The first version in which nodes refuse the requests and splits of another epoch of the cluster.
pub const CLUSTER_EPOCHS: ProtocolVersion = ProtocolVersion(13);

/// The first version in which a recovery founds a successor of its cluster.
pub const SUCCESSORS: ProtocolVersion = ProtocolVersion(14);

/// The first version with [`Command::WriteOnce`](trandb_engine::Command::WriteOnce).
pub const WRITE_ONCE: ProtocolVersion = ProtocolVersion(14);

/// The first version in which a joining node learns that the owner of its name still runs.
pub const NAMES_IN_USE: ProtocolVersion = ProtocolVersion(15);

/// The first version with [`Query::UnsettledClaims`](trandb_engine::Query::UnsettledClaims).
pub const UNSETTLED_CLAIMS: ProtocolVersion = ProtocolVersion(15);

/// The first version with [`Query::Mark`](trandb_engine::Query::Mark) and
/// [`ViewStep::LockWithoutLog`](trandb_engine::ViewStep::LockWithoutLog).
pub const MARKS: ProtocolVersion = ProtocolVersion(15);

/// The first version with [`Annotation::BoundedDeletion`](trandb_engine::Annotation::BoundedDeletion).
pub const BOUNDED_DELETIONS: ProtocolVersion = ProtocolVersion(15);

/// The first version in which times to live count the time in which all nodes were down.
pub const DOWNTIME: ProtocolVersion = ProtocolVersion(15);
