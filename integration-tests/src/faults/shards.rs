//! Faults between the server and its shards, as a [`Hook`] of any [`Shards`].
//!
//! Immediate attempts are declined and commands delayed, so that requests interleave. Shards are
//! unavailable, or the request or the response of a command is lost. Coordinators crash: none of
//! their later commands arrive. Pages end early. One shard stays down.
//!
//! An implementation of [`Shards`] may do all of this, so the server has to cope with it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    future::pending,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use fastrand::Rng;
use serde::{Deserialize, Serialize};
use tokio::{
    task::yield_now,
    time::{Instant, sleep, sleep_until},
};
use trandb_common::{
    Key,
    limits::{ATTEMPT_GRACE, LOCK_WAIT_MAX, TRANSACTION_TIMEOUT_DEFAULT},
};
use trandb_database::{
    Shards,
    hook::{Hook, Hooked},
    shards::ShardError,
    task,
};
use trandb_engine::{AttemptId, Command, Query, QueryReply, ReadReply, Reply, ShardId, ViewStep};
use trandb_simulation::SharedState;

use super::{
    Swarm,
    commands::{CommandSummary, attempt_of, only_advances_clock},
    outage::Outage,
    weak_spots::WeakSpots,
};
use crate::{counts::Tally, trace::Trace};

/// The time after which the random faults end. Under slow reads, a watch with small pages needs hours to catch up.
const FAULTY_FOR: Duration = Duration::from_mins(30);

/// Probabilities of faults at the shards.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardFaults {
    /// Percentage of immediate attempts that are declined.
    pub decline_percent: u8,
    /// Percentage of commands and reads that are delayed, before and after their execution.
    pub pause_percent: u8,
    /// Longest delay in milliseconds. With 0 the task only yields.
    pub pause_ms_max: u32,
    /// Longest stall in milliseconds. Whole transactions pass during a stall.
    #[serde(default)]
    pub stall_ms_max: u32,
    /// The requests that stall.
    #[serde(default)]
    pub stalled: Stalled,
    /// Whether a lost request of a transaction arrives after a stall, when its coordinator has gone on.
    #[serde(default)]
    pub has_late_requests: bool,
    /// Probability that a coordinator crashes before or after a command, in percent.
    #[serde(default)]
    pub coordinator_crash_percent: u8,
    /// Percentage of commands and reads that find their shard unavailable.
    #[serde(default)]
    pub unavailable_percent: u8,
    /// Percentage of commands whose request or response is lost. Both are equally likely.
    #[serde(default, alias = "unknown_outcome_percent")]
    pub lost_percent: u8,
    /// How a loss affects the next commands.
    #[serde(default)]
    pub losses: Losses,
    /// A shard that stays down.
    #[serde(default)]
    pub outage: Option<Outage>,
    /// The kinds of calls that have frequent faults.
    #[serde(default)]
    pub weak_spots: Option<WeakSpots>,
}

/// How the loss of a request or a response affects the next commands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Losses {
    /// Not at all.
    #[default]
    Independent,
    /// Only the steps of transactions are lost, and at most one of each attempt. The coordinator must make up for it.
    Single,
    /// The shard stays unavailable for a stall, as during an election. So the remedy for the loss fails too.
    Failovers,
}

/// The requests that stall. A race needs one slow step beside fast steps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stalled {
    /// One request in twenty.
    #[default]
    Any,
    /// Half of the reads and queries.
    Reads,
    /// Half of the commits, while the other parts are prepared.
    Commits,
    /// Half of the finalizes, while the transaction is decided.
    Finalizes,
}

impl Stalled {
    fn of(command: &Command) -> Self {
        match command.unstamped() {
            Command::Commit(_) => Self::Commits,
            Command::Finalize(_) => Self::Finalizes,
            _ => Self::Any,
        }
    }
}

