//! The driver of the engine's protocol state machines: it runs their commands and feeds back the
//! replies of the shards. The client gets the outcome.
//!
//! Two kinds of locks matter here. A *shard lock* guards a shard of this process during a single
//! command. A *key lock* is held by a prepared attempt until it is finalized.

use std::{collections::VecDeque, future::Future, pin::Pin, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::oneshot,
    time::{sleep_until, timeout},
};
use trandb_common::limits::LOCK_WAIT_MAX;
use trandb_engine::{
    Call, Command, Coordinator, Effect, Input, LogTime, NotCommittedReason, Resolver, SendFailure,
    ShardId, Transaction, TransactionOutcome,
};
use trandb_trace::Stage;

use super::{QUEUE_AFTER_TRIES, QueuePlace, TransactionContext};
use crate::{Shards, shards::ShardError, sync};

/// The first and the longest backoff between attempts, each plus up to 100 % jitter.
const BACKOFF_MIN: Duration = Duration::from_millis(1);
const BACKOFF_MAX: Duration = Duration::from_millis(50);

/// A protocol state machine.
enum Machine {
    /// Boxed, because it is much larger than a resolver.
    Coordinator(Box<Coordinator>),
    Resolver(Resolver),
}

impl Machine {
    fn step(&mut self, now: LogTime, input: Input) -> Vec<Effect> {
        match self {
            Self::Coordinator(machine) => machine.step(now, input),
            Self::Resolver(machine) => machine.step(now, input),
        }
    }
}

/// The outcome for the client, and the last error of a shard.
pub(super) type Completion = (TransactionOutcome, Option<ShardError>);

/// The state of a transaction after its first synchronous steps.
pub(super) enum Progress<S: Shards> {
    /// The transaction is finished.
    Completed(Completion),
    /// The transaction has to wait: [`PendingTransaction::finish`] must be awaited.
    Pending(Box<PendingTransaction<S>>),
}

/// A transaction in progress.
pub(super) struct PendingTransaction<S: Shards> {
    driver: Driver<S>,
    deadline: tokio::time::Instant,
    is_within_one_shard: bool,
}

/// Starts a transaction and runs it as far as possible without waiting. Usually that completes it,
/// because a command at a shard whose shard lock is free is a function call.
pub(super) fn start<S: Shards>(
    shards: &Arc<S>,
    context: &Arc<TransactionContext>,
    transaction: Transaction,
    time_limit: Duration,
) -> Progress<S> {
    let deadline = tokio::time::Instant::now() + time_limit;
    let (coordinator, effects) = Coordinator::start(
        transaction,
        shards.count(),
        context.new_attempt_id(),
        time_limit,
        context.now(),
    );
    let is_within_one_shard = coordinator.is_within_one_shard();
    let machine = Machine::Coordinator(Box::new(coordinator));
    let mut driver = Driver::new(Arc::clone(shards), Arc::clone(context), machine);
    let is_done = driver.advance(effects);
    if is_done && let Some(completion) = driver.completion.take() {
        return Progress::Completed(completion);
    }
    Progress::Pending(Box::new(PendingTransaction {
        driver,
        deadline,
        is_within_one_shard,
    }))
}

impl<S: Shards> PendingTransaction<S> {
    /// Returns whether it can be dropped at any time without leaving key locks behind.
    pub(super) fn is_within_one_shard(&self) -> bool {
        self.is_within_one_shard
    }

    /// Runs the transaction to its end. `sender` receives the outcome as soon as it is final. The
    /// remaining work is done before this returns.
    pub(super) async fn finish(self: Box<Self>, sender: oneshot::Sender<Completion>) {
        let Self {
            driver, deadline, ..
        } = *self;
        driver.run(Some(deadline), Some(sender)).await;
    }
}

/// Runs a resolver to its end.
///
/// # Errors
///
/// The last error of a shard: some of the work remains unresolved.
pub(super) async fn drive_resolver<S: Shards>(
    shards: Arc<S>,
    context: Arc<TransactionContext>,
    (resolver, effects): (Resolver, Vec<Effect>),
) -> Result<(), ShardError> {
    let mut driver = Driver::new(shards, context, Machine::Resolver(resolver));
    let last_error = if driver.advance(effects) {
        driver.last_error
    } else {
        driver.run(None, None).await
    };
    last_error.map_or(Ok(()), Err)
}

