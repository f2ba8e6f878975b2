//! Shards in the memory of one process, each behind a lock.
//!
//! Reads of a shard run concurrently, writes one at a time. A lock is held only for a function
//! call, never across an `await`.
//!
//! With a [data directory](crate::persistence) commands are also logged, and replies wait until the
//! disk has what they show.
//!
//! `server/http/tests/interleavings` tests this module under many schedules (`just interleavings`).

use std::{borrow::Cow, num::NonZeroU16, sync::Arc, time::Duration};

use trandb_common::Key;
use trandb_database::{
    ceiling::{Ceiling, Share},
    clock::Clock,
    memory::{MemoryBudget, MemoryReport},
    shards::{ShardError, ShardStats, Shards, outcome_bytes},
    sync::{Instant, LOCK_SPIN_TRIES, RwLockReadGuard, RwLockWriteGuard, timeout_at},
};
use trandb_engine::{
    Annotation, AttemptId, Command, Layout, LogTime, MemoryUse, NodeRoom, Query, QueryReply,
    ReadReply, Reply, Shard, ShardId, Stamp,
};
use trandb_storage::{JournalFailed, JournalStats, Position, Reservation};
use trandb_trace::{Instrument as _, Stage};

use crate::{
    persistence::{ApplyMode, OpenedShards, ShardLog, SnapshotTask},
    slot::{Slot, SlotState},
};

/// All shards of a database, in the memory of this process. Clones share them.
#[derive(Debug, Clone)]
pub struct LocalShards {
    slots: Arc<[Slot]>,
    layout: Layout,
    memory: Arc<MemoryBudget>,
    /// `None` if the data is not kept on disk.
    log: Option<ShardLog>,
    /// The source of stamps, which orders the changes of all shards.
    clock: Clock,
}

/// The longest wait for the disk. An ordinary slow sync takes less.
const DISK_WAIT_MAX: Duration = Duration::from_secs(10);

impl LocalShards {
    /// Creates empty shards. `epoch` must never have been used before (see
    /// [`new_epoch`](trandb_database::clock::new_epoch)).
    pub fn new(layout: impl Into<Layout>, epoch: u64, memory: Arc<MemoryBudget>) -> Self {
        let layout = layout.into();
        let outcome_bytes = outcome_bytes(memory.limit(), layout.count());
        let slot = |_| {
            let mut shard = Shard::with_outcome_budget(epoch, outcome_bytes);
            shard.set_partitioning(layout.partitioning().clone());
            Slot::new(shard)
        };
        Self {
            slots: layout.shards().map(slot).collect(),
            layout,
            memory,
            log: None,
            clock: Clock::unset(),
        }
    }

    /// Creates the shards of a data directory, and the task that writes their snapshots.
    pub fn with_log(opened: OpenedShards, memory: Arc<MemoryBudget>) -> (Self, SnapshotTask) {
        let OpenedShards {
            shards,
            layout,
            log,
        } = opened;
        for shard in &shards {
            memory.record(MemoryUse::default(), shard.memory_use());
        }
        log.journal()
            .limit_backlog(memory.ceiling().share(Share::DISK_BACKLOG));
        let clock = Clock::unset();
        clock.advance_to(
            shards
                .iter()
                .filter_map(Shard::change_log_end)
                .max()
                .unwrap_or_default(),
        );
        let slots: Arc<[Slot]> = shards.into_iter().map(Slot::new).collect();
        let snapshots = SnapshotTask::new(
            Arc::clone(&slots),
            layout.count(),
            Arc::clone(&memory),
            log.clone(),
        );
        let shards = Self {
            slots,
            layout,
            memory,
            log: Some(log),
            clock,
        };
        (shards, snapshots)
    }

    /// Shrinks the old values of idle shards too, whenever the memory gets short. Never returns.
    pub async fn run_shedding(self) {
        let mut shortages = self.memory.ceiling().shortages();
        loop {
            shortages.next().await;
            for slot in &*self.slots {
                let shard = &mut slot.state.write().await.shard;
                self.memory
                    .track(shard, self.count(), Shard::shed_old_values);
            }
        }
    }

    /// Closes the log. The shards stay locked: a request that is still running could change them, and
    /// its answer would be lost.
    ///
    /// # Errors
    ///
    /// The last records may be lost.
    pub async fn close(&self) -> Result<(), JournalFailed> {
        for slot in &*self.slots {
            std::mem::forget(slot.state.write().await);
        }
        let Some(log) = &self.log else {
            return Ok(());
        };
        if let Some(clock) = log.stepped_clock() {
            clock.store_step().await;
        }
        log.journal().close().await
    }

