//! Weak spots at the calls to the shards: each kind of command or query, and each step of a view, a session, a backup or
//! a split.
//!
//! Unlike the [other faults of shards](crate::faults::shards), these also hit the background work: expiry, the resolver,
//! the feeds of watches, and splits.

use std::{
    fmt,
    mem::discriminant,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use fastrand::Rng;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};
use trandb_common::{Key, limits::LOCK_WAIT_MAX};
use trandb_database::{
    Shards,
    hook::{Hook, Hooked},
    shards::ShardError,
    task,
};
use trandb_engine::{Command, Query, QueryReply, ReadReply, Reply, ShardId};
use trandb_server::http::ServerShards;

use super::{Injector, Spot, WEAK_SPOT_HIT, WeakSpots, hash};
use crate::{
    counts::Tally,
    faults::commands::{CommandSummary, may_repeat},
    trace::Trace,
};

/// The time after which the spots of a process heal. A step that needs many calls in a row may never succeed before.
const WEAK_FOR: Duration = Duration::from_secs(30);

/// What happens to a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    SlowRequest,
    SlowReply,
    Refusal,
    /// The call is carried out, and fails.
    LostReply,
    /// The call fails. A command is carried out later.
    LateRequest,
    /// A step of a transaction is carried out again later. Other commands may run only once.
    Repeat,
}

impl super::Fault for Fault {
    const SPOTS_PER_WEAK_SPOT: u8 = 5;
    const TALLY: &str = WEAK_SPOT_HIT;
    const ALL: &[Self] = &[
        Self::SlowRequest,
        Self::SlowReply,
        Self::Refusal,
        Self::LostReply,
        Self::LateRequest,
        Self::Repeat,
    ];
}

impl WeakSpots {
    /// Returns `shards` with these weak spots, which heal at the latest when `ended` is set.
    pub(crate) fn weaken(
        self,
        shards: ServerShards,
        rng: Rng,
        ended: Arc<AtomicBool>,
        records: (&Tally, &Trace),
    ) -> ServerShards {
        let heals_at = Instant::now() + WEAK_FOR;
        let is_weak = move || !ended.load(Ordering::Relaxed) && Instant::now() < heals_at;
        let injector = self.injector(rng, is_weak, records);
        ServerShards::boxed(Hooked::new(shards, WeakShards(injector)))
    }
}

impl Spot {
    const READ: Self = Self(0);

    fn of_command(command: &Command) -> Self {
        let command = command.unstamped();
        let step = match command {
            Command::View(view) => hash(discriminant(&view.step)),
            Command::Session(session) => hash(discriminant(&session.step)),
            Command::Backup(backup) => hash(discriminant(&backup.step)),
            Command::Split(step) => hash(discriminant(&**step)),
            _ => 0,
        };
        Self(hash(("command", discriminant(command), step)))
    }

    fn of_query(query: &Query) -> Self {
        let step = match query {
            Query::View(_, read) => hash(discriminant(&**read)),
            Query::Sessions(query) => hash(discriminant(query)),
            _ => 0,
        };
        Self(hash(("query", discriminant(query), step)))
    }
}

struct WeakShards(Arc<Injector>);

impl WeakShards {
    fn is_sound(&self, spot: Spot) -> bool {
        self.0.fault_at::<Fault>(spot).is_none()
    }

    fn draw(&self, spot: Spot, shard: ShardId, call: fmt::Arguments<'_>) -> Option<Fault> {
        self.0.draw(spot, format_args!("shard {}: {call}", shard.0))
    }

    fn draw_for_command(&self, shard: ShardId, command: &Command) -> Option<Fault> {
        let summary = CommandSummary(command);
        self.draw(Spot::of_command(command), shard, format_args!("{summary}"))
    }

