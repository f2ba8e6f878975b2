//! Heartbeats, a replica's contact with its leader, and the start of an election.

pub(super) mod failover;
pub(super) mod leader_contact;
pub(super) mod pacemaker;
pub(super) mod quorum_check;