    fn slot(&self, shard: ShardId) -> &Slot {
        &self.slots[usize::from(shard.0)]
    }

    fn try_read_lock(&self, shard: ShardId) -> Option<RwLockReadGuard<'_, SlotState>> {
        spin_try(|| self.slot(shard).state.try_read().ok())
    }

    fn try_write_lock(&self, shard: ShardId) -> Option<RwLockWriteGuard<'_, SlotState>> {
        spin_try(|| self.slot(shard).state.try_write().ok())
    }

    async fn read_lock(
        &self,
        shard: ShardId,
        deadline: Instant,
    ) -> Result<RwLockReadGuard<'_, SlotState>, ShardError> {
        match self.try_read_lock(shard) {
            Some(guard) => Ok(guard),
            None => timeout_at(deadline, self.slot(shard).state.read())
                .in_span(Stage::Queue)
                .await
                .map_err(|_| ShardError::LockTimeout),
        }
    }

    async fn write_lock(
        &self,
        shard: ShardId,
        deadline: Instant,
    ) -> Result<RwLockWriteGuard<'_, SlotState>, ShardError> {
        match self.try_write_lock(shard) {
            Some(guard) => Ok(guard),
            None => timeout_at(deadline, self.slot(shard).state.write())
                .in_span(Stage::Queue)
                .await
                .map_err(|_| ShardError::LockTimeout),
        }
    }

    /// Reserves space in the log for `command`. Held until the command is applied.
    async fn reserve(&self, command: &Command) -> Result<Option<Reservation<'_>>, ShardError> {
        let Some(log) = &self.log else {
            return Ok(None);
        };
        match log.try_reserve(command) {
            Some(space) => Ok(Some(space)),
            None => Ok(Some(wait_for_disk(log.reserve(command)).await??)),
        }
    }

    /// Keeps the clock of the stamps at the time of the commands, since a stamp also dates its change.
    fn follow_time(&self, command: &Command, has_change_log: bool) {
        if (has_change_log || command.keeps_change_log())
            && let Some(now) = command.time()
        {
            self.clock.advance_to(now);
        }
    }

    /// Runs `command` at the shard, if the memory limit permits it.
    fn apply(
        &self,
        id: ShardId,
        SlotState { shard, log_tail }: &mut SlotState,
        command: &Command,
        mode: ApplyMode,
    ) -> Result<Reply, ShardError> {
        let _span = trandb_trace::open(Stage::Shard(id.0));
        // The exact growth requires lookups, so it is only computed near the limit.
        let fits = self.memory.has_room(Shard::growth_max(command), 0) || {
            let growth = shard.growth(command);
            growth == 0 || (self.memory).has_room(growth, self.memory.excess_for(command))
        };
        if !fits {
            let (limit, used) = (self.memory.effective_limit(), self.memory.used());
            return Err(ShardError::MemoryFull { limit, used });
        }
        let bounded = command
            .deletes_ranges()
            .then(|| command.clone().annotated([Annotation::BoundedDeletion]));
        let command = bounded.as_ref().unwrap_or(command);
        let log_end = shard.change_log_end();
        self.follow_time(command, log_end.is_some());
        let stamp = log_end.map(|end| self.clock.stamp_after(end));
        let room = command.needs_account().then(|| {
            let own = shard.memory_use().outcomes;
            self.memory
                .report()
                .outcome_room(command, own, self.count())
        });
        let reply = self
            .memory
            .track(shard, self.count(), |shard| match &self.log {
                Some(log) => log.apply(id, shard, log_tail, &wrap(command, room, stamp), mode),
                None => apply_as_wrapped(shard, command, room, stamp, mode),
            });
        if shard.change_log_end() != log_end {
            self.slot(id).changes_logged.notify_waiters();
        }
        Ok(reply)
    }

    /// Waits until a reply that shows the log's state at `position` may leave. Fails if the disk takes
    /// too long, or has failed, which ends the process.
    async fn wait_for_log(&self, position: Position) -> Result<(), ShardError> {
        let Some(log) = &self.log else {
            return Ok(());
        };
        if !log.is_durable(position) && !wait_for_disk(log.wait_durable(position)).await? {
            return Err(ShardError::Unavailable);
        }
        if log.replies_wait()
            && let Some(clock) = log.stepped_clock()
        {
            Box::pin(wait_for_disk(clock.store_step())).await?;
        }
        Ok(())
    }

    /// Wakes tasks that wait for keys, if the command released some.
    fn wake_waiters_after(&self, shard: ShardId, reply: &Result<Reply, ShardError>) {
        if matches!(reply, Ok(Reply::Finalized)) {
            self.slot(shard).lock_released.notify_waiters();
        }
    }

    /// Locks the whole shard exclusively until the guard is dropped. For tests.
    pub async fn hold_write_lock(&self, shard: ShardId) -> impl Drop + '_ {
        self.slot(shard).state.write().await
    }

    /// Locks the whole shard against writers until the guard is dropped. For tests.
    pub async fn hold_read_lock(&self, shard: ShardId) -> impl Drop + '_ {
        self.slot(shard).state.read().await
    }

    /// Locks keys of `shard` for an undecided attempt; see [`Shard::lock`].
    pub async fn lock_keys(
        &self,
        shard: ShardId,
        attempt: AttemptId,
        shared: &[Key],
        exclusive: &[Key],
    ) -> Result<(), AttemptId> {
        self.slot(shard)
            .state
            .write()
            .await
            .shard
            .lock(attempt, shared, exclusive)
    }

    /// Releases the keys that `attempt` has locked at `shard`, and wakes the tasks that wait for
    /// them.
    pub async fn unlock_keys(&self, shard: ShardId, attempt: AttemptId) {
        self.slot(shard).state.write().await.shard.unlock(attempt);
        self.slot(shard).lock_released.notify_waiters();
    }
}

