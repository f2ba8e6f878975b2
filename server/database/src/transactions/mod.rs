//! Transactions over several keys, by two-phase commit.
//!
//! The engine's coordinators and resolvers decide what to do. This module does it, over any
//! implementation of [`Shards`]: it runs their commands, provides ids and time, and waits for
//! backoffs.
//!
//! - `driver` runs one coordinator or resolver to its end.
//! - `optimistic_read` runs a transaction without writes and without an id, unless writers interfere.
//! - `write_once` runs the write of one key under a client's id.
//! - `size_check` refuses a transaction that is far too large, before it runs.
//! - `early_refusal` keeps refused transactions from filling the memory with their records.
//! - `deletions` bounds and books the keys of the ranges that a transaction deletes.
//! - `down_shards` keeps a transaction from locking some shards while another one is down.
//! - `hot_keys` remembers the keys at which transactions have lately met, for the engine's contention policy.
//! - `queue_place` gives a request that keeps meeting locks priority by its age.
//! - [`TransactionContext`] provides ids and the time.
//! - `resolver_task` finishes abandoned transactions, and advances log time so that outcomes
//!   expire.
//!
//! A transaction first runs as far as possible without waiting, usually to its end. If one over
//! several shards has to wait, it continues in its own task, so that it releases its locks even if
//! the client disconnects. A transaction within one shard is a single atomic command and needs no
//! task.

mod context;
mod crash_cleanup;
mod deletions;
mod down_shards;
mod driver;
mod early_refusal;
mod hot_keys;
mod optimistic_read;
mod pending_acks;
mod pending_forgets;
mod queue_place;
mod resolver_task;
mod services;
mod size_check;
mod write_once;

pub(crate) use self::optimistic_read::settle;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use tokio::sync::oneshot;
use trandb_common::{
    Key, TransactionId, Version,
    limits::{ATTEMPT_GRACE, LOCK_WAIT_MAX, TRANSACTION_TIMEOUT_MAX},
    wire::receipt::Receipt,
};
use trandb_engine::{
    ClaimRefusal, Command, FailedCheck, FailedPredicate, HomeDecision, Input, Layout, LockMode,
    MutationError, NotCommittedReason, OptimisticRead, RangeResults, Refusal, Reply, Resolve,
    ResolveScope, ShardId, SizeCheck, Slot, Ticket, Transaction, TransactionOutcome,
    TransactionStatus, ValidTransaction, VersionedValue, Waiter, route,
};
use trandb_trace::Instrument as _;

pub use self::context::TransactionContext;
pub(crate) use self::queue_place::QueuePlace;
use self::{
    driver::{Completion, Progress},
    early_refusal::FullHomes,
    pending_acks::PendingAcks,
    services::Services,
};
use crate::{
    Shards,
    ceiling::{Pool, Share},
    shards::{ShardError, ShardQueries as _, in_one_layout},
    sync::{AtomicU64, Instant},
    task,
};

/// A transaction as requested by a client.
#[derive(Debug, Clone)]
pub struct TransactionSpec {
    /// The client's id. Without one the server generates an id and does not retain the outcome.
    pub id: Option<TransactionId>,
    /// The operations.
    pub body: ValidTransaction,
    /// The time limit of all attempts.
    pub timeout: Duration,
}

/// A committed transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The id from the client or the server.
    pub id: TransactionId,
    /// The versions of the writes in the order of the body; `None` for one that sets no value.
    pub versions: Vec<Option<Version>>,
    /// The results of the reads, then those of the updates, in the order of the body; `None` if the
    /// transaction had already been committed, and its results were not retained.
    pub reads: Option<Vec<Option<VersionedValue>>>,
    /// The results of the ranges. Empty without `reads`.
    pub ranges: RangeResults,
}

