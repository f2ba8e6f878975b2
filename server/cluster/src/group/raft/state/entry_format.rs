//! Log entries and memberships as they are [sent](crate::group::raft::messages::rpc) and
//! [stored](crate::group::raft::disk::record).
//!
//! The order of all variants and fields is part of both formats.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use crate::{
    codec::InvalidRecord,
    group::{
        LogPosition, ReplicaId, StateMachine,
        raft::types::{EntryOf, Proposal, log_id, position},
    },
};

#[derive(Serialize, Deserialize)]
pub(crate) struct Entry<C> {
    position: LogPosition,
    payload: Payload<C>,
}

#[derive(Serialize, Deserialize)]
enum Payload<C> {
    Blank,
    Command(Arc<C>),
    Membership(Membership),
}

/// Converts an entry of a log to a stored one.
pub(in crate::group::raft) fn store_entry<S: StateMachine>(entry: &EntryOf) -> Entry<S::Command> {
    let payload = match &entry.payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Normal(proposal) => Payload::Command(proposal.command::<S>()),
        EntryPayload::Membership(membership) => Payload::Membership(Membership::new(membership)),
    };
    Entry {
        position: position(&entry.log_id),
        payload,
    }
}

/// Converts a stored entry to that of a log.
pub(in crate::group::raft) fn load_entry<S: StateMachine>(
    entry: Entry<S::Command>,
) -> Result<EntryOf, InvalidRecord> {
    let payload = match entry.payload {
        Payload::Blank => EntryPayload::Blank,
        Payload::Command(command) => EntryPayload::Normal(Proposal::new::<S>(command)),
        Payload::Membership(membership) => EntryPayload::Membership(membership.load()?),
    };
    Ok(EntryOf {
        log_id: log_id(entry.position),
        payload,
    })
}

#[derive(Serialize, Deserialize)]
pub(in crate::group::raft) struct Membership {
    /// One set, or two during a change.
    voters: Vec<BTreeSet<ReplicaId>>,
    /// The peer addresses of voters and learners.
    members: BTreeMap<ReplicaId, String>,
}

impl Membership {
    pub(in crate::group::raft) fn new(
        membership: &openraft::Membership<ReplicaId, String>,
    ) -> Self {
        let members = membership.nodes().map(|(id, addr)| (*id, addr.clone()));
        Self {
            voters: membership.get_joint_config().clone(),
            members: members.collect(),
        }
    }

    pub(in crate::group::raft) fn load(
        self,
    ) -> Result<openraft::Membership<ReplicaId, String>, InvalidRecord> {
        openraft::Membership::new(self.voters, self.members).map_err(|_| InvalidRecord::Malformed)
    }
}