    /// Runs a call under a fault. `lost` is its error if it may have been carried out.
    async fn disturb<R, F: Future<Output = Result<R, ShardError>>>(
        &self,
        fault: Option<Fault>,
        lost: ShardError,
        call: impl FnOnce() -> F,
    ) -> Result<R, ShardError> {
        match fault {
            Some(Fault::Refusal) => return Err(ShardError::Unavailable),
            Some(Fault::LateRequest) => return Err(lost),
            Some(Fault::SlowRequest) => sleep(self.0.delay()).await,
            _ => {}
        }
        let reply = call().await;
        match fault {
            Some(Fault::LostReply) => return reply.and(Err(lost)),
            Some(Fault::SlowReply) => sleep(self.0.delay()).await,
            _ => {}
        }
        reply
    }

    /// Draws the fault of a command, and sends its late copy if it has one.
    ///
    /// The copy waits for the end of the call, and is dropped if the command was `refused`.
    fn draw_with_copy(
        &self,
        inner: &Arc<ServerShards>,
        shard: ShardId,
        command: &Command,
        refused: oneshot::Receiver<()>,
    ) -> Option<Fault> {
        let fault = self.draw_for_command(shard, command)?;
        if fault == Fault::LateRequest || (fault == Fault::Repeat && may_repeat(command)) {
            let (inner, command, delay) = (Arc::clone(inner), command.clone(), self.0.delay());
            task::spawn(async move {
                sleep(delay).await;
                if refused.await.is_err() {
                    let deadline = Instant::now() + LOCK_WAIT_MAX;
                    drop(inner.execute(shard, &command, deadline).await);
                }
            });
        }
        Some(fault)
    }
}

impl Hook<ServerShards> for WeakShards {
    async fn read(
        &self,
        inner: &Arc<ServerShards>,
        shard: ShardId,
        key: &Key,
        deadline: Instant,
    ) -> Result<ReadReply, ShardError> {
        let fault = self.draw(Spot::READ, shard, format_args!("read {key}"));
        let read = || inner.read(shard, key, deadline);
        self.disturb(fault, ShardError::Unavailable, read).await
    }

    async fn query(
        &self,
        inner: &Arc<ServerShards>,
        shard: ShardId,
        query: &Query,
        deadline: Instant,
    ) -> Result<QueryReply, ShardError> {
        let fault = self.draw(Spot::of_query(query), shard, format_args!("{query:?}"));
        let ask = || inner.query(shard, query, deadline);
        self.disturb(fault, ShardError::Unavailable, ask).await
    }

    async fn execute(
        &self,
        inner: &Arc<ServerShards>,
        shard: ShardId,
        command: &Command,
        deadline: Instant,
    ) -> Result<Reply, ShardError> {
        let (refusal, refused) = oneshot::channel();
        let fault = self.draw_with_copy(inner, shard, command, refused);
        let execute = || inner.execute(shard, command, deadline);
        let reply = self.disturb(fault, ShardError::Unknown, execute).await;
        // Every other error promises that the command is never carried out.
        if matches!(&reply, Err(error) if *error != ShardError::Unknown) {
            let _ = refusal.send(());
        }
        reply
    }

    async fn execute_gated(
        &self,
        inner: &Arc<ServerShards>,
        shard: ShardId,
        command: &Command,
        wait: Duration,
        deadline: Instant,
    ) -> Result<Option<Reply>, ShardError> {
        // A command that the gate turns away must leave no copy.
        let fault = self.draw_for_command(shard, command);
        let execute = || inner.execute_gated(shard, command, wait, deadline);
        self.disturb(fault, ShardError::Unknown, execute).await
    }

    fn try_read(&self, inner: &ServerShards, shard: ShardId, key: &Key) -> Option<ReadReply> {
        self.is_sound(Spot::READ)
            .then(|| inner.try_read(shard, key))?
    }

    fn try_execute(
        &self,
        inner: &ServerShards,
        shard: ShardId,
        command: &Command,
    ) -> Option<Result<Reply, ShardError>> {
        self.is_sound(Spot::of_command(command))
            .then(|| inner.try_execute(shard, command))?
    }
}
