//! Raft groups: a state machine replicated over several nodes (Ongaro, 2014).
//!
//! ```text
//! propose ──> leader's log ──> logs of a majority ──> apply on every replica, in log order
//!                                                       └─> reply, at the leader
//! read barrier ──> a majority confirms the leader ──> its commit index is applied ──> read
//! ```
//!
//! [`Group`] is the interface. [`RaftGroup`] implements it with the crate `openraft`, whose types
//! never leave this module, and adds the changes of membership. [`replace_member`] replaces a dead
//! node with a new one.
//!
//! # Restarts
//!
//! With a [`GroupStore`] a replica survives its process: a [`Replay`] rebuilds it.
//!
//! Without one, a restarted process has forgotten its votes and acknowledgements,
//! which Raft forbids a member to do. It therefore returns as a new member, with a new [`NodeId`]
//! and an empty log, and replaces its predecessor. The transport refuses messages that are
//! addressed to the predecessor.
//!
//! # Invariants
//!
//! - A term has at most one leader.
//! - Replicas that have applied the same index have equal states.
//! - A reply means that a majority stores the command. It is lost only if a majority of the voters
//!   loses its data within the time of one replacement.
//! - [`ProposeError::not_committed`] means that no replica will ever apply the command.
//! - After [`Group::read_barrier`] the state contains every write that was acknowledged before the
//!   call.
//! - The log is bounded by [`LOG_BYTES_MAX`](crate::limits::LOG_BYTES_MAX) plus
//!   [`extra_log_bytes`](StateMachine::extra_log_bytes). Beyond that, proposals are refused.
//! - Voters change one replacement at a time, and a voter is never removed before its successor is
//!   added. A new leader completes a change that its predecessor left unfinished.
//!
//! The tests in `integration-tests/simulation/tests` run whole groups in a simulated network and check the first five
//! invariants.

use std::collections::BTreeMap;

use bytes::Bytes;
use tokio::time::Instant;

use crate::{
    ids::NodeId,
    transport::{Address, Refusal, Request},
};

mod error;
mod raft;
mod replace_member;
mod replica_id;
mod state_machine;
mod status;

pub use crate::codec::InvalidRecord;
pub use error::{ChangeError, ProposeError, ReadError};
pub use raft::Progress;
pub(crate) use raft::{BarrierWaiter, Succession, await_barrier};
pub use raft::{
    GroupStore, Leadership, RaftGroup, Replay, ReplayError, ReplicaState, Settings, SlotState,
    SnapshotPermits, Voter, store_first_replica, store_unused_slot, target_created,
};
pub use replace_member::replace_member;
pub use replica_id::{ReplicaId, ReplicaIdScheme};
pub use state_machine::{Restart, StateLifecycle, StateMachine};
pub use status::{LogPosition, Membership, Role, Status};

/// A replica of a replicated state machine.
///
/// Every method may be called on any replica, but most succeed only on the leader.
pub trait Group: Send + Sync + 'static {
    /// The replicated state machine.
    type Machine: StateMachine;

    /// Appends a command to the log and returns its reply once this replica has applied it.
    ///
    /// # Errors
    ///
    /// [`ProposeError::not_committed`] tells whether the command is known to have no effect.
    fn propose(
        &self,
        command: <Self::Machine as StateMachine>::Command,
        deadline: Instant,
    ) -> impl Future<Output = Result<<Self::Machine as StateMachine>::Reply, ProposeError>> + Send;

    /// Waits until [`read_with`](Self::read_with) sees every write that any leader acknowledged
    /// before this call.
    ///
    /// # Errors
    ///
    /// A read without the barrier might return stale data.
    fn read_barrier(&self, deadline: Instant)
    -> impl Future<Output = Result<(), ReadError>> + Send;

    /// Reads the applied state, which is at least as recent as the last barrier and may be stale
    /// without one. No command is applied while `read` runs, so it must be short.
    fn read_with<R>(&self, read: impl FnOnce(&Self::Machine) -> R) -> R;

    /// The current leader, as far as this replica knows.
    fn leader(&self) -> Option<Address>;

    /// This replica's view of the group.
    fn status(&self) -> Status;

    /// Initializes the group with these voters, once in the group's lifetime. Either a single voter
    /// calls this, or every voter does so before it answers any other.
    ///
    /// # Errors
    ///
    /// This replica is already initialized, or is not one of the voters.
    fn initialize(
        &self,
        founders: BTreeMap<NodeId, String>,
    ) -> impl Future<Output = Result<(), ChangeError>> + Send;

    /// Purges applied entries from the log; a replica that still needs them gets a snapshot. The
    /// group does this on its own when the log has grown large.
    ///
    /// # Errors
    ///
    /// The replica has stopped.
    fn compact_log(&self) -> impl Future<Output = Result<(), ChangeError>> + Send;

    /// Handles a request of another replica of the group.
    ///
    /// # Errors
    ///
    /// Nothing was done.
    fn handle(
        &self,
        from: NodeId,
        request: Request,
    ) -> impl Future<Output = Result<Bytes, Refusal>> + Send;

    /// Stops this replica. If it was the leader, the others elect a new one.
    fn shutdown(&self) -> impl Future<Output = ()> + Send;
}