/// The error of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Error {
    /// Not committed: these checks of versions and these predicates failed. If there are none, the transaction
    /// had been aborted before.
    Conflict(Vec<FailedCheck>, Vec<FailedPredicate>),
    /// Not committed: a range that is read or deleted has more than
    /// [`RANGE_KEYS_MAX`](trandb_common::limits::RANGE_KEYS_MAX) keys, or the deleted ranges are too large together.
    TooManyKeys {
        /// The index among the [ranges](trandb_common::predicate::Predicates::ranges).
        range: usize,
    },
    /// Not committed: the claims exclude it.
    Claim(ClaimRefusal),
    /// Not committed: the reads would return more than
    /// [`TRANSACTION_BYTES_MAX`](trandb_common::limits::TRANSACTION_BYTES_MAX).
    TooMuchRead {
        /// The bytes counted until the limit was exceeded.
        bytes: u64,
    },
    /// Not committed: a write does not apply to the value of its key.
    Inapplicable {
        /// The index of the write.
        write: usize,
        /// The reason.
        error: MutationError,
    },
    /// Not committed: another transaction has the same id.
    IdReused,
    /// Not committed: its keys stayed locked until the timeout.
    LockTimeout,
    /// Not committed: a shard did not respond.
    ShardUnavailable,
    /// Not committed: the node of its home has no room for its outcome.
    Overloaded,
    /// Not committed: it exceeds the memory limit.
    MemoryFull {
        /// In bytes.
        limit: u64,
        /// In bytes.
        used: u64,
    },
    /// Not committed: the disk has no room for it.
    DiskFull,
    /// The transaction may have been committed.
    Unknown {
        /// The id for status requests.
        id: TransactionId,
        /// Whether the id came from the client, which can then safely retry the transaction under
        /// it.
        has_client_id: bool,
    },
}

impl Error {
    /// Whether the transaction was refused without an outcome, so that another copy of it may commit.
    pub(crate) fn is_transient(&self) -> bool {
        use Error::{DiskFull, LockTimeout, MemoryFull, Overloaded, ShardUnavailable};
        matches!(
            self,
            ShardUnavailable | LockTimeout | Overloaded | DiskFull | MemoryFull { .. }
        )
    }

    /// Converts the error of a shard that was asked about the transaction `id`.
    fn from_shard_error(id: TransactionId, error: ShardError) -> Self {
        match error {
            ShardError::LockTimeout => Self::LockTimeout,
            ShardError::MemoryFull { limit, used } => Self::MemoryFull { limit, used },
            ShardError::DiskFull => Self::DiskFull,
            ShardError::Unavailable => Self::ShardUnavailable,
            ShardError::Unknown => Self::Unknown {
                id,
                has_client_id: true,
            },
        }
    }
}

/// The status of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// It is committed.
    Committed,
    /// It is not committed and never will be.
    NotCommitted,
    /// It is undecided.
    InProgress,
}

/// The transactions over some shards.
#[derive(Debug)]
pub(crate) struct Transactions<S> {
    shards: Arc<S>,
    context: Arc<TransactionContext>,
    services: Arc<Services<S>>,
    pending_acks: PendingAcks,
    full_homes: FullHomes,
    deletions: Pool,
    in_doubt: AtomicU64,
}

impl<S: Shards> Transactions<S> {
    pub(crate) fn new(shards: Arc<S>, context: TransactionContext) -> Self {
        let context = Arc::new(context);
        Self {
            services: Arc::new(Services::new(Arc::clone(&shards), Arc::clone(&context))),
            deletions: shards.ceiling().pool(Share::DELETIONS),
            shards,
            context,
            pending_acks: PendingAcks::default(),
            full_homes: FullHomes::default(),
            in_doubt: AtomicU64::new(0),
        }
    }

    /// Returns the source of ids and time.
    pub(crate) fn context(&self) -> &Arc<TransactionContext> {
        &self.context
    }

    /// See [`Database::in_doubt`](crate::Database::in_doubt).
    pub(crate) fn in_doubt(&self) -> u64 {
        self.in_doubt.load(Ordering::Relaxed)
    }

    /// See [`Database::transact`](crate::Database::transact). With a `refusal` no attempt runs.
    pub(crate) async fn run(
        &self,
        spec: TransactionSpec,
        refusal: Option<Input>,
    ) -> Result<Committed, Error> {
        if self.shards.memory().is_short_of_room() {
            // Boxed, so that other transactions reserve no space for this future.
            return Box::pin(self.run_or_refuse(spec, refusal)).await;
        }
        self.run_admitted(spec, refusal).await
    }

