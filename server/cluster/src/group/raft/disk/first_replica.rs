//! Stores the first replica of a group whose state comes from elsewhere.

use std::collections::{BTreeMap, BTreeSet};

use trandb_storage::{Journal, SnapshotError, StreamId};

use super::record::{Applied, ReplicaHeader, SlotState, SnapshotHeader};
use crate::{
    codec::encode_record,
    group::{
        LogPosition, ReplicaId,
        raft::types::{SnapshotMeta, StoredMembership, VoteOf, log_id},
    },
    ids::{Epoch, GroupId},
    transport::Address,
};

/// The entry that stands for the whole state. No log has it, so each further replica begins with a snapshot.
const STATE_POSITION: LogPosition = LogPosition { term: 1, index: 1 };

/// Replaces the stream of `group` by a replica that is its only voter. Blocks for the disk.
pub fn store_first_replica(
    journal: &Journal,
    group: GroupId,
    voter: &Address,
    chunks: impl Iterator<Item = Vec<u8>>,
) -> Result<(), SnapshotError> {
    let id = ReplicaId::first(voter.node);
    let members = BTreeMap::from([(id, voter.addr.clone())]);
    let membership = openraft::Membership::new(vec![BTreeSet::from([id])], members);
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(STATE_POSITION)),
        last_membership: StoredMembership::new(
            Some(log_id(LogPosition::default())),
            membership.expect("the voter is a member"),
        ),
    };
    let header = SnapshotHeader {
        slot: SlotState::holding(Epoch::FIRST, id),
        replica: Some(ReplicaHeader {
            applied: Applied::new(&meta),
            vote: Some(VoteOf::new(STATE_POSITION.term, id).into()),
            abstains: false,
            entries: Vec::new(),
        }),
    };
    store(journal, group, &header, chunks)
}

/// Replaces the stream of `group` by a slot that has never held a replica. Blocks for the disk.
pub fn store_unused_slot(journal: &Journal, group: GroupId) -> Result<(), SnapshotError> {
    let header = SnapshotHeader {
        slot: SlotState::UNUSED,
        replica: None,
    };
    store(journal, group, &header, std::iter::empty())
}

fn store(
    journal: &Journal,
    group: GroupId,
    header: &SnapshotHeader<()>,
    chunks: impl Iterator<Item = Vec<u8>>,
) -> Result<(), SnapshotError> {
    let mut file = journal.begin_snapshot(StreamId(group.0.into()), journal.end())?;
    file.write_chunk(&encode_record(header))?;
    for chunk in chunks {
        file.write_chunk(&chunk)?;
    }
    file.finish()
}
