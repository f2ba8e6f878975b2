//! A replica of a shard: the shard's state with the memory and lock bookkeeping of this node.

use std::{num::NonZeroU16, sync::Arc};

use tokio::sync::Notify;
use trandb_database::memory::CatchUpCharge;
use trandb_engine::{
    Command, InvalidSnapshot, MemoryUse, Reply, Shard, SnapshotCursor, SnapshotRestorer,
};

use super::{known_layout::KnownLayout, steady_clock::SteadyClock};
use crate::{
    cluster_map::ClusterConfig,
    group::{RaftGroup, Restart, StateLifecycle, StateMachine},
    ids::{Epoch, NodeId},
    node::memory::LocalMemory,
};

/// A replica of up to this fraction of the memory limit stays until its copy is complete, even beyond the limit,
/// though not beyond the ceiling. Its vote is worth more than its memory.
const SMALL_REPLICA_DIVISOR: u64 = 4;

/// The state machine of a shard's group.
pub(crate) struct Replica {
    shard: Shard,
    steady_clock: SteadyClock,
    /// `None` for a restored snapshot that is not installed yet, and during a replay.
    context: Option<ReplicaContext>,
}

#[derive(Clone)]
struct ReplicaContext {
    /// Notified when an attempt may have released locks.
    lock_released: Arc<Notify>,
    /// Notified when the change log has grown.
    changes_logged: Arc<Notify>,
    memory: Arc<LocalMemory>,
    /// The shards of the cluster, which share the free memory for their logs.
    layout: Arc<KnownLayout>,
    /// The epoch of the replica.
    epoch: Epoch,
    /// Versions that the applied commands have taken. A snapshot adds none.
    writes: u64,
}

/// A replica that is being restored from a snapshot.
#[derive(Default)]
pub(crate) struct ReplicaRestorer {
    shard: SnapshotRestorer,
    /// `None` while a node starts.
    charge: Option<CatchUpCharge>,
}

impl ReplicaRestorer {
    fn add(
        &mut self,
        chunk: &[u8],
        old: Option<&Shard>,
    ) -> Result<Option<Replica>, InvalidSnapshot> {
        let shard = self.shard.add_beside(chunk, old)?;
        if let Some(charge) = &mut self.charge {
            charge.set(self.shard.bytes());
        }
        Ok(shard.map(|shard| Replica {
            shard: shard.with_fingerprint(),
            steady_clock: SteadyClock::new(),
            context: None,
        }))
    }

    fn is_short_of_memory(&self) -> bool {
        self.charge.as_ref().is_some_and(|charge| !charge.fits())
    }
}

impl StateLifecycle<Replica> for ClusterConfig {
    fn empty(&self, epoch: Epoch) -> Replica {
        let versions = self.version_epoch_at(epoch);
        let mut shard = Shard::with_outcome_budget(versions, self.outcome_bytes).with_fingerprint();
        shard.set_partitioning(self.partitioning.clone());
        Replica {
            shard,
            steady_clock: SteadyClock::new(),
            context: None,
        }
    }

    /// Begins a new version epoch, since data may have been lost.
    fn begin_epoch(&self, replica: &mut Replica, Restart { epoch, .. }: Restart, _: NodeId) {
        replica.track_memory(|shard| shard.begin_epoch(self.version_epoch_at(epoch)));
        if let Some(context) = &mut replica.context {
            context.lock_released.notify_waiters();
            context.epoch = epoch;
        }
        // Carries the splits of a survivor into its new epoch.
        replica.announce_share();
    }
}

impl Replica {
    /// Makes the replica a part of its node, whose memory it counts against from now on.
    pub(crate) fn attach(
        &mut self,
        epoch: Epoch,
        layout: Arc<KnownLayout>,
        memory: Arc<LocalMemory>,
    ) {
        memory
            .budget
            .record(MemoryUse::default(), self.shard.memory_use());
        self.context = Some(ReplicaContext {
            lock_released: Arc::default(),
            changes_logged: Arc::default(),
            memory,
            layout,
            epoch,
            writes: 0,
        });
        self.announce_share();
    }