/// The wait before the next attempt. Returns the place in the lock queues that it has borrowed or taken.
type Backoff<S> = Pin<Box<dyn Future<Output = Option<Box<QueuePlace<S>>>> + Send>>;

type CommandFuture = Pin<Box<dyn Future<Output = (Input, Option<ShardError>)> + Send>>;

struct Driver<S: Shards> {
    shards: Arc<S>,
    context: Arc<TransactionContext>,
    machine: Machine,
    machine_is_done: bool,
    /// Results that the state machine has not processed.
    inputs: VecDeque<Input>,
    /// Commands without a result; `None` until one had to wait.
    in_flight: Option<FuturesUnordered<CommandFuture>>,
    /// The completion, until it is handed over.
    completion: Option<Completion>,
    last_error: Option<ShardError>,
    backoff: Option<Backoff<S>>,
    /// The place in the lock queues, during an attempt.
    place: Option<Box<QueuePlace<S>>>,
    retries: u32,
}

impl<S: Shards> Driver<S> {
    fn new(shards: Arc<S>, context: Arc<TransactionContext>, machine: Machine) -> Self {
        Self {
            shards,
            context,
            machine,
            machine_is_done: false,
            inputs: VecDeque::new(),
            in_flight: None,
            completion: None,
            last_error: None,
            backoff: None,
            place: None,
            retries: 0,
        }
    }

    /// Processes all effects that need no waiting. Returns whether the machine is finished and no
    /// command had to wait.
    fn advance(&mut self, mut effects: Vec<Effect>) -> bool {
        loop {
            for effect in effects {
                match effect {
                    Effect::Send { call, command } => self.send(call, command),
                    Effect::Respond(outcome) => self.completion = Some((outcome, self.last_error)),
                    Effect::RetryLater { holder } => self.back_off(holder.map(|(shard, _)| shard)),
                    Effect::Done => {
                        self.machine_is_done = true;
                        return self.in_flight.is_none();
                    }
                }
            }
            let Some(input) = self.inputs.pop_front() else {
                return false;
            };
            effects = self.machine.step(self.context.now(), input);
        }
    }

    /// Continues where [`advance`](Self::advance) had to wait. Returns the last error of a shard.
    async fn run(
        mut self,
        mut deadline: Option<tokio::time::Instant>,
        mut sender: Option<oneshot::Sender<Completion>>,
    ) -> Option<ShardError> {
        loop {
            if let Some(completion) = self.completion.take()
                && let Some(sender) = sender.take()
            {
                self.place = None;
                // The client may have disconnected.
                let _ = sender.send(completion);
            }
            if self.machine_is_done {
                // The last commands must still run, or participants would keep key locks. Their
                // replies no longer matter.
                if let Some(mut replies) = self.in_flight {
                    while replies.next().await.is_some() {}
                }
                return self.last_error;
            }
            let input = self.next_input(&mut deadline).await;
            let effects = self.machine.step(self.context.now(), input);
            self.advance(effects);
        }
    }

    /// Runs a command, immediately if it need not wait.
    fn send(&mut self, call: Call, command: Command) {
        match self.shards.try_execute(call.shard, &command) {
            Some(Ok(reply)) => self.inputs.push_back(Input::Replied { call, reply }),
            Some(Err(
                error
                @ (ShardError::MemoryFull { .. } | ShardError::DiskFull | ShardError::Unknown),
            )) => {
                self.last_error = Some(error);
                self.inputs.push_back(failure_input(call, error));
            }
            // Nothing changed, and waiting may help.
            Some(Err(ShardError::LockTimeout | ShardError::Unavailable)) | None => {
                let reply = Box::pin(execute(Arc::clone(&self.shards), call, command));
                self.in_flight
                    .get_or_insert_with(FuturesUnordered::new)
                    .push(reply);
            }
        }
    }

