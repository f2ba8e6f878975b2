//! The driver of the engine's protocol state machines: it runs their commands and feeds back the
//! replies of the shards. The client gets the outcome. Between attempts it does what the engine's
//! [`ContentionPolicy`] plans.
//!
//! Two kinds of locks matter here. A *shard lock* guards a shard of this process during a single
//! command. A *key lock* is held by a prepared attempt until it is finalized.

use std::{collections::VecDeque, future::Future, pin::Pin, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::oneshot,
    time::{sleep_until, timeout, timeout_at},
};
use trandb_common::limits::LOCK_WAIT_MAX;
use trandb_engine::{
    AttemptPlan, Backoff, Call, Command, ContentionPolicy, Coordinator, Effect, Input, Lane,
    LogTime, NotCommittedReason, Precheck, Resolver, SendFailure, ShardId, Step, Transaction,
    TransactionOutcome, TransactionStatus,
};
use trandb_trace::Stage;

use super::{QueuePlace, services::Services};
use crate::{
    Shards,
    shards::{ShardError, ShardQueries as _},
    sync,
};

/// A protocol state machine.
enum Machine {
    /// Boxed, because it is much larger than a resolver.
    Coordinator(Box<Coordinator>, ContentionPolicy),
    Resolver(Resolver),
}

impl Machine {
    fn step(&mut self, now: LogTime, input: Input) -> Vec<Effect> {
        match self {
            Self::Coordinator(machine, _) => machine.step(now, input),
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
    is_within_one_shard: bool,
}

/// Starts a transaction and runs it as far as possible without waiting. Usually that completes it,
/// because a command at a shard whose shard lock is free is a function call. A `refusal` takes the place of the first
/// attempt.
pub(super) fn start<S: Shards>(
    services: &Arc<Services<S>>,
    mut transaction: Transaction,
    time_limit: Duration,
    refusal: Option<Input>,
) -> Progress<S> {
    let deadline = tokio::time::Instant::now() + time_limit;
    let mechanisms = services.mechanisms(&transaction.body);
    let forecast = services.forecast(&transaction.body, mechanisms);
    let (policy, plan) = ContentionPolicy::start(mechanisms, forecast, time_limit);
    if plan.lane == Lane::Gate && !transaction.retain_outcome {
        transaction.body = transaction.body.with_highest_home();
    }
    let (shards, context) = (services.shards.layout(), &services.context);
    let (attempt, now) = (context.new_attempt_id(), context.now());
    let mut coordinator = Coordinator::paused(transaction, shards, attempt, time_limit, now);
    let has_to_prepare =
        refusal.is_none() && (plan.precheck || !services.doubtful_shards(&coordinator).is_empty());
    let deadline = (refusal != Some(Input::Timeout)).then_some(deadline);
    let effects = if has_to_prepare {
        Vec::new()
    } else {
        coordinator.step(now, refusal.unwrap_or(Input::Retry { attempt }))
    };
    let is_within_one_shard = coordinator.is_within_one_shard();
    let machine = Machine::Coordinator(Box::new(coordinator), policy);
    let mut driver = Driver::new(Arc::clone(services), machine, deadline);
    if has_to_prepare {
        driver.prepare_attempt(
            plan,
            None,
            if plan.precheck {
                Stage::Lock
            } else {
                Stage::Queue
            },
        );
    }
    let is_done = driver.advance(effects);
    if is_done && let Some(completion) = driver.completion.take() {
        return Progress::Completed(completion);
    }
    Progress::Pending(Box::new(PendingTransaction {
        driver,
        is_within_one_shard,
    }))
}

impl<S: Shards> PendingTransaction<S> {
    /// Returns whether the transaction can be dropped at any time without leaving key locks behind.
    pub(super) fn is_within_one_shard(&self) -> bool {
        self.is_within_one_shard
    }

    /// Runs the transaction to its end. `sender` receives the outcome as soon as it is final. The
    /// remaining work is done before this returns.
    pub(super) async fn finish(self: Box<Self>, sender: oneshot::Sender<Completion>) {
        self.driver.run(Some(sender)).await;
    }
}

/// Runs a resolver to its end.
///
/// # Errors
///
/// The last error of a shard: some of the work remains unresolved.
pub(super) async fn drive_resolver<S: Shards>(
    services: Arc<Services<S>>,
    (resolver, effects): (Resolver, Vec<Effect>),
) -> Result<(), ShardError> {
    let mut driver = Driver::new(services, Machine::Resolver(resolver), None);
    let last_error = if driver.advance(effects) {
        driver.last_error
    } else {
        driver.run(None).await
    };
    last_error.map_or(Ok(()), Err)
}

/// The steps before the next attempt. Returns their end, and the place in the lock queues that they have borrowed or
/// taken.
type Preparation<S> = Pin<Box<dyn Future<Output = (Input, Option<Box<QueuePlace<S>>>)> + Send>>;

type CommandFuture = Pin<Box<dyn Future<Output = (Input, Option<ShardError>)> + Send>>;

struct Driver<S: Shards> {
    services: Arc<Services<S>>,
    machine: Machine,
    machine_is_done: bool,
    /// The client's timeout, until it is reported.
    deadline: Option<tokio::time::Instant>,
    /// Results that the state machine has not processed.
    inputs: VecDeque<Input>,
    /// Commands without a result; `None` until one had to wait.
    in_flight: Option<FuturesUnordered<CommandFuture>>,
    /// The completion, until it is handed over.
    completion: Option<Completion>,
    last_error: Option<ShardError>,
    preparation: Option<Preparation<S>>,
    /// The place in the lock queues, during an attempt.
    place: Option<Box<QueuePlace<S>>>,
}

impl<S: Shards> Driver<S> {
    fn new(
        services: Arc<Services<S>>,
        machine: Machine,
        deadline: Option<tokio::time::Instant>,
    ) -> Self {
        Self {
            services,
            machine,
            machine_is_done: false,
            deadline,
            inputs: VecDeque::new(),
            in_flight: None,
            completion: None,
            last_error: None,
            preparation: None,
            place: None,
        }
    }

    /// Processes all effects that need no waiting. Returns whether the machine is finished and no
    /// command had to wait.
    fn advance(&mut self, mut effects: Vec<Effect>) -> bool {
        loop {
            for effect in effects {
                match effect {
                    Effect::Send { call, command } => self.send(call, command),
                    Effect::Respond(outcome) => {
                        if matches!(outcome, TransactionOutcome::Conflict { .. }) {
                            self.record_contention();
                        }
                        self.completion = Some((outcome, self.last_error));
                    }
                    Effect::RetryLater { holder } => self.retry(holder.map(|(shard, _)| shard)),
                    Effect::Done => {
                        self.machine_is_done = true;
                        return self.in_flight.is_none();
                    }
                }
            }
            let Some(input) = self.inputs.pop_front() else {
                return false;
            };
            effects = self.machine.step(self.services.context.now(), input);
        }
    }

    /// Continues where [`advance`](Self::advance) had to wait. Returns the last error of a shard.
    async fn run(mut self, mut sender: Option<oneshot::Sender<Completion>>) -> Option<ShardError> {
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
            let input = self.next_input().await;
            // A preparation borrows the place in the lock queues.
            if let Machine::Coordinator(coordinator, _) = &mut self.machine
                && self.preparation.is_none()
                && coordinator.reroute(self.services.shards.layout())
            {
                self.place = None;
            }
            let effects = self.machine.step(self.services.context.now(), input);
            self.advance(effects);
        }
    }

    /// Runs a command, immediately if it need not wait.
    fn send(&mut self, call: Call, command: Command) {
        if self.services.shards.is_replicated()
            && let (Machine::Coordinator(..), Command::Forget(forget)) = (&self.machine, &command)
            && self.services.forget_later(call.shard, &forget.finalized)
        {
            return;
        }
        match self.services.shards.try_execute(call.shard, &command) {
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
                let shards = Arc::clone(&self.services.shards);
                let reply = Box::pin(execute(shards, call, command, self.path(call)));
                self.in_flight
                    .get_or_insert_with(FuturesUnordered::new)
                    .push(reply);
            }
        }
    }