/// Adds the room and the stamp to a command, for the log.
fn wrap(command: &Command, room: Option<NodeRoom>, stamp: Option<Stamp>) -> Cow<'_, Command> {
    let mut command = Cow::Borrowed(command);
    if let Some(room) = room {
        command = Cow::Owned(Command::Accounted(room, Box::new(command.into_owned())));
    }
    if let Some(stamp) = stamp {
        command = Cow::Owned(Command::Stamped(stamp, Box::new(command.into_owned())));
    }
    command
}

/// Applies a command as if it were [wrapped](wrap), without copying it.
fn apply_as_wrapped(
    shard: &mut Shard,
    command: &Command,
    room: Option<NodeRoom>,
    stamp: Option<Stamp>,
    mode: ApplyMode,
) -> Reply {
    let apply = |shard: &mut Shard, command: &Command| match room {
        Some(room) => {
            shard.apply_accounted(room, command, |shard, command| mode.apply(shard, command))
        }
        None => mode.apply(shard, command),
    };
    match stamp {
        Some(stamp) => shard.apply_stamped(stamp, command, apply),
        None => apply(shard, command),
    }
}

async fn wait_for_disk<T>(wait: impl Future<Output = T>) -> Result<T, ShardError> {
    let done = timeout_at(Instant::now() + DISK_WAIT_MAX, wait)
        .in_span(Stage::Disk)
        .await;
    done.map_err(|_| ShardError::Unavailable)
}

/// Spins for a lock. Others hold it only for a function call, which is usually shorter than putting
/// this task to sleep. The timer of a timed wait also costs more.
fn spin_try<G>(mut attempt: impl FnMut() -> Option<G>) -> Option<G> {
    for _ in 1..LOCK_SPIN_TRIES {
        if let Some(guard) = attempt() {
            return Some(guard);
        }
        std::hint::spin_loop();
    }
    attempt()
}

impl Shards for LocalShards {
    fn has_try_ops(&self) -> bool {
        true
    }

    fn count(&self) -> NonZeroU16 {
        self.layout.count()
    }

    fn layout(&self) -> Layout {
        self.layout
    }

    async fn read(
        &self,
        shard: ShardId,
        key: &Key,
        deadline: Instant,
    ) -> Result<ReadReply, ShardError> {
        let (reply, position) = {
            let state = self.read_lock(shard, deadline).await?;
            let reply = state.shard.read(key);
            let position = state.log_tail.position_of_read(&reply);
            (reply, position)
        };
        self.wait_for_log(position).await?;
        Ok(reply)
    }