    /// Prepares the wait before the next attempt. The first waits are pauses; later ones last until it is the
    /// transaction's turn in the lock queues.
    fn back_off(&mut self, busy: Option<ShardId>) {
        self.retries += 1;
        let mut place = self.place.take();
        let mut pause = Some(self.pause(busy));
        if let Machine::Coordinator(coordinator) = &self.machine
            && place.is_none()
            && self.retries >= QUEUE_AFTER_TRIES
        {
            let waiter = coordinator.waiter(self.context.new_attempt_id());
            place = QueuePlace::new(&self.shards, &self.context, waiter);
            // Only an attempt that has failed in spite of its turn pauses in the queues.
            pause = pause.filter(|_| place.is_none());
        }
        self.backoff = Some(Box::pin(async move {
            let _span = trandb_trace::open(busy.map_or(Stage::Queue, |_| Stage::Lock));
            if let Some(pause) = pause {
                pause.await;
            }
            if let Some(place) = &mut place {
                place.wait_for_turn().await;
            }
            place
        }));
    }

    /// Waits until key locks of the shard `busy` are released, or the backoff has passed.
    fn pause(&self, busy: Option<ShardId>) -> impl Future<Output = ()> + Send + use<S> {
        let backoff = BACKOFF_MIN
            .saturating_mul(1 << (self.retries - 1).min(10))
            .min(BACKOFF_MAX);
        let jitter = self.context.random() % (u64::from(backoff.subsec_micros()) + 1);
        let jitter = Duration::from_micros(jitter);
        let shards = Arc::clone(&self.shards);
        async move {
            if let Some(shard) = busy {
                // A release just before this call is missed, and the timeout applies.
                drop(timeout(backoff, shards.lock_released(shard)).await);
            } else {
                tokio::time::sleep(backoff).await;
            }
            // A release wakes all waiters at once. Without jitter they would block each other again
            // and wake each other in a tight loop.
            tokio::time::sleep(jitter).await;
        }
    }

    async fn next_input(&mut self, deadline: &mut Option<tokio::time::Instant>) -> Input {
        let reply = async {
            match &mut self.in_flight {
                Some(replies) => replies.next().await,
                None => None,
            }
        };
        let pausing = self.backoff.is_some();
        let timed = deadline.is_some();
        let pause = async {
            match &mut self.backoff {
                Some(pause) => pause.await,
                None => std::future::pending().await,
            }
        };
        let time_is_over = async {
            match *deadline {
                Some(deadline) => sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            Some((input, last_error)) = reply => {
                self.last_error = last_error.or(self.last_error);
                input
            }
            place = pause, if pausing => {
                (self.backoff, self.place) = (None, place);
                Input::Retry { attempt: self.context.new_attempt_id() }
            }
            () = time_is_over, if timed => {
                *deadline = None;
                self.backoff = None;
                Input::Timeout
            }
        }
    }
}

async fn execute<S: Shards>(
    shards: Arc<S>,
    call: Call,
    command: Command,
) -> (Input, Option<ShardError>) {
    let deadline = sync::Instant::now() + LOCK_WAIT_MAX;
    match shards.execute(call.shard, &command, deadline).await {
        Ok(reply) => (Input::Replied { call, reply }, None),
        Err(error) => (failure_input(call, error), Some(error)),
    }
}

fn failure_input(call: Call, error: ShardError) -> Input {
    let fault = match error {
        // The shard lock was busy. Clients get the same reason as for key locks.
        ShardError::LockTimeout => SendFailure::NotLogged(NotCommittedReason::LockTimeout),
        ShardError::MemoryFull { .. } => SendFailure::NotLogged(NotCommittedReason::MemoryFull),
        ShardError::DiskFull => SendFailure::NotLogged(NotCommittedReason::DiskFull),
        ShardError::Unavailable => SendFailure::NotLogged(NotCommittedReason::ShardUnavailable),
        ShardError::Unknown => SendFailure::Unknown,
    };
    Input::Failed {
        call,
        failure: fault,
    }
}
