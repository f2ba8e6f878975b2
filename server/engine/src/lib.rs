//! The shards of TranDB as pure state machines, and the transactions between them.
//!
//! A [`Shard`] owns a part of the key space: it takes commands and returns replies. It stores
//! values with their [versions], evaluates [`Condition`]s, holds the locks and prepared writes of
//! undecided transactions, and records decisions. A [`Layout`] maps a key to its shard.
//!
//! A [`Coordinator`] carries one transaction ([`ValidTransaction`]) through two-phase commit between shards. A
//! [`Resolver`] completes the transactions that a coordinator has abandoned. Both take events
//! ([`Input`]) and return actions ([`Effect`]).
//!
//! An [`OptimisticRead`] runs a transaction without writes by queries alone. A [`Precheck`] finds failed checks
//! in the same way. A [`Gate`] lets requests for contended keys wait before a replicated log. A [`Waiter`] gives a
//! request that keeps meeting locks priority by its age. The [`ContentionPolicy`] chooses among them.
//!
//! A [`ChangeMerger`] turns the change logs of all shards into the one stream that watchers get.
//!
//! A [`ViewCommand`] is a step of a client's snapshot, a [`SessionCommand`] one of a session, and a
//! [`SplitCommand`] one of the split of a shard.
//!
//! The crate has no IO, tasks, clocks, randomness or waiting. The driver supplies time and ids, and
//! delivers commands: by a function call in one process, as entries of a replicated log in a
//! cluster. The same commands in the same order give the same replies and the same state, byte for
//! byte.
//!
//! The sizes of pages, batches and queues are its [`Limits`].
//!
//! # Folders
//!
//! | folder | holds |
//! |---|---|
//! | `shard` | the shard: what each command and query does |
//! | `commands` | its commands, queries and replies |
//! | `store` | the data structures for its keys |
//! | `transactions` | two-phase commit |
//! | `contention` | locks, and the ways to wait for them |
//! | `changes` | change logs, and their one order |
//!
//! # Invariants
//!
//! The code cites them by number.
//!
//! - **I1** Only the home decides, and only once: by the first `Commit` or `Resolve` that it
//!   applies. A committed transaction names the one attempt that won; all others are dropped. A
//!   `Resolve` of an attempt aborts only that attempt, a `Resolve` of a transaction aborts all of
//!   it permanently.
//! - **I2** A participant finalizes only a decision of the home, or the abort of an attempt whose `Commit` never
//!   enters the home's log.
//! - **I3** Between a yes vote and its finalize, no other attempt writes a locked key, and no read
//!   passes an exclusive lock without knowing its decision.
//! - **I4** When the home applies a `Commit`, every other participant holds all its locks and its
//!   checks are true. This moment is the transaction's place in the strict serial order.
//! - **I5** A finalized attempt is remembered for longer than any `Prepare` of it is accepted.
//! - **I6** Any node may run a resolver at any time. Clocks only determine when it asks.
//! - **I7** A write reported as committed is visible to every later read, of a key or of a range; a write
//!   reported as not committed is visible to none. An unknown outcome is one of the two, and the home knows which.
//! - **I8** No output of a shard depends on the order of a hash table: replicas that have applied
//!   the same commands are equal.
//! - **I9** Once faults stop, every attempt is finalized and no lock remains.
//! - **I10** A version identifies one value of one key forever: the counter grows with every write,
//!   deletes included. Whenever memory may have been lost the epoch changes, or the counter skips all
//!   values that may have been used.
//! - **I11** A key expires by a command, as if it were deleted, and never while it is locked.
//! - **I12** The merged change logs contain each committed change once, with the other changes of its
//!   transaction, and after all changes that it depends on.
//! - **I13** A confirmed optimistic read shows all its keys at one moment between its two rounds.
//! - **I14** No request starves: while it waits in a shard's lock queue, no younger request gets a
//!   conflicting lock there. No request waits in a lock queue while it holds a lock.
//! - **I15** Retained outcomes never take the room that transactions without an id need, or the room for
//!   the abort of an attempt, which frees its locks.
//! - **I16** A time to live and the retention of an outcome last at least as long as promised in real
//!   time, however log time jumps.
//! - **I17** Between a yes vote and its finalize, no key in a range of the attempt is created, changed or removed by
//!   others. Every shard takes part in every range.
//! - **I18** The views with one id show their prefix at one moment of the strict serial order, within their lock round.
//!   A view that cannot show that moment fails.
//! - **I19** The keys of a session are deleted by one transaction, after the session has ended. No transaction that
//!   requires the session commits once anybody has seen its end.
//! - **I20** An attempt waits at a gate only while it has no locks, or only in lower shards. So waits form no cycle.
//! - **I21** A read that passes the lock of a decided attempt sees what it would see after the `Finalize`.
//! - **I22** Each key, session and outcome has one shard at a time. A child has all that its parent had of its share
//!   when the parent decided the split, and the parent changes none of it from then on.
//! - **I23** Every copy of a transaction that finds its outcome gets the same one, with the same reason for a failure.
//! - **I24** While a claim exists, only transactions under that claim write its keys. None of them commits after its end.
//! - A plain write whose reply is not [`Reply::Written`], [`Reply::Updated`] or [`Reply::Deleted`] had no effect.
//!
//! [versions]: trandb_common::Version