impl ShardFaults {
    /// Draws the faults of one run. Coordinators only crash in runs with `transactions`.
    pub fn draw(swarm: &mut Swarm, rng: &mut Rng, transactions: bool) -> Self {
        let percent = |rng: &mut Rng| *rng.choice(&[5, 20, 60, 100]).unwrap_or(&0);
        let mut faults = Self::default();
        if swarm.draw_enabled() {
            faults.decline_percent = percent(rng);
        }
        if swarm.draw_enabled() {
            faults.decline_percent = faults.decline_percent.max(20);
            faults.pause_percent = percent(rng);
            faults.pause_ms_max = *rng.choice(&[0, 1, 5, 50]).unwrap_or(&0);
        }
        if transactions && swarm.draw_enabled() {
            faults.coordinator_crash_percent = *rng.choice(&[1, 1, 3, 10]).unwrap_or(&0);
        }
        if swarm.draw_enabled() {
            faults.decline_percent = faults.decline_percent.max(20);
            faults.unavailable_percent = *rng.choice(&[0, 1, 5]).unwrap_or(&0);
            faults.lost_percent = *rng.choice(&[0, 3, 15]).unwrap_or(&0);
        }
        faults
    }

    /// Whether the server must absorb the faults, so that no request has a reason to fail.
    pub fn are_absorbed(&self) -> bool {
        let mut absorbed = Self {
            decline_percent: self.decline_percent,
            pause_percent: self.pause_percent,
            pause_ms_max: self.pause_ms_max.min(5),
            stall_ms_max: self.stall_ms_max.min(30),
            stalled: self.stalled,
            ..Self::default()
        };
        if self.losses == Losses::Single {
            (absorbed.losses, absorbed.lost_percent) = (self.losses, self.lost_percent);
        }
        *self == absorbed
    }

    /// Whether there are no faults.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl fmt::Display for ShardFaults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            decline_percent,
            pause_percent,
            pause_ms_max,
            stall_ms_max,
            stalled,
            has_late_requests,
            coordinator_crash_percent,
            unavailable_percent,
            lost_percent,
            losses,
            outage,
            weak_spots,
        } = self;
        write!(
            f,
            "{decline_percent} % not at once, {pause_percent} % with a pause of up to \
             {pause_ms_max} ms"
        )?;
        if *stall_ms_max > 0 {
            write!(f, ", stalls of up to {stall_ms_max} ms ({stalled:?})")?;
        }
        if *has_late_requests {
            f.write_str(", late requests")?;
        }
        for (percent, what) in [
            (coordinator_crash_percent, "coordinator crashes"),
            (unavailable_percent, "unavailable shards"),
            (lost_percent, "lost requests and responses"),
        ] {
            if *percent > 0 {
                write!(f, ", {what}: {percent} %")?;
            }
        }
        if *losses != Losses::default() {
            write!(f, " ({losses:?})")?;
        }
        if let Some(spots) = weak_spots {
            write!(f, ", {spots:?}")?;
        }
        outage.map_or(Ok(()), |outage| write!(f, ", {outage}"))
    }
}

/// Shards with injected faults. Clones share the same state.
pub type FaultyShards<S> = Hooked<S, FaultInjector>;

/// Returns the same shards without faults, except an outage. Their commands still appear in the trace.
pub fn without_faults<S>(shards: &FaultyShards<S>) -> FaultyShards<S> {
    shards.with_hook(FaultInjector {
        faults: ShardFaults {
            outage: shards.hook().faults.outage,
            ..ShardFaults::default()
        },
        ..shards.hook().clone()
    })
}

/// Draws the faults of each operation. Clones share the same state.
#[derive(Debug, Clone)]
pub struct FaultInjector {
    faults: ShardFaults,
    rng: Arc<Mutex<Rng>>,
    crashed: Arc<Mutex<BTreeSet<AttemptId>>>,
    finalized: SharedState<BTreeSet<(ShardId, AttemptId)>>,
    /// The attempts that have had a loss.
    hit: SharedState<BTreeSet<AttemptId>>,
    /// The end of each shard's last failover.
    failover_ends: SharedState<BTreeMap<ShardId, Instant>>,
    disabled: Arc<AtomicBool>,
    started: Instant,
    tally: Tally,
    trace: Trace,
}