    /// Tells the node of the shard's splits, before any request can see their effect.
    fn announce_share(&self) {
        if let (Some(share), Some(context)) = (self.shard.share(), &self.context) {
            context.layout.learn_from_replica(
                (share.shard, context.epoch),
                share.proven_count(),
                self.shard.partitioning(),
            );
        }
    }

    /// The shard, for the notes of a split that this replica reads.
    pub(crate) fn shard_mut(&mut self) -> &mut Shard {
        &mut self.shard
    }

    pub(crate) fn shard(&self) -> &Shard {
        &self.shard
    }

    pub(crate) fn steady_clock(&self) -> &SteadyClock {
        &self.steady_clock
    }

    /// The memory that a copy of the shard takes, in bytes.
    pub(crate) fn data_bytes(&self) -> u64 {
        self.shard.bytes() - self.shard.snapshot_bytes()
    }

    /// Returns the writes that the replica has applied or prepared since it was attached.
    pub(crate) fn writes(&self) -> u64 {
        self.context.as_ref().map_or(0, |context| context.writes)
    }

    /// Changes the shard and accounts for the memory that this takes or frees.
    fn track_memory<R>(&mut self, change: impl FnOnce(&mut Shard) -> R) -> R {
        match &self.context {
            Some(ReplicaContext { memory, layout, .. }) => {
                memory
                    .budget
                    .track(&mut self.shard, layout.get().count(), change)
            }
            None => change(&mut self.shard),
        }
    }

    /// Applies `command` by `apply`, and tells the node of its effects.
    fn apply_by(&mut self, command: &Command, apply: impl FnOnce(&mut Shard) -> Reply) -> Reply {
        let (log_end, counter) = (self.shard.change_log_end(), self.shard.counter());
        let reply = self.track_memory(apply);
        self.steady_clock.record(command);
        if matches!(command.unstamped(), Command::Split(_)) {
            self.announce_share();
        } else if let Some(context) = &mut self.context {
            context.writes += self.shard.counter() - counter;
        }
        if let Some(context) = &self.context
            && self.shard.change_log_end() != log_end
        {
            context.changes_logged.notify_waiters();
        }
        if let Some(context) = &self.context
            && has_released_locks(&reply)
        {
            context.lock_released.notify_waiters();
        }
        reply
    }

    /// Drops the old values that exceed their budget.
    pub(crate) fn shed(&mut self) {
        self.track_memory(Shard::shed_old_values);
    }

    /// Frees the memory of a stopped replica and wakes the requests that wait for its locks.
    pub(crate) fn close(&self) {
        if let Some(context) = &self.context {
            context
                .memory
                .budget
                .record(self.shard.memory_use(), MemoryUse::default());
            context.lock_released.notify_waiters();
            if let Some(share) = self.shard.share() {
                context.layout.forget_replica(share.shard);
            }
        }
    }

    /// Returns the notifier of logged changes.
    pub(crate) fn changes_logged(&self) -> Option<Arc<Notify>> {
        Some(Arc::clone(&self.context.as_ref()?.changes_logged))
    }

    /// Returns the notifier of released locks.
    pub(crate) fn lock_released(&self) -> Option<Arc<Notify>> {
        let context = self.context.as_ref()?;
        Some(Arc::clone(&context.lock_released))
    }
}

/// Stops a replica, and frees its memory and its snapshot file.
pub(crate) async fn delete_replica(replica: &RaftGroup<Replica>) {
    replica.shutdown().await;
    replica.read_with(Replica::close);
    if let Some(store) = replica.store() {
        store.delete_replica(replica.epoch());
        if let Err(error) = store.write_empty_snapshot().await {
            tracing::warn!(%error, "a deleted replica keeps its disk space until the next snapshot");
        }
    }
}

fn has_released_locks(reply: &Reply) -> bool {
    match reply {
        Reply::Batch(replies) => replies.iter().any(has_released_locks),
        reply => matches!(reply, Reply::Finalized),
    }
}

impl StateMachine for Replica {
    type Command = Command;
    type Reply = Reply;
    type Snapshot = SnapshotCursor;
    type Restorer = ReplicaRestorer;
    type InvalidSnapshot = InvalidSnapshot;

    fn apply(&mut self, command: &Command) -> Reply {
        self.apply_by(command, |shard| shard.apply(command))
    }