    async fn run_admitted(
        &self,
        mut spec: TransactionSpec,
        mut refusal: Option<Input>,
    ) -> Result<Committed, Error> {
        let predicates = spec.body.predicates();
        let deletes_ranges = predicates.is_some_and(|it| !it.range_deletes.is_empty());
        if spec.id.is_some() {
            spec.body = spec.body.retaining_results().noting_outcome();
        }
        let now = self.context.now();
        if refusal.is_none()
            && let Some(check) = SizeCheck::new(&spec.body, self.shards.layout(), now)
        {
            // Boxed, so that other transactions reserve no space for this future.
            let checked = self.services.check_size(&check);
            refusal = Box::pin(within_half(&mut spec.timeout, checked))
                .await
                .flatten();
        }
        let mut room = None;
        if refusal.is_none() && deletes_ranges {
            let admitted = Box::pin(self.admit_deletion(&spec.body, now));
            match within_half(&mut spec.timeout, admitted).await {
                Some(Ok(booked)) => room = booked,
                Some(Err(too_large)) => refusal = Some(too_large),
                None => refusal = Some(Input::Timeout),
            }
        }
        let sets_values = spec.body.sets_values();
        let transaction = Transaction {
            id: spec.id.unwrap_or_else(|| self.context.new_transaction_id()),
            retain_outcome: spec.id.is_some(),
            body: spec.body,
        };
        let may_skip_log = spec.id.is_none() && refusal.is_none();
        let layout = self.shards.layout();
        let read = may_skip_log.then(|| OptimisticRead::new(&transaction.body, layout));
        let result = match read.flatten() {
            // Boxed, so that other transactions reserve no space for this future.
            Some(read) => Box::pin(self.read((layout, read), transaction, spec.timeout)).await,
            None => self.coordinate(transaction, spec.timeout, refusal).await,
        };
        drop(room);
        match result {
            // It lacks only the room for its locks, which other transactions are about to release.
            Err(Error::MemoryFull { .. }) if !sets_values => Err(Error::Overloaded),
            result => result,
        }
    }

    /// Runs a transaction without writes: optimistically, and under locks if writers interfere. Locks need
    /// space for their log entries and for the outcome. Without that space the optimistic tries go on.
    async fn read(
        &self,
        (mut layout, mut read): (Layout, OptimisticRead),
        transaction: Transaction,
        timeout: Duration,
    ) -> Result<Committed, Error> {
        let (id, deadline) = (transaction.id, tokio::time::Instant::now() + timeout);
        let mut may_lock = true;
        loop {
            let outcome = self.services.read_optimistically(&read, deadline).await;
            if self.shards.layout() != layout {
                layout = self.shards.layout();
                read = OptimisticRead::new(&transaction.body, layout).unwrap_or(read);
                continue;
            }
            if let Some(outcome) = outcome.map_err(|error| Error::from_shard_error(id, error))? {
                self.wait_durable(id).await?;
                return transaction_result(id, false, (outcome, None));
            }
            let left = deadline.saturating_duration_since(tokio::time::Instant::now());
            if may_lock {
                match self.coordinate(transaction.clone(), left, None).await {
                    Err(Error::DiskFull | Error::MemoryFull { .. } | Error::Overloaded) => {
                        may_lock = false;
                    }
                    result => return result,
                }
            } else if left.is_zero() {
                return Err(Error::LockTimeout);
            }
        }
    }

    /// Runs a transaction by two-phase commit.
    async fn coordinate(
        &self,
        transaction: Transaction,
        timeout: Duration,
        refusal: Option<Input>,
    ) -> Result<Committed, Error> {
        let (id, has_client_id) = (transaction.id, transaction.retain_outcome);
        let progress = driver::start(&self.services, transaction, timeout, refusal);
        let completion = match progress {
            Progress::Completed(completion) => Some(completion),
            Progress::Pending(pending) => {
                let (sender, receiver) = oneshot::channel();
                if pending.is_within_one_shard() {
                    Box::pin(pending.finish(sender)).await;
                } else {
                    task::spawn(pending.finish(sender).in_current_span());
                }
                receiver.await.ok()
            }
        };
        match (completion, self.shards.wait_durable().await) {
            (Some(completion), Ok(())) => transaction_result(id, has_client_id, completion),
            // The disk does not respond, or the process is exiting.
            _ => Err(Error::Unknown { id, has_client_id }),
        }
    }