impl FaultInjector {
    /// Creates an injector that counts its faults in `tally`.
    pub fn new(faults: ShardFaults, rng: Rng, tally: Tally, trace: Trace) -> Self {
        Self {
            faults,
            rng: Arc::new(Mutex::new(rng)),
            crashed: Arc::default(),
            finalized: SharedState::default(),
            hit: SharedState::default(),
            failover_ends: SharedState::default(),
            disabled: Arc::default(),
            started: Instant::now(),
            tally,
            trace,
        }
    }

    /// Stops injecting faults once `ended` is set.
    #[must_use]
    pub fn with_off_switch(self, ended: Arc<AtomicBool>) -> Self {
        Self {
            disabled: ended,
            ..self
        }
    }

    fn occurs(&self, percent: u8) -> bool {
        // Without faults no random number is drawn and no lock taken.
        let drawn = || self.rng().u8(..100) < percent;
        let has_ended =
            || self.disabled.load(Ordering::Relaxed) || self.started.elapsed() > FAULTY_FOR;
        percent > 0 && !has_ended() && drawn()
    }

    fn is_down(&self, shard: ShardId) -> bool {
        let outage = self.faults.outage;
        outage.is_some_and(|outage| outage.affects(shard, self.started.elapsed()))
    }

    /// Fails at `deadline` if `shard` is down.
    async fn reach(&self, shard: ShardId, deadline: Instant) -> Result<(), ShardError> {
        if !self.is_down(shard) {
            return Ok(());
        }
        self.tally.count("shard down");
        sleep_until(deadline).await;
        Err(ShardError::Unavailable)
    }

    fn rng(&self) -> std::sync::MutexGuard<'_, Rng> {
        self.rng.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn draw_stall(&self) -> Duration {
        Duration::from_millis(self.rng().u32(0..=self.faults.stall_ms_max).into())
    }

    async fn maybe_stall(&self, request: Stalled) {
        let percent = match self.faults.stalled {
            Stalled::Any => 5,
            stalled if stalled == request => 50,
            _ => 0,
        };
        if self.faults.stall_ms_max > 0 && self.occurs(percent) {
            self.tally.count("shard request stalled");
            sleep(self.draw_stall()).await;
        }
    }

    /// Lets a lost step of a transaction arrive after all, and again when the shard has forgotten its attempt.
    fn deliver_late<S: Shards>(&self, inner: &Arc<S>, shard: ShardId, command: &Command) {
        let Some(attempt) = attempt_of(command).filter(|_| self.faults.has_late_requests) else {
            return;
        };
        let (faults, inner, command) = (self.clone(), Arc::clone(inner), command.clone());
        task::spawn(async move {
            for delay in [
                faults.draw_stall(),
                TRANSACTION_TIMEOUT_DEFAULT + ATTEMPT_GRACE,
            ] {
                sleep(delay).await;
                faults.tally.count("shard request late");
                let is_over = faults.finalized.lock().contains(&(shard, attempt));
                let reply = inner
                    .execute(shard, &command, Instant::now() + LOCK_WAIT_MAX)
                    .await;
                let reply = faults.log_result(
                    shard,
                    format_args!("{} late", CommandSummary(&command)),
                    reply,
                );
                let has_locked = reply.is_ok_and(|it| matches!(it.plain(), Reply::VoteYes { .. }));
                assert!(
                    !(is_over && has_locked),
                    "a finalized attempt has locked its keys again"
                );
            }
        });
    }

    async fn maybe_pause(&self) {
        if !self.occurs(self.faults.pause_percent) {
            return;
        }
        self.tally.count("shard delayed");
        let pause_ms = self.rng().u32(0..=self.faults.pause_ms_max);
        if pause_ms == 0 {
            yield_now().await;
        } else {
            sleep(Duration::from_millis(u64::from(pause_ms))).await;
        }
    }

