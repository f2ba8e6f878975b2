//! The stored format of a group. `docs/reference/formats.md` describes it.
//!
//! No type of openraft is stored, so that its releases cannot change the format. The order of all
//! variants and fields is part of the format.

use serde::{Deserialize, Serialize};
use trandb_database::protocol::ProtocolVersion;

use crate::{
    codec::InvalidRecord,
    group::{
        LogPosition, ReplicaId,
        raft::{
            state::entry_format::{Entry, Membership},
            types::{SnapshotMeta, StoredMembership, VoteOf, log_id, position},
        },
    },
    ids::Epoch,
};

/// A record in the stream of a group whose commands are `C`.
#[derive(Serialize, Deserialize)]
pub(crate) enum Record<C> {
    /// The previous replica is deleted. The new one, if any, is empty.
    Slot(SlotState),
    /// The replica has voted, or has learned of a leader.
    Vote(Vote),
    /// Entries at the end of the log. They carry the commit index, which saves it a sync of its own.
    Append {
        committed: Option<LogPosition>,
        entries: Vec<Entry<C>>,
    },
    /// The entries from this index on are dropped.
    Truncate(u64),
    /// The replica continues as the sole voter of a new epoch, at this peer address.
    Recover { epoch: Epoch, addr: String },
    /// The replica begins or ceases to abstain.
    Abstain(bool),
    /// Like [`Recover`](Self::Recover), for the members group. The map first rises to this version of the protocol.
    RecoverAtVersion {
        epoch: Epoch,
        addr: String,
        protocol: ProtocolVersion,
    },
    /// Like [`RecoverAtVersion`](Self::RecoverAtVersion). The replica first takes the state in `chunk`.
    RecoverFrom {
        epoch: Epoch,
        addr: String,
        protocol: Option<ProtocolVersion>,
        chunk: Vec<u8>,
    },
}

/// The first chunk of a snapshot file. The chunks of the state follow, if there is a replica.
#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotHeader<C> {
    pub(crate) slot: SlotState,
    pub(crate) replica: Option<ReplicaHeader<C>>,
}

/// A replica without its state.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReplicaHeader<C> {
    pub(crate) applied: Applied,
    pub(crate) vote: Option<Vote>,
    pub(crate) abstains: bool,
    /// The entries after the applied ones.
    pub(crate) entries: Vec<Entry<C>>,
}

/// The place of a group at a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotState {
    /// The group's epoch.
    pub epoch: Epoch,
    /// The node's latest replica in this epoch, even if it is deleted.
    pub latest: Option<ReplicaId>,
    /// Whether that replica exists.
    pub is_occupied: bool,
}

impl SlotState {
    /// A slot that has never held a replica.
    pub const UNUSED: Self = Self {
        epoch: Epoch::FIRST,
        latest: None,
        is_occupied: false,
    };

    /// A slot that holds the replica `id` of `epoch`.
    pub(crate) fn holding(epoch: Epoch, id: ReplicaId) -> Self {
        Self {
            epoch,
            latest: Some(id),
            is_occupied: true,
        }
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Vote {
    term: u64,
    candidate: ReplicaId,
    is_elected: bool,
}

impl From<VoteOf> for Vote {
    fn from(vote: VoteOf) -> Self {
        Self {
            term: vote.leader_id.term,
            candidate: vote.leader_id.voted_for,
            is_elected: vote.committed,
        }
    }
}

impl From<Vote> for VoteOf {
    fn from(vote: Vote) -> Self {
        Self {
            committed: vote.is_elected,
            ..Self::new(vote.term, vote.candidate)
        }
    }
}

/// The last entry and the last membership that a state contains.
#[derive(Serialize, Deserialize)]
pub(crate) struct Applied {
    last: Option<LogPosition>,
    membership: Option<(LogPosition, Membership)>,
}

impl Applied {
    pub(crate) fn new(meta: &SnapshotMeta) -> Self {
        let membership = &meta.last_membership;
        Self {
            last: meta.last_log_id.as_ref().map(position),
            membership: membership
                .log_id()
                .map(|id| (position(&id), Membership::new(membership.membership()))),
        }
    }

    pub(super) fn load(self) -> Result<SnapshotMeta, InvalidRecord> {
        let last_membership = match self.membership {
            Some((at, membership)) => StoredMembership::new(Some(log_id(at)), membership.load()?),
            None => StoredMembership::default(),
        };
        Ok(SnapshotMeta {
            last_log_id: self.last.map(log_id),
            last_membership,
        })
    }
}
