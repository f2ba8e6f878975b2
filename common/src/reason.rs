//! The finer causes of errors.

use std::fmt;

/// The `reason` of an error response. It distinguishes failures that have the same [`ErrorCode`](crate::ErrorCode).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Reason {
    /// `cursor_expired`: the snapshot was deleted, its time to live has ended, or it never existed.
    SnapshotEnded,
    /// `cursor_expired`: a shard no longer has the old values of the snapshot.
    SnapshotLost,
    /// `invalid_query`: the request names keys outside the prefix of its snapshot.
    OutsideSnapshot,
    /// `overloaded`: too many snapshots are open or waiting to open.
    TooManySnapshots,
    /// `conflict`: the session was closed, its time to live has ended, or it never existed.
    SessionEnded,
    /// `conflict`: the session has too many keys.
    SessionFull,
    /// `not_ready`: the cluster's protocol lacks the operation.
    ProtocolTooOld,
    /// `overloaded`: the budget for the outcomes of transactions is full.
    OutcomesFull,
    /// `overloaded`: the budget for bodies in flight is full.
    InFlightFull,
    /// `conflict`: a put that keeps the expiry found a key of a session, and names no session.
    SessionRequired,
    /// `shard_unavailable`: the node's replica is older than a stale read allows, and the node knows no leader.
    TooStale,
    /// `shard_unavailable`: the node has no replica for a stale read, and knows no leader.
    NoReplica,
    /// `forbidden`: a mirror or a restore has [claimed](crate::claim) the key.
    Claimed,
    /// `forbidden`: the transaction's claim has ended, or never existed.
    ClaimEnded,
    /// `forbidden`: the database has too many claims.
    TooManyClaims,
    /// `not_ready`: a restore or the full copy of a mirror has not written all keys yet.
    Loading,
}

impl Reason {
    /// All reasons.
    pub const ALL: &[Self] = &[
        Self::SnapshotEnded,
        Self::SnapshotLost,
        Self::OutsideSnapshot,
        Self::TooManySnapshots,
        Self::SessionEnded,
        Self::SessionFull,
        Self::ProtocolTooOld,
        Self::OutcomesFull,
        Self::InFlightFull,
        Self::SessionRequired,
        Self::TooStale,
        Self::NoReplica,
        Self::Claimed,
        Self::ClaimEnded,
        Self::TooManyClaims,
        Self::Loading,
    ];

    /// The stable name, in snake case.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::SnapshotEnded => "snapshot_ended",
            Self::SnapshotLost => "snapshot_lost",
            Self::OutsideSnapshot => "outside_snapshot",
            Self::TooManySnapshots => "too_many_snapshots",
            Self::SessionEnded => "session_ended",
            Self::SessionFull => "session_full",
            Self::ProtocolTooOld => "protocol_too_old",
            Self::OutcomesFull => "outcomes_full",
            Self::InFlightFull => "in_flight_full",
            Self::SessionRequired => "session_required",
            Self::TooStale => "too_stale",
            Self::NoReplica => "no_replica",
            Self::Claimed => "claimed",
            Self::ClaimEnded => "claim_ended",
            Self::TooManyClaims => "too_many_claims",
            Self::Loading => "loading",
        }
    }

    /// The reason with this name; `None` for one of a later release.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|one| one.as_str() == name)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