    /// Crashes the command's coordinator with the configured probability. Never returns for a
    /// crashed coordinator.
    async fn maybe_crash_coordinator(&self, command: &Command) {
        let percent = self.faults.coordinator_crash_percent;
        let Some(attempt) = attempt_of(command).filter(|_| percent > 0) else {
            return;
        };
        let has_crashed = {
            let mut crashed = self.crashed.lock().unwrap_or_else(PoisonError::into_inner);
            let drawn = !crashed.contains(&attempt) && self.occurs(percent);
            if drawn {
                self.tally.count("coordinator crashed");
                self.trace.log(
                    "fault",
                    format_args!(
                        "coordinator crashes before or after {}",
                        CommandSummary(command)
                    ),
                );
                crashed.insert(attempt);
            }
            crashed.contains(&attempt)
        };
        if has_crashed {
            pending::<()>().await;
        }
    }

    /// Whether the driver of the command's lock round has crashed, now or earlier. Its commands fail instead of
    /// hanging, because the process runs one round at a time and lives on.
    fn has_lock_round_crashed(&self, command: &Command) -> bool {
        let Command::View(view) = command else {
            return false;
        };
        let mut crashed = self.crashed.lock().unwrap_or_else(PoisonError::into_inner);
        // Any node may send the `End` of an open snapshot.
        let may_crash = matches!(view.step, ViewStep::LockWithAge { .. } | ViewStep::Open(_));
        if may_crash
            && self.occurs(self.faults.coordinator_crash_percent)
            && crashed.insert(view.view)
        {
            self.tally.count("lock round crashed");
            let command = CommandSummary(command);
            self.trace
                .log("fault", format_args!("lock round crashes before {command}"));
        }
        crashed.contains(&view.view)
    }

    fn is_failing_over(&self, shard: ShardId) -> bool {
        let end = self.failover_ends.lock().get(&shard).copied();
        self.faults.losses == Losses::Failovers && Some(Instant::now()) < end
    }

    fn draw_unavailable(&self, shard: ShardId) -> bool {
        let is_unavailable =
            self.is_failing_over(shard) || self.occurs(self.faults.unavailable_percent);
        if is_unavailable {
            self.tally.count("shard unavailable");
        }
        is_unavailable
    }

    /// Draws whether the request of a command is lost, or its response.
    fn draw_loss(&self, shard: ShardId, command: &Command) -> Option<Loss> {
        if !self.occurs(self.faults.lost_percent) {
            return None;
        }
        let mut is_response = self.rng().bool();
        match self.faults.losses {
            Losses::Independent => {}
            Losses::Single => {
                self.hit.lock().insert(attempt_of(command)?).then_some(())?;
                // Without an id, the home records no reason of a conflict. The client then gets a 503.
                is_response &= Stalled::of(command) != Stalled::Commits;
            }
            Losses::Failovers => {
                let end = Instant::now() + self.draw_stall();
                self.failover_ends.lock().insert(shard, end);
            }
        }
        let (loss, name) = if is_response {
            (Loss::ResponseLost, "shard response lost")
        } else {
            (Loss::RequestLost, "shard request lost")
        };
        self.tally.count(name);
        let command = CommandSummary(command);
        self.trace.log("fault", format_args!("{command}: {name}"));
        Some(loss)
    }

    fn draw_decline(&self) -> bool {
        let declines = self.occurs(self.faults.decline_percent);
        if declines {
            self.tally.count("immediate attempt declined");
        }
        declines
    }

    fn log_result<T: fmt::Debug>(&self, shard: ShardId, what: fmt::Arguments<'_>, result: T) -> T {
        self.trace.log(
            format_args!("shard {}", shard.0),
            format_args!("    {what}: {result:?}"),
        );
        result
    }

    /// Runs `execute`, which sends `command`, under the faults.
    async fn disturb<S: Shards, R: fmt::Debug>(
        &self,
        inner: &Arc<S>,
        shard: ShardId,
        command: &Command,
        execute: impl Future<Output = Result<R, ShardError>>,
    ) -> Result<R, ShardError> {
        self.maybe_stall(Stalled::of(command)).await;
        self.maybe_pause().await;
        self.maybe_crash_coordinator(command).await;
        if only_advances_clock(command) {
            return execute.await;
        }
        let reply = if self.has_lock_round_crashed(command) || self.draw_unavailable(shard) {
            Err(ShardError::Unavailable)
        } else {
            match self.draw_loss(shard, command) {
                None => execute.await,
                Some(Loss::RequestLost) => {
                    self.deliver_late(inner, shard, command);
                    Err(ShardError::Unknown)
                }
                Some(Loss::ResponseLost) => execute.await.and(Err(ShardError::Unknown)),
            }
        };
        let reply = self.log_result(shard, format_args!("{}", CommandSummary(command)), reply);
        self.maybe_crash_coordinator(command).await;
        self.maybe_pause().await;
        reply
    }
}