    /// Enters the lock queue for a plain read or write, so that no further transaction locks `key` before it.
    pub(crate) async fn enqueue(&self, key: &Key, mode: LockMode) -> QueuePlace<S> {
        let ticket = Ticket {
            since: self.context.now(),
            attempt: self.context.new_attempt_id(),
        };
        let waiter = Waiter::for_key(ticket, route(key, self.shards.layout()), key.clone(), mode);
        let mut place = QueuePlace::new(&self.shards, &self.context, waiter);
        place.maintain().await;
        place
    }

    /// See [`Database::transaction_status`](crate::Database::transaction_status).
    pub(crate) async fn status(&self, id: TransactionId) -> Result<Option<Status>, Error> {
        let status = in_one_layout(&*self.shards, |layout| self.find_status(layout, id)).await?;
        self.wait_durable(id).await?;
        Ok(status)
    }

    async fn find_status(
        &self,
        layout: Layout,
        id: TransactionId,
    ) -> Result<Option<Status>, Error> {
        let deadline = Instant::now() + LOCK_WAIT_MAX;
        let shards = layout.shards();
        let requests = shards.map(|shard| self.shards.transaction_status(shard, id, deadline));
        let mut replies: FuturesUnordered<_> = requests.collect();
        let mut failed = None;
        let mut is_aborted = false;
        let mut is_in_progress = false;
        let mut is_aborted_everywhere = true;
        while let Some(status) = replies.next().await {
            match status {
                // Only the home knows this, and other shards may know less.
                Ok(Some(TransactionStatus::Committed)) => return Ok(Some(Status::Committed)),
                Ok(Some(TransactionStatus::Aborted)) => is_aborted = true,
                Ok(Some(TransactionStatus::AbortedById)) => continue,
                Ok(Some(TransactionStatus::InProgress)) => is_in_progress = true,
                Ok(None) => {}
                Err(error) => failed = Some(Error::from_shard_error(id, error)),
            }
            is_aborted_everywhere = false;
        }
        match failed {
            // An abort is final. Other shards may still have locks, and the home from before a split may still have an
            // undecided record.
            _ if is_aborted || is_aborted_everywhere => Ok(Some(Status::NotCommitted)),
            None if is_in_progress => Ok(Some(Status::InProgress)),
            None => Ok(None),
            Some(error) => Err(error),
        }
    }

    /// See [`Database::abort_transaction`](crate::Database::abort_transaction).
    pub(crate) async fn abort(&self, id: TransactionId) -> Result<Status, Error> {
        let status = in_one_layout(&*self.shards, |layout| self.record_abort(layout, id)).await?;
        self.wait_durable(id).await?;
        Ok(status)
    }

    async fn wait_durable(&self, id: TransactionId) -> Result<(), Error> {
        let durable = self.shards.wait_durable().await;
        durable.map_err(|error| Error::from_shard_error(id, error))
    }

    async fn record_abort(&self, layout: Layout, id: TransactionId) -> Result<Status, Error> {
        let deadline = Instant::now() + LOCK_WAIT_MAX;
        let now = self.context.now();
        let resolve = Command::Resolve(Resolve {
            transaction: id,
            digest: None,
            scope: ResolveScope::Transaction {
                retain_outcome: true,
                expires: now.after(TRANSACTION_TIMEOUT_MAX + ATTEMPT_GRACE),
                checks: Vec::new(),
            },
            now,
        });
        let shards = layout.shards();
        let requests =
            shards.map(|shard| self.shards.execute_after_freeze(shard, &resolve, deadline));
        let mut failed = None;
        for reply in join_all(requests).await {
            match reply {
                Ok(Reply::Decided(decision)) => {
                    // Final, whatever other shards reply.
                    if matches!(*decision, HomeDecision::Committed { .. }) {
                        return Ok(Status::Committed);
                    }
                }
                Ok(Reply::Refused(Refusal::Overloaded)) => failed = Some(Error::Overloaded),
                Ok(_) => failed = Some(Error::ShardUnavailable),
                Err(error) => failed = Some(Error::from_shard_error(id, error)),
            }
        }
        failed.map_or(Ok(Status::NotCommitted), Err)
    }