    async fn execute(
        &self,
        shard: ShardId,
        command: &Command,
        deadline: Instant,
    ) -> Result<Reply, ShardError> {
        // Not `apply_without_outcome`: the caller may have given up meanwhile, and ask for the outcome
        // later.
        let space = self.reserve(command).await?;
        let mut exclusive = self.write_lock(shard, deadline).await?;
        let reply = self.apply(shard, &mut exclusive, command, ApplyMode::Full);
        let position = exclusive.log_tail.position_of_reply(&reply);
        drop((exclusive, space));
        self.wake_waiters_after(shard, &reply);
        let durable = self.wait_for_log(position).await;
        durable.or(Err(ShardError::Unknown)).and(reply)
    }

    fn try_read(&self, shard: ShardId, key: &Key) -> Option<ReadReply> {
        let _span = trandb_trace::open(Stage::Shard(shard.0));
        let state = self.try_read_lock(shard)?;
        let reply = state.shard.read(key);
        match &self.log {
            Some(log) if !log.is_durable(state.log_tail.position_of_read(&reply)) => None,
            _ => Some(reply),
        }
    }

    fn try_execute(&self, shard: ShardId, command: &Command) -> Option<Result<Reply, ShardError>> {
        let _space = match &self.log {
            Some(log) if !log.accepts_at_once(command) => return None,
            Some(log) => Some(log.try_reserve(command)?),
            None => None,
        };
        let mut exclusive = self.try_write_lock(shard)?;
        let reply = self.apply(shard, &mut exclusive, command, ApplyMode::WithoutOutcome);
        drop(exclusive);
        self.wake_waiters_after(shard, &reply);
        Some(reply)
    }

    fn try_execute_unsynced(&self, shard: ShardId, command: &Command) -> Option<Reply> {
        let log = self.log.as_ref().filter(|log| log.replies_wait())?;
        let _space = log.try_reserve(command)?;
        let mut exclusive = self.try_write_lock(shard)?;
        self.apply(shard, &mut exclusive, command, ApplyMode::Full)
            .ok()
    }

    async fn query(
        &self,
        shard: ShardId,
        query: &Query,
        deadline: Instant,
    ) -> Result<QueryReply, ShardError> {
        let (reply, position) = {
            let state = self.read_lock(shard, deadline).await?;
            (state.shard.query(query), state.log_tail.end())
        };
        let may_come_early = query.is_hint()
            || matches!(
                query,
                Query::View(..)
                    | Query::Blocker(_)
                    | Query::Observe { .. }
                    | Query::Confirm { .. }
                    | Query::PredicateBlocker(..)
                    | Query::ObserveRanges { .. }
                    | Query::OutlineRanges { .. }
                    | Query::Measure { .. }
                    | Query::ConfirmRanges { .. }
                    | Query::TransactionStatus(_)
                    | Query::Unresolved { .. }
                    | Query::Mark(_)
                    | Query::ConfirmMark { .. }
            );
        // A snapshot shows only durable values, but its end may not be durable yet.
        if !may_come_early || matches!(reply, QueryReply::View(Err(_))) {
            self.wait_for_log(position).await?;
        }
        Ok(reply)
    }

    fn changes_logged(&self, shard: ShardId) -> impl Future<Output = ()> + Send {
        self.slot(shard).changes_logged.notified()
    }

    async fn wait_durable(&self) -> Result<(), ShardError> {
        match &self.log {
            None => Ok(()),
            // Boxed, so that a transaction in memory reserves no space for this future.
            Some(log) => Box::pin(self.wait_for_log(log.end())).await,
        }
    }

    fn value_bytes(&self, id: ShardId, key: &Key) -> Option<u64> {
        let state = self.slot(id).state.try_read().ok()?;
        Some(state.shard.value_bytes(key))
    }

    fn memory(&self) -> MemoryReport {
        self.memory.report()
    }

    fn ceiling(&self) -> Arc<Ceiling> {
        Arc::clone(self.memory.ceiling())
    }

    async fn stats(&self, id: ShardId, overdue: LogTime, deadline: Instant) -> Option<ShardStats> {
        let shard = &self.read_lock(id, deadline).await.ok()?.shard;
        let writes = shard.counter() - self.slot(id).initial_counter;
        Some(ShardStats::new(shard, writes, overdue))
    }

    fn log_stats(&self) -> Option<JournalStats> {
        self.log.as_ref().map(|log| log.journal().stats())
    }

    fn lock_released(&self, shard: ShardId) -> impl Future<Output = ()> + Send {
        // Receives every `notify_waiters` from its creation on, even before it is polled.
        self.slot(shard).lock_released.notified()
    }
}