mod changes;
mod commands;
mod contention;
mod layout;
mod limits;
mod log_time;
mod shard;
mod store;
mod transactions;

pub use changes::{
    change_log::{ChangePage, ChangeRecord, KeyChange},
    change_merger::{ChangeMerger, Cursor, CursorExpired, LinkedRecords, MergedRecord},
};
pub use commands::{
    annotation::Annotation,
    claim_refusal::ClaimRefusal,
    command::{
        Backup, BackupStep, Batch, Command, Commit, Finalize, FinalizedPart, Forget, Prepare,
        Resolve, ResolveScope, TimedWrite,
    },
    condition::{Condition, Tags},
    extension::{Extension, PartResults, ReplyExtension},
    failed_predicate::FailedPredicate,
    folders::{FolderQuery, Folders},
    listing::{ListQuery, ListedEntry},
    observation::{Observation, RangeObservation, Unsettled},
    outcome::{Failure, NodeRoom, OutcomeNote, RetainedRoom, ShortLivedRoom, WriteIdentity},
    part_size::PartSize,
    query::{Expiries, Prefixes, Query, QueryReply, Unresolved},
    reply::{
        Decision, HomeDecision, InDoubtAttempt, PartVersions, ReadReply, Refusal, Reply,
        TransactionStatus, UnfinalizedCommit,
    },
    session::{Renewals, SessionCommand, SessionQuery, SessionReply, SessionState, SessionStep},
    split::{PageNotes, SplitCommand, SplitPage, SplitStage},
    view::{OpenView, ViewCommand, ViewError, ViewRead, ViewReply, ViewStep},
};
pub use contention::{
    gate::{Gate, GateRequest, Proposal, Verdict},
    lock_queue::{Blocker, LockMode, LockRequest, Ticket},
    locks::{AttemptId, LockTable, LoopOrder},
    policy::{
        AttemptPlan, Backoff, ContentionPolicy, Forecast, Lane, Mechanisms, QUEUE_AFTER_TRIES,
    },
    precheck::Precheck,
    waiter::Waiter,
};
pub use layout::{Layout, ShardId, Share, Slot, Split, route};
pub use limits::{Limit, Limits};
pub use log_time::{LogTime, Stamp};
pub use shard::{InvalidSnapshot, MemoryUse, Shard, SnapshotCursor, SnapshotRestorer};
pub use store::{entry::VersionedValue, prefix_search::prefixes_of};
pub use trandb_common::{
    InvalidTransaction, Mutation, MutationError, TransactionId, TransactionOps, Ttl, Update,
    transaction::Check, wire::transaction::FailedCheck,
};
pub use transactions::{
    coordinator::Coordinator,
    decisions::Decisions,
    digest::{Digest, ShortDigest},
    effects::{
        Call, Effect, Input, NotCommittedReason, SendFailure, Step, Transaction, TransactionOutcome,
    },
    optimistic_read::OptimisticRead,
    range::{Page, RangePart, RangeResults, RangeRow, RangeSum, Withheld},
    resolver::Resolver,
    size_check::SizeCheck,
    transaction::ValidTransaction,
};