    /// See [`Database::acknowledge`](crate::Database::acknowledge).
    pub(crate) fn acknowledge(&self, receipts: impl IntoIterator<Item = Receipt>) {
        let mut homes: BTreeMap<ShardId, Vec<TransactionId>> = BTreeMap::new();
        for receipt in receipts {
            let home = self.shards.layout().route_slot(Slot(receipt.slot));
            homes.entry(home).or_default().push(receipt.id);
        }
        for (home, acknowledged) in homes {
            let forget = Command::forget_acknowledged(acknowledged.clone(), self.context.now());
            match self.shards.try_execute(home, &forget) {
                Some(Ok(reply)) => self.pending_acks.add_strays(reply.into_unknown()),
                _ => self.acknowledge_later(home, &acknowledged),
            }
        }
    }

    /// Queues acknowledgements for the resolver's next round. If the queue is full, its content is sent now.
    fn acknowledge_later(&self, home: ShardId, transactions: &[TransactionId]) {
        if let Some(acknowledged) = self.pending_acks.make_room(home, transactions.len()) {
            let (shards, now) = (Arc::clone(&self.shards), self.context.now());
            task::spawn(async move {
                let forget = Command::forget_acknowledged(acknowledged, now);
                // After a failure the outcomes expire.
                let _ = shards
                    .execute(home, &forget, Instant::now() + LOCK_WAIT_MAX)
                    .await;
            });
        }
        self.pending_acks.add(home, transactions);
    }
}

/// Runs `step` for up to half of the time that is `left`, and subtracts the time that it has taken.
async fn within_half<T>(left: &mut Duration, step: impl Future<Output = T>) -> Option<T> {
    let (began, half) = (tokio::time::Instant::now(), *left / 2);
    let result = tokio::time::timeout(half, step).await;
    *left = left.saturating_sub(began.elapsed()).max(half);
    result.ok()
}

/// Converts the coordinator's answer. The last error of a shard supplies the memory figures.
fn transaction_result(
    id: TransactionId,
    has_client_id: bool,
    (outcome, last_error): Completion,
) -> Result<Committed, Error> {
    Err(match outcome {
        TransactionOutcome::Committed {
            versions,
            reads,
            ranges,
        } => {
            return Ok(Committed {
                id,
                versions,
                reads,
                ranges,
            });
        }
        TransactionOutcome::Conflict { failed, unmet } => {
            // A client retries after a conflict, which would not help against a claim.
            let refusal = unmet.iter().find_map(FailedPredicate::claim_refusal);
            refusal.map_or(Error::Conflict(failed, unmet), Error::Claim)
        }
        TransactionOutcome::TooManyKeys { range } => Error::TooManyKeys { range },
        TransactionOutcome::TooMuchRead { bytes } => Error::TooMuchRead { bytes },
        TransactionOutcome::Inapplicable { write, error } => Error::Inapplicable { write, error },
        TransactionOutcome::IdReused => Error::IdReused,
        TransactionOutcome::NotCommitted(NotCommittedReason::LockTimeout) => Error::LockTimeout,
        TransactionOutcome::NotCommitted(NotCommittedReason::Overloaded) => Error::Overloaded,
        TransactionOutcome::NotCommitted(NotCommittedReason::DiskFull) => Error::DiskFull,
        TransactionOutcome::NotCommitted(NotCommittedReason::ShardUnavailable) => {
            Error::ShardUnavailable
        }
        TransactionOutcome::NotCommitted(NotCommittedReason::MemoryFull) => last_error
            .map_or(Error::ShardUnavailable, |error| {
                Error::from_shard_error(id, error)
            }),
        TransactionOutcome::Unknown => Error::Unknown { id, has_client_id },
    })
}
