//! Faults at a given stage of a two-phase commit.

use serde::{Deserialize, Serialize};

/// Stage of a two-phase commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitStage {
    /// A participant has voted. The home shard has no record yet.
    Prepared,
    /// All participants have voted. The home shard is about to receive the commit.
    BeforeCommit,
    /// The home shard has committed. The other participants do not know.
    AfterCommit,
    /// The home shard is about to receive the abort.
    BeforeAbort,
    /// A participant has applied the decision.
    Finalized,
}

/// Action at a failpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FaultAction {
    /// Crashes the coordinator's process.
    CrashCoordinator,
    /// Cuts the coordinator off from all other hosts.
    IsolateCoordinator,
    /// Holds back messages between the coordinator and other hosts until the links are healed.
    HoldCoordinatorMessages,
    /// Crashes the process that leads the shard.
    CrashLeader,
    /// Cuts off the host that leads the shard.
    IsolateLeader,
    /// Crashes the coordinator and cuts off the host that leads the shard.
    CrashCoordinatorIsolateLeader,
    /// Pauses the coordinator's task alone. All hosts stay connected.
    PauseCoordinatorTask,
    /// Sends the same command again later.
    RepeatCommand,
    /// Compacts the logs, heals the links and pauses the coordinator. A host that was cut off then
    /// receives a snapshot of this stage.
    SendSnapshot,
}

/// An action that is triggered once, by the first coordinator to reach a stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failpoint {
    /// Time from which the failpoint is active, in milliseconds after the clients started.
    pub armed_ms: u64,
    /// Stage that triggers the action.
    pub stage: CommitStage,
    /// Action to carry out.
    pub action: FaultAction,
    /// Delay until a crashed process restarts, a paused coordinator resumes, or a command is
    /// repeated, in milliseconds.
    pub delay_ms: u64,
}