    fn apply_unobserved(&mut self, command: &Command) {
        let _ = self.apply_by(command, |shard| {
            shard.unobserved(|shard| shard.apply(command))
        });
        // The old values of a backup have no budget, and no memory is tracked in a replay.
        if self.context.is_none() {
            self.shard.drop_values_of_backup();
        }
    }

    fn command_bytes(command: &Command) -> usize {
        Shard::command_bytes(command)
    }

    fn needs_sync(command: &Command) -> bool {
        Shard::needs_sync(command)
    }

    fn may_linger(command: &Command) -> bool {
        Shard::may_linger(command)
    }

    fn inherit_local_state(&mut self, old: &Self) {
        self.context.clone_from(&old.context);
        self.announce_share();
        if let Some(context) = &self.context {
            context
                .memory
                .budget
                .record(old.shard.memory_use(), self.shard.memory_use());
            // The snapshot may contain finalized attempts that were never applied here.
            context.lock_released.notify_waiters();
        }
    }

    fn begin_snapshot(&mut self) -> SnapshotCursor {
        // Also for a transfer: the receiver stores the snapshot as it arrives.
        let context = self.context.as_ref();
        let shard_count = context.map_or(NonZeroU16::MIN, |context| context.layout.get().count());
        self.track_memory(|shard| shard.begin_bounded_snapshot(shard_count))
    }

    fn end_snapshot(&mut self) {
        self.track_memory(Shard::end_snapshot);
    }

    /// Each shard gets an equal part of the free memory, capped at the size of its state. The
    /// memory of a running snapshot does not count: its receiver needs the log even after that is
    /// freed.
    fn extra_log_bytes(&self) -> u64 {
        let context = self.context.as_ref();
        let share = context.map_or(0, |context| {
            context.memory.usage().available() / u64::from(context.layout.get().count().get())
        });
        share.min(self.data_bytes())
    }

    fn fingerprint(&self) -> u64 {
        self.shard.fingerprint().unwrap_or(0)
    }

    fn next_chunk(&mut self, snapshot: &mut SnapshotCursor, bytes: usize) -> Option<Vec<u8>> {
        self.track_memory(|shard| shard.next_chunk(snapshot, bytes))
    }

    fn is_cancelled(ended: &SnapshotCursor) -> bool {
        !ended.is_finished()
    }

    fn begin_restore(&self) -> ReplicaRestorer {
        let budget = self
            .context
            .as_ref()
            .map(|context| Arc::clone(&context.memory.budget));
        ReplicaRestorer {
            shard: SnapshotRestorer::default(),
            charge: budget.map(CatchUpCharge::new),
        }
    }

    fn skim_if_short_of_memory(restorer: &mut ReplicaRestorer) -> bool {
        let is_short = restorer.is_short_of_memory();
        if is_short {
            restorer.shard.skim();
        }
        is_short
    }

    fn restore_chunk(
        restoring: &mut ReplicaRestorer,
        chunk: &[u8],
    ) -> Result<Option<Self>, InvalidSnapshot> {
        restoring.add(chunk, None)
    }

    fn restore_chunk_beside(
        &self,
        restoring: &mut ReplicaRestorer,
        chunk: &[u8],
    ) -> Result<Option<Self>, InvalidSnapshot> {
        restoring.add(chunk, Some(&self.shard))
    }