impl<S: Shards> Hook<S> for FaultInjector {
    async fn read(
        &self,
        inner: &Arc<S>,
        shard: ShardId,
        key: &Key,
        deadline: Instant,
    ) -> Result<ReadReply, ShardError> {
        self.reach(shard, deadline).await?;
        self.maybe_pause().await;
        self.maybe_stall(Stalled::Reads).await;
        let read = if self.draw_unavailable(shard) {
            Err(ShardError::Unavailable)
        } else {
            inner.read(shard, key, deadline).await
        };
        let read = self.log_result(shard, format_args!("read {}", key.as_str()), read);
        self.maybe_pause().await;
        read
    }

    async fn execute(
        &self,
        inner: &Arc<S>,
        shard: ShardId,
        command: &Command,
        deadline: Instant,
    ) -> Result<Reply, ShardError> {
        self.reach(shard, deadline).await?;
        let execute = inner.execute(shard, command, deadline);
        let reply = self.disturb(inner, shard, command, execute).await;
        if let (Command::Finalize(finalize), Ok(Reply::Finalized)) = (command, &reply) {
            self.finalized.lock().insert((shard, finalize.attempt));
        }
        reply
    }

    async fn execute_gated(
        &self,
        inner: &Arc<S>,
        shard: ShardId,
        command: &Command,
        wait: Duration,
        deadline: Instant,
    ) -> Result<Option<Reply>, ShardError> {
        self.reach(shard, deadline).await?;
        let execute = inner.execute_gated(shard, command, wait, deadline);
        self.disturb(inner, shard, command, execute).await
    }

    fn try_read(&self, inner: &S, shard: ShardId, key: &Key) -> Option<ReadReply> {
        if self.is_down(shard) || self.draw_decline() {
            return None;
        }
        let read = inner.try_read(shard, key)?;
        Some(self.log_result(shard, format_args!("read {} at once", key.as_str()), read))
    }

    fn try_execute(
        &self,
        inner: &S,
        shard: ShardId,
        command: &Command,
    ) -> Option<Result<Reply, ShardError>> {
        let may_crash = self.faults.coordinator_crash_percent > 0 && attempt_of(command).is_some();
        if may_crash || self.is_down(shard) || self.is_failing_over(shard) || self.draw_decline() {
            return None;
        }
        let reply = inner.try_execute(shard, command)?;
        Some(self.log_result(
            shard,
            format_args!("{} at once", CommandSummary(command)),
            reply,
        ))
    }

    async fn query(
        &self,
        inner: &Arc<S>,
        shard: ShardId,
        query: &Query,
        deadline: Instant,
    ) -> Result<QueryReply, ShardError> {
        self.reach(shard, deadline).await?;
        // The periodic queries among these would use up the faults of a run.
        if query.is_hint()
            || matches!(
                query,
                Query::Unresolved { .. } | Query::TransactionStatus(_)
            )
        {
            return inner.query(shard, query, deadline).await;
        }
        self.maybe_pause().await;
        self.maybe_stall(Stalled::Reads).await;
        let reply = inner.query(shard, query, deadline).await;
        if let Query::List(range) = query {
            let count = reply.as_ref().map(|reply| match reply {
                QueryReply::List(rows) => rows.len(),
                _ => 0,
            });
            let _ = self.log_result(shard, format_args!("list {:?}", range.prefix), count);
        }
        self.maybe_pause().await;
        reply
    }
}

/// The two ways in which the outcome of a command stays unknown.
enum Loss {
    RequestLost,
    ResponseLost,
}
