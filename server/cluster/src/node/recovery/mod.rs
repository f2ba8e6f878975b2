//! Recovery of groups that have lost their quorum for good.
//!
//! Raft stops there, and rightly: the survivors cannot know what the others had acknowledged. So
//! recovery needs proof that the missing voters are dead. Either an operator declares them dead,
//! or, if the [mode](super::RecoveryMode) allows it, the cluster map shows that other nodes have
//! taken their names. The operator is responsible for that being true: no node can tell a dead one
//! from one behind a partition. (Even if an isolated majority stopped acknowledging after a while,
//! whatever it had acknowledged until then would be lost too.)
//!
//! 1. [`quorum_loss`]: from the replicas that answer, finds out whether a leader exists or could be
//!    elected. If not, the most complete replica survives.
//! 2. The cluster map gives the group a new epoch and names its survivor. Of two concurrent
//!    recoveries into the same epoch only one succeeds.
//! 3. [`EpochFollower`]: the survivor applies its whole log and becomes the group's only voter. The
//!    reconciler then adds new voters.
//! 4. The replicas of the old epoch serve nothing once their nodes have the new map. A further recovery may need
//!    them. So each stays until its node has the whole new state, or its keys have a second copy ([`spares`]).
//!
//! The state of the members group is the map itself. So it restarts without step 2, and only by an
//! operator.
//!
//! A shard also loses its quorum if most voters crash under a lazy `--fsync`, and abstain. It is then
//! recovered in every mode, once all nodes answer: no missing replica can hold more. The same holds for a child whose
//! split a recovered map has recorded again.
//!
//! # The cluster's epoch
//!
//! Each recovery begins a new [epoch of the cluster](crate::cluster_map::ClusterMap::cluster_epoch), which a node
//! learns with the map. An operator's recovery does so even if no group needs it.
//!
//! A replica counts only in the epoch that the map has for its group, and a group that the recovered map lacks can
//! only begin in a later epoch than all earlier groups. In a new epoch a node forgets its
//! [layout](super::replicas::known_layout), and rebuilds it from the map and from the replicas that still count.
//! Forwarded requests and records of splits name the cluster's epoch, and are refused in any other one. Recoveries that
//! know nothing of each other may choose the same epochs, so their nodes [refuse each other](crate::timeline).
//!
//! # The version of the protocol
//!
//! Only [version 13](trandb_database::protocol::CLUSTER_EPOCHS) has those rules. So an operator's recovery raises the
//! version before it changes any group, whatever the members offer. The survivor of the members group raises it in its own
//! map. If that group has its quorum, its leader does so. A dead node of an earlier release exits when it sees the version.
//!
//! The recovery is refused while such a node answers, since that node may have its data only in memory. The operator can
//! send the command to that node instead. Its requests restart the groups at the old version, as do automatic recoveries.
//! The [`quarantine`] protects such a cluster from its dead nodes.
//!
//! # Data loss
//!
//! Writes that a majority had acknowledged and the survivor had not received are lost. The versions
//! of values begin a new epoch, so no version of a lost write is ever reused. Transactions in
//! progress may be half applied.
//!
//! # Invariants
//!
//! - No group is recovered while it has an active leader, or while a majority answers that could
//!   elect one. Nodes answer at different times. So an operator's recovery needs two rounds of answers that agree, and
//!   waits for the founders of a new shard. An automatic recovery needs replaced voters.
//! - A node in a later epoch never again votes, acknowledges or confirms anything in an earlier
//!   one.
//! - Every node that may hold a replica is asked, removed ones included. Any of them may be the survivor.
//! - A shard starts empty, or from a partial copy of its split, only if an operator has accepted that for this shard,
//!   or if it is a child whose parent is undecided and still has all its keys. A release before version 13 does not tell
//!   of partial copies.
//! - A recovered map has every recovery that an answering node knows.
//! - No map is recovered while a member that it has missed is probing, and no outdated map recovers a shard.
//! - No survivor starts beside a running majority that it can reach ([`overtaken`]).
//! - A node that the recovered map lacks keeps its outdated replicas. Any other node first keeps a checkpoint of them,
//!   unless the map [knows](crate::cluster_map::SurvivorLog) that the survivor had all their writes.
//! - A node that the map lacks starts only if a group needs it ([`former_members`]).
//! - No recovered shard serves a client while the map [is settling](crate::cluster_map::ClusterMap::is_settling).
//! - A split that a recovery has undone returns for all shards, or for none. No transaction waits for its child
//!   ([`undone_shards`]).
//! - A node has a replica in a recovered epoch only after it has stored a map with that epoch. A survivor stores a
//!   fetched map for that. Any other node waits until its replica of the members group has the map.
//! - An outdated replica is kept until its keys have a second copy, or a new replica needs its memory. No child
//!   is founded until then, since it would replace the replicas of a lost child.
//!
//! Tests: `quorum_loss`; `nodes/lost_splits.rs` of `cluster-tests`; `integration-tests/simulation/tests`;
//! `integration-tests/tests/cluster` with processes.

mod admission;
mod automatic;
mod epochs;
mod former_members;
mod inquiries;
mod kept_splits;
mod manual;
mod overtaken;
mod quarantine;
mod quorum_loss;
mod spares;
mod summaries;
mod undone_shards;

pub use manual::RecoveredGroup;
pub(crate) use undone_shards::answer_for_undone_shard;

pub(super) use admission::{accept_map, accept_recovery, may_serve};
pub(super) use automatic::AutomaticRecovery;
pub(super) use epochs::{EpochFollower, begin_members_epoch};
pub(super) use former_members::{is_needed, tell_recovery};
pub(super) use kept_splits::find_kept_splits;
pub(super) use manual::recover;
pub(super) use overtaken::is_overtaken;
pub(super) use quarantine::Quarantine;
pub(super) use spares::{find_sole_copy, may_delete_spare};
pub(super) use summaries::{
    has_removed_voter, is_led_elsewhere, leaders_log_ends, replica_summaries,
};