    fn leaves_no_room_for(&self, restorer: &ReplicaRestorer) -> bool {
        let is_large = |context: &ReplicaContext| {
            let budget = &context.memory.budget;
            self.data_bytes() > budget.limit() / SMALL_REPLICA_DIVISOR
                || budget.ceiling().headroom() == 0
        };
        restorer.is_short_of_memory() && self.context.as_ref().is_some_and(is_large)
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU8;

    use trandb_common::{Key, Value};
    use trandb_engine::{AttemptId, Condition, Decision, Finalize, LogTime};

    use super::*;

    fn memory(limit: u64) -> Arc<LocalMemory> {
        Arc::new(LocalMemory::new(Arc::default(), limit))
    }

    fn replica(memory: &Arc<LocalMemory>) -> Replica {
        let config = ClusterConfig {
            shards: NonZeroU16::new(2).expect("not zero"),
            partitioning: trandb_common::Partitioning::NONE,
            replicas: NonZeroU8::MIN,
            version_epoch: 1,
            outcome_bytes: 1_000_000,
            protocol: trandb_database::protocol::SUPPORTED.newest,
        };
        let mut replica = config.empty(Epoch::FIRST);
        replica.attach(
            Epoch::FIRST,
            Arc::new(KnownLayout::new(config.layout())),
            Arc::clone(memory),
        );
        replica
    }

    fn put(key: &str) -> Command {
        Command::Put {
            key: Key::new(key).expect("legal"),
            value: Value::try_from("value").expect("legal"),
            condition: Condition::default(),
        }
    }

    /// Transfers a snapshot of `replica` to a new one.
    fn transfer(replica: &mut Replica) -> Replica {
        let mut snapshot = replica.begin_snapshot();
        let chunk = replica.next_chunk(&mut snapshot, usize::MAX);
        let chunk = chunk.expect("a chunk");
        let restored = Replica::restore_chunk(&mut ReplicaRestorer::default(), &chunk);
        restored.expect("a snapshot").expect("all of it")
    }

    fn finalize() -> Command {
        Command::Finalize(Finalize {
            attempt: AttemptId(1),
            decision: Decision::Abort,
            expires: LogTime(9),
            now: LogTime(1),
        })
    }

    #[test]
    fn memory_of_all_shards_is_summed() {
        let memory = memory(u64::MAX);
        let (mut first, mut second) = (replica(&memory), replica(&memory));
        let _ = first.apply(&put("a"));
        let _ = second.apply(&put("bc"));
        let sum = first.shard().bytes() + second.shard().bytes();
        assert_eq!(memory.usage().used, sum);
        let mut installed = transfer(&mut first);
        let _ = installed.apply(&put("of a snapshot, counted when it takes its place"));
        installed.inherit_local_state(&second);
        let sum = first.shard().bytes() + installed.shard().bytes();
        assert_eq!(memory.usage().used, sum);
    }

    #[test]
    fn snapshot_memory_counts_until_it_ends() {
        let memory = memory(u64::MAX);
        let mut replica = replica(&memory);
        let _ = replica.apply(&put("a"));
        let before = memory.usage().used;
        let snapshot = replica.begin_snapshot();
        let _ = replica.apply(&put("a"));
        let before_image = before + replica.shard().packing_savings();
        assert_eq!(memory.usage().used, before + before_image);
        drop(snapshot);
        replica.end_snapshot();
        assert_eq!(memory.usage().used, before);
    }

    #[test]
    fn log_room_is_limited_by_memory() {
        let sizes = |limit| {
            let mut replica = replica(&memory(limit));
            let _ = replica.apply(&put("a"));
            (replica.shard().bytes(), replica.extra_log_bytes())
        };
        let (bytes, room) = sizes(u64::MAX);
        assert_eq!(room, bytes);
        assert_eq!(sizes(bytes + 10).1, 5, "there is another shard");
        assert_eq!(sizes(bytes - 1).1, 0);
    }

    #[tokio::test]
    async fn only_finalize_wakes_lock_waiters() {
        let mut replica = replica(&memory(u64::MAX));
        let released = replica.lock_released().expect("of a node");
        let woken = released.notified();
        tokio::pin!(woken);
        assert!(futures_util::poll!(&mut woken).is_pending());
        let _ = replica.apply(&put("a"));
        assert!(futures_util::poll!(&mut woken).is_pending());
        let _ = replica.apply(&finalize());
        assert!(futures_util::poll!(&mut woken).is_ready());
    }

    #[tokio::test]
    async fn installed_snapshot_wakes_lock_waiters() {
        let mut old = replica(&memory(u64::MAX));
        let _ = old.apply(&put("a"));
        let released = old.lock_released().expect("of a node");
        let woken = released.notified();
        tokio::pin!(woken);
        let mut new = transfer(&mut old);
        new.inherit_local_state(&old);
        assert!(futures_util::poll!(&mut woken).is_ready());
        let again = released.notified();
        tokio::pin!(again);
        let _ = new.apply(&finalize());
        assert!(futures_util::poll!(&mut again).is_ready());
    }
}