    fn path(&self, call: Call) -> Path {
        if let Machine::Coordinator(coordinator, policy) = &self.machine
            && matches!(call.step, Step::Prepare | Step::Commit)
            && let Some(wait_max) = policy.gate_wait_max()
        {
            let wait = coordinator.gate_wait(call.shard).min(wait_max);
            return Path::Gate { wait };
        }
        Path::Log
    }

    fn record_contention(&self) {
        if let Machine::Coordinator(coordinator, _) = &self.machine {
            self.services.record_contention(coordinator.body());
        }
    }

    /// Asks the policy for the next attempt, and enters its lane. `busy` is the shard at which the last attempt has met
    /// a lock. Only a coordinator retries.
    fn retry(&mut self, busy: Option<ShardId>) {
        self.record_contention();
        let Machine::Coordinator(coordinator, policy) = &mut self.machine else {
            return;
        };
        let Services {
            shards, context, ..
        } = &*self.services;
        let mechanisms = self.services.mechanisms(coordinator.body());
        let plan = policy.retry(mechanisms, context.random());
        match plan.lane {
            Lane::Gate => coordinator.choose_highest_home(),
            Lane::Queue if self.place.is_none() => {
                let waiter = coordinator.waiter(context.new_attempt_id());
                self.place = Some(Box::new(QueuePlace::new(shards, context, waiter)));
            }
            Lane::Direct | Lane::Queue => {}
        }
        self.prepare_attempt(plan, busy, busy.map_or(Stage::Queue, |_| Stage::Lock));
    }

