//! Faults at a given stage of a two-phase commit, of a lock round, of the end of a session, or of a split.

use serde::{Deserialize, Serialize};

/// Stage of a two-phase commit, or of a protocol around it.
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
    /// A transaction has taken its place in the lock queue of a shard.
    Enqueued,
    /// A shard has granted the lock of a lock round.
    ViewLocked,
    /// All shards have granted their locks. One is about to open its view.
    BeforeViewOpen,
    /// A shard has opened its view.
    ViewOpened,
    /// The shard of a session has confirmed its end. All keys remain.
    SessionEnded,
    /// A shard has listed the keys of a session that has ended.
    SessionKeysListed,
    /// The keys of a session are deleted. Its shard still has it.
    BeforeSessionRemoval,
    /// The group of a child has a leader, and nothing else. The leader of the parent counts as the coordinator of a
    /// split.
    ChildFounded,
    /// The parent has begun a run.
    SplitBegun,
    /// The child is empty for that run.
    ChildCleared,
    /// The child has some pages.
    ChildCopying,
    /// The parent has frozen the moving keys.
    ParentFrozen,
    /// The child has all pages. The parent has not decided.
    ChildComplete,
    /// The parent has decided, and still has the moved keys.
    SplitDecided,
}

impl CommitStage {
    /// The stages of a transaction that commits.
    pub const OF_TRANSACTION: &[Self] = &[
        Self::Prepared,
        Self::BeforeCommit,
        Self::AfterCommit,
        Self::Finalized,
    ];

    /// The stages of a split.
    pub const OF_SPLIT: &[Self] = &[
        Self::ChildFounded,
        Self::SplitBegun,
        Self::ChildCleared,
        Self::ChildCopying,
        Self::ParentFrozen,
        Self::ChildComplete,
        Self::SplitDecided,
    ];

    /// The stages of a lock round.
    pub const OF_LOCK_ROUND: &[Self] = &[Self::ViewLocked, Self::BeforeViewOpen, Self::ViewOpened];

    /// The stages of a session's end, without those of its transaction.
    pub const OF_SESSION_END: &[Self] = &[
        Self::SessionEnded,
        Self::SessionKeysListed,
        Self::BeforeSessionRemoval,
    ];
}

/// A kind of transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionKind {
    /// It checks, reads or deletes a range.
    Range,
    /// It deletes the keys that it checks, as the end of a session does.
    CheckedDeletion,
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
    /// The only kind of transaction that triggers it. By default any.
    #[serde(default)]
    pub kind: Option<TransactionKind>,
    /// Action to carry out.
    pub action: FaultAction,
    /// Delay until a crashed process restarts, a paused coordinator resumes, or a command is
    /// repeated, in milliseconds.
    pub delay_ms: u64,
}
