//! Recovery after a lost majority.
//!
//! Raft stops there, and rightly: the survivors cannot know what the others had acknowledged. No node can tell a dead
//! node from one behind a partition either, so an operator declares the missing nodes dead.
//!
//! 1. A recovery founds the cluster's *successor*: a cluster with a new id, of exactly the nodes that answer.
//! 2. Each of these nodes *freezes*: it leaves the old cluster for good, serves nothing, and [reports](Report) its
//!    replicas.
//! 3. One pure function turns the reports into the successor's first map, the [`Plan`], which names a survivor for each
//!    group without a majority.
//! 4. The successor never calls the other nodes, the *old nodes*, and never reads their replicas.
//! 5. An old node that meets the successor moves its files into a checkpoint, and joins as an empty node.
//!
//! This module decides, and does no I/O. The module `node::recovery` carries its decisions out.
//!
//! # Promises
//!
//! - A recovery deletes no write that a disk has. A replica that may have more than its survivor goes into a checkpoint.
//! - Two [sides](crate::cluster_map::Side) of a database never exchange data, since the handshake checks the id.
//! - A recovery changes only nodes of its own side that it was allowed to call.
//!
//! # Data loss
//!
//! Writes that a majority had acknowledged and the survivor had not received are lost. The versions of values begin a
//! new epoch, so no version of a lost write is reused. Transactions in progress may be half applied.
//!
//! Tests: beside each module; `nodes/recovery.rs` of `cluster-tests`; the simulated clusters of `integration-tests`.

mod plan;
pub(crate) mod quorum_loss;
mod report;

pub use plan::{Plan, RecoveredGroup};
pub use report::{RecoveryRequest, ReplicaReport, ReplicaSummary, Report};