    /// Starts the steps of `plan`. A trace shows their time as `stage`.
    fn prepare_attempt(&mut self, plan: AttemptPlan, busy: Option<ShardId>, stage: Stage) {
        let (services, mut place) = (Arc::clone(&self.services), self.place.take());
        let layout = services.shards.layout();
        let precheck = match &self.machine {
            Machine::Coordinator(coordinator, _) if plan.precheck => {
                Precheck::new(coordinator.body(), layout)
            }
            _ => None,
        };
        let doubtful = match &self.machine {
            Machine::Coordinator(coordinator, _) => services.doubtful_shards(coordinator),
            Machine::Resolver(_) => Vec::new(),
        };
        let probe_until = self.deadline.filter(|_| !doubtful.is_empty());
        self.preparation = Some(Box::pin(async move {
            let _span = trandb_trace::open(stage);
            if let Some(deadline) = probe_until
                && timeout_at(deadline, services.are_up(doubtful)).await != Ok(true)
            {
                return (Input::ShardDown, None);
            }
            if let Some(precheck) = precheck {
                let failed = services.failed_checks(&precheck).await;
                if !failed.is_empty() && services.shards.layout() == layout {
                    return (Input::ChecksFailed(failed), None);
                }
            }
            if let Some(backoff) = plan.backoff {
                back_off(&*services.shards, backoff, busy).await;
            }
            if let Some(place) = &mut place {
                place.wait_for_turn().await;
            }
            let attempt = services.context.new_attempt_id();
            (Input::Retry { attempt }, place)
        }));
    }

    async fn next_input(&mut self) -> Input {
        let deadline = self.deadline;
        let reply = async {
            match &mut self.in_flight {
                Some(replies) => replies.next().await,
                None => None,
            }
        };
        let preparing = self.preparation.is_some();
        let timed = deadline.is_some();
        let prepared = async {
            match &mut self.preparation {
                Some(preparation) => preparation.await,
                None => std::future::pending().await,
            }
        };
        let time_is_over = async {
            match deadline {
                Some(deadline) => sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            Some((input, last_error)) = reply => {
                self.last_error = last_error.or(self.last_error);
                if let (Input::Failed { call, .. }, Some(ShardError::Unavailable | ShardError::Unknown)) = (&input, last_error) {
                    self.services.down_shards.set(call.shard, true);
                }
                input
            }
            (input, place) = prepared, if preparing => {
                (self.preparation, self.place) = (None, place);
                input
            }
            () = time_is_over, if timed => {
                self.deadline = None;
                self.preparation = None;
                Input::Timeout
            }
        }
    }
}

/// Pauses between attempts. A release of key locks at the shard `busy` shortens the pause.
async fn back_off(shards: &impl Shards, backoff: Backoff, busy: Option<ShardId>) {
    if let Some(shard) = busy {
        // A release just before this call is missed, and the timeout applies.
        drop(timeout(backoff.wait, shards.lock_released(shard)).await);
    } else {
        tokio::time::sleep(backoff.wait).await;
    }
    tokio::time::sleep(backoff.jitter).await;
}

/// The way of a command to the log of its shard.
#[derive(Clone, Copy)]
enum Path {
    Log,
    Gate { wait: Duration },
}

async fn execute<S: Shards>(
    shards: Arc<S>,
    call: Call,
    command: Command,
    path: Path,
) -> (Input, Option<ShardError>) {
    let (shard, deadline) = (call.shard, sync::Instant::now() + LOCK_WAIT_MAX);
    let mut reply = match path {
        Path::Log => shards.execute(shard, &command, deadline).await.map(Some),
        Path::Gate { wait } => shards.execute_gated(shard, &command, wait, deadline).await,
    };
    // A reply that is lost before the deadline points to a failover. The new leader gets a second copy, since a lost
    // `Finalize` would leave its keys locked for seconds. A `Commit` is not safe to repeat: see `Effect::Send`.
    if matches!(reply, Err(ShardError::Unknown))
        && call.step != Step::Commit
        && sync::Instant::now() < deadline
        && let Ok(second) = Box::pin(shards.execute(shard, &command, deadline)).await
    {
        reply = Ok(Some(second));
    }
    let failed = |error| (failure_input(call, error), Some(error));
    match reply {
        Ok(Some(reply)) => (Input::Replied { call, reply }, None),
        Ok(None) => {
            let failure = SendFailure::TurnedAway;
            (Input::Failed { call, failure }, None)
        }
        Err(ShardError::DiskFull) => match Box::pin(is_repeat(&*shards, shard, &command)).await {
            // An earlier copy is in the log. The coordinator then asks for its outcome, which needs no value.
            // If the log has no room even for that, the home counts as down.
            Ok(true) => (failure_input(call, ShardError::Unknown), None),
            Ok(false) => failed(ShardError::DiskFull),
            Err(_) => failed(ShardError::Unavailable),
        },
        Err(error) => failed(error),
    }
}

/// Whether `command` asks `home` to decide a transaction that it has already decided.
async fn is_repeat(
    shards: &impl Shards,
    home: ShardId,
    command: &Command,
) -> Result<bool, ShardError> {
    let transaction = match command.unstamped() {
        Command::Commit(commit) if commit.retain_outcome => commit.transaction,
        Command::Resolve(resolve) => resolve.transaction,
        _ => return Ok(false),
    };
    let deadline = sync::Instant::now() + LOCK_WAIT_MAX;
    let status = shards
        .transaction_status(home, transaction, deadline)
        .await?;
    Ok(status.is_some_and(|status| status != TransactionStatus::InProgress))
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
